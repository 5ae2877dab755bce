//! What will be done with a prepared branch. `pactum_core::verdict` decides it. This file has the texts for people and
//! the names for JSON.

use pactum_coordinator::decision_log::SURVIVES;
use pactum_core::outcome::{Decision, HeuristicOutcome};
use pactum_core::verdict::{self, Act, Execution, ExecutionOutcome, Wish};
use pactum_proto::error::ErrorCode;

use super::log::{LogAnswer, Owner};

/// What is known about a branch when its end is planned.
#[derive(Clone, Debug)]
pub(super) struct Known {
    /// What the log says.
    pub(super) answer: LogAnswer,
    /// If the log says commit: how the prepared execution relates to the decided one.
    pub(super) execution: Option<Execution>,
    /// Whether a marker says that the branch has already committed in one phase.
    pub(super) marked_committed: bool,
}

/// What will be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// End it as decided.
    AsDecided(Decision),
    /// Abort the transaction in the log; then end the branch as the log says.
    Close,
    /// End it by hand.
    ByHand {
        /// Commit or roll back.
        end: Decision,
        /// The heuristic outcome to store; `None` if nothing is contradicted.
        outcome: Option<HeuristicOutcome>,
    },
    /// Leave it prepared.
    Leave(Refusal),
}

/// Why a branch stays prepared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) code: ErrorCode,
    /// A sentence without a full stop.
    pub(super) why: String,
    /// What the operator can do.
    pub(super) next: String,
}

impl Known {
    /// The plan for an operator's wish.
    pub(super) fn plan(&self, wish: Wish) -> Plan {
        match self.answer.known(self.execution).act(wish, self.marked_committed) {
            Act::AsDecided(decision) => Plan::AsDecided(decision),
            Act::Close => Plan::Close,
            Act::ByHand { end, outcome } => Plan::ByHand { end, outcome },
            Act::Refused(refusal) => {
                Plan::Leave(self.refusal(refusal, matches!(wish, Wish::Overrule { .. })))
            }
        }
    }

    fn refusal(&self, refusal: verdict::Refusal, overrules: bool) -> Refusal {
        let (code, why, next) = match refusal {
            verdict::Refusal::OtherExecution(execution_outcome) => (
                ErrorCode::BranchNotPrepared,
                format!(
                    "commit is decided for another execution, {}: this one may hold the only copy of that work",
                    told(execution_outcome)
                ),
                "compare the databases; then end it with --overrule commit or --overrule rollback",
            ),
            verdict::Refusal::ExecutionUnclear => (
                ErrorCode::BranchNotPrepared,
                "commit is decided, with evidence that this version cannot read".to_owned(),
                "use the version of pactum that its participant uses",
            ),
            verdict::Refusal::NotDecided => (
                ErrorCode::BranchNotPrepared,
                "the decision to commit does not include this execution: its work must not be committed".to_owned(),
                "roll it back: run the same command without --overrule",
            ),
            verdict::Refusal::CommittedBefore => (
                ErrorCode::BranchNotPrepared,
                "its marker says that this branch has already committed in one phase: a second execution is prepared"
                    .to_owned(),
                "compare the databases; then end it with --overrule rollback",
            ),
            verdict::Refusal::Owned => (
                ErrorCode::NotOwner,
                format!(
                    "nothing is decided yet, and its coordinator{} is still running",
                    self.answer.owner_address()
                ),
                "wait for the decision (pactum tx list), or abort the transaction with --close-owned",
            ),
            verdict::Refusal::CommitAheadOfDecision => (
                ErrorCode::CommitAheadOfDecision,
                "nothing is decided, and the log answers: a commit by hand could contradict the decision".to_owned(),
                "run the command without --overrule to abort the transaction; a commit before the decision is only \
                 allowed if the log cannot be reached",
            ),
            verdict::Refusal::InDoubt if self.answer == LogAnswer::Survives => (
                ErrorCode::InQuarantine,
                SURVIVES.to_owned(),
                "compare the databases; then run `pactum log release` and this command again, or use --overrule commit",
            ),
            verdict::Refusal::InDoubt => (
                ErrorCode::InQuarantine,
                "the log went back in time, and commits of its coordinator may be missing".to_owned(),
                "compare the databases; then end it with --overrule, or run `pactum log release` if nothing is missing",
            ),
            verdict::Refusal::Forgotten => (
                ErrorCode::InQuarantine,
                "the log no longer has records of that age".to_owned(),
                "compare the databases; then end it with --overrule",
            ),
            verdict::Refusal::Unreadable if matches!(self.answer, LogAnswer::Unsettled(_)) => (
                ErrorCode::LogUnreachable,
                "its record must be settled first, and this command only reads the log".to_owned(),
                "run `pactum branch finish` without --dry-run, which tries that, or start the log's other servers",
            ),
            verdict::Refusal::Unreadable => (
                ErrorCode::LogCorrupt,
                "its record in the log cannot be read".to_owned(),
                "find out what wrote to the log's database; Pactum concludes nothing from this record",
            ),
            verdict::Refusal::OtherCluster => (
                ErrorCode::TransactionNotFound,
                format!("{}, and has no decision about this branch", self.answer.sentence(None)),
                "give the log of the branch's own cluster",
            ),
            verdict::Refusal::NoAnswer => {
                let LogAnswer::Unreachable { problem } = &self.answer else {
                    return Refusal {
                        code: ErrorCode::LogUnreachable,
                        why: "the decision is unknown: no log was given".to_owned(),
                        next: "give --log URL, --log-file FILE or --config FILE".to_owned(),
                    };
                };
                if overrules {
                    (
                        ErrorCode::LogUnreachable,
                        format!("the log did not answer ({problem}), and --overrule has to ask it first"),
                        "make the log available again; if you cannot wait for that, add --log-unreachable",
                    )
                } else {
                    (
                        ErrorCode::LogUnreachable,
                        format!("the log did not answer: {problem}"),
                        "make the log available again: only the log knows what was decided",
                    )
                }
            }
        };
        Refusal { code, why, next: next.to_owned() }
    }
}

impl Plan {
    /// Its name in JSON.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::AsDecided(Decision::Commit) => "commit",
            Self::AsDecided(Decision::Abort) => "roll-back",
            Self::Close => "close-then-roll-back",
            Self::ByHand { end: Decision::Commit, .. } => "overrule-commit",
            Self::ByHand { end: Decision::Abort, .. } => "overrule-rollback",
            Self::Leave(_) => "leave",
        }
    }

    /// One sentence for people.
    pub(super) fn sentence(&self) -> String {
        match self {
            Self::AsDecided(Decision::Commit) => "commits it, as decided".to_owned(),
            Self::AsDecided(Decision::Abort) => "rolls it back, as decided".to_owned(),
            Self::Close => "aborts its transaction in the log, then rolls it back".to_owned(),
            Self::ByHand { end, outcome } => {
                let does = match end {
                    Decision::Commit => "commits it by hand",
                    Decision::Abort => "rolls it back by hand",
                };
                match outcome {
                    Some(outcome) => format!(
                        "{does}: a heuristic outcome ({}), kept until an operator forgets it",
                        heuristic(*outcome)
                    ),
                    None => does.to_owned(),
                }
            }
            Self::Leave(refusal) => format!("leaves it prepared: {}", refusal.why),
        }
    }
}

impl LogAnswer {
    /// Translates the log's answer for the core. `execution`: how the prepared execution relates to the decided one.
    pub(super) fn known(&self, execution: Option<Execution>) -> verdict::Known {
        match self {
            Self::NotAsked | Self::Unreachable { .. } => verdict::Known::NoAnswer,
            Self::OtherCluster(_) => verdict::Known::OtherCluster,
            Self::Commit { .. } => verdict::Known::Commit(execution.unwrap_or(Execution::Unclear)),
            Self::Abort { .. } | Self::TakenByAnother => verdict::Known::Abort,
            Self::NoRecord(Owner::Alive { .. }) => verdict::Known::Undecided(verdict::Owner::Alive),
            Self::NoRecord(Owner::Silent) => verdict::Known::Undecided(verdict::Owner::Silent),
            Self::NoRecord(Owner::Ended) => verdict::Known::Undecided(verdict::Owner::Ended),
            Self::Doubted | Self::Survives => verdict::Known::InDoubt,
            Self::Forgotten => verdict::Known::Forgotten,
            Self::Unreadable | Self::Unsettled(_) => verdict::Known::Unreadable,
        }
    }

    fn owner_address(&self) -> String {
        if let Self::NoRecord(Owner::Alive { address }) = self { at(address) } else { String::new() }
    }

    /// Its name in JSON.
    pub(super) fn name(&self, execution: Option<Execution>) -> &'static str {
        match self {
            Self::NotAsked => "not-asked",
            Self::Unreachable { .. } => "unreachable",
            Self::OtherCluster(_) => "other-cluster",
            Self::Commit { .. } if execution == Some(Execution::Decided) => "commit",
            Self::Commit { .. } => "commit-of-another-execution",
            Self::Abort { .. } => "abort",
            Self::TakenByAnother => "taken-by-another",
            Self::NoRecord(Owner::Alive { .. }) => "nothing-owner-alive",
            Self::NoRecord(Owner::Silent | Owner::Ended) => "nothing",
            Self::Doubted | Self::Survives => "in-doubt",
            Self::Unsettled(_) => "unsettled",
            Self::Forgotten => "forgotten",
            Self::Unreadable => "unreadable",
        }
    }

    /// One sentence for people.
    pub(super) fn sentence(&self, execution: Option<Execution>) -> String {
        match self {
            Self::NotAsked => "no log was given".to_owned(),
            Self::Unreachable { problem } => format!("the log did not answer: {problem}"),
            Self::OtherCluster(cluster) => format!("this log belongs to cluster {cluster}"),
            Self::Commit { .. } => match execution {
                Some(Execution::Decided) => "commit is decided for this execution".to_owned(),
                Some(Execution::Other(execution_outcome)) => {
                    format!("commit is decided for another execution, {}", told(execution_outcome))
                }
                Some(Execution::NotNamed) => "commit is decided, but without this branch".to_owned(),
                Some(Execution::Unclear) | None => {
                    "commit is decided, with evidence that this version cannot read".to_owned()
                }
            },
            Self::Abort { reason } if reason.is_empty() => "abort is decided".to_owned(),
            Self::Abort { reason } => format!("abort is decided: {reason}"),
            Self::TakenByAnother => {
                "another coordinator's transaction has the same gid, so this one has aborted".to_owned()
            }
            Self::NoRecord(Owner::Alive { address }) => {
                format!("no decision yet; its coordinator{} is still running", at(address))
            }
            Self::NoRecord(Owner::Silent) => {
                "no decision; its coordinator is not marked as ended, but its heartbeat stands still".to_owned()
            }
            Self::NoRecord(Owner::Ended) => "no decision; its coordinator has ended".to_owned(),
            Self::Doubted => {
                "no record, but a commit may be missing: the log went back in time, and its coordinator is in doubt"
                    .to_owned()
            }
            Self::Survives => SURVIVES.to_owned(),
            Self::Unsettled(decision) => {
                let record = if *decision == Decision::Commit { "a commit" } else { "an abort" };
                format!("not certain yet: {record} is on too few of the log's servers that answer")
            }
            Self::Forgotten => "it no longer has records of that age".to_owned(),
            Self::Unreadable => "its record cannot be read".to_owned(),
        }
    }
}

/// The name of a heuristic outcome.
pub(super) fn heuristic(outcome: HeuristicOutcome) -> &'static str {
    match outcome {
        HeuristicOutcome::Committed => "committed",
        HeuristicOutcome::Aborted => "aborted",
        HeuristicOutcome::Mixed => "mixed",
        HeuristicOutcome::Hazard => "hazard",
    }
}

fn told(execution_outcome: Option<ExecutionOutcome>) -> &'static str {
    match execution_outcome {
        Some(ExecutionOutcome::Committed) => "which has committed",
        Some(ExecutionOutcome::Aborted) => "which was rolled back",
        Some(ExecutionOutcome::InProgress) => "which is still ending, or prepared in another database",
        Some(ExecutionOutcome::Unprovable) | None => "whose result this database can no longer prove",
    }
}

fn at(address: &str) -> String {
    if address.is_empty() { String::new() } else { format!(" ({address})") }
}
