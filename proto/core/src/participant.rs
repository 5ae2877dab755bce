//! The participant's role: all branches of one process.
//!
//! Facts go in through [`Participant::handle_event`], time through [`Participant::handle_timeout`];
//! orders come out of [`Participant::poll_command`]. The caller runs the resource's hooks, and is
//! told to run one at a time for each branch.
//!
//! ```text
//!  Enlisted ─▶ Open ── Prepare ─▶ Preparing ─ yes ─▶ Prepared ── Commit ─▶ Committing ─▶ ended
//!                │                    │ no                │ ▲                    │ fails
//!                │ deadline           ▼                   │ └────────────────────┘
//!                └─────────────────▶ Aborting ◀── Abort ──┘      found by a scan ─▶ Prepared
//! ```
//!
//! Its rules, besides the laws of the crate:
//! 1. A vote is sent only after the hook has reported that the branch is durable (AC3).
//! 2. Only a decision ends a prepared branch. A timeout only makes it inquire.
//! 3. The end of a branch is final. A message that contradicts it is a violation (E8).
//! 4. A repeated message is answered from memory, or when the running hook ends. No hook runs twice
//!    at the same time (C7, E2).
//! 5. Ended branches are remembered, so that a Prepare that comes after Abort votes no (E3).
//! 6. A branch that is not remembered may still be prepared. Its Commit or Abort goes to the
//!    resource, which finds out by the evidence (law 8, C10).
//! 7. A commit or abort hook that fails is run again. The decision stays: a commit that failed is
//!    never followed by an abort (C8).
//! 8. A scan may have read a branch just before its end. That is no reappeared branch (D5).
//! 9. Only the prepare hook says yes. A branch that was merely found prepared votes no (C11):
//!    counts of rows are checked after the PREPARE, and the rollback can fail.
//! 10. A branch counts as aborted from the start of its abort hook, so a late Prepare cannot find it open.

mod branch;
mod config;
mod event;
mod memory;
#[cfg(pactum_mutants)]
mod probe;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub use config::{Config, Mutant};
pub use event::{BranchKey, Command, Event, SessionId};

use crate::id::{InstanceId, TransactionId};
use crate::time::Timestamp;
use branch::{HeldBranch, Step};
use memory::Memory;

/// An event that is not allowed in the branch's state: a fault of the shell. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{event} of branch {key:?} is illegal in state {state}")]
pub struct IllegalEvent {
    /// The branch.
    pub key: BranchKey,
    /// The event's name.
    pub event: &'static str,
    /// The state's name.
    pub state: &'static str,
}

/// The participant's role for all branches of one instance.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Participant {
    config: Config,
    /// Branches that have not ended. They are few, so a map of their own is faster to search.
    branches: BTreeMap<BranchKey, Box<HeldBranch>>,
    /// The deadlines of `branches`.
    deadlines: BTreeSet<(Timestamp, BranchKey)>,
    /// Branches that have ended and are remembered.
    ended: Memory,
    commands: VecDeque<Command>,
}

impl Participant {
    /// A participant without branches.
    pub fn new(config: Config) -> Self {
        Self {
            ended: Memory::new(config.remembered_max),
            config,
            branches: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            commands: VecDeque::new(),
        }
    }

    /// Handles one fact.
    ///
    /// # Errors
    /// [`IllegalEvent`]; the state is then unchanged.
    pub fn handle_event(&mut self, event: Event, now: Timestamp) -> Result<(), IllegalEvent> {
        match event {
            Event::Enlisted { branch, id, deadline } => {
                let key = BranchKey { id, branch: branch.id };
                self.with(key, Some(branch), now, |held, step| {
                    held.enlisted(deadline, step);
                    Ok(())
                })
            }
            Event::EnlistRefused { key } => self.with(key, None, now, HeldBranch::enlist_refused),
            Event::PrepareReceived { from, id, branch, operation, one_phase, deadline } => {
                let key = BranchKey { id, branch: branch.id };
                self.with(key, Some(branch), now, |held, step| {
                    if one_phase {
                        held.commit_one_phase(from, operation, deadline, step);
                    } else {
                        held.prepare(from, operation, deadline, step);
                    }
                    Ok(())
                })
            }
            Event::CommitReceived { from, id, branch, evidence } => {
                let key = BranchKey { id, branch: branch.id };
                self.with(key, Some(branch), now, |held, step| {
                    held.commit(Some(from), evidence, step);
                    Ok(())
                })
            }
            Event::AbortReceived { from, id, branch } => {
                let key = BranchKey { id, branch: branch.id };
                self.with(key, Some(branch), now, |held, step| {
                    held.abort(Some(from), step);
                    Ok(())
                })
            }
            Event::SettleReceived { from, id, branch } => {
                let key = BranchKey { id, branch: branch.id };
                self.with(key, Some(branch), now, |held, step| {
                    held.settle(from, step);
                    Ok(())
                })
            }
            Event::FoundPrepared { id, branch, evidence } => {
                let key = BranchKey { id, branch: branch.id };
                self.with(key, Some(branch), now, |held, step| {
                    held.found_prepared(evidence, step);
                    Ok(())
                })
            }
            Event::InquiryAnswered { key, answer } => self.with(key, None, now, |held, step| {
                held.inquiry_answered(answer, step);
                Ok(())
            }),
            Event::PrepareFinished { key, vote } => {
                self.with(key, None, now, |held, step| held.prepare_finished(&vote, step))
            }
            Event::RegisterRead { key, answer } => {
                self.with(key, None, now, |held, step| held.register_read(&answer, step))
            }
            Event::BranchEnded { key, outcome } => {
                self.with(key, None, now, |held, step| held.hook_ended(&outcome, step))
            }
            Event::HookFailed { key, error } => {
                self.with(key, None, now, |held, step| held.hook_failed(&error, step))
            }
        }
    }

    /// Acts on every deadline that is due.
    pub fn handle_timeout(&mut self, now: Timestamp) {
        let due: Vec<BranchKey> =
            self.deadlines.iter().take_while(|(at, _)| *at <= now).map(|(_, key)| *key).collect();
        for key in due {
            let _held = self
                .with(key, None, now, |held, step| {
                    held.handle_timeout(step);
                    Ok(())
                })
                .is_ok();
        }
        if self.config.plays(Mutant::AbortsAloneInDoubt) {
            let keys: BTreeSet<BranchKey> = self.branches.keys().copied().chain(self.ended.keys()).collect();
            for key in keys {
                let _aborted = self.with(key, None, now, |held, step| {
                    held.abort(None, step);
                    Ok(())
                });
            }
        }
    }

    /// The next order, if there is one.
    pub fn poll_command(&mut self) -> Option<Command> {
        self.commands.pop_front()
    }

    /// When to call [`handle_timeout`](Self::handle_timeout) next.
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// How many branches have not ended.
    pub fn len(&self) -> usize {
        self.branches.len()
    }

    /// Whether every branch has ended.
    pub fn is_empty(&self) -> bool {
        self.branches.is_empty()
    }

    /// Whether a branch of this transaction has not ended.
    pub fn takes_part_in(&self, id: TransactionId) -> bool {
        self.branches.keys().any(|key| key.id == id)
    }

    /// Whether a branch that this instance has begun is still to end. One that waits for an operator does not count.
    pub fn has_work_of(&self, instance: InstanceId) -> bool {
        self.branches.values().any(|held| held.is_work_of(instance))
    }

    /// Whether a scan is all that this process knows of the branch. Another process may be working on it.
    pub fn is_only_found(&self, key: BranchKey) -> bool {
        self.branches.get(&key).is_some_and(|held| held.is_only_found())
    }

    /// Forgets a branch that was [only found](Self::is_only_found), as a restart would. Returns whether it was such a branch.
    pub fn forget_found(&mut self, key: BranchKey) -> bool {
        let is_only_found = self.is_only_found(key);
        if is_only_found && let Some(held) = self.branches.remove(&key) {
            self.set_deadline(key, held.deadline(), None);
        }
        is_only_found
    }

    /// Lets a branch take one step, and stores it. A branch that is not remembered is created from
    /// `named`, the branch in the message; without that the step is illegal.
    fn with(
        &mut self,
        key: BranchKey,
        named: Option<crate::id::Branch>,
        now: Timestamp,
        act: impl FnOnce(&mut HeldBranch, &mut Step<'_>) -> Result<(), IllegalEvent>,
    ) -> Result<(), IllegalEvent> {
        let mut step = Step { commands: &mut self.commands, config: &self.config, now };
        let act = |held: &mut HeldBranch, step: &mut Step<'_>| {
            let result = act(held, step);
            debug_assert!(
                step.config.is_faulty() || held.broken_invariant().is_none(),
                "{:?}: {held:?}",
                held.broken_invariant()
            );
            result
        };
        if let Some(held) = self.branches.get_mut(&key) {
            let was_due = held.deadline();
            let result = act(held, &mut step);
            let (is_due, stays) = (held.deadline(), !held.is_ended() && !held.is_blank());
            self.set_deadline(key, was_due, is_due);
            if !stays && let Some(held) = self.branches.remove(&key) {
                self.store(key, held, now);
            }
            return result;
        }
        let (mut held, was_ended) = match (self.ended.get(key), named) {
            (Some(ended), _) => (Box::new(ended), true),
            (None, Some(branch)) => (Box::new(HeldBranch::unknown(key.id, branch)), false),
            (None, None) => return Err(IllegalEvent { key, event: "answer", state: "not held" }),
        };
        let result = act(&mut held, &mut step);
        if was_ended {
            if held.is_ended() {
                // It has only answered, since an end is final (rule 3).
                debug_assert_eq!(self.ended.get(key), Some(*held));
                return result;
            }
            // For example, a scan has found it prepared again (D5).
            self.ended.remove(key);
        }
        self.set_deadline(key, None, held.deadline());
        self.store(key, held, now);
        result
    }

    fn set_deadline(&mut self, key: BranchKey, was: Option<Timestamp>, is: Option<Timestamp>) {
        if was != is {
            if let Some(at) = was {
                let was_set = self.deadlines.remove(&(at, key));
                debug_assert!(was_set, "each branch has its deadline in the table");
            }
            if let Some(at) = is {
                self.deadlines.insert((at, key));
            }
        }
    }

    /// Stores a branch after its step, in `branches` or in `ended`.
    fn store(&mut self, key: BranchKey, held: Box<HeldBranch>, now: Timestamp) {
        if held.is_blank() {
            // For example because its register could not be read.
            return;
        }
        if !held.is_ended() {
            self.branches.insert(key, held);
        } else if let Some(oldest) = self.ended.insert(*held, now) {
            self.commands.push_back(oldest.forget());
        }
    }
}
