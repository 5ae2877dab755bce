//! Constants and helpers for the tests of all kinds of resources. They build the arguments of a resource's *hooks*,
//! which are its methods such as `prepare`, `commit` and `abort`, and name the results that the tests expect.

use std::time::Duration;

use pactum::resource::{BranchOutcome, Evidence, HookError, Operation, Prepared};
use pactum::{AbortReason, HeuristicOutcome};
use pactum_test_kit::wait::{self, Check};

/// How long `until` waits for a condition before the test fails. It is long enough even for a very busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_mins(1);

/// The result of a resource's `commit` or `abort` method.
type Ended = Result<BranchOutcome, HookError>;

pub(crate) const COMMITTED: Ended = Ok(BranchOutcome::Committed);
pub(crate) const ABORTED: Ended = Ok(BranchOutcome::Aborted);
/// The result of a commit hook that finds that its branch was already rolled back.
pub(crate) const LOST: Ended = Ok(BranchOutcome::Heuristic(HeuristicOutcome::Aborted));
/// The result of a hook that cannot find out whether its branch was committed or rolled back.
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

/// Builds a request to run the operation with this name, with an empty payload.
pub(crate) fn operation(name: &str) -> Operation {
    Operation { name: name.into(), payload: [].into() }
}

/// Polls a condition until it holds, and returns its value. Panics after `PATIENCE`.
pub(crate) async fn until<C: Check>(what: &str, condition: impl AsyncFnMut() -> C) -> C::Value {
    wait::within(PATIENCE, what, condition).await
}
