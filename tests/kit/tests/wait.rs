//! Tests that a wait that times out panics with what was expected and what was last seen.

use std::time::Duration;

use pactum_test_kit::wait::within;

#[tokio::test]
#[should_panic(expected = "in vain: an empty queue\nlast seen: 3")]
async fn a_wait_in_vain_says_what_was_last_seen() {
    within(Duration::from_millis(5), "an empty queue", async || Err::<(), _>(3)).await;
}
