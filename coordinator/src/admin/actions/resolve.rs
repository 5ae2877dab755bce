//! Resolve: aborts an undecided transaction through the log (law 11).
//!
//! Any coordinator can do it, whether the owner runs or not. The abort is a write-once insert, and everyone follows
//! the record that is there. So it is always safe, but it can abort a transaction that its owner was about to commit
//! (law 4). An undecided transaction cannot be resolved to commit.

use pactum_core::coordinator::{Event, Phase, TransactionOutcome};
use pactum_core::id::{Branch, TransactionId};
use pactum_core::outcome::Decision;
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_proto::error::ErrorCode;

use super::super::Admin;
use super::gather::{Owner, Subject, Uncertainty, Verdict};
use super::plan::{Work, in_database, named};
use super::{ActionRefusal, End, Proposal};
use crate::error::ServiceError;
use crate::wire;

/// Why a commit is not reversed.
const COMMITTED: &str = "commit is decided, and a decision is never reversed: wait until the transaction finishes, or \
                         retry it now with `pactum tx retry`";

/// What a resolve would do.
pub(super) fn propose(subject: &Subject) -> Proposal {
    let title = format!("Resolve {}: abort this transaction", subject.name());
    match subject.verdict {
        Verdict::Committed { .. } => Proposal::refused(title, ErrorCode::AlreadyCommitted, COMMITTED),
        Verdict::Aborted => Proposal::refused(title, ErrorCode::NothingToDo, "it is already aborted"),
        Verdict::Quarantined(why) => Proposal::refused(title, ErrorCode::InQuarantine, quarantined(why)),
        Verdict::Undecided => proposed(subject, title),
    }
}

/// The proposal for an undecided transaction.
pub(super) fn proposed(subject: &Subject, title: String) -> Proposal {
    let branches: Vec<Branch> = subject.branches.values().map(|seen| seen.branch.clone()).collect();
    let open_here = subject.found.open.as_ref();
    if open_here.is_none() && branches.is_empty() {
        let message = "none of its branches is known here, so its register is not known either: resolve it at its \
                       coordinator, or after that has ended";
        return Proposal::refused(title, ErrorCode::NotOwner, message);
    }
    let first = if open_here.is_some_and(|open| open.phase == Phase::Deciding) {
        "wait for the answer of its register, which has been asked already, and carry out that decision"
    } else {
        "write abort to the log; if a decision is there by then, carry out that one"
    };
    let mut steps = vec![first.to_owned()];
    steps.extend(subject.branches.values().map(|seen| {
        format!("{} rolls back as soon as it gets the decision ({})", named(seen), in_database(seen))
    }));
    let risk = match &subject.owner {
        Owner::Here | Owner::Elsewhere(_) => {
            "its coordinator is running and may be about to commit it: the application would then get the answer \
             aborted"
        }
        Owner::Ended => "",
    };
    Proposal {
        title,
        steps,
        risk: risk.to_owned(),
        heuristic: subject.combined(Decision::Abort, None),
        work: Ok(Work::Resolve { id: subject.id, branches }),
    }
}

/// Tells an operator why a missing record does not prove an abort, and what to do.
pub(super) fn quarantined(why: Uncertainty) -> String {
    if why == Uncertainty::CommitSurvives {
        return format!("{why}: compare the databases, then `pactum quarantine release` commits it");
    }
    format!(
        "{why}, so a missing record does not mean abort: compare the databases, then end its branches with `pactum tx \
         overrule`, or confirm with `pactum quarantine release` that no commit is missing"
    )
}

impl Admin {
    /// Gives a branch that only its database knows an instance to send orders to. Any instance can end a prepared
    /// branch.
    fn with_instance(&self, mut branch: Branch) -> Branch {
        if branch.instance.is_nil()
            && let Some(session) = self.registry.sessions().any(&branch.resource, 0)
        {
            branch.instance = session.instance;
        }
        branch
    }

    /// Aborts the transaction. It is done when the abort is durable.
    pub(super) async fn resolve(&self, id: TransactionId, branches: Vec<Branch>, reason: &str) -> End {
        let unknown = |why: &str| End::Failed(ActionRefusal::new(ErrorCode::OutcomeUnknown, why));
        let refused = |code, why: &str| End::Refused(ActionRefusal::new(code, why));
        let request = self.shards.draw_request();
        let event = Event::ResolveRequested {
            id,
            branches: Some(branches.into_iter().map(|branch| self.with_instance(branch)).collect()),
            reason: AbortReason::new(AbortKind::Resolved, reason),
            request,
        };
        let answer = self.shards.ask(request, id.gid, false, event).await.and_then(wire::known);
        match answer {
            Ok(TransactionOutcome::Aborted { .. }) => End::Done("it is aborted".to_owned()),
            Ok(TransactionOutcome::Committed { .. }) => refused(ErrorCode::AlreadyCommitted, COMMITTED),
            Ok(TransactionOutcome::Forgotten) => {
                refused(ErrorCode::InQuarantine, &quarantined(Uncertainty::Forgotten))
            }
            Ok(TransactionOutcome::NoRecord) => refused(
                ErrorCode::TransactionNotFound,
                "the gid is used by a transaction of another coordinator",
            ),
            Ok(TransactionOutcome::Pending) => refused(
                ErrorCode::NotOwner,
                "its coordinator is working on it, and its register is not known here: resolve it there",
            ),
            Ok(TransactionOutcome::Unknown) => match self.log.doubted_of(&[id.incarnation]).await {
                Ok(doubted) if doubted.contains(&id.incarnation) => {
                    refused(ErrorCode::InQuarantine, &quarantined(Uncertainty::LogWentBack))
                }
                Ok(_) | Err(_) => {
                    unknown("its register has not answered: it is not known whether it is aborted")
                }
            },
            Err(error @ ServiceError::Shed { .. }) => {
                End::Refused(ActionRefusal::new(ErrorCode::Overloaded, error.to_string()))
            }
            Err(ServiceError::Refused(refusal)) => {
                End::Refused(ActionRefusal::new(ErrorCode::LogUnavailable, refusal.to_string()))
            }
            Err(error) => unknown(&error.to_string()),
        }
    }
}
