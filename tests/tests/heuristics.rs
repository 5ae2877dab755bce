//! Tests what Pactum reports when a person commits or rolls back a prepared branch by hand, with SQL. If that
//! contradicts the coordinator's decision, Pactum records a *heuristic outcome*.
//!
//! Each test transfers money from the database of bank `a` to that of bank `b`. Ids such as D3 are rows of
//! `docs/evidence/failures.md`.

use pactum::{HeuristicOutcome, Outcome};
use pactum_test_kit::wait::until;
use pactum_tests::bank::{Entry, OPENING};
use pactum_tests::history::Told;

use crate::support::{Banks, heuristic_answer, heuristics, until_heuristics};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_prepared_by_hand_after_the_decision_counts_as_an_acknowledgement() {
    // D3: the participant's COMMIT PREPARED fails, because the branch was already committed by hand. The participant
    // must find out that it was committed, and report an ordinary success.
    let banks @ Banks { coordinator: c, b, .. } = &Banks::paused_at("decision-durable", 1).await;
    let done = banks.transfer_with_pause(b.books.end_by_hand("commit prepared")).await;
    let expected = Outcome::Committed { read_only: false, unfinished: Vec::new(), heuristic: None };
    assert_eq!(done.outcome, Some(expected), "{done:?}");
    assert_eq!(heuristics(c.log_url()).await, []);
    assert_eq!(banks.check([done]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollback_prepared_by_hand_after_the_decision_is_reported_as_mixed() {
    // D8, D3: the decision is commit, but one branch was rolled back by hand. The participant must not take the missing
    // branch for a success (law 8 in `proto/core/src/lib.rs`), so the outcome is reported as mixed.
    let banks @ Banks { coordinator: c, a, b, pactum } = &Banks::paused_at("decision-durable", 1).await;
    let done = banks.transfer_with_pause(b.books.end_by_hand("rollback prepared")).await;
    assert_eq!(done.told, Told::Committed, "the decision does not change: {done:?}");
    let heuristic =
        until("an answer with the heuristic outcome", async || heuristic_answer(pactum, &done).await).await;
    assert_eq!(heuristic, HeuristicOutcome::Mixed);
    assert_eq!(heuristics(c.log_url()).await, [HeuristicOutcome::Aborted]);
    // The heuristic outcome must still be reported after the coordinator has restarted.
    c.restart(None).await;
    assert_eq!(heuristic_answer(pactum, &done).await, Some(HeuristicOutcome::Mixed));
    // Pactum only reports the damage, and does not repair it: the money has left bank `a` and not reached bank `b`.
    assert_eq!(a.books.balance("1").await.unwrap(), OPENING - 5);
    assert_eq!(b.books.ledger().await.unwrap(), [] as [Entry; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_prepared_by_hand_before_an_abort_is_reported_as_a_heuristic_outcome() {
    // D3, D8: one branch is committed by hand, and the coordinator is killed before it decides. So the transaction is
    // aborted, and the committed branch must be recorded as a heuristic outcome.
    let banks @ Banks { coordinator: c, a, b, .. } = &Banks::paused_at("vote-received", 2).await;
    let ending = async {
        c.paused().await;
        b.books.end_by_hand("commit prepared").await;
        c.restart(None).await;
    };
    let done = banks.transfer_while(ending).await;
    assert_ne!(done.told, Told::Committed, "{done:?}");
    // The branch in bank `a`, which nobody has touched, is rolled back, because the transaction was aborted.
    a.books.until_prepared(0).await;
    assert_eq!(a.books.ledger().await.unwrap(), []);
    assert_eq!(b.books.ledger().await.unwrap().len(), 1);
    assert_eq!(until_heuristics(c.log_url()).await, [HeuristicOutcome::Committed]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollback_prepared_by_hand_before_an_abort_is_no_heuristic_outcome() {
    // G3: one branch is rolled back by hand, and the transaction is then aborted anyway. The two agree, so no heuristic
    // outcome may be recorded.
    let banks @ Banks { coordinator: c, b, .. } = &Banks::paused_at("vote-received", 2).await;
    let ending = async {
        c.paused().await;
        b.books.end_by_hand("rollback prepared").await;
        c.restart(None).await;
    };
    let done = banks.transfer_while(ending).await;
    assert_eq!(banks.check([done]).await, (0, 1));
    assert_eq!(heuristics(c.log_url()).await, []);
}
