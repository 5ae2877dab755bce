//! What happens when a task of a library panics. No task may die unnoticed, so each is of one of three kinds:
//!
//! * It belongs to a coordinator, a participant or a gateway, whose state may now be half changed. Then that part fails as a
//!   whole, and its health check says so: [`on_panic`].
//! * It is a loop that outlasts errors anyway. Then a panic is one more error, and it starts again: [`keep_running`].
//! * It does one job, such as closing a connection. Whoever waits for it gets an error, because its handle or channel closes.
//!
//! The command `pactum` is stricter: there, each panic ends the process.

use std::any::Any;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::time::Duration;

use futures::{FutureExt as _, TryFutureExt as _};

/// Keeps a panic that comes at each start from taking a processor.
const START_AGAIN: Duration = Duration::from_millis(250);

/// Returns the message of a panic as an error.
pub fn caught<T>(work: impl Future<Output = T>) -> impl Future<Output = Result<T, String>> {
    AssertUnwindSafe(work).catch_unwind().map_err(|panic| message(&*panic).to_owned())
}

/// Calls `fail` with the message if the work panics. The panic then goes on, so that the task's handle reports it too.
pub fn on_panic<T>(work: impl Future<Output = T>, fail: impl FnOnce(&str)) -> impl Future<Output = T> {
    AssertUnwindSafe(work).catch_unwind().unwrap_or_else(|panic| {
        fail(message(&*panic));
        resume_unwind(panic)
    })
}

/// Starts the work again after each panic, until it returns.
pub async fn keep_running<W: Future<Output = ()>>(task: &'static str, mut start: impl FnMut() -> W) {
    while let Err(panic) = caught(start()).await {
        before_restart(task, &panic).await;
    }
}

/// Logs the panic of a task that starts again, and pauses.
pub async fn before_restart(task: &'static str, panic: &str) {
    tracing::error!(task, panic, "a task has panicked, and is started again");
    tokio::time::sleep(START_AGAIN).await;
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}
