//! Tests wait only for conditions, with these functions. Each panics if its condition is not met in time, and names
//! `what` was expected. The asynchronous ones follow tokio's clock, so they also work in simulated time.

#![allow(clippy::missing_panics_doc, reason = "all panic in the same way, which is told above")]

use std::time::Duration;

use tokio::time::Instant;

/// The limit for anything that must happen. It usually takes a few seconds at most, so that slow machines pass too.
pub const SOON: Duration = Duration::from_mins(2);

/// The pause between two looks grows from the one to the other, so that a short wait ends soon and a long one costs little.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Waits until the condition returns a value.
pub async fn eventually<T, F: Future<Output = Option<T>>>(what: &str, mut condition: impl FnMut() -> F) -> T {
    let patience = Patience::of(SOON);
    loop {
        match condition().await {
            Some(value) => return value,
            None => patience.go_on(what, "").await,
        }
    }
}

/// Waits until the check succeeds. A panic has its last error.
pub async fn until_ok<F: Future<Output = Result<(), String>>>(what: &str, mut check: impl FnMut() -> F) {
    let patience = Patience::of(SOON);
    while let Err(problem) = check().await {
        patience.go_on(what, &problem).await;
    }
}

/// As [`eventually`], with another limit, for a condition that borrows what it changes.
pub async fn within<T>(limit: Duration, what: &str, mut condition: impl AsyncFnMut() -> Option<T>) -> T {
    let patience = Patience::of(limit);
    loop {
        match condition().await {
            Some(value) => return value,
            None => patience.go_on(what, "").await,
        }
    }
}

/// As [`eventually`], without a runtime.
#[track_caller]
pub fn blocking<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let patience = Patience::of(SOON);
    loop {
        match condition() {
            Some(value) => return value,
            None => std::thread::sleep(patience.next_pause(what, "")),
        }
    }
}

struct Patience {
    began: Instant,
    limit: Duration,
}

impl Patience {
    fn of(limit: Duration) -> Self {
        Self { began: Instant::now(), limit }
    }

    #[track_caller]
    fn next_pause(&self, what: &str, problem: &str) -> Duration {
        let waited = self.began.elapsed();
        assert!(waited < self.limit, "waited {:?} in vain: {what}\n{problem}", self.limit);
        (waited / 10).clamp(PAUSE_MIN, PAUSE_MAX)
    }

    async fn go_on(&self, what: &str, problem: &str) {
        tokio::time::sleep(self.next_pause(what, problem)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[should_panic(expected = "in vain: a miracle")]
    async fn a_wait_in_vain_fails_and_says_for_what() {
        within(Duration::from_millis(5), "a miracle", async || None::<()>).await;
    }
}
