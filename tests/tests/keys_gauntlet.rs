//! Repeated requests under kills and synchronous failovers. `PACTUM_SEED` chooses other faults.

use pactum_test_kit::scale;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_request_takes_effect_once_and_no_answer_changes() {
    let seed = std::env::var("PACTUM_SEED").map_or(0, |seed| seed.parse().unwrap());
    let run = pactum_tests::effects::keys::run(scale(360, 10_000), seed);
    for (counter, value) in Box::pin(run).await.unwrap() {
        pactum_tests::evidence::count("keys_gauntlet", counter, value);
    }
}
