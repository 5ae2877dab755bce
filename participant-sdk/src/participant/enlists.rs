//! Enlistments that are not answered yet.
//!
//! An enlistment waits for a stream to the transaction's owner. If the stream ends before the answer, it is
//! sent again on the next one, and the coordinator recognises the repetition (`docs/evidence/failures.md`, E11). It
//! ends with an answer or at the transaction's deadline.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use foldhash::fast::FixedState;
use pactum_core::id::{Branch, Incarnation};
use pactum_core::participant::{BranchKey, SessionId};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::enlister::EnlistError;
use super::streams::batch::Outgoing;
use crate::error::Refusal;

/// Gets the result of an enlistment.
pub(crate) type Reply = oneshot::Sender<Result<Branch, EnlistError>>;

#[derive(Debug)]
struct Pending {
    branch: Branch,
    deadline: Instant,
    reply: Reply,
    /// Whether it was ever sent, so that the coordinator may know of it.
    sent: bool,
    /// The id of the call that has not been answered.
    call: Option<u64>,
    /// When to send it again or give it up.
    due: Instant,
}

/// All enlistments without an answer.
#[derive(Debug, Default)]
pub(crate) struct Enlists {
    pending: BTreeMap<BranchKey, Pending>,
    due: BTreeSet<(Instant, BranchKey)>,
    // A fixed seed, since the order of its entries must repeat in a simulation.
    calls: HashMap<u64, (SessionId, BranchKey), FixedState>,
    last_call: u64,
}

impl Enlists {
    /// Adds an enlistment. Returns `false`, and answers it, if the branch is being enlisted already.
    pub(crate) fn add(&mut self, key: BranchKey, branch: Branch, deadline: Instant, reply: Reply) -> bool {
        if self.pending.contains_key(&key) {
            // The caller may have gone.
            reply.send(Err(EnlistError::BranchInUse)).ok();
            return false;
        }
        self.due.insert((deadline, key));
        let pending = Pending { branch, deadline, reply, sent: false, call: None, due: deadline };
        self.pending.insert(key, pending);
        true
    }

    /// Enlistments to send to this incarnation, now that a session leads to it.
    pub(crate) fn waiting_for(&self, incarnation: Incarnation) -> Vec<BranchKey> {
        let waits = |(key, pending): &(&BranchKey, &Pending)| {
            key.id.incarnation == incarnation && pending.call.is_none()
        };
        self.pending.iter().filter(waits).map(|(key, _)| *key).collect()
    }

    /// The message that enlists the branch on this session.
    pub(crate) fn call(&mut self, key: BranchKey, session: SessionId, now: Instant) -> Option<Outgoing> {
        let pending = self.pending.get_mut(&key)?;
        self.last_call += 1;
        self.calls.insert(self.last_call, (session, key));
        pending.sent = true;
        pending.call = Some(self.last_call);
        let left = pending.deadline.saturating_duration_since(now);
        Some(Outgoing::enlist(self.last_call, key.id, pending.branch.clone(), left))
    }

    /// Forgets the calls of a session that has ended, since they will not be answered.
    pub(crate) fn session_ended(&mut self, session: SessionId) {
        let pending = &mut self.pending;
        self.calls.retain(|_, (on, key)| {
            if *on == session
                && let Some(pending) = pending.get_mut(key)
            {
                pending.call = None;
            }
            *on != session
        });
    }

    /// Handles an answer. Returns the branch if it could not be enlisted.
    pub(crate) fn answered(
        &mut self,
        session: SessionId,
        call_id: u64,
        refusal: Option<Refusal>,
        now: Instant,
    ) -> Option<BranchKey> {
        let &(on, key) = self.calls.get(&call_id)?;
        if on != session {
            return None;
        }
        self.calls.remove(&call_id);
        let pending = self.pending.get_mut(&key)?;
        let again = refusal.as_ref().and_then(Refusal::retry_after).map(|after| now + after);
        match (refusal, again) {
            (Some(_), Some(again)) if again < pending.deadline => {
                pending.call = None;
                self.due.remove(&(pending.due, key));
                pending.due = again;
                self.due.insert((again, key));
                None
            }
            (Some(refusal), _) => {
                self.finish(key, Err(EnlistError::Refused(refusal)));
                Some(key)
            }
            (None, _) => {
                let branch = pending.branch.clone();
                self.finish(key, Ok(branch));
                None
            }
        }
    }

    pub(crate) fn finish(&mut self, key: BranchKey, end: Result<Branch, EnlistError>) {
        let Some(pending) = self.pending.remove(&key) else { return };
        self.due.remove(&(pending.due, key));
        if let Some(call) = pending.call {
            self.calls.remove(&call);
        }
        // The caller may have gone. The branch is enlisted, and the transaction decides.
        pending.reply.send(end).ok();
    }

    /// Returns what is due: `Ok` to send it again, `Err` if it was given up.
    pub(crate) fn take_due(&mut self, now: Instant) -> Vec<Result<BranchKey, BranchKey>> {
        let mut taken = Vec::new();
        while let Some(&(at, key)) = self.due.first() {
            if at > now {
                break;
            }
            self.due.pop_first();
            let Some(pending) = self.pending.get_mut(&key) else { continue };
            if pending.deadline > now {
                pending.due = pending.deadline;
                self.due.insert((pending.due, key));
                taken.push(Ok(key));
            } else {
                let error = if pending.sent { EnlistError::Unanswered } else { EnlistError::NotAttached };
                self.finish(key, Err(error));
                taken.push(Err(key));
            }
        }
        taken
    }

    /// Ends the enlistments that wait for this incarnation, which will not answer any more.
    pub(crate) fn owner_gone(&mut self, incarnation: Incarnation) -> Vec<BranchKey> {
        let waits = |key: &&BranchKey| key.id.incarnation == incarnation;
        let keys: Vec<BranchKey> = self.pending.keys().filter(waits).copied().collect();
        for key in &keys {
            let sent = self.pending.get(key).is_some_and(|pending| pending.sent);
            self.finish(*key, Err(if sent { EnlistError::Unanswered } else { EnlistError::NotAttached }));
        }
        keys
    }

    /// Ends all enlistments, because the participant stops.
    pub(crate) fn stop(&mut self) -> Vec<BranchKey> {
        let keys: Vec<BranchKey> = self.pending.keys().copied().collect();
        for key in &keys {
            self.finish(*key, Err(EnlistError::Stopping));
        }
        keys
    }

    /// When to call [`take_due`](Self::take_due) next.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.due.first().map(|(at, _)| *at)
    }
}
