//! The transaction that a piece of work belongs to, and how it is passed along with calls.
//!
//! ```text
//!  application            ── request:  pactum-context, traceparent ──▶   service
//!  .with(&tx): task-local    ContextLayer::client()   ContextLayer::server()   Context::current(),
//!  set of branches  ◀── response: pactum-enlisted ──                       request extensions
//! ```
//!
//! A [`Context`] holds the transaction's id, the time left, and the branches that have enlisted so far.
//! Services pass the id on unchanged (law 10). Commit must name all branches (law 9), so every response
//! brings them back, also an error response.
//!
//! A call without an answer may have enlisted branches that are not known here. The context remembers that.
//! Commit then lets the coordinator compare the branches, which aborts if one is missing.
//!
//! A spawned task does not inherit the context. Wrap its work in [`WithTransaction::with`] again.

pub(crate) mod answer;
mod handles;
mod interruption;
mod layer;
pub(crate) mod lessons;
pub(crate) mod loans;
mod running;
pub(crate) mod savepoint;
pub(crate) mod sightings;
mod split;
mod statements;
mod uses;
mod with;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, join_all};
use pactum_core::id::{Branch, BranchId, CALLS_MAX, TransactionId};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_proto::headers;
pub(crate) use pactum_proto::headers::is_traceparent;
pub use pactum_proto::headers::{BRANCHES_MAX, CONTEXT_HEADER, ENLISTED_HEADER, HeaderError, TIME_LEFT_MAX};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use self::answer::Answer;
pub use self::layer::{
    Client, ClientFuture, ClientService, ContextLayer, Server, ServerFuture, ServerService,
};
use self::lessons::{Lesson, Lessons};
use self::loans::Loans;
#[cfg(feature = "sea-orm")]
pub(crate) use self::running::Joined;
use self::running::Running;
use self::sightings::Sightings;
use self::statements::Statements;
pub(crate) use self::uses::{Held, note_use_on_thread};
pub use self::with::{InTransaction, WithTransaction};

tokio::task_local! {
    static CURRENT: Context;
}

/// A global transaction, as the work inside it sees it. Clones share the list of branches.
#[derive(Clone)]
pub struct Context {
    inner: Arc<Inner>,
    /// If this context was given to a closure: whether that is still running.
    closure: Option<Arc<AtomicBool>>,
}

/// How long a lock wait may take. That is less than the time left, so that a lock timeout is reported as such, and the vote
/// arrives before the deadline.
pub(crate) fn usual_lock_time(left: Duration) -> Duration {
    left.saturating_sub(left / 10)
}

struct Inner {
    id: TransactionId,
    /// Whether the transaction was begun in this process, so that this context is the one that commits.
    own: bool,
    /// The task that has made the context.
    task: Option<tokio::task::Id>,
    since: Instant,
    deadline: Instant,
    traceparent: Option<Arc<str>>,
    enlisted: Mutex<Enlisted>,
    /// How many futures of `with` are being polled now.
    polls: AtomicUsize,
    end: Mutex<End>,
    interruption: interruption::Interruption,
    handles: handles::Handles,
}

// Programs catch panics around calls of Pactum. Its state stays valid then, since no code of theirs runs under its locks.
impl std::panic::RefUnwindSafe for Inner {}

/// What waits until the application is done with its transaction.
#[derive(Default)]
struct End {
    has_come: bool,
    then: Vec<AtEnd>,
    /// Each commits a local transaction that has voted read-only, or rolls it back if it is dropped.
    readers: Vec<BoxFuture<'static, ()>>,
    unfinished: Vec<Branch>,
}

/// What to do when the application is done with its transaction.
type AtEnd = Box<dyn FnOnce() + Send>;

/// The context of a closure. Until this is dropped, the branches that the closure drops are enlisted.
pub(crate) struct Closure(pub(crate) Context);

impl Drop for Closure {
    fn drop(&mut self) {
        if let Some(running) = &self.0.closure {
            running.store(false, Ordering::Release);
        }
    }
}

/// The branches that enlisted, and whether some may be missing.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
struct Enlisted {
    /// In the order of their begin.
    branches: Vec<Branch>,
    /// Whether the transaction has declared that its work may be split.
    has_separate_branches: bool,
    /// Closed when the branch that was begun last has enlisted.
    enlisting: Option<oneshot::Receiver<()>>,
    /// Set if the transaction can only abort: more than [`BRANCHES_MAX`] branches enlisted, a response could not be
    /// understood, a closure that had joined it failed, or its work is split.
    broken: Option<AbortReason>,
    /// Whether some of the branches hold work that must not commit.
    is_rollback_only: bool,
    /// Calls that were sent with the context and have not been answered.
    unanswered: usize,
    /// Closures that have [joined](crate::Pactum::participate) the transaction and still run.
    joined: usize,
    /// Whether commit or abort has read the branches. Later ones would not be named.
    read: bool,
    running: Running,
    /// How many [`Held`] exist.
    held: usize,
    loans: Loans,
    sightings: Sightings,
    lessons: Lessons,
    /// See [`Context::note_reader`].
    has_reader: bool,
    statements: Statements,
    answer: Answer,
}

/// What commit needs to know about the branches.
#[derive(Clone, Debug)]
pub(crate) struct BranchSet {
    /// Every known branch. In the order of their begin if some have not enlisted, so that the coordinator cannot know it.
    pub(crate) branches: Vec<Branch>,
    /// Whether other branches may have enlisted.
    pub(crate) may_miss: bool,
    /// Why the transaction can only abort.
    pub(crate) broken: Option<AbortReason>,
}

impl Context {
    /// Makes a context from a transaction's id and the time left (at most [`TIME_LEFT_MAX`]), for tests and
    /// for protocols of your own. Usually an application calls
    /// [`Transaction::context`](crate::Transaction::context), and a service gets its context from
    /// [`ContextLayer::server`].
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
        let mut enlisted =
            Enlisted { has_separate_branches: id.gid.has_separate_branches(), ..Enlisted::default() };
        if !own {
            enlisted.note_service();
        }
        Self {
            inner: Arc::new(Inner {
                id,
                own,
                task: tokio::task::try_id(),
                since: now(),
                deadline: now() + time_left.min(TIME_LEFT_MAX),
                traceparent: traceparent.map(Into::into),
                enlisted: Mutex::new(enlisted),
                polls: AtomicUsize::new(0),
                end: Mutex::default(),
                interruption: interruption::Interruption::default(),
                handles: handles::Handles::default(),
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

    /// The context of the current task. It is set inside [`WithTransaction::with`], and in a handler behind
    /// [`ContextLayer::server`] if the caller sent a context.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Whether the transaction was begun in this process.
    pub(crate) fn is_own(&self) -> bool {
        self.inner.own
    }

    /// When the transaction or the call began in this process.
    pub(crate) fn since(&self) -> Instant {
        self.inner.since
    }

    /// The transaction's id.
    pub fn id(&self) -> TransactionId {
        self.inner.id
    }

    /// The transaction aborts if it is not decided by then, as far as this process knows.
    pub fn deadline(&self) -> Instant {
        self.inner.deadline
    }

    /// Time until [`Self::deadline`]. Zero once it has passed.
    pub fn time_left(&self) -> Duration {
        self.inner.deadline.saturating_duration_since(now())
    }

    /// Whether the deadline is so near that Pactum's limits can end a statement. One that fails now counts as ended by Pactum.
    #[doc(hidden)]
    pub fn is_past_lock_limit(&self) -> bool {
        let whole = self.inner.deadline.saturating_duration_since(self.inner.since);
        self.inner.since + usual_lock_time(whole) <= now()
    }

    /// The transaction's W3C `traceparent`.
    pub fn traceparent(&self) -> Option<&str> {
        self.inner.traceparent.as_deref()
    }

    /// The value of the `pactum-context` header for a call that starts now. Use it if your transport does not
    /// support [`ContextLayer::client`], and pass the response's headers to [`Self::record_response`]. Until
    /// then the call counts as unanswered, and commit asks the coordinator even if no branch is known.
    pub fn header_value(&self) -> String {
        let mut enlisted = self.lock();
        enlisted.unanswered += 1;
        enlisted.statements.note_call();
        enlisted.note_service();
        headers::format_context(&self.inner.id, self.time_left())
    }

    /// Adds a branch that this process has enlisted.
    pub(crate) fn record_own(&self, branch: Branch) {
        self.lock().add(branch);
    }

    /// Whether another branch than this one is known.
    pub(crate) fn has_other_branch(&self, id: BranchId) -> bool {
        self.lock().branches.iter().any(|branch| branch.id != id)
    }

    /// After the commit has returned: the branches that had not committed in time. They will, but their work may not be
    /// visible yet, and the others may have committed before them. Usually there are none.
    pub fn unfinished(&self) -> Vec<Branch> {
        self.lock_end().unfinished.clone()
    }

    /// Lets branches that are begun at once enlist in the order of these calls, which becomes their commit order. Wait for
    /// the future, and keep its result until the branch has enlisted.
    pub(crate) fn turn_to_enlist(&self) -> impl Future<Output = oneshot::Sender<()>> + use<> {
        let (turn, over) = oneshot::channel();
        let earlier = self.lock().enlisting.replace(over);
        async move {
            if let Some(earlier) = earlier {
                earlier.await.ok();
            }
            turn
        }
    }

    /// Whether a branch has [asked for its turn](Self::turn_to_enlist). A coordinator may know it before this context does.
    pub(crate) fn has_begun_to_enlist(&self) -> bool {
        self.lock().enlisting.is_some()
    }

    /// Adds a branch that no coordinator was told of. Returns false if commit or abort was called before.
    pub(crate) fn record_declared(&self, branch: Branch) -> bool {
        let mut enlisted = self.lock();
        if !enlisted.read {
            enlisted.add(branch);
        }
        !enlisted.read
    }

    /// Whether both are clones of one context. A service has another one for each call.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.inner, &other.inner)
    }

    /// A number that all clones of this context share, and that no other context has while one of them exists.
    pub(crate) fn identity(&self) -> usize {
        Arc::as_ptr(&self.inner).addr()
    }

    /// What commit and abort need to know about the branches.
    pub(crate) fn branch_set(&self) -> BranchSet {
        let mut enlisted = self.lock();
        enlisted.read = true;
        let has_declared = enlisted.branches.iter().any(|branch| branch.id.works_at_vote());
        BranchSet {
            branches: if has_declared { enlisted.branches.clone() } else { enlisted.sorted() },
            may_miss: enlisted.unanswered > 0,
            broken: enlisted.failure(),
        }
    }

    /// Whether commit or abort was called.
    pub(crate) fn is_closed(&self) -> bool {
        self.lock().read
    }

    /// Whether the transaction aborts if the answer to this call is lost: commit would not name a branch then (law 9).
    /// The application's own context belongs to no call.
    pub(crate) fn would_be_missed(&self) -> bool {
        self.is_own() || !self.lock().branches.is_empty()
    }

    /// From now on, the transaction can only abort.
    pub(crate) fn set_rollback_only(&self, why: &str) {
        self.lock().set_rollback_only(why);
    }

    pub(crate) fn is_rollback_only(&self) -> bool {
        self.lock().is_rollback_only
    }

    /// Why the transaction can only abort, if that is so.
    pub(crate) fn why_rollback_only(&self) -> Option<AbortReason> {
        let enlisted = self.lock();
        enlisted.broken.clone().filter(|_| enlisted.is_rollback_only)
    }

    /// From now on it can only abort, because of a conflict with another transaction, which the next run may not meet.
    pub(crate) fn set_rollback_only_by_conflict(&self, why: &str) {
        let mut enlisted = self.lock();
        enlisted.is_rollback_only = true;
        enlisted.break_for(AbortReason::new(AbortKind::LockTimeout, why));
    }

    /// Whether a part of the work, here or in a called service, has failed because of a conflict.
    pub(crate) fn has_met_conflict(&self) -> bool {
        self.handles().is_doomed()
            || self.lock().broken.as_ref().is_some_and(|reason| reason.kind == AbortKind::LockTimeout)
    }

    /// Until [`end_joined`](Self::end_joined), the transaction cannot commit.
    pub(crate) fn begin_joined(&self) {
        self.lock().joined += 1;
    }

    pub(crate) fn end_joined(&self) {
        self.lock().joined -= 1;
    }

    /// The same context for a closure that runs in the transaction.
    pub(crate) fn for_closure(&self) -> Closure {
        Closure(Self { inner: Arc::clone(&self.inner), closure: Some(Arc::new(AtomicBool::new(true))) })
    }

    /// Whether a branch that is dropped now is enlisted.
    pub(crate) fn enlists_dropped(&self) -> bool {
        self.closure.as_ref().is_some_and(|running| running.load(Ordering::Acquire))
    }

    pub(crate) fn handles(&self) -> &handles::Handles {
        &self.inner.handles
    }

    /// Calls `then` when the application is done with the transaction, if that was begun in this process.
    pub(crate) fn at_end(&self, then: impl FnOnce() + Send + 'static) {
        if self.is_own() {
            self.lock_end().then.push(Box::new(then));
        }
    }

    /// Keeps a local transaction that has voted read-only. `commit` is run after the application's commit, or dropped.
    pub(crate) fn keep_reader(&self, commit: BoxFuture<'static, ()>) {
        let mut end = self.lock_end();
        if !end.has_come {
            end.readers.push(commit);
        }
    }

    /// The transaction has committed, except for these branches.
    pub(crate) async fn committed(&self, unfinished: &[Branch]) {
        self.lock_end().unfinished = unfinished.to_vec();
        let readers = std::mem::take(&mut self.lock_end().readers);
        // In tasks, so that a caller who hangs up leaves no session in the middle of a message.
        join_all(readers.into_iter().map(tokio::spawn)).await;
    }

    /// The application is done with the transaction.
    pub(crate) fn end(&self) {
        let (all, _readers) = {
            let mut end = self.lock_end();
            end.has_come = true;
            (std::mem::take(&mut end.then), std::mem::take(&mut end.readers))
        };
        self.lock().statements.forget();
        for then in all {
            then();
        }
    }

    pub(crate) fn lessons(&self) -> Lessons {
        self.lock().lessons
    }

    /// Gives a new run the lessons of the earlier ones.
    pub(crate) fn set_lessons(&self, lessons: Lessons) {
        self.lock().lessons = lessons;
    }

    pub(crate) fn learn(&self, lesson: Lesson) {
        self.lock().lessons.add(lesson);
    }

    /// A local transaction has begun with a reader that a writer could continue.
    pub(crate) fn note_reader(&self) {
        self.lock().has_reader = true;
    }

    /// A closure has failed because of a statement with this SQLSTATE.
    pub(crate) fn learn_from_error(&self, sqlstate: Option<&str>) {
        const ACTIVE_SQL_TRANSACTION: &str = "25001";
        let mut enlisted = self.lock();
        if enlisted.has_reader && sqlstate == Some(ACTIVE_SQL_TRANSACTION) {
            enlisted.lessons.add(Lesson::ReaderSetsTransaction);
        }
    }

    fn lock_end(&self) -> MutexGuard<'_, End> {
        self.inner.end.lock()
    }

    fn lock(&self) -> MutexGuard<'_, Enlisted> {
        self.inner.enlisted.lock()
    }
}

const STILL_JOINED: &str = "a closure that had joined it was still running";

/// The reason of an abort because the known branches are not the whole work.
fn incomplete(why: &str) -> AbortReason {
    AbortReason::new(AbortKind::BranchSetDiffers, why)
}

/// Tokio's clock, which deadlines use. It can be simulated.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

impl Enlisted {
    fn sorted(&self) -> Vec<Branch> {
        let mut branches = self.branches.clone();
        branches.sort();
        branches
    }

    fn set_rollback_only(&mut self, why: &str) {
        self.is_rollback_only = true;
        self.break_for(incomplete(why));
    }

    /// Keeps the first reason. A conflict replaces it, since it may have caused the other failure.
    fn break_for(&mut self, reason: AbortReason) {
        if self.broken.is_none() || reason.kind == AbortKind::LockTimeout {
            self.broken = Some(reason);
        }
    }

    fn add(&mut self, branch: Branch) {
        if self.branches.contains(&branch) {
            return;
        }
        let is_for_call = branch.id.is_for_call();
        let (limit, what) =
            if is_for_call { (CALLS_MAX, "further calls") } else { (BRANCHES_MAX, "branches") };
        if self.branches.iter().filter(|known| known.id.is_for_call() == is_for_call).count() == limit {
            self.break_for(incomplete(&format!("more than {limit} {what} enlisted")));
        } else {
            self.look_for_split(&branch);
            self.branches.push(branch);
        }
    }
}

impl AsRef<Context> for Context {
    fn as_ref(&self) -> &Context {
        self
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("id", &self.inner.id)
            .field("time_left", &self.time_left())
            .field("enlisted", &self.lock().branches.len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderMap;
    use pactum_core::id::{Gid, Incarnation, InstanceId, ResourceName};
    use uuid::Uuid;

    fn context() -> Context {
        let id = TransactionId {
            incarnation: Incarnation::from_uuid(Uuid::from_u128(7)),
            gid: Gid::from_uuid(Uuid::from_u128(9)),
        };
        Context::new(id, Duration::from_secs(30))
    }

    fn branch(number: u64) -> Branch {
        Branch {
            id: BranchId::new(number),
            resource: ResourceName::new("bank-a").unwrap(),
            instance: InstanceId::from_uuid(Uuid::from_u128(1)),
            marker: false,
        }
    }

    fn response(values: &[&str]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(ENLISTED_HEADER, value.parse().unwrap());
        }
        headers
    }

    #[test]
    fn the_time_left_counts_down_and_ends_at_zero() {
        let context = context();
        let left = context.time_left();
        assert!(left <= Duration::from_secs(30) && left > Duration::from_secs(20));
        let passed = Context::new(context.id(), Duration::ZERO);
        assert_eq!(passed.time_left(), Duration::ZERO);
        let again = Context::parse(&context.header_value()).unwrap();
        assert_eq!(again.id(), context.id());
        assert!(again.time_left() <= left);
        let long = Context::new(context.id(), Duration::MAX);
        assert!(long.time_left() <= TIME_LEFT_MAX);
    }

    #[test]
    fn clones_share_the_branches_and_repetitions_change_nothing() {
        let context = context();
        let clone = context.clone();
        clone.record_enlisted(branch(2));
        clone.record_enlisted(branch(1));
        context.record_enlisted(branch(2));
        assert_eq!(context.enlisted(), [branch(1), branch(2)]);
    }

    #[test]
    fn a_call_without_an_answer_means_that_branches_may_be_missing() {
        let context = context();
        assert!(!context.branch_set().may_miss);
        let value = context.header_value();
        assert!(Context::parse(&value).is_ok());
        assert!(context.branch_set().may_miss);
        context.record_response(&HeaderMap::new());
        assert!(!context.branch_set().may_miss);
        // If a service reports that an answer was lost, later answers do not change that.
        context.header_value();
        context.record_response(&response(&["more"]));
        context.header_value();
        context.record_response(&HeaderMap::new());
        assert!(context.branch_set().may_miss);
    }

    #[test]
    fn what_is_not_understood_or_too_much_leaves_a_set_that_cannot_be_committed() {
        let too_many = context();
        for number in 0..=64 {
            too_many.record_enlisted(branch(number));
        }
        assert!(too_many.branch_set().broken.is_some());
        assert_eq!(too_many.branch_set().branches.len(), BRANCHES_MAX);
        let value = too_many.response_headers()[ENLISTED_HEADER].to_str().unwrap().to_owned();

        for values in [&["nonsense"][..], &["", "more"], &[&value]] {
            let context = context();
            context.record_response(&response(values));
            assert!(context.branch_set().broken.is_some(), "{values:?}");
        }
    }

    #[tokio::test]
    async fn the_current_context_is_the_innermost_and_ends_with_its_future() {
        assert!(Context::current().is_none());
        let (outer, inner) = (context(), Context::new(context().id(), Duration::ZERO));
        async {
            assert!(Arc::ptr_eq(&Context::current().unwrap().inner, &outer.inner));
            async { assert!(Arc::ptr_eq(&Context::current().unwrap().inner, &inner.inner)) }
                .with(&inner)
                .await;
            assert!(Arc::ptr_eq(&Context::current().unwrap().inner, &outer.inner));
        }
        .with(&outer)
        .await;
        assert!(Context::current().is_none());
    }
}
