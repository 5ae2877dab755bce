//! What holds for a transaction after each of its steps.

use super::{BranchState, State, Transaction};
use crate::coordinator::event::Wait;
use crate::coordinator::is_own_register;
use crate::invariant::{Broken, first_broken};
use crate::outcome::{BranchOutcome, DecidedBranch};
use crate::vote::Vote;

impl Transaction {
    pub(in crate::coordinator) fn broken_invariant(&self) -> Broken {
        self.of_branches().or_else(|| self.of_state())
    }

    fn of_branches(&self) -> Broken {
        let work = self.branches.work().as_slice();
        let is_alone_at_its_depth =
            |state: &BranchState| work.iter().filter(|other| other.depth == state.depth).count() == 1;
        first_broken([
            (
                "branches are sorted by id, and no id is there twice",
                work.is_sorted_by(|one, next| one.branch.id < next.branch.id),
            ),
            (
                "no branch is both work and a call",
                !work.iter().any(|state| self.branches.is_call(state.branch.id)),
            ),
            (
                "no two branches have the same depth",
                work.iter().all(|state| state.depth.is_none() || is_alone_at_its_depth(state)),
            ),
            (
                "no branch ends before the decision",
                !self.is_undecided() || work.iter().all(|state| state.outcome.is_none()),
            ),
            (
                "no branch is overtaken before the decision",
                !self.is_undecided() || work.iter().all(|state| !state.is_overtaken),
            ),
        ])
    }

    fn of_state(&self) -> Broken {
        let branches = || self.branches.iter();
        let has_no_vote = branches().any(|state| matches!(state.vote(), Some(Vote::Abort(_))));
        let has_ended_as =
            |outcome| self.branches.work().any(|state| state.outcome.as_ref() == Some(&outcome));
        match &self.state {
            State::Active => first_broken([(
                "no branch votes before commit is requested",
                !branches().any(BranchState::has_voted),
            )]),
            State::Preparing => first_broken([
                ("a no vote ends the voting", !has_no_vote),
                ("the last vote ends the voting", !branches().all(BranchState::has_voted)),
                ("a Prepare without an answer is sent again", self.retry_at.is_some()),
            ]),
            State::OnePhase { .. } => first_broken([(
                "only a single branch with a marker commits in one phase",
                is_own_register(branches().map(|state| &state.branch)),
            )]),
            State::Settling { .. } => {
                first_broken([("a register without an answer is asked again", self.retry_at.is_some())])
            }
            State::Proposing { branches: record, in_flight, maybe_written } => {
                let last = record.iter().filter(|decided| decided.evidence.is_of_last_branch()).count();
                let has_voted_for = |decided: &DecidedBranch| {
                    self.branches.get(decided.branch.id).and_then(BranchState::evidence)
                        == Some(&decided.evidence)
                };
                first_broken([
                    ("only the owner proposes commit (law 4)", !self.is_adopted()),
                    (
                        "commit is proposed only if all have voted, and none no (AC3)",
                        branches().all(BranchState::has_voted) && !has_no_vote,
                    ),
                    ("a transaction that only reads has no record (law 3)", !record.is_empty()),
                    ("the record has the evidence of each vote (law 1)", record.iter().all(has_voted_for)),
                    (
                        "the record names each prepared branch",
                        branches().filter_map(BranchState::evidence).count() == record.len(),
                    ),
                    ("at most one branch commits with the record", last <= 1),
                    ("the record of a last branch is not proposed again", last == 0 || !maybe_written),
                    (
                        "a commit without an answer is proposed again (law 5)",
                        *in_flight || self.retry_at.is_some(),
                    ),
                ])
            }
            State::Closing { in_flight, .. } => first_broken([(
                "an abort without an answer is proposed again (law 5)",
                *in_flight || self.retry_at.is_some(),
            )]),
            State::Committing => first_broken([
                ("only prepared branches commit", branches().all(|state| state.evidence().is_some())),
                (
                    "a rollback after a commit decision is heuristic (law 11)",
                    !has_ended_as(BranchOutcome::Aborted),
                ),
            ])
            .or_else(|| self.of_decided()),
            State::Aborting { .. } => first_broken([(
                "a commit after an abort decision is heuristic (law 11)",
                !has_ended_as(BranchOutcome::Committed),
            )])
            .or_else(|| self.of_decided()),
            State::Over(_) => first_broken([(
                "the end answers all who wait",
                self.waiters.is_empty() && self.inquirers.is_none(),
            )]),
            State::Dropped => {
                first_broken([("no request is dropped without an answer", self.waiters.is_empty())])
            }
        }
    }

    fn of_decided(&self) -> Broken {
        first_broken([
            ("a decision is sent again until all branches have ended", self.retry_at.is_some()),
            ("a decision answers all inquiries", self.inquirers.is_none()),
            (
                "a decision answers all who wait only for it",
                self.waiters.iter().all(|waiter| waiter.wait != Wait::Decision),
            ),
        ])
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::id::{Branch, BranchId, Gid, Incarnation, InstanceId, ResourceName, TransactionId};
    use crate::time::Timestamp;

    #[test]
    fn a_state_that_breaks_an_invariant_is_named() {
        let id = TransactionId { incarnation: Incarnation::NIL, gid: Gid::NIL };
        let mut transaction =
            Transaction::new(id, Arc::default(), Timestamp::ORIGIN, State::Active, Timestamp::ORIGIN);
        let resource = ResourceName::new("bank").unwrap();
        let branch = Branch { id: BranchId::new(1), resource, instance: InstanceId::NIL, marker: false };
        transaction.branches.add(BranchState::new(branch, None));
        assert_eq!(transaction.broken_invariant(), None);

        transaction.state = State::Committing;
        assert_eq!(transaction.broken_invariant(), Some("only prepared branches commit"));
    }
}
