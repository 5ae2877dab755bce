//! Asks participants on behalf of operators: what their databases hold of branches, and to end a branch by hand.
//!
//! Questions and answers travel on the participant's stream and are matched by a call id. No decision is made here:
//! answers are only shown to operators, or used by their acts. A question without an answer is [`Silent`], never "gone"
//! (law 8).
//!
//! ```text
//!  operator ─▶ Examiner ──Examine(call)──▶ send queue of a session ─▶ participant
//!                  ▲                                                  │
//!                  └──── Calls: who waits ◀── session ◀──Examined(call)┘
//! ```
//!
//! **Who is asked.** Only the instance that enlisted a branch knows its local work, so it is asked first. Other
//! instances see only prepared branches, and what the evidence tells. If the first does not answer within half of the
//! limit, is gone, or could not find out, a second one is asked for the rest of the time. The first good answer counts.
//! [`Examiner::each`] says when the answer of another instance is trusted. An order to end a branch goes to one
//! instance, once. If its answer is lost, the result is *unknown*; no other instance is asked.
//!
//! Each call has a time limit, and ends at once with its session. Answers that are late, repeated, or from another
//! participant than the one asked are dropped.

mod calls;
mod last_seen;
mod questions;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use pactum_core::id::{Branch, BranchId, Gid, InstanceId, ResourceName, TransactionId};
use pactum_core::vote::Evidence;
use pactum_proto::v1;
use tokio::time::Instant;

use crate::registry::Registry;
use crate::registry::session::Session;
use crate::wire::{self, Answer, Examined, FINDINGS_MAX, ToParticipant};
use calls::{Calls, Expected};
use last_seen::LastSeen;
use questions::Questions;

/// Limit of branches in one question, as in the wire protocol.
const QUESTIONS_MAX: usize = 64;

/// An order may take this many times the limit of a question, because it may wait for a disk or a standby.
const OVERRULE_PATIENCE: u32 = 2;

#[derive(Clone, Debug)]
pub(crate) struct Examiner {
    registry: Arc<Registry>,
    calls: Arc<Calls>,
    pub(crate) last_seen: Arc<LastSeen>,
    /// See [`Config::examine_timeout`](crate::Config::examine_timeout).
    limit: Duration,
}

/// Why nothing is known about a database. It never means that a branch is gone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Silent {
    /// No participant of the resource is attached to this coordinator.
    NotAttached,
    /// The participant did not answer in time, or its stream ended.
    NoAnswer,
    /// The participant could not find out, and says why.
    Refused(String),
}

impl fmt::Display for Silent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotAttached => {
                f.write_str("no participant of the resource is attached to this coordinator")
            }
            Self::NoAnswer => f.write_str("the participant did not answer in time"),
            Self::Refused(why) => write!(f, "the participant could not find out: {why}"),
        }
    }
}

/// Why a branch was not ended by hand, or may not have been.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OverruleError {
    /// The order was not delivered. Nothing happened.
    NotSent(Silent),
    /// The participant refused, and says why. Nothing happened.
    Refused(String),
    /// There was no answer. The branch may have ended, or may end later.
    Unknown(String),
}

impl fmt::Display for OverruleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotSent(why) => write!(f, "nothing was done: {why}"),
            Self::Refused(why) => write!(f, "the participant did not do it: {why}"),
            Self::Unknown(why) => write!(f, "it is not known whether it was done: {why}"),
        }
    }
}

/// The branch that an answer of [`Examiner::each`] is about.
pub(crate) type Asked = (Gid, BranchId);

impl Examiner {
    pub(crate) fn new(registry: Arc<Registry>, limit: Duration) -> Self {
        Self { registry, calls: Arc::default(), last_seen: Arc::default(), limit }
    }

    /// Takes an answer from a session's stream. Returns whether a call was waiting for it.
    pub(crate) fn answered(&self, session: &Arc<Session>, call_id: u64, answer: Answer) -> bool {
        self.calls.answered(session, call_id, answer)
    }

    /// Asks what the database of a resource holds, for each branch: the finding, or why there is none. Questions that
    /// name no transaction or branch have no entry.
    ///
    /// *Aborted* and *open* need evidence of a vote if another instance answers than the one that enlisted the branch.
    /// Without a vote, the branch's work may be open in a process that was not asked. The answer then counts as
    /// unknown.
    pub(crate) async fn each(
        &self,
        resource: &ResourceName,
        questions: Vec<v1::BranchQuestion>,
    ) -> BTreeMap<Asked, Result<v1::BranchFinding, Silent>> {
        let groups = Questions::by_instance(questions);
        let asked = groups.into_iter().map(|group| async move {
            let candidates = self.registry.sessions().to_ask(resource, Some(group.instance));
            let answer = self
                .ask(&candidates, resource, |call_id| {
                    wire::examine(call_id, resource, group.questions.clone())
                })
                .await;
            if let Ok((_, examined)) = &answer {
                self.last_seen.keep(&examined.findings);
            }
            group.answers(answer)
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Asks what is prepared in the database of a resource: the oldest first, at most `limit` (256), whether there is
    /// more, and what other clusters have there; or why that is not known. There is one answer for each database that
    /// is registered under the name, normally one.
    pub(crate) async fn prepared(
        &self,
        resource: &ResourceName,
        limit: u32,
    ) -> Vec<Result<Examined, Silent>> {
        let limit = limit.min(FINDINGS_MAX);
        let databases = self.registry.sessions().to_ask_each(resource);
        let asked = databases.iter().map(|candidates| async move {
            let message = |call_id| wire::examine_prepared(call_id, resource, limit);
            let (_, mut examined) = self.ask(candidates, resource, message).await?;
            let most = usize::try_from(limit).unwrap_or(usize::MAX);
            examined.more |= examined.findings.len() > most;
            examined.findings.retain(|finding| finding.presence() == v1::BranchPresence::Prepared);
            examined.findings.truncate(most);
            self.last_seen.keep(&examined.findings);
            Ok(examined)
        });
        join_all(asked).await
    }

    /// Ends one prepared branch by hand. One instance is asked, once: the one that enlisted the branch, or else any.
    /// Returns the branch's state afterwards.
    ///
    /// # Errors
    /// The variant says whether nothing happened, or whether that is unknown.
    pub(crate) async fn overrule(
        &self,
        id: TransactionId,
        branch: &Branch,
        evidence: &Evidence,
        commit: bool,
    ) -> Result<v1::BranchPresence, OverruleError> {
        let candidates = self.registry.sessions().to_ask(&branch.resource, Some(branch.instance));
        let session = candidates.first().ok_or(OverruleError::NotSent(Silent::NotAttached))?;
        let call = self.calls.begin(session, Expected::Overruled);
        if !session.send(wire::overrule(call.id(), id, branch, evidence, commit)) {
            return Err(OverruleError::NotSent(Silent::NotAttached));
        }
        let answer = tokio::time::timeout(self.limit * OVERRULE_PATIENCE, call.answer()).await;
        match answer {
            Ok(Some(Answer::Overruled { problem: None, presence })) => Ok(presence),
            Ok(Some(Answer::Overruled { problem: Some(why), .. })) => Err(OverruleError::Refused(why)),
            Ok(None | Some(Answer::Examined(_))) => {
                Err(OverruleError::Unknown("the participant's stream ended before its answer".to_owned()))
            }
            Err(_elapsed) => Err(OverruleError::Unknown("the participant did not answer in time".to_owned())),
        }
    }

    /// Tells the participants of a resource, or one instance, whether to accept new branches. Returns how many were
    /// told; each reports by itself when it has changed. It applies to *all* resources of a participant.
    pub(crate) fn set_draining(
        &self,
        resource: &ResourceName,
        instance: Option<InstanceId>,
        draining: bool,
    ) -> usize {
        let sessions = self.registry.sessions();
        let of_it = sessions.of_resource(resource);
        let meant = of_it.filter(|session| instance.is_none_or(|instance| session.instance == instance));
        meant.filter(|session| session.send(wire::set_draining(draining))).count()
    }

    /// Asks the candidates in turn, as described at the top of this file, until one has found out.
    async fn ask(
        &self,
        candidates: &[Arc<Session>],
        resource: &ResourceName,
        message: impl Fn(u64) -> ToParticipant,
    ) -> Result<(InstanceId, Examined), Silent> {
        let now = Instant::now();
        let (patience, limit) = (now + self.limit / 2, now + self.limit);
        let mut left = candidates.iter().take(2);
        let mut waiting = FuturesUnordered::new();
        let mut silent = Silent::NotAttached;
        let begin = |session: &Arc<Session>| {
            let call = self.calls.begin(session, Expected::Examined(resource.clone()));
            // A message that cannot be sent counts as a stream that ended.
            let sent = session.send(message(call.id()));
            let instance = session.instance;
            async move { if sent { call.answer().await.map(|answer| (instance, answer)) } else { None } }
        };
        waiting.extend(left.next().map(begin));
        loop {
            let ask_another = tokio::select! {
                biased;
                Some(answered) = waiting.next() => {
                    match answered {
                        Some((instance, Answer::Examined(examined))) => match examined.problem {
                            None => return Ok((instance, examined)),
                            Some(why) => silent = silent.max(Silent::Refused(why)),
                        },
                        Some((_, Answer::Overruled { .. })) | None => silent = silent.max(Silent::NoAnswer),
                    }
                    true
                }
                () = tokio::time::sleep_until(patience), if left.len() > 0 && !waiting.is_empty() => true,
                () = tokio::time::sleep_until(limit), if !waiting.is_empty() => {
                    return Err(silent.max(Silent::NoAnswer));
                }
                else => return Err(silent),
            };
            if ask_another {
                waiting.extend(left.next().map(begin));
            }
        }
    }
}

#[cfg(test)]
mod tests;
