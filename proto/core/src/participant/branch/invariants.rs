//! What holds for a branch after each of its steps.

use super::{HeldBranch, State};
use crate::invariant::{Broken, first_broken};
use crate::vote::Evidence;

impl HeldBranch {
    pub(in crate::participant) fn broken_invariant(&self) -> Broken {
        self.of_sessions().or_else(|| self.of_state())
    }

    /// A session waits only for a hook that runs, since the hook's end answers it (rule 4).
    fn of_sessions(&self) -> Broken {
        let votes = matches!(self.state, State::Preparing { .. });
        let reads = matches!(self.state, State::OnePhase { .. } | State::Settling { .. });
        let ends = matches!(
            self.state,
            State::Preparing { then_abort: true } | State::Committing { .. } | State::Aborting { .. }
        );
        first_broken([
            ("a vote is awaited just while the prepare hook runs", self.awaiting_vote.is_empty() != votes),
            (
                "the register's answer is awaited just while it is read",
                self.awaiting_register.is_empty() != reads,
            ),
            ("an end is awaited only while a hook leads to it", self.awaiting_end.is_empty() || ends),
        ])
    }

    fn of_state(&self) -> Broken {
        let is_decided = |evidence: &Evidence| {
            self.decided.as_ref().is_some_and(|decided| decided.same_execution(evidence))
        };
        match &self.state {
            State::Prepared { next_inquiry, sure, refusal, .. } => first_broken([
                ("a branch in doubt inquires until it knows (rule 2)", next_inquiry.is_some()),
                ("only the prepare hook's yes is sure (rule 9)", !sure || refusal.is_none()),
            ]),
            State::Committing { decided, .. } => {
                first_broken([("only the decided execution commits (law 1)", is_decided(decided))])
            }
            State::Aborting { prepared } | State::AbortFailed { prepared, .. } => first_broken([(
                "the decided execution is never rolled back (rule 7)",
                !prepared.as_ref().is_some_and(is_decided),
            )]),
            State::Unknown
            | State::Open { .. }
            | State::Preparing { .. }
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Ended(_) => None,
        }
    }
}
