//! Transactions as a closure, against a scripted coordinator: when the closure runs again, and when not.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use pactum::{
    AbortCause, AbortKind, AbortReason, BoxError, Certainty, CommitError, Context, TransactionError,
};
use pactum_core::coordinator::TransactionOutcome;
use pactum_proto::v1::pipeline_call::Call;

use crate::script::{
    Coordinator, Reply, SHORT, aborted, branch, committed, connected, gids, in_turn, simulated,
};

async fn connect(coordinator: &Coordinator) -> pactum::Pactum {
    let builder = coordinator.on_network(pactum::Pactum::builder_strict([coordinator.address.as_str()]));
    builder.grace(SHORT).connect_timeout(crate::script::LONG).connect().await.unwrap()
}

/// Runs a transaction with one branch. Returns how often the closure ran, and the result.
async fn run(coordinator: &Coordinator) -> (usize, Result<&'static str, TransactionError>) {
    let pactum = connect(coordinator).await;
    let runs = AtomicUsize::new(0);
    let end = pactum
        .begin()
        .independent()
        .timeout(SHORT)
        .atomic(async |tx| {
            runs.fetch_add(1, Ordering::Relaxed);
            tx.record_enlisted(branch(1));
            Ok("value")
        })
        .await;
    (runs.into_inner(), end)
}

#[tokio::test(start_paused = true)]
async fn a_closure_that_returns_ok_commits_and_its_value_comes_back() {
    let coordinator = Coordinator::simulated(|_, _| committed());
    let (runs, end) = run(&coordinator).await;
    assert_eq!((runs, end.unwrap()), (1, "value"));
    assert!(matches!(&coordinator.calls()[..], [Call::Commit(_)]));
}

#[tokio::test(start_paused = true)]
async fn after_a_lock_timeout_the_closure_runs_again_as_another_transaction() {
    let coordinator = Coordinator::simulated(in_turn([
        aborted(AbortKind::LockTimeout),
        aborted(AbortKind::LockTimeout),
        committed(),
    ]));
    let (runs, end) = run(&coordinator).await;
    assert_eq!((runs, end.unwrap()), (3, "value"));
    assert_eq!(gids(&coordinator.calls()).len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_conflict_that_lasts_ends_after_five_runs() {
    let coordinator = Coordinator::simulated(|_, _| aborted(AbortKind::LockTimeout));
    let (runs, end) = run(&coordinator).await;
    assert_eq!(runs, 5);
    let error = end.unwrap_err();
    assert_eq!(error.certainty(), Certainty::DidNotHappen);
    assert!(matches!(error, TransactionError::Aborted { .. }), "{error}");
}

fn aborted_by(cause: AbortCause<'_>) -> Reply {
    let reason = AbortReason::caused_by(cause, "bank-a");
    Reply::Outcome(TransactionOutcome::Aborted { reason, unfinished: Vec::new(), heuristic: None })
}

async fn with_one_branch(tx: Context) -> Result<(), BoxError> {
    tx.record_enlisted(branch(1));
    Ok(())
}

#[tokio::test]
async fn runs_that_lose_a_deadlock_keep_their_age_and_do_not_count() {
    let coordinator =
        Coordinator::start(
            |number, _| if number < 12 { aborted_by(AbortCause::Deadlock) } else { committed() },
        )
        .await;
    coordinator.connect().await.atomic(with_one_branch).await.unwrap();
    let gids = gids(&coordinator.calls());
    let ages: BTreeSet<_> = gids.iter().map(|gid| gid.as_uuid().as_u64_pair().0).collect();
    assert_eq!((gids.len(), ages.len()), (13, 1));
}

#[tokio::test(start_paused = true)]
async fn deadlocks_without_end_count_after_the_timeout() {
    let coordinator = Coordinator::simulated(|_, _| aborted_by(AbortCause::Deadlock));
    let (_, end) = run(&coordinator).await;
    assert_eq!(end.unwrap_err().certainty(), Certainty::DidNotHappen);
}

#[tokio::test]
async fn a_deadlock_with_itself_counts_and_a_closure_that_runs_once_is_not_repeated() {
    let (coordinator, pactum) = connected(|number, _| {
        aborted_by(if number == 0 { AbortCause::Deadlock } else { AbortCause::DeadlockWithItself })
    })
    .await;
    pactum.atomic_once(with_one_branch).await.unwrap_err();
    assert_eq!(coordinator.calls().len(), 1);
    pactum.atomic(with_one_branch).await.unwrap_err();
    assert_eq!(coordinator.calls().len(), 6);
}

#[tokio::test(start_paused = true)]
async fn the_loser_of_a_deadlock_is_not_repeated_if_a_transaction_inside_may_have_committed() {
    let silent = Coordinator::simulated(|_, _| Reply::Silence);
    let coordinator = Coordinator::simulated(|_, _| aborted_by(AbortCause::Deadlock));
    let pactum = connect(&coordinator).await;
    let outer = pactum.atomic(async |tx| {
        tx.record_enlisted(branch(1));
        run(&silent).await.1
    });
    assert_eq!(Box::pin(outer).await.unwrap_err().certainty(), Certainty::MayHaveHappened);
    assert_eq!(coordinator.calls().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_not_tried_again() {
    let coordinator = Coordinator::simulated(|_, _| aborted(AbortKind::VotedNo));
    let (runs, end) = run(&coordinator).await;
    assert_eq!(runs, 1);
    assert!(matches!(end, Err(TransactionError::Aborted { .. })), "{end:?}");
}

#[tokio::test(start_paused = true)]
async fn an_unknown_outcome_is_told_and_the_closure_never_runs_again() {
    let coordinator = Coordinator::simulated(|_, _| Reply::Silence);
    let (runs, end) = run(&coordinator).await;
    assert_eq!(runs, 1);
    let error = end.unwrap_err();
    assert_eq!(error.certainty(), Certainty::MayHaveHappened);
    assert!(matches!(error, TransactionError::Commit(CommitError::Unknown { .. })), "{error}");
}

#[tokio::test]
async fn a_closure_that_returns_an_error_aborts_and_the_error_comes_back() {
    let (coordinator, pactum) = connected(|_, _| aborted(AbortKind::Requested)).await;
    let end: Result<(), BoxError> = pactum
        .atomic(async |tx| {
            tx.record_enlisted(branch(1));
            Err("out of stock")?
        })
        .await;
    assert_eq!(end.unwrap_err().to_string(), "out of stock");
    let calls = coordinator.calls();
    let [Call::Abort(abort)] = &calls[..] else { panic!("{calls:?}") };
    assert_eq!(abort.message, "its closure has returned an error", "its text may quote a row");
}

/// Web frameworks need futures that are `Send`.
#[tokio::test]
async fn a_transaction_can_be_spawned_and_use_what_is_around_it() {
    fn movable<F: Future + Send + 'static>(future: F) -> F {
        future
    }
    let (_coordinator, pactum) = connected(|_, _| committed()).await;
    let order = String::from("order 7");
    let handler = movable(async move {
        let name = &order;
        pactum
            .atomic(async |tx| {
                tx.record_enlisted(branch(1));
                tokio::task::yield_now().await;
                Ok::<_, BoxError>(format!("{name} in {}", tx.id()))
            })
            .await
    });
    assert!(tokio::spawn(handler).await.unwrap().unwrap().starts_with("order 7 in "));
}

#[tokio::test(start_paused = true)]
async fn the_name_is_the_function() {
    let (coordinator, pactum) = simulated(|_, _| committed()).await;
    pactum.atomic(async |tx| with_one_branch(tx).await).await.unwrap();
    let calls = coordinator.calls();
    let [Call::Commit(commit)] = &calls[..] else { panic!("{calls:?}") };
    assert!(commit.details.as_ref().unwrap().name.ends_with("::the_name_is_the_function"), "{commit:?}");
}
