//! The context of a transaction, and the parts of its state.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::{Duration, Instant};

use pactum_core::id::TransactionId;
use pactum_proto::headers::{self, HeaderError, TIME_LEFT_MAX, is_traceparent};
use parking_lot::{Mutex, MutexGuard};

use super::at_commit::WaitingStatements;
use super::borrows::Borrows;
use super::branches::Branches;
use super::calls::ServiceCalls;
use super::end::End;
use super::failure::{Failure, Interruption};
use super::handles::Handles;
use super::lessons::Lessons;
use super::tasks::RunningWork;
use super::visibility::Visibility;

tokio::task_local! {
    pub(super) static CURRENT: Context;
}

/// A global transaction, as the work inside it sees it. Clones share the list of branches.
#[derive(Clone)]
pub struct Context {
    pub(super) state: Arc<ContextState>,
    /// If this context was given to a closure: whether that is still running.
    pub(super) closure: Option<Arc<AtomicBool>>,
}

/// What the clones of a context share.
pub(super) struct ContextState {
    id: TransactionId,
    /// Whether the transaction was begun in this process, so that this context is the one that commits.
    own: bool,
    /// The task that has made the context.
    pub(super) task: Option<tokio::task::Id>,
    since: Instant,
    deadline: Instant,
    traceparent: Option<Arc<str>>,
    parts: Mutex<Parts>,
    /// How many futures of `with` are being polled now.
    pub(super) polls: AtomicUsize,
    pub(super) end: Mutex<End>,
    pub(super) interruption: Interruption,
    handles: Handles,
}

// Programs catch panics around calls of Pactum. Its state stays valid then, since no code of theirs runs under its locks.
impl std::panic::RefUnwindSafe for ContextState {}

/// What the work has done so far.
///
/// The parts share one lock, because a commit must read them at one moment. Otherwise it could see that a task has ended, and
/// miss the failure or the branch that this task has left.
#[derive(Default)]
pub(super) struct Parts {
    /// What the commit must name.
    pub(super) branches: Branches,
    /// Why the transaction can only abort.
    pub(super) failure: Failure,
    /// The calls to other services, and the answer to our own caller.
    pub(super) calls: ServiceCalls,
    /// The work that the commit must wait for.
    pub(super) tasks: RunningWork,
    /// Which databases the program must wait for.
    pub(super) visibility: Visibility,
    /// The branches whose connection the program holds.
    pub(super) borrows: Borrows,
    /// The statements that wait for the vote.
    pub(super) at_commit: WaitingStatements,
    /// What the next run of the closure must do differently.
    pub(super) lessons: Lessons,
}

impl Context {
    /// Makes a context from a transaction's id and the time left (at most [`TIME_LEFT_MAX`]), for tests and
    /// for protocols of your own. Usually an application calls
    /// [`Transaction::context`](crate::client::transaction::Transaction::context), and a service gets its context from
    /// [`ContextLayer::server`](crate::ContextLayer::server).
    pub fn new(id: TransactionId, time_left: Duration) -> Self {
        Self::with_traceparent(id, time_left, None)
    }

    /// Like [`Self::new`], as a part of the trace that the W3C `traceparent` names. An invalid one is ignored.
    pub fn with_traceparent(id: TransactionId, time_left: Duration, traceparent: Option<&str>) -> Self {
        Self::make(id, time_left, traceparent, false)
    }

    /// The context of a transaction that begins in this process.
    pub(crate) fn begin(id: TransactionId, timeout: Duration, traceparent: Option<&str>) -> Self {
        Self::make(id, timeout, traceparent, true)
    }

    fn make(id: TransactionId, time_left: Duration, traceparent: Option<&str>, own: bool) -> Self {
        let traceparent = traceparent.filter(|text| is_traceparent(text));
        let mut parts = Parts { branches: Branches::new(id.gid.has_separate_branches()), ..Parts::default() };
        if !own {
            parts.note_service();
        }
        Self {
            state: Arc::new(ContextState {
                id,
                own,
                task: tokio::task::try_id(),
                since: now(),
                deadline: now() + time_left.min(TIME_LEFT_MAX),
                traceparent: traceparent.map(Into::into),
                parts: Mutex::new(parts),
                polls: AtomicUsize::new(0),
                end: Mutex::default(),
                interruption: Interruption::default(),
                handles: Handles::default(),
            }),
            closure: None,
        }
    }

    /// Reads the value of a `pactum-context` header. The time left counts from now, so the time that the
    /// request took is not subtracted.
    ///
    /// # Errors
    /// The value is not `<incarnation>-<gid>-<milliseconds left>`. Reject the request then. Its caller
    /// expects the work to be part of the transaction.
    pub fn parse(header: &str) -> Result<Self, HeaderError> {
        let (id, time_left) = headers::parse_context(header)?;
        Ok(Self::new(id, time_left))
    }

    /// The context of the current task. It is set inside [`with`](super::WithTransaction::with), and in a handler behind
    /// [`ContextLayer::server`](crate::ContextLayer::server) if the caller sent a context.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Whether the transaction was begun in this process.
    pub(crate) fn is_own(&self) -> bool {
        self.state.own
    }

    /// When the transaction or the call began in this process.
    pub(crate) fn since(&self) -> Instant {
        self.state.since
    }

    /// The transaction's id.
    pub fn id(&self) -> TransactionId {
        self.state.id
    }

    /// The transaction aborts if it is not decided by then, as far as this process knows.
    pub fn deadline(&self) -> Instant {
        self.state.deadline
    }

    /// Time until [`Self::deadline`]. Zero once it has passed.
    pub fn time_left(&self) -> Duration {
        self.state.deadline.saturating_duration_since(now())
    }

    /// Whether the deadline is so near that Pactum's limits can end a statement. One that fails now counts as ended by Pactum.
    #[doc(hidden)]
    pub fn is_past_lock_limit(&self) -> bool {
        let whole = self.state.deadline.saturating_duration_since(self.state.since);
        self.state.since + usual_lock_time(whole) <= now()
    }

    /// The transaction's W3C `traceparent`.
    pub fn traceparent(&self) -> Option<&str> {
        self.state.traceparent.as_deref()
    }

    /// Whether both are clones of one context. A service has another one for each call.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.state, &other.state)
    }

    /// A number that all clones of this context share, and that no other context has while one of them exists.
    pub(crate) fn identity(&self) -> usize {
        Arc::as_ptr(&self.state).addr()
    }

    pub(crate) fn handles(&self) -> &Handles {
        &self.state.handles
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Parts> {
        self.state.parts.lock()
    }
}

/// How long a lock wait may take. That is less than the time left, so that a lock timeout is reported as such, and the vote
/// arrives before the deadline.
pub(crate) fn usual_lock_time(left: Duration) -> Duration {
    left.saturating_sub(left / 10)
}

/// Tokio's clock, which deadlines use. It can be simulated.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

impl AsRef<Context> for Context {
    fn as_ref(&self) -> &Context {
        self
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("id", &self.state.id)
            .field("time_left", &self.time_left())
            .field("enlisted", &self.lock().branches.all().len())
            .finish_non_exhaustive()
    }
}
