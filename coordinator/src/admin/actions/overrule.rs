//! Overrule: an operator ends one prepared branch against the decision, or before there is one (law 11).
//!
//! `pactum_core::verdict` says what is allowed. The log must be available, because it holds the audit, and no act is
//! done without an entry there. While the log is down, `pactum branch finish` ends a branch at its database.
//!
//! The participant must report that the branch is prepared, by the expected execution. Its answer is stored as a
//! heuristic outcome before the act counts as done. If the answer is lost, the outcome is *unknown* until the
//! database's evidence is checked again.

use std::time::Duration;

use pactum_core::id::{Branch, BranchId, ResourceName, TransactionId};
use pactum_core::outcome::{Decision, HeuristicOutcome};
use pactum_core::verdict::{self, Known, Wish};
use pactum_core::vote::Evidence;
use pactum_proto::error::ErrorCode;
use pactum_proto::v1::BranchPresence;

use super::super::Admin;
use super::gather::{SeenBranch, SeenPresence, Subject, Verdict};
use super::given::Act;
use super::plan::{Work, in_database, named};
use super::state::heuristic_name;
use super::{ActionRefusal, End, Proposal, resolve, unblock};
use crate::decision_log::HeuristicRecord;
use crate::decision_log::causes::chain;
use crate::error::ServiceError;
use crate::examiner::OverruleError;

/// Pause between attempts to store a heuristic outcome.
const KEEP_RETRY: Duration = Duration::from_millis(250);

/// The branch that the act names: the one with that number, or the only one at that resource. `None` if there is none.
pub(super) fn choose<'a>(
    subject: &'a Subject,
    resource: &ResourceName,
    branch: Option<BranchId>,
) -> Result<Option<&'a SeenBranch>, ServiceError> {
    let mut there = subject
        .branches
        .values()
        .filter(|seen| seen.branch.resource == *resource && branch.is_none_or(|id| seen.branch.id == id));
    match (there.next(), there.next()) {
        (Some(_), Some(_)) => {
            let problem = format!("the transaction has several branches at {resource}: say which");
            Err(ServiceError::malformed("act.branch", problem))
        }
        (only, _) => Ok(only),
    }
}

/// Adds what to do when the log is unavailable.
pub(super) fn without_the_log(act: &Act, error: ServiceError) -> ServiceError {
    match (act, error) {
        (Act::Overrule { .. }, ServiceError::LogFailed { why }) => ServiceError::LogFailed {
            why: format!(
                "{why}; each act is recorded in the log, so none is possible now. Until the log is back, `pactum \
                 branch finish` ends a branch at its database"
            ),
        },
        (_, error) => error,
    }
}

/// What an overrule would do.
pub(super) fn propose(
    subject: &Subject,
    resource: &ResourceName,
    seen: Option<&SeenBranch>,
    commit: bool,
) -> Proposal {
    let verb = if commit { "Commit" } else { "Roll back" };
    let Some(seen) = seen else {
        let title = format!("{verb} the branch of {} at {resource} by hand", subject.name());
        return match &subject.silent {
            Some(why) => Proposal::refused(
                title,
                ErrorCode::ParticipantSilent,
                format!("the state of {resource} is not known: {why}"),
            ),
            None => Proposal::refused(
                title,
                ErrorCode::BranchNotPrepared,
                format!("it has no prepared branch at {resource}"),
            ),
        };
    };
    let title = format!("{verb} {} of {} by hand", named(seen), subject.name());
    let end = if commit { Decision::Commit } else { Decision::Abort };
    let known = subject.known(seen);
    // A transaction that is going to be aborted may have a living coordinator, since that follows the log.
    let wish = Wish::Overrule { end, without_log: false, close_owned: true };
    let outcome = match known.act(wish, false) {
        verdict::Act::ByHand { .. } => None,
        verdict::Act::AsDecided(decision) => {
            let unblocking = unblock::propose(subject, seen).filter(|_| decision == Decision::Commit);
            let message = "this is the decision already, and it is being carried out";
            return unblocking
                .unwrap_or_else(|| Proposal::refused(title, ErrorCode::AgreesWithDecision, message));
        }
        verdict::Act::Close => {
            let title = format!("{title}: it is undecided, so the whole transaction is aborted");
            return resolve::proposed(subject, title);
        }
        verdict::Act::Refused(refusal) => Some(refused(refusal, seen)),
    };
    if let Some((code, message)) = outcome {
        return Proposal::refused(title, code, message);
    }
    let evidence = match &seen.presence {
        SeenPresence::Silent(why) => {
            let message = format!(
                "{why}. If its database is lost for good, `pactum explain PACTUM-0028` has the steps"
            );
            return Proposal::refused(title, ErrorCode::ParticipantSilent, message);
        }
        SeenPresence::Prepared(found) => found.clone(),
        SeenPresence::Open | SeenPresence::Committed | SeenPresence::Aborted | SeenPresence::Unknown => {
            return Proposal::refused(title, ErrorCode::BranchNotPrepared, in_database(seen));
        }
    };
    let decision = match known {
        Known::Commit(_) => Some(Decision::Commit),
        Known::Abort => Some(Decision::Abort),
        Known::Undecided(_)
        | Known::InDoubt
        | Known::Forgotten
        | Known::Unreadable
        | Known::NoAnswer
        | Known::OtherCluster => None,
    };
    by_hand(subject, seen, title, decision, evidence, commit)
}

fn refused(refusal: verdict::Refusal, seen: &SeenBranch) -> (ErrorCode, String) {
    match refusal {
        verdict::Refusal::CommitAheadOfDecision => (
            ErrorCode::CommitAheadOfDecision,
            "it is undecided, and a branch committed now could contradict the decision. `pactum tx resolve` aborts \
             the transaction"
                .to_owned(),
        ),
        verdict::Refusal::OtherExecution(_) => (
            ErrorCode::BranchNotPrepared,
            format!(
                "commit is decided for another execution of this branch. The prepared one is rolled back after that \
                 one has committed: {}",
                in_database(seen)
            ),
        ),
        verdict::Refusal::NotDecided => (
            ErrorCode::BranchNotPrepared,
            "commit was decided without this branch, which is rolled back automatically".to_owned(),
        ),
        // Not expected here: a coordinator asks its own log, and a participant that names its execution.
        verdict::Refusal::ExecutionUnclear
        | verdict::Refusal::CommittedBefore
        | verdict::Refusal::Owned
        | verdict::Refusal::InDoubt
        | verdict::Refusal::Forgotten
        | verdict::Refusal::Unreadable
        | verdict::Refusal::NoAnswer
        | verdict::Refusal::OtherCluster => {
            (ErrorCode::BranchNotPrepared, format!("it cannot be ended now: {}", in_database(seen)))
        }
    }
}

/// The proposal to end the branch by hand.
fn by_hand(
    subject: &Subject,
    seen: &SeenBranch,
    title: String,
    decision: Option<Decision>,
    evidence: Evidence,
    commit: bool,
) -> Proposal {
    let outcome = if commit { HeuristicOutcome::Committed } else { HeuristicOutcome::Aborted };
    // Without a decision, assume the opposite of the act, which is the worst case.
    let against = if commit { Decision::Abort } else { Decision::Commit };
    let heuristic = subject.combined(decision.unwrap_or(against), Some((seen.branch.id, outcome)));
    let verb = if commit { "commit" } else { "roll back" };
    let decided = match decision {
        Some(Decision::Commit) => "commit is decided",
        Some(Decision::Abort) => "abort is decided",
        None => "the decision is not known",
    };
    let steps = vec![
        format!("have its participant {verb} {} (execution {})", named(seen), evidence.execution),
        format!(
            "record a heuristic outcome ({}), which is kept until an operator forgets it",
            heuristic_name(outcome)
        ),
    ];
    let risk = format!(
        "{decided}: if this branch ends otherwise, the transaction's databases can differ permanently. Pactum will \
         not repair this"
    );
    let work = Ok(Work::Overrule {
        id: subject.id,
        branch: seen.branch.clone(),
        evidence,
        commit,
        // The coordinator that drives the transaction logs the outcome when the participant answers.
        driven: subject.found.open.is_some() || subject.verdict == (Verdict::Committed { finished: false }),
    });
    Proposal { title, steps, risk, heuristic, work }
}

impl Admin {
    /// Makes the participant end the branch, and stores the result.
    pub(super) async fn overrule(
        &self,
        id: TransactionId,
        branch: &Branch,
        evidence: &Evidence,
        commit: bool,
        driven: bool,
    ) -> End {
        let refused = |code, why: String| End::Refused(ActionRefusal::new(code, why));
        let unknown = |why: String| End::Failed(ActionRefusal::new(ErrorCode::OutcomeUnknown, why));
        let outcome = if commit { HeuristicOutcome::Committed } else { HeuristicOutcome::Aborted };
        let answer = self.examiner.overrule(id, branch, evidence, commit).await;
        match (answer, commit) {
            (Ok(BranchPresence::Committed), true) | (Ok(BranchPresence::Aborted), false) => {}
            (Ok(BranchPresence::Committed | BranchPresence::Aborted), _) => {
                let why = "it had already ended the other way".to_owned();
                return refused(ErrorCode::BranchNotPrepared, why);
            }
            (
                Ok(
                    BranchPresence::Prepared
                    | BranchPresence::Open
                    | BranchPresence::Unknown
                    | BranchPresence::Unspecified,
                ),
                _,
            ) => return unknown("its participant cannot tell its state".to_owned()),
            (Err(OverruleError::NotSent(silent)), _) => {
                return refused(ErrorCode::ParticipantSilent, silent.to_string());
            }
            (Err(OverruleError::Refused(why)), _) => return refused(ErrorCode::BranchNotPrepared, why),
            (Err(OverruleError::Unknown(why)), _) => {
                return unknown(format!("{why}: it may have ended; its database will show whether it did"));
            }
        }
        let Branch { id: number, resource, .. } = branch;
        let word = heuristic_name(outcome);
        let record = HeuristicRecord { id, branch: branch.clone(), outcome };
        if !driven {
            // Otherwise the coordinator that drives the transaction logs it.
            record.report();
        }
        self.keep_heuristic(record).await;
        // If the transaction is open here, retry now, so that the shard learns of the end at once.
        self.shards.tell(id.gid, pactum_core::coordinator::Event::RetryRequested { gid: id.gid });
        End::Done(format!("branch {number} at {resource} ended by hand: {word}"))
    }

    /// Stores a heuristic outcome. It repeats this until the log accepts it, because the branch has already ended.
    pub(super) async fn keep_heuristic(&self, record: HeuristicRecord) {
        while let Err(error) = self.log.record_heuristics(std::slice::from_ref(&record)).await {
            tracing::warn!(
                gid = %record.id.gid, error = %chain(&error),
                "a heuristic outcome could not be written to the log yet"
            );
            tokio::time::sleep(KEEP_RETRY).await;
        }
    }
}
