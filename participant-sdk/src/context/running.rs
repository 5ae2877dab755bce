//! Work that still runs in a transaction when that is to commit, such as a task that nobody waits for.
//!
//! It is given a moment. If it has not ended by then, or has failed, the transaction aborts. A called service has answered
//! by that time, so its branches say so in their votes.

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use pactum_core::vote::{AbortKind, AbortReason};
use pactum_timers::sdk::TASKS_PATIENCE;
use tokio::time::{Instant, sleep};

use super::tasks::Exists;
use super::uses::UseWatch;
use super::{Context, Enlisted};

const LOOK_AGAIN: Duration = Duration::from_millis(2);

const STILL_RUNNING: &str =
    "work that was given the transaction was still running at the commit: wait for its task";

const TASK_RUNNING: &str = "a task that has worked with a clone of the transaction was still running at the commit, or has \
    panicked: wait for its end";

static NEXT_SCOPE: AtomicU64 = AtomicU64::new(0);
static NEXT_POLL: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// The futures of `with` that this thread is polling. The code that runs now is inside of them.
    static ENCLOSING: RefCell<Vec<u64>> = const { RefCell::new(Vec::new()) };

    /// The number of the outermost of these polls.
    static POLL: Cell<u64> = const { Cell::new(0) };
}

/// Names a stretch of code that runs without yielding to the runtime.
#[derive(Clone, Copy, Debug)]
pub(super) struct PollId {
    task: Option<tokio::task::Id>,
    /// `None` outside of a future of `with`, where polls cannot be seen.
    number: Option<u64>,
}

impl PollId {
    pub(super) fn current() -> Self {
        let is_seen = ENCLOSING.with_borrow(|enclosing| !enclosing.is_empty());
        Self { task: tokio::task::try_id(), number: is_seen.then(|| POLL.get()) }
    }

    /// Whether statements that began in these two polls may run at once. A task that awaits its statement yields in between.
    pub(super) fn is_concurrent_with(self, other: Self) -> bool {
        self.task != other.task || self.is_same(other)
    }

    pub(super) fn is_same(self, other: Self) -> bool {
        self.number.is_some() && self.number == other.number
    }
}

#[derive(Debug, Default)]
pub(super) struct Running {
    /// The futures of `with` that have not ended.
    scopes: Vec<u64>,
    /// Whether these must end before the commit. Until then, one may be around the code that will commit or answer.
    awaits_scopes: bool,
    /// Those around the code that has read the branches, perhaps to answer. They are not awaited unless a real answer follows.
    answering: Vec<u64>,
    /// Whether the caller may have been told the branches, so that no answer can report a failure any more.
    is_answered: bool,
    /// Whether a branch of this process asks for the [objection](Context::objection).
    has_voter: bool,
}

impl Running {
    /// The handler has returned. Returns whether work goes on that no vote would wait for.
    pub(super) fn respond(&mut self) -> bool {
        self.is_answered = true;
        self.await_other_scopes();
        !self.scopes.is_empty() && !self.has_voter
    }

    /// Whether the code that runs now is inside of a future of `with`.
    pub(super) fn encloses_caller(&self) -> bool {
        ENCLOSING.with_borrow(|enclosing| self.scopes.iter().any(|scope| enclosing.contains(scope)))
    }

    /// Code inside of the work has read the branches. It may answer with them, or only look and go on. Returns the same as
    /// [`Self::respond`].
    pub(super) fn may_respond(&mut self) -> bool {
        let mut enclosing = ENCLOSING.with_borrow(Vec::clone);
        let has_other_scope = self.scopes.iter().any(|scope| !enclosing.contains(scope));
        if self.awaits_scopes {
            // Any of the readers may be the one that answers, so only the futures around all of them are not awaited.
            enclosing.retain(|scope| self.answering.contains(scope));
        }
        self.answering = enclosing;
        self.awaits_scopes = true;
        self.is_answered = true;
        has_other_scope && !self.has_voter
    }

    fn has_awaited_scope(&self) -> bool {
        self.awaits_scopes && self.scopes.iter().any(|scope| !self.answering.contains(scope))
    }

    /// The code that commits or answers cannot wait for the futures that it is a part of.
    fn await_other_scopes(&mut self) {
        ENCLOSING.with_borrow(|enclosing| self.scopes.retain(|scope| !enclosing.contains(scope)));
        self.answering.clear();
        self.awaits_scopes = true;
    }
}

/// Counts a future of `with`.
pub(super) struct Scope {
    id: u64,
    context: Context,
    /// Whether it has used a connection, and has not run to its end.
    is_half_done: bool,
}

impl Scope {
    pub(super) fn new(context: &Context) -> Self {
        let id = NEXT_SCOPE.fetch_add(1, Ordering::Relaxed);
        context.lock().running.scopes.push(id);
        Self { id, context: context.clone(), is_half_done: false }
    }

    /// Keep the result while the future is polled.
    pub(super) fn watch(&mut self) -> Polled<'_> {
        ENCLOSING.with_borrow_mut(|enclosing| {
            if enclosing.is_empty() {
                POLL.set(NEXT_POLL.fetch_add(1, Ordering::Relaxed));
            }
            enclosing.push(self.id);
        });
        Polled { _uses: UseWatch::new(&mut self.is_half_done) }
    }

    pub(super) fn finish(mut self) {
        self.is_half_done = false;
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        let mut enlisted = self.context.lock();
        enlisted.running.scopes.retain(|scope| *scope != self.id);
        if self.is_half_done {
            enlisted.set_rollback_only(
                "work that was given the transaction was cancelled half-way, or has panicked",
            );
        }
    }
}

/// One poll of a [`Scope`].
pub(super) struct Polled<'a> {
    _uses: UseWatch<'a>,
}

impl Drop for Polled<'_> {
    fn drop(&mut self) {
        ENCLOSING.with_borrow_mut(Vec::pop);
    }
}

impl Context {
    /// Whether the code that runs now is inside no closure and no future of `with`, of any transaction.
    pub(crate) fn is_outside_closures() -> bool {
        ENCLOSING.with_borrow(Vec::is_empty)
    }

    pub(crate) fn is_answered(&self) -> bool {
        self.lock().running.is_answered
    }

    pub(crate) fn add_voter(&self) {
        self.lock().running.has_voter = true;
    }

    /// Work could not be added. After the answer, the caller would commit without it.
    pub(crate) fn work_refused(&self) {
        if self.is_answered() {
            self.set_rollback_only("a service has begun work after its answer");
        }
    }

    /// Waits for the work that was given the application's transaction.
    pub(crate) async fn await_work(&self) {
        self.lock().refuse_running_tasks();
        self.await_statements().await;
        self.lock().running.await_other_scopes();
        self.objection().await;
    }

    /// Waits for work that still runs. Returns why the transaction must abort, if it must.
    pub(crate) async fn objection(&self) -> Option<Arc<str>> {
        let until = Instant::now() + TASKS_PATIENCE.get();
        loop {
            {
                let mut enlisted = self.lock();
                let is_running = enlisted.joined > 0 || enlisted.running.has_awaited_scope();
                if is_running && Instant::now() >= until {
                    enlisted.set_rollback_only(STILL_RUNNING);
                }
                if enlisted.is_rollback_only || !is_running {
                    return enlisted.broken.as_ref().map(|reason| Arc::clone(&reason.message));
                }
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Whether the code that runs now has a closure's context, but is neither inside that closure nor inside a future of `with`.
    pub(crate) fn is_in_bare_task(&self) -> bool {
        self.closure.is_some() && !self.lock().running.encloses_caller()
    }

    /// Whether the SDK will learn if the code that runs now has come to its end. It does for a running closure and its
    /// futures of `with`, and for the task that commits by hand. Any other task or handler could stop halfway unseen.
    pub(crate) fn sees_end_of_work(&self) -> bool {
        let is_enclosed = self.lock().running.encloses_caller();
        if self.closure.is_some() {
            is_enclosed && self.enlists_dropped()
        } else {
            self.is_own() && (is_enclosed || self.inner.task == tokio::task::try_id())
        }
    }

    /// Call this on the context with which a program begins work.
    pub(crate) fn note_task(&self) {
        static WARNING: Once = Once::new();
        let Some(lineage) = self.lineage.as_ref().filter(|_| self.is_in_bare_task()) else { return };
        self.lock().tasks.extend(lineage.existing());
        WARNING.call_once(|| {
            tracing::warn!(
                "a task works with a clone of its transaction: start it with `tx.spawn`, so that the transaction aborts if the \
                 task is aborted half-way"
            );
        });
    }
}

impl Enlisted {
    /// The closure has returned. This counts as a conflict, because a task that sends its result through a channel ends a moment
    /// after the closure has got that result, and will probably be in time in the next run.
    pub(super) fn refuse_running_tasks(&mut self) {
        if self.broken.is_none() && self.tasks.iter().any(Exists::get) {
            self.is_rollback_only = true;
            self.break_for(AbortReason::new(AbortKind::LockTimeout, TASK_RUNNING));
        }
    }
}
