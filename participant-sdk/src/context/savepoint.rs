//! What other work must know about a handle's savepoint: which code runs inside it, and whether the program still polls it.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::task::Waker;

use pactum_timers::sdk::UNPOLLED_AFTER;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

tokio::task_local! {
    /// The savepoints around the code that runs now, outermost first. A task can outlast those that it has inherited.
    static AROUND: Vec<EnclosingSavepoint>;
}

#[derive(Clone)]
struct EnclosingSavepoint {
    savepoint: Arc<Savepoint>,
    /// One value for each task between the savepoint and this code. It exists as long as that task.
    tasks: Vec<Weak<()>>,
}

fn around() -> Vec<EnclosingSavepoint> {
    AROUND.try_with(Vec::clone).unwrap_or_default()
}

/// Lets the work of a new task run inside the savepoints that are around the caller, which may wait for that task.
pub(super) fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let (mut all, task) = (around(), Arc::new(()));
    for around in &mut all {
        around.tasks.push(Arc::downgrade(&task));
    }
    AROUND.scope(all, async move {
        let output = work.await;
        drop(task);
        output
    })
}

/// Finds the innermost savepoint around this code for which `of_database` has a value, and notes that this code works in it.
pub(crate) fn use_innermost<T>(of_database: impl Fn(&Arc<Savepoint>) -> Option<T>) -> Option<T> {
    let find = |all: &Vec<EnclosingSavepoint>| {
        let (around, found) = all.iter().rev().find_map(|it| Some((it, of_database(&it.savepoint)?)))?;
        let tasks = &mut around.savepoint.lock().tasks;
        tasks.retain(|task| task.strong_count() > 0 && !around.tasks.iter().any(|it| it.ptr_eq(task)));
        tasks.extend_from_slice(&around.tasks);
        Some(found)
    };
    AROUND.try_with(find).ok()?
}

#[derive(Default)]
pub(crate) struct Savepoint(Mutex<SavepointState>);

#[derive(Default)]
struct SavepointState {
    waker: Option<Waker>,
    /// When the future was woken for a test, unless it was polled since.
    woken_at: Option<Instant>,
    is_polled: bool,
    /// How many tests in a row have found no poll.
    misses: u8,
    has_stopped: bool,
    was_entered: bool,
    /// The tasks that have used the savepoint's database inside it.
    tasks: Vec<Weak<()>>,
}

impl Savepoint {
    /// Runs all of the savepoint's work, and notes each poll.
    pub(crate) async fn watch<F: Future>(&self, work: F) -> F::Output {
        let mut work = pin!(work);
        poll_fn(|cx| {
            let mut state = self.lock();
            (state.waker, state.woken_at, state.misses) = (Some(cx.waker().clone()), None, 0);
            state.is_polled = true;
            drop(state);
            let polled = work.as_mut().poll(cx);
            self.lock().is_polled = false;
            polled
        })
        .await
    }

    /// Runs a future inside the savepoint.
    pub(crate) fn enclose<F: Future>(self: &Arc<Self>, work: F) -> impl Future<Output = F::Output> {
        let mut all = around();
        all.push(EnclosingSavepoint { savepoint: Arc::clone(self), tasks: Vec::new() });
        AROUND.scope(all, work)
    }

    pub(super) fn is_around(self: &Arc<Self>) -> bool {
        AROUND.try_with(|all| all.iter().any(|it| Arc::ptr_eq(&it.savepoint, self))).unwrap_or(false)
    }

    /// Wakes the future. Returns true if earlier calls have done so, and the future was not polled. The answer then stays true.
    /// Otherwise the savepoint could go on, and wait for work that has passed it and now waits for it.
    ///
    /// Time in which the program computes does not count. `is_busy` tells of that on other threads. On the caller's own, it can
    /// delay the poll beyond one test, but not beyond two.
    pub(crate) fn has_stopped(&self, is_busy: bool) -> bool {
        let mut state = self.lock();
        if is_busy || state.is_polled {
            (state.woken_at, state.misses) = (None, 0);
        }
        if state.woken_at.get_or_insert_with(Instant::now).elapsed() >= UNPOLLED_AFTER.get() {
            (state.woken_at, state.misses) = (Some(Instant::now()), state.misses.saturating_add(1));
        }
        state.has_stopped |= state.misses >= 2;
        let (waker, has_stopped) = (state.waker.take(), state.has_stopped);
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        has_stopped
    }

    /// Notes that work from outside runs inside the savepoint.
    pub(crate) fn enter(&self) {
        self.lock().was_entered = true;
    }

    /// Whether a rollback would undo work from outside, or the first half of a task.
    pub(crate) fn has_other_work(&self) -> bool {
        let state = self.lock();
        state.was_entered || state.tasks.iter().any(|task| task.strong_count() > 0)
    }

    fn lock(&self) -> MutexGuard<'_, SavepointState> {
        self.0.lock()
    }
}
