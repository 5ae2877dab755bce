//! Helpers that poll a condition until it holds. On a timeout, they panic with what was expected and what was last
//! seen.
//!
//! A condition is a closure that returns a `bool`, an `Option` or a `Result`. It holds when it returns `true`, `Some`
//! or `Ok`. The asynchronous helpers use tokio's clock, so they also work when a test has paused that clock. In a
//! spawned task, use [`eventually`], which takes an ordinary closure: the compiler cannot prove that an async closure
//! is `Send`.

use std::fmt::Debug;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

/// The limit for anything that must happen. It usually takes a few seconds at most, so that slow machines pass too.
pub const SOON: Duration = Duration::from_mins(2);

/// A type that a condition may return: `bool`, `Option` or `Result`.
pub trait Check {
    /// The value that the wait returns once the condition holds, such as the `T` of an `Option<T>`.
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

/// Polls a condition until it holds, and returns its value. Panics after `SOON`, with `what` in the message.
pub async fn until<C: Check>(what: &str, condition: impl AsyncFnMut() -> C) -> C::Value {
    within(SOON, what, condition).await
}

/// Calls `read` repeatedly until its result equals `expected`.
pub async fn until_eq<T: PartialEq<E> + Debug, E>(what: &str, expected: E, mut read: impl AsyncFnMut() -> T) {
    until(what, async || {
        let seen = read().await;
        if seen == expected { Ok(()) } else { Err(seen) }
    })
    .await;
}

/// Like [`until`], but with the time limit `limit`. The limit also applies if a call of the condition never returns.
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

    // Boxing moves the polling loop to the heap, so that its size is not added to the future of every caller.
    let value = timeout(limit, Box::pin(checks)).await;
    value.unwrap_or_else(|_| panic!("waited {limit:?} in vain: {what}\nlast seen: {last_seen}"))
}

/// Like [`until`], for a spawned task.
pub async fn eventually<T, F: Future<Output = Option<T>>>(what: &str, mut condition: impl FnMut() -> F) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = condition().await {
            return value;
        }
        assert!(began.elapsed() < SOON, "waited {SOON:?} in vain: {what}");
        sleep(pause(began.elapsed())).await;
    }
}

/// Like [`until`], but blocks the thread. It is for synchronous tests, which have no async runtime.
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

/// Awaits a future and returns its output. Panics if the future has not completed within `SOON`.
pub async fn soon<T>(what: &str, future: impl IntoFuture<Output = T>) -> T {
    timeout(SOON, future).await.unwrap_or_else(|_| panic!("waited {SOON:?} in vain: {what}"))
}

/// Returns how long to sleep before the next poll. The pause grows with the time already waited, so that a short wait
/// ends promptly and a long wait uses little processor time.
fn pause(waited: Duration) -> Duration {
    (waited / 10).clamp(Duration::from_millis(1), Duration::from_millis(100))
}
