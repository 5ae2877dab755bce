//! Waits for a condition. A wait that runs out of time panics with what was expected and what was last seen.
//!
//! A condition returns a `bool`, an `Option` or a `Result`. The asynchronous functions follow tokio's clock, so they also
//! work in simulated time. The compiler cannot prove that an async closure is `Send`, so a spawned task uses
//! [`eventually`], which takes an ordinary closure.

use std::fmt::Debug;
use std::time::Duration;

pub use pactum_process::wait::{SOON, eventually};
use tokio::time::{Instant, sleep, timeout};

/// The result of one check of a condition.
pub trait Check {
    /// What the wait returns.
    type Value;

    /// Returns the value if the condition holds.
    ///
    /// # Errors
    /// The condition does not hold yet. The text describes what was seen instead.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Check for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).ok_or_else(|| "false".to_owned())
    }
}

impl<T> Check for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(|| "None".to_owned())
    }
}

impl<T, E: Debug> Check for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|error| format!("{error:?}"))
    }
}

/// Checks a condition until it holds, and returns its value.
pub async fn until<C: Check>(what: &str, condition: impl AsyncFnMut() -> C) -> C::Value {
    within(SOON, what, condition).await
}

/// Reads a value until it equals the expected one.
pub async fn until_eq<T: PartialEq<E> + Debug, E>(what: &str, expected: E, mut read: impl AsyncFnMut() -> T) {
    until(what, async || {
        let seen = read().await;
        if seen == expected { Ok(()) } else { Err(seen) }
    })
    .await;
}

/// Like [`until`], with another time limit. The limit also ends a check that hangs.
pub async fn within<C: Check>(
    limit: Duration,
    what: &str,
    mut condition: impl AsyncFnMut() -> C,
) -> C::Value {
    let began = Instant::now();
    let mut last_seen = "the first check has not ended".to_owned();
    let checks = async {
        loop {
            match condition().await.into_result() {
                Ok(value) => return value,
                Err(seen) => last_seen = seen,
            }
            sleep(pause(began.elapsed())).await;
        }
    };

    // The box keeps the futures of the callers small.
    let value = timeout(limit, Box::pin(checks)).await;
    value.unwrap_or_else(|_| panic!("waited {limit:?} in vain: {what}\nlast seen: {last_seen}"))
}

/// Like [`until`], for tests without a runtime.
#[track_caller]
pub fn blocking<C: Check>(what: &str, mut condition: impl FnMut() -> C) -> C::Value {
    let began = std::time::Instant::now();
    loop {
        match condition().into_result() {
            Ok(value) => return value,
            Err(seen) => {
                assert!(began.elapsed() < SOON, "waited {SOON:?} in vain: {what}\nlast seen: {seen}");
            }
        }
        std::thread::sleep(pause(began.elapsed()));
    }
}

/// Awaits a future that must end.
pub async fn soon<T>(what: &str, future: impl IntoFuture<Output = T>) -> T {
    timeout(SOON, future).await.unwrap_or_else(|_| panic!("waited {SOON:?} in vain: {what}"))
}

/// The pause between two checks grows, so that a short wait ends soon and a long wait costs little.
fn pause(waited: Duration) -> Duration {
    (waited / 10).clamp(Duration::from_millis(1), Duration::from_millis(100))
}
