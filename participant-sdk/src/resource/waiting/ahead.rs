//! Sends a command ahead of the program's next statement, from code that cannot await.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Once;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{block_in_place, unconstrained};
use tokio::time::timeout;

/// Sends a command by polling its future once, without waiting for the answer. The driver reads and discards that
/// answer before the next statement. Returns false if the answer has come at once, and is an error.
pub(in crate::resource) fn send_ahead<T, E>(command: impl Future<Output = Result<T, E>>) -> bool {
    !matches!(unconstrained(command).now_or_never(), Some(Err(_)))
}

/// Runs `reading` to its end from synchronous code. That future reads the pending answers of a sqlx connection, because
/// sqlx sends no new command before it has read them. Returns `None` if the future could not finish and was dropped.
///
/// Usually no answer is pending, or it has already arrived. But a nested transaction that was dropped sends its
/// rollback only now. This thread must then block until the answer comes, which works only in a multi-threaded runtime.
pub(in crate::resource) fn clear_the_way<F: Future>(reading: F, limit: Duration) -> Option<F::Output> {
    static WARNING: Once = Once::new();
    let mut reading = pin!(unconstrained(reading));
    let read = reading.as_mut().now_or_never().or_else(|| block_on(reading, limit));
    if read.is_none() {
        WARNING.call_once(|| {
            tracing::warn!(
                "a statement could not wait for commits in other databases, and may read old rows: await the end of each \
                 statement and nested transaction before you turn to another database, or use a handle, as in `stock.on(&tx)`"
            );
        });
    }
    read
}

/// Blocks on a future for at most `limit`. Returns `None` after that time, or if this thread must not block. Inside a
/// `LocalSet`, `block_in_place` panics, and Tokio offers no way to test for that, so the panic is caught.
pub(super) fn block_on<F: Future>(future: F, limit: Duration) -> Option<F::Output> {
    let can_block =
        |runtime: &Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread && cfg!(panic = "unwind");
    let runtime = Handle::try_current().ok().filter(can_block)?;
    catch_unwind(AssertUnwindSafe(|| block_in_place(|| runtime.block_on(timeout(limit, future))))).ok()?.ok()
}
