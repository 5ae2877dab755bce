//! Payments and messages while services, relay, databases and broker are killed. `PACTUM_SEED` chooses other faults.

use pactum_test_kit::scale;
use pactum_tests::rewrite::Rule;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_message_or_payment_is_lost_or_left() {
    let seed = std::env::var("PACTUM_SEED").map_or(0, |seed| seed.parse().unwrap());
    let counters = Box::pin(pactum_tests::effects::run(scale(500, 50_000), seed)).await.unwrap();
    for (counter, value) in counters {
        pactum_tests::evidence::count("effects_gauntlet", counter, value);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owned_session_that_votes_yes_without_its_work_is_caught() {
    // A ROLLBACK would prepare another execution. Pactum sometimes notices that itself, and waits for an operator.
    let fault = Rule::Replace(
        "'); PREPARE TRANSACTION",
        "'); DELETE FROM taken WHERE xmin = pg_current_xact_id()::xid; PREPARE TRANSACTION",
    );
    let error = Box::pin(pactum_tests::effects::run_with_fault(fault)).await.unwrap_err();
    assert_eq!(error.to_string(), "orders and stock differ");
}
