//! Calls that have lost a deadlock run again one at a time.
//!
//! The more transactions wait for the same rows, the more of them are in a circle, until hardly any commits. A call that waits
//! here holds no lock and no connection. Calls that have met no deadlock never wait here.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::TaskTracker;

/// The queue of one application.
#[derive(Debug, Default)]
pub(super) struct RetryQueue {
    /// Closes when the latest turn ends. The mutex is fair, so its waiters are the queue.
    latest: Mutex<Option<oneshot::Receiver<()>>>,
    waiting: TaskTracker,
    has_warned: AtomicBool,
}

/// A turn ends when this is dropped.
#[derive(Debug)]
pub(super) struct RetryPermit {
    _end: oneshot::Sender<()>,
}

impl RetryQueue {
    /// Waits for the turn of a call whose lost run has taken this long.
    pub(super) async fn turn(&self, lost: Duration) -> RetryPermit {
        if !self.waiting.is_empty() && !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "calls wait to run again after deadlocks: use the databases in the same order everywhere"
            );
        }
        let _waiting = self.waiting.token();
        let mut latest = self.latest.lock().await;
        // The call ahead may be slow, or wait for this one. To wait longer would cost more than to lose again.
        timeout(lost, follow(&mut latest)).await.ok();
        let (end, ended) = oneshot::channel();
        *latest = Some(ended);
        RetryPermit { _end: end }
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }
}

/// Waits for the end of a turn, and then as long again, which leaves the rows to new calls. In `bench transfer --accounts 10`
/// that pause saves a quarter of the repeated runs.
async fn follow(latest: &mut Option<oneshot::Receiver<()>>) {
    let Some(ended) = latest else { return };
    let began = Instant::now();
    ended.await.ok();
    // If this call is cancelled now, the next one must not poll the receiver again.
    *latest = None;
    sleep(began.elapsed()).await;
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const LOST: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn calls_take_turns_and_a_cancelled_one_leaves_nothing() {
        let retry_queue = RetryQueue::default();
        let first = retry_queue.turn(LOST).now_or_never().unwrap();
        let mut queue = [(); 3].map(|()| retry_queue.turn(LOST).boxed());
        assert!(queue.iter_mut().all(|call| call.now_or_never().is_none()));
        let [cancelled, mut second, mut third] = queue;
        drop(cancelled);
        assert!((&mut second).now_or_never().is_none());
        assert_eq!(retry_queue.waiting(), 2);
        sleep(LOST / 8).await;
        drop(first);
        assert!((&mut second).now_or_never().is_none(), "a pause follows");
        let second = timeout(LOST / 4, second).await.unwrap();
        assert!((&mut third).now_or_never().is_none());
        drop(second);
        timeout(LOST / 4, third).await.unwrap();
        assert_eq!(retry_queue.waiting(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_does_not_end_does_not_stop_the_queue() {
        let retry_queue = RetryQueue::default();
        let _endless = retry_queue.turn(LOST).await;
        timeout(LOST * 2, retry_queue.turn(LOST)).await.unwrap();
    }
}
