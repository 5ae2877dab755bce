//! Pauses a future at one of its await points, so that a test can make something else happen at that moment.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::Notify;

struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Polls the future at most `steps` times. After each poll it waits for the future's wake-up. So if the result is
/// `Pending`, the operation that the future last awaited is complete, but the future has not reacted to it yet.
pub(super) async fn run_steps<F: Future>(mut future: Pin<&mut F>, steps: usize) -> Poll<F::Output> {
    let woken = Arc::new(Woken(Notify::new()));
    let waker = Waker::from(Arc::clone(&woken));
    for _ in 0..steps {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Poll::Ready(output);
        }
        woken.0.notified().await;
    }
    Poll::Pending
}
