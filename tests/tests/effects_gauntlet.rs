//! Payments and messages while services, relay, databases and broker are killed. `PACTUM_SEED` chooses other faults.

use std::collections::BTreeMap;
use std::io::Write as _;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_message_or_payment_is_lost_or_left() {
    let is_full = std::env::var("PACTUM_SCALE").is_ok_and(|scale| scale == "full");
    let seed = std::env::var("PACTUM_SEED").map_or(0, |seed| seed.parse().unwrap());
    let counters =
        Box::pin(pactum_tests::effects::run(if is_full { 50_000 } else { 500 }, seed)).await.unwrap();
    count("effects_gauntlet", counters);
}

pub(crate) fn count(layer: &str, counters: BTreeMap<&str, usize>) {
    if let Some(path) = std::env::var_os("PACTUM_EVIDENCE") {
        let mut evidence = std::fs::File::options().create(true).append(true).open(path).unwrap();
        for (counter, value) in counters {
            evidence.write_all(format!("{layer} {counter} {value}\n").as_bytes()).unwrap();
        }
    }
}
