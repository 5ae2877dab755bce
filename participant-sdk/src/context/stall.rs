//! Notices that a future waits for itself, as a helper does that begins a database whose branch its caller still holds.
//!
//! Two helpers in a `join!` look the same at first, and must only take turns. The difference is whether anything can wake the
//! future around both. So that future is polled with a new waker. If only the waits for turns keep a clone of it, nothing can.
//! A future that also waits for something else, such as a timeout, gets its error only then or at the deadline.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{self, Poll, Wake, Waker};

use futures::task::AtomicWaker;

thread_local! {
    /// The watched futures that this thread is polling, from the outermost on.
    static POLLED: RefCell<Vec<Polled>> = const { RefCell::new(Vec::new()) };
}

struct Polled {
    future: Watched,
    /// The waits in it for something that it holds itself, each with the address of the waker that it has kept.
    waits: Vec<(Arc<Relay>, *const ())>,
    /// The address of the new waker, while the future is polled with that.
    probe: Option<*const ()>,
}

/// A waker that holds one clone of another, however often it is cloned itself.
#[derive(Default)]
struct Relay {
    to: AtomicWaker,
    was_woken: AtomicBool,
    is_stalled: AtomicBool,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.was_woken.store(true, Ordering::SeqCst);
        self.to.wake();
    }
}

/// The identity of a future that is watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Watched(u64);

impl Watched {
    pub(super) fn new() -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        Self(COUNT.fetch_add(1, Ordering::Relaxed))
    }

    /// Those around the code that calls this.
    pub(crate) fn around() -> Vec<Self> {
        POLLED.with_borrow(|all| all.iter().map(|polled| polled.future).collect())
    }

    /// Polls the future, and ends the waits in it if they are all that it waits for.
    pub(super) fn poll<F: Future>(
        self,
        mut future: Pin<&mut F>,
        cx: &mut task::Context<'_>,
    ) -> Poll<F::Output> {
        let _entered = Entered::new(self);
        let polled = future.as_mut().poll(cx);
        if polled.is_ready() || take_waits().is_empty() {
            return polled;
        }
        let probe = Arc::new(Relay::default());
        probe.to.register(cx.waker());
        POLLED.with_borrow_mut(|all| {
            if let Some(polled) = all.last_mut() {
                polled.probe = Some(Arc::as_ptr(&probe).cast());
            }
        });
        let polled = future.poll(&mut task::Context::from_waker(&Waker::from(Arc::clone(&probe))));
        end_if_stalled(&probe);
        polled
    }
}

fn take_waits() -> Vec<(Arc<Relay>, *const ())> {
    POLLED
        .with_borrow_mut(|all| all.last_mut().map(|polled| std::mem::take(&mut polled.waits)))
        .unwrap_or_default()
}

fn end_if_stalled(probe: &Arc<Relay>) {
    let mut waits = take_waits();
    // A wait with another waker is inside a combinator, which keeps the probe for all of its futures.
    waits.retain(|(_, waker)| *waker == Arc::as_ptr(probe).cast());
    waits.sort_by_key(|(wait, _)| Arc::as_ptr(wait));
    waits.dedup_by_key(|(wait, _)| Arc::as_ptr(wait));
    let is_kept_by_others = Arc::strong_count(probe) > 1 + waits.len();
    // Another thread wakes it before it drops its clone.
    std::sync::atomic::fence(Ordering::Acquire);
    if is_kept_by_others || probe.was_woken.load(Ordering::SeqCst) {
        return;
    }
    for (wait, _) in waits {
        wait.is_stalled.store(true, Ordering::SeqCst);
        wait.wake();
    }
}

/// A future is in [`POLLED`] until this is dropped, which a panic does too.
struct Entered;

impl Entered {
    fn new(future: Watched) -> Self {
        POLLED.with_borrow_mut(|all| all.push(Polled { future, waits: Vec::new(), probe: None }));
        Self
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        POLLED.with_borrow_mut(Vec::pop);
    }
}

/// Something was released, so the waits that this poll has seen may be for somebody else now.
pub(crate) fn note_release() {
    POLLED.try_with(|all| all.borrow_mut().iter_mut().for_each(|polled| polled.waits.clear())).ok();
}

/// Waits for something that usually never comes, such as an outage. This wait does not hide a stall beside it.
pub(crate) async fn unlikely<F: Future>(wait: F) -> F::Output {
    let (mut wait, mut has_waker) = (pin!(wait), false);
    poll_fn(|cx| {
        let is_probe =
            POLLED.with_borrow(|all| all.iter().any(|polled| polled.probe == Some(cx.waker().data())));
        if !is_probe {
            has_waker = true;
            return wait.as_mut().poll(cx);
        }
        // The wait keeps the waker of its last ordinary poll, or asks for such a poll.
        if !has_waker {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    })
    .await
}

/// Returns `None` if the wait can never end. `is_held_in` tells whether a future holds what is waited for.
pub(crate) async fn unless_stalled<F: Future>(
    wait: F,
    is_held_in: impl Fn(Watched) -> bool,
) -> Option<F::Output> {
    let mut wait = pin!(wait);
    let relay = Arc::new(Relay::default());
    let waker = Waker::from(Arc::clone(&relay));
    poll_fn(|cx| {
        relay.to.register(cx.waker());
        if let Poll::Ready(output) = wait.as_mut().poll(&mut task::Context::from_waker(&waker)) {
            return Poll::Ready(Some(output));
        }
        if relay.is_stalled.load(Ordering::SeqCst) {
            return Poll::Ready(None);
        }
        POLLED.with_borrow_mut(|all| {
            if let Some(around_both) = all.iter_mut().rfind(|polled| is_held_in(polled.future)) {
                around_both.waits.push((Arc::clone(&relay), cx.waker().data()));
            }
        });
        Poll::Pending
    })
    .await
}
