//! Forget: drops the heuristic outcomes of a transaction after an operator has seen them.
//!
//! They are the only record of why two databases differ. So they are dropped only when nothing can still change: every
//! branch has ended, and the databases confirm it.

use pactum_core::id::TransactionId;
use pactum_core::outcome::HeuristicOutcome;
use pactum_proto::error::ErrorCode;

use super::super::Admin;
use super::gather::{Owner, SeenPresence, Subject, Verdict, log_failed};
use super::plan::{Work, count, in_database, named};
use super::{ActionRefusal, End, Proposal};

/// What a forget would do.
pub(super) fn propose(subject: &Subject) -> Proposal {
    let title = format!("Forget the heuristic outcomes of {}", subject.name());
    if subject.heuristics.is_empty() {
        return Proposal::refused(title, ErrorCode::NothingToDo, "it has no heuristic outcome");
    }
    let refused = |message: String| Proposal::refused(title.clone(), ErrorCode::BranchMayBePrepared, message);
    // For an undecided transaction that is open nowhere, only the databases know what is prepared.
    let going_on = subject.verdict == Verdict::Undecided && subject.owner != Owner::Ended;
    let unfinished =
        going_on || subject.found.open.is_some() || subject.verdict == Verdict::Committed { finished: false };
    if unfinished {
        return refused("it has not finished: a branch of it may be prepared".to_owned());
    }
    for seen in subject.branches.values() {
        // Its participant reported that the branch is gone, and that its end cannot be found out.
        let told = subject
            .heuristics
            .iter()
            .any(|record| record.branch.id == seen.branch.id && record.outcome == HeuristicOutcome::Hazard);
        let gone = match &seen.presence {
            SeenPresence::Committed | SeenPresence::Aborted => true,
            // Many resources cannot tell how a branch has ended. That it has ended is enough here.
            SeenPresence::Unknown => told || seen.is_unlisted,
            SeenPresence::Silent(_) | SeenPresence::Open | SeenPresence::Prepared(_) => false,
        };
        if !gone {
            return refused(format!("{} may be prepared: {}", named(seen), in_database(seen)));
        }
    }
    let kept = count(subject.heuristics.len(), "heuristic outcome", "heuristic outcomes");
    Proposal {
        title,
        steps: vec![format!("delete {kept} from the log; the audit still shows them")],
        risk: "afterwards only the audit shows that its databases may differ".to_owned(),
        heuristic: subject.heuristic(),
        work: Ok(Work::Forget { id: subject.id }),
    }
}

impl Admin {
    /// Drops them. Durable on return.
    pub(super) async fn forget(&self, id: TransactionId) -> End {
        match self.log.forget_heuristics(id.gid).await {
            Ok(dropped) => {
                let dropped = usize::try_from(dropped).unwrap_or(usize::MAX);
                let what = count(dropped, "heuristic outcome was", "heuristic outcomes were");
                End::Done(format!("{what} forgotten"))
            }
            Err(error) => {
                let why = log_failed(&error).to_string();
                End::Failed(ActionRefusal::new(
                    ErrorCode::LogUnavailable,
                    format!("it is not known whether they were forgotten: {why}"),
                ))
            }
        }
    }
}
