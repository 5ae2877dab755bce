//! Work that still runs in a transaction when that is to commit, such as a task that nobody waits for.
//!
//! It is given a moment. If it has not ended by then, or has failed, the transaction aborts. A called service has answered
//! by that time, so its branches say so in their votes.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use pactum_core::vote::AbortReason;
use pactum_timers::sdk::TASKS_PATIENCE;
use tokio::time::{Instant, sleep};

use super::failure::incomplete;
use super::state::Context;

const LOOK_AGAIN: Duration = Duration::from_millis(2);

const STILL_RUNNING: &str =
    "work that was given the transaction was still running at the commit: wait for its task";

const UNKNOWN_TASK: &str = "a task that the transaction does not know could stop halfway unnoticed: start it with `tx.spawn`, \
    or wrap its work in `with(&tx)`";

static NEXT_SCOPE: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// The futures of `with` that this thread is polling. The code that runs now is inside of them.
    static ENCLOSING: RefCell<Vec<u64>> = const { RefCell::new(Vec::new()) };
    /// How often this thread has used a connection.
    static USES: Cell<usize> = const { Cell::new(0) };
}

pub(crate) fn note_use_on_thread() {
    USES.set(USES.get().wrapping_add(1));
}

#[derive(Debug, Default)]
pub(super) struct RunningWork {
    /// Closures that have [joined](crate::client::Pactum::participate) the transaction and still run.
    joined: usize,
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

impl RunningWork {
    pub(super) fn has_joined(&self) -> bool {
        self.joined > 0
    }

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
        context.lock().tasks.scopes.push(id);
        Self { id, context: context.clone(), is_half_done: false }
    }

    /// Keep the result while the future is polled.
    pub(super) fn watch(&mut self) -> Polled<'_> {
        ENCLOSING.with_borrow_mut(|enclosing| enclosing.push(self.id));
        let polls = &self.context.state.polls;
        polls.fetch_add(1, Ordering::Relaxed);
        Polled { polls, uses_before: USES.get(), has_used: &mut self.is_half_done }
    }

    pub(super) fn finish(mut self) {
        self.is_half_done = false;
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        let mut parts = self.context.lock();
        parts.tasks.scopes.retain(|scope| *scope != self.id);
        if self.is_half_done {
            parts.failure.set_rollback_only(incomplete(
                "work that was given the transaction was cancelled half-way, or has panicked",
            ));
        }
    }
}

/// One poll of a [`Scope`].
pub(super) struct Polled<'a> {
    polls: &'a AtomicUsize,
    uses_before: usize,
    /// Set if the poll uses a connection, even if it then panics.
    has_used: &'a mut bool,
}

impl Drop for Polled<'_> {
    fn drop(&mut self) {
        self.polls.fetch_sub(1, Ordering::Relaxed);
        ENCLOSING.with_borrow_mut(Vec::pop);
        *self.has_used |= USES.get() != self.uses_before;
    }
}

/// The context of a closure. Until this is dropped, the branches that the closure drops are enlisted.
pub(crate) struct Closure(pub(crate) Context);

impl Drop for Closure {
    fn drop(&mut self) {
        if let Some(running) = &self.0.closure {
            running.store(false, Ordering::Release);
        }
    }
}

impl Context {
    /// Until [`end_joined`](Self::end_joined), the transaction cannot commit.
    pub(crate) fn begin_joined(&self) {
        self.lock().tasks.joined += 1;
    }

    pub(crate) fn end_joined(&self) {
        self.lock().tasks.joined -= 1;
    }

    /// The same context for a closure that runs in the transaction.
    pub(crate) fn for_closure(&self) -> Closure {
        Closure(Self { state: Arc::clone(&self.state), closure: Some(Arc::new(AtomicBool::new(true))) })
    }

    /// Whether a branch that is dropped now is enlisted.
    pub(crate) fn enlists_dropped(&self) -> bool {
        self.closure.as_ref().is_some_and(|running| running.load(Ordering::Acquire))
    }

    /// Whether the code that runs now is inside no closure and no future of `with`, of any transaction.
    pub(crate) fn is_outside_closures() -> bool {
        ENCLOSING.with_borrow(Vec::is_empty)
    }

    /// Whether another thread is running code of this transaction now.
    pub(crate) fn is_busy_elsewhere(&self) -> bool {
        let scopes = &self.lock().tasks.scopes;
        let own =
            ENCLOSING.with_borrow(|enclosing| enclosing.iter().filter(|it| scopes.contains(it)).count());
        self.state.polls.load(Ordering::Relaxed) > own
    }

    pub(crate) fn is_answered(&self) -> bool {
        self.lock().tasks.is_answered
    }

    pub(crate) fn add_voter(&self) {
        self.lock().tasks.has_voter = true;
    }

    /// Work could not be added. After the answer, the caller would commit without it.
    pub(crate) fn work_refused(&self) {
        if self.is_answered() {
            self.set_rollback_only("a service has begun work after its answer");
        }
    }

    /// Waits for the work that was given the application's transaction.
    pub(crate) async fn await_work(&self) {
        self.await_statements().await;
        self.lock().tasks.await_other_scopes();
        self.objection().await;
    }

    /// Waits for work that still runs. Returns why the transaction must abort, if it must.
    pub(crate) async fn objection(&self) -> Option<Arc<str>> {
        let until = Instant::now() + TASKS_PATIENCE.get();
        loop {
            {
                let mut parts = self.lock();
                let is_running = parts.tasks.has_joined() || parts.tasks.has_awaited_scope();
                if is_running && Instant::now() >= until {
                    parts.failure.set_rollback_only(incomplete(STILL_RUNNING));
                }
                if parts.failure.is_rollback_only() || !is_running {
                    return parts.failure.reason().map(|reason| Arc::clone(&reason.message));
                }
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Whether the SDK will learn if the code that runs now has come to its end. It does for a running closure and its
    /// futures of `with`, and for the task that commits by hand. Any other task or handler could stop halfway unseen.
    pub(crate) fn sees_end_of_work(&self) -> bool {
        let is_enclosed = self.lock().tasks.encloses_caller();
        if self.closure.is_some() {
            is_enclosed && self.enlists_dropped()
        } else {
            self.is_own() && (is_enclosed || self.state.task == tokio::task::try_id())
        }
    }

    /// Call this before the program works with this context. A closure's context keeps each branch that is dropped, so only code
    /// whose end the SDK sees may use it.
    ///
    /// # Errors
    /// The code that runs now is neither inside the closure nor inside a future of `with`. The transaction can then only abort.
    pub(crate) fn refuse_unknown_task(&self) -> Result<(), AbortReason> {
        let mut parts = self.lock();
        if self.closure.is_none() || parts.tasks.encloses_caller() {
            return Ok(());
        }
        parts.failure.set_rollback_only(incomplete(UNKNOWN_TASK));
        Err(incomplete(UNKNOWN_TASK))
    }
}

/// Work that has begun. Its transaction cannot commit while this exists.
pub(crate) struct JoinedWork(pub(super) Context);

impl JoinedWork {
    pub(super) fn new(context: &Context) -> Self {
        context.begin_joined();
        Self(context.clone())
    }
}

impl Drop for JoinedWork {
    fn drop(&mut self) {
        self.0.end_joined();
    }
}
