//! Sends a command ahead of the program's next statement, from code that cannot await.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;
use std::time::Duration;

use futures::FutureExt as _;
use sqlx::Connection;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{block_in_place, unconstrained};
use tokio::time::timeout;

/// Sends a command without waiting for its answer, which the driver skips before the next statement.
pub(in crate::resource) fn send_ahead(command: impl Future) {
    unconstrained(command).now_or_never();
}

/// Reads the answers that a connection of sqlx is still owed, because it sends nothing before them. Returns false if it cannot.
///
/// Usually no answer is owed, or it has arrived long ago. But a nested transaction that was dropped sends its rollback only now.
/// This thread then waits for one round trip, which needs a runtime with other threads.
pub(in crate::resource) fn clear_the_way(connection: &mut impl Connection, limit: Duration) -> bool {
    static WARNING: Once = Once::new();
    if unconstrained(skip_answers(connection)).now_or_never().is_some() {
        return true;
    }

    let runtime = Handle::try_current().ok().filter(|it| it.runtime_flavor() == RuntimeFlavor::MultiThread);
    let is_clear = runtime.is_some_and(|runtime| {
        let wait = || runtime.block_on(timeout(limit, skip_answers(connection))).is_ok();
        // Inside a `LocalSet`, `block_in_place` refuses with a panic. There is no way to ask beforehand.
        catch_unwind(AssertUnwindSafe(|| block_in_place(wait))).unwrap_or(false)
    });
    if !is_clear {
        WARNING.call_once(|| {
            tracing::warn!(
                "a statement could not wait for commits in other databases, and may read old rows: await the end of each \
                 statement and nested transaction before you turn to another database"
            );
        });
    }
    is_clear
}

/// A refusal belongs to a statement that the program has dropped. A broken connection fails the next statement too.
async fn skip_answers(connection: &mut impl Connection) {
    while let Err(sqlx::Error::Database(_)) = connection.flush().await {}
}
