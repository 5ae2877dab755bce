//! What the tests of all kinds of resources pass to a hook, and what they expect from it.

use std::time::Duration;

use pactum::resource::{BranchOutcome, Evidence, HookError, Operation, Prepared};
use pactum::{AbortReason, HeuristicOutcome};
use pactum_test_kit::wait::{self, Check};

/// The time limit for each condition. A healthy machine is faster, however busy.
pub(crate) const PATIENCE: Duration = Duration::from_mins(1);

/// The answer of a commit or abort hook.
type Ended = Result<BranchOutcome, HookError>;

pub(crate) const COMMITTED: Ended = Ok(BranchOutcome::Committed);
pub(crate) const ABORTED: Ended = Ok(BranchOutcome::Aborted);
/// The decision was commit, but the branch had been rolled back.
pub(crate) const LOST: Ended = Ok(BranchOutcome::Heuristic(HeuristicOutcome::Aborted));
/// Nobody can tell how the branch has ended.
pub(crate) const HAZARD: Ended = Ok(BranchOutcome::Heuristic(HeuristicOutcome::Hazard));

#[track_caller]
pub(crate) fn yes(vote: Result<Prepared, AbortReason>) -> Evidence {
    match vote {
        Ok(Prepared::Yes(evidence)) => evidence,
        other => panic!("a yes was expected, not {other:?}"),
    }
}

#[track_caller]
pub(crate) fn no(vote: Result<Prepared, AbortReason>) -> AbortReason {
    vote.expect_err("a no was expected")
}

/// An operation without a payload.
pub(crate) fn operation(name: &str) -> Operation {
    Operation { name: name.into(), payload: [].into() }
}

/// Waits for a condition.
pub(crate) async fn until<C: Check>(what: &str, condition: impl AsyncFnMut() -> C) -> C::Value {
    wait::within(PATIENCE, what, condition).await
}
