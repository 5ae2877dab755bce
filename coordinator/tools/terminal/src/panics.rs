//! Ends a command if any task or thread of its process panics.
//!
//! Rust ends only the task. The process would then look healthy while a part of its work is never done. An end is always safe,
//! since the protocol survives a crash at any step, and a service manager starts the command again.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::OnceLock;
use std::task::Poll;

use futures::FutureExt as _;
use futures::task::AtomicWaker;

static FIRST_PANIC: OnceLock<String> = OnceLock::new();
static COMMAND: AtomicWaker = AtomicWaker::new();

/// Runs the command of this process until something panics. Then the command is dropped, and with it what it has started.
///
/// # Errors
/// The place and the message of the first panic.
pub async fn until_panic<T>(command: impl Future<Output = T>) -> Result<T, &'static str> {
    // Unlike Rust's own hook, this one does not write to stderr, which may block.
    std::panic::set_hook(Box::new(|panic| {
        let backtrace = Backtrace::capture();
        let is_wanted = backtrace.status() == BacktraceStatus::Captured;
        FIRST_PANIC
            .get_or_init(|| if is_wanted { format!("{panic}\n{backtrace}") } else { panic.to_string() });
        COMMAND.wake();
    }));
    let mut command = pin!(AssertUnwindSafe(command).catch_unwind());
    poll_fn(|context| {
        COMMAND.register(context.waker());
        let polled = command.as_mut().poll(context);
        match FIRST_PANIC.get() {
            Some(panic) => Poll::Ready(Err(panic.as_str())),
            None => polled.map_err(|_resumed| "panicked"),
        }
    })
    .await
}
