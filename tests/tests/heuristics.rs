//! Branches that are ended by hand in the database.

use pactum::{HeuristicOutcome, Outcome};
use pactum_test_kit::wait::until;
use pactum_tests::bank::{Entry, OPENING};
use pactum_tests::history::Told;
use pactum_tests::process::At;

use crate::support::{Banks, heuristic_answer, heuristics, until_heuristics};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_prepared_by_hand_after_the_decision_counts_as_an_acknowledgement() {
    // D3.
    let banks @ Banks { coordinator: c, b, .. } =
        &Banks::in_processes(Some(At::Pause("decision-durable", 1))).await;
    let done = banks.transfer_with_pause(b.books.end_by_hand("commit prepared")).await;
    let expected = Outcome::Committed { read_only: false, unfinished: Vec::new(), heuristic: None };
    assert_eq!(done.outcome, Some(expected), "{done:?}");
    assert_eq!(heuristics(c.log_url()).await, []);
    assert_eq!(banks.check([done]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollback_prepared_by_hand_after_the_decision_is_reported_as_mixed() {
    // D8, D3, law 8.
    let banks @ Banks { coordinator: c, a, b, pactum } =
        &Banks::in_processes(Some(At::Pause("decision-durable", 1))).await;
    let done = banks.transfer_with_pause(b.books.end_by_hand("rollback prepared")).await;
    assert_eq!(done.told, Told::Committed, "the decision does not change: {done:?}");
    let heuristic =
        until("an answer with the heuristic outcome", async || heuristic_answer(pactum, &done).await).await;
    assert_eq!(heuristic, HeuristicOutcome::Mixed);
    assert_eq!(heuristics(c.log_url()).await, [HeuristicOutcome::Aborted]);
    // The same after a restart.
    c.restart(None).await;
    assert_eq!(heuristic_answer(pactum, &done).await, Some(HeuristicOutcome::Mixed));
    // Pactum does not repair it: money has left one bank and not reached the other.
    assert_eq!(a.books.balance("1").await.unwrap(), OPENING - 5);
    assert_eq!(b.books.ledger().await.unwrap(), [] as [Entry; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_prepared_by_hand_before_an_abort_is_reported_as_a_heuristic_outcome() {
    // D3 and D8 for an abort: the coordinator dies before it decides.
    let banks @ Banks { coordinator: c, a, b, .. } =
        &Banks::in_processes(Some(At::Pause("vote-received", 2))).await;
    let ending = async {
        c.paused().await;
        b.books.end_by_hand("commit prepared").await;
        c.restart(None).await;
    };
    let done = banks.transfer_while(ending).await;
    assert_ne!(done.told, Told::Committed, "{done:?}");
    // The first bank follows the decision.
    a.books.until_prepared(0).await;
    assert_eq!(a.books.ledger().await.unwrap(), []);
    assert_eq!(b.books.ledger().await.unwrap().len(), 1);
    assert_eq!(until_heuristics(c.log_url()).await, [HeuristicOutcome::Committed]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollback_prepared_by_hand_before_an_abort_is_no_heuristic_outcome() {
    // G3.
    let banks @ Banks { coordinator: c, b, .. } =
        &Banks::in_processes(Some(At::Pause("vote-received", 2))).await;
    let ending = async {
        c.paused().await;
        b.books.end_by_hand("rollback prepared").await;
        c.restart(None).await;
    };
    let done = banks.transfer_while(ending).await;
    assert_eq!(banks.check([done]).await, (0, 1));
    assert_eq!(heuristics(c.log_url()).await, []);
}
