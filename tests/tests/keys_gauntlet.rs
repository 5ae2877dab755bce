//! Repeated requests under kills and synchronous failovers. `PACTUM_SEED` chooses other faults.

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_request_takes_effect_once_and_no_answer_changes() {
    let is_full = std::env::var("PACTUM_SCALE").is_ok_and(|scale| scale == "full");
    let seed = std::env::var("PACTUM_SEED").map_or(0, |seed| seed.parse().unwrap());
    let run = pactum_tests::effects::keys::run(if is_full { 10_000 } else { 360 }, seed);
    crate::effects_gauntlet::count("keys_gauntlet", Box::pin(run).await.unwrap());
}
