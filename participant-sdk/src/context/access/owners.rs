//! What stands behind a request for the turn, so that no request waits for a future that nobody polls.
//!
//! A program may leave a future unpolled for as long as it likes. For example, a loop over a `buffered` stream polls none of
//! the stream's futures while its body runs. On a pool that harms nobody, but a transaction has one connection.
//!
//! * A statement of a handle is a [`Job`]. Its owner polls it, until another request waits for it. Then it moves to a task.
//! * A savepoint runs the program's own code, which cannot move. So other work enters a [`Savepoint`] that is not polled.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{self, Poll, Waker};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::AbortHandle;

use crate::context::savepoint::Savepoint;

tokio::task_local! {
    static OWNER: Owner;
}

#[derive(Clone)]
pub(crate) enum Owner {
    Job(Weak<Job>),
    Savepoint(Arc<Savepoint>),
}

impl Owner {
    /// Makes this the owner of the requests that `asking` makes.
    pub(crate) fn of<F: Future>(self, asking: F) -> impl Future<Output = F::Output> {
        OWNER.scope(self, asking)
    }

    pub(super) fn current() -> Option<Self> {
        OWNER.try_with(Self::clone).ok()
    }
}

/// A future that its owner polls, until it is [detached](Self::detach).
pub(crate) struct Job {
    state: Mutex<JobState>,
    is_detached: AtomicBool,
    task: Mutex<Option<AbortHandle>>,
}

struct JobState {
    /// `None` once it has ended, panicked or was cancelled.
    work: Option<BoxFuture<'static, ()>>,
    owner: Waker,
}

impl JobState {
    fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<()> {
        // A panic drops the work, since it is not in `self` meanwhile.
        if let Some(mut work) = self.work.take()
            && work.as_mut().poll(cx).is_pending()
        {
            self.work = Some(work);
            return Poll::Pending;
        }
        Poll::Ready(())
    }
}

impl Job {
    pub(crate) fn new(work: impl FnOnce(Weak<Self>) -> BoxFuture<'static, ()>) -> Arc<Self> {
        Arc::new_cyclic(|job| Self {
            state: Mutex::new(JobState { work: Some(work(Weak::clone(job))), owner: Waker::noop().clone() }),
            is_detached: AtomicBool::new(false),
            task: Mutex::default(),
        })
    }

    /// Does a step of the work. If a task does the steps, the owner is woken after each of them instead.
    pub(crate) fn poll(&self, cx: &mut task::Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        state.owner.clone_from(cx.waker());
        if self.is_detached() && state.work.is_some() { Poll::Pending } else { state.poll(cx) }
    }

    pub(crate) fn is_detached(&self) -> bool {
        self.is_detached.load(Ordering::Acquire)
    }

    /// Lets a task run the rest of the work.
    pub(super) fn detach(self: Arc<Self>) {
        if self.is_detached.swap(true, Ordering::AcqRel) {
            return;
        }
        let job = Arc::clone(&self);
        let task = tokio::spawn(poll_fn(move |cx| {
            let mut state = job.state.lock();
            // The owner is woken first, so that it also learns of a panic. It waits for the lock until this step has ended.
            state.owner.wake_by_ref();
            state.poll(cx)
        }));
        *self.task.lock() = Some(task.abort_handle());
    }

    /// Drops the work now, whoever polls it.
    pub(crate) fn cancel(&self) {
        drop(self.state.lock().work.take());
        self.task.lock().take().inspect(AbortHandle::abort);
    }
}
