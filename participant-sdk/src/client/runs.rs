//! The rules of a transaction that runs as a closure: when it commits, aborts, and runs again.
//!
//! The closure runs again only if the transaction certainly *aborted*, for a reason that may have passed: a
//! lock, a serialization failure, a coordinator that ended or was overloaded, a commit record that was not written.
//! If the outcome is unknown or heuristic it never runs again, because the work might be done twice (law 5).
//!
//! A run that is aborted to end a deadlock has lost only to an older transaction. So it is repeated, with the age of the
//! first run, until that run's timeout has passed. The runs that wait behind it give way too (`context/victims.rs`), and all of them
//! take turns (`retry_queue.rs`).
//!
//! A run is also repeated if it has shown that the SDK must begin its work in another way (`context/lessons.rs`).
//!
//! Nothing here is generic and the futures are boxed, so a service does not compile this again for each closure.

use std::error::Error;
use std::fmt::Display;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::time::{Duration, Instant};

use backon::BackoffBuilder as _;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Either};
use pactum_core::deadlock::is_with_itself;
use pactum_core::id::Gid;
use pactum_core::vote::{AbortCause, AbortKind, AbortReason};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::ClientState;
use super::retry_queue::RetryPermit;
use super::transaction::{Begin, Transaction};
use crate::context::Context;
use crate::context::calls::Blame;
use crate::context::lessons::Lessons;
use crate::context::victims::{Abort, RunGuard};
use crate::error::answers::is_server_error;
use crate::error::{BeginError, Certainty, Refusal, TransactionError, is_worth_repeating};
use crate::outcome::Outcome;
use crate::participant::enlister::EnlistError;
use crate::postgres::driver::SqlError;
use crate::sql::errors::{blame, is_conflict};

/// How often a closure runs at most. If a conflict lasts longer, another run is unlikely to help.
pub(super) const RUNS_MAX: usize = 5;

/// The first and the longest pause between runs. Pauses grow and are random, so that two conflicting
/// transactions do not meet again.
const PAUSE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));

/// The longest pause after a deadlock. The other transaction has got its lock by then.
const PAUSE_AFTER_DEADLOCK: Duration = Duration::from_millis(2);

/// With less of the total timeout left, a run would only replace the true error with one about its deadline.
const RUN_TIME_MIN: Duration = Duration::from_millis(250);

/// The SQLSTATE of each statement after one that has failed.
const FAILED_BEFORE: &str = "25P02";

const GAVE_WAY: &str = "it waited behind a deadlock, and runs again";

/// The runs of one closure. Each is a transaction of its own.
pub(super) struct Runs {
    begin: Begin,
    /// A shutdown also waits for the runs that have not begun.
    running: TaskTrackerToken,
    /// One for each run that may follow.
    pauses: backon::ExponentialBackoff,
    /// The pause before the next run. `None` before the first.
    pause: Option<Duration>,
    may_repeat: bool,
    /// Inside another transaction, a call must not wait for a turn with that one's locks.
    is_nested: bool,
    /// When the latest run began.
    began: Instant,
    /// How long that run took, if the next one must wait for a turn.
    lost: Option<Duration>,
    /// A call keeps its turn for all further runs.
    turn: Option<RetryPermit>,
    /// The gid and the deadline of the first run, once it has ended.
    first: Option<(Gid, Instant)>,
    /// The gid whose age the next run has.
    age: Option<Gid>,
    /// The end of the total timeout.
    until: Option<tokio::time::Instant>,
    lessons: Lessons,
}

/// What the rules need to know of a closure's error.
pub(super) struct RunFailure {
    message: String,
    /// How long to wait before the next run. `None` if there must be none.
    again: Option<Duration>,
    /// Whether another run can do no work twice.
    is_certain: bool,
    /// The code of the statement that has failed, if the error shows it.
    sqlstate: Option<String>,
    /// The error of that statement, for operators.
    of_database: Option<Blame>,
    /// Whether it is a status of gRPC or HTTP that does not blame the request.
    is_server_error: bool,
}

/// What follows a run.
pub(super) enum Next {
    /// The closure's result stands: its work is committed, or aborted because of its error.
    Return,
    /// This error takes the place of the closure's result.
    Fail(TransactionError),
    Repeat,
}

type Begun = Result<Transaction, BeginError>;

impl Runs {
    /// Allows 1 to `max` runs.
    pub(super) fn new(begin: Begin, max: usize) -> Result<Self, BeginError> {
        let running = begin.shared.admit(&begin.details)?;
        let is_nested = Context::current().is_some();
        let pauses = backon::ExponentialBuilder::default()
            .with_min_delay(PAUSE.0)
            .with_max_delay(PAUSE.1)
            .with_max_times(max - 1)
            .with_jitter()
            .build();
        Ok(Self {
            until: begin.total_timeout.and_then(|total| tokio::time::Instant::now().checked_add(total)),
            begin,
            running,
            pauses,
            pause: None,
            may_repeat: max > 1,
            is_nested,
            began: Instant::now(),
            lost: None,
            turn: None,
            first: None,
            age: None,
            lessons: Lessons::default(),
        })
    }

    /// Returns when the closure must be dropped: at the total timeout, or in an outage of a database that it holds.
    pub(super) fn cut_short<'a>(&self, transaction: &'a Transaction) -> BoxFuture<'a, AbortReason> {
        let interrupted = transaction.context().interrupted();
        let Some(until) = self.until else { return interrupted.boxed() };
        let time_is_up = |_elapsed| AbortReason::new(AbortKind::Deadline, "its total timeout has passed");
        tokio::time::timeout_at(until, interrupted).map(move |ended| ended.unwrap_or_else(time_is_up)).boxed()
    }

    fn time_left(&self) -> Duration {
        self.until.map_or(Duration::MAX, |until| until.saturating_duration_since(tokio::time::Instant::now()))
    }

    /// The options of the next run.
    fn next(&self) -> Begin {
        self.begin
            .clone()
            .timeout(self.begin.details.timeout.min(self.time_left().max(Duration::from_millis(1))))
    }

    /// Begins the transaction of the next run.
    pub(super) fn begin(&mut self) -> Either<Ready<Begun>, BoxFuture<'_, Begun>> {
        // Usually a coordinator is connected, and there is nothing to wait for and no box.
        if self.pause.is_none()
            && let Some(begun) = self.next().begin_admitted(self.running.clone(), None).now_or_never()
        {
            return Either::Left(ready(begun));
        }
        Either::Right(Box::pin(async move {
            if let Some(pause) = self.pause {
                tokio::time::sleep(pause).await;
            }
            if let Some(lost) = self.lost.take() {
                // Most of a total timeout is left for the run itself.
                let patience = self.begin.details.timeout.min(self.time_left().saturating_sub(lost) / 2);
                self.turn =
                    tokio::time::timeout(patience, self.begin.shared.retry_queue.turn(lost)).await.ok();
            }
            self.next().begin_admitted(self.running.clone(), self.age).await
        }))
    }

    /// Notes the run that has just begun.
    pub(super) fn register(&mut self, transaction: &Transaction) -> RunGuard {
        self.began = Instant::now();
        transaction.context().set_lessons(self.lessons);
        let id = transaction.id();
        let may_give_way = self.may_lose() && self.needs_turn();
        let abort = may_give_way.then(|| -> Abort {
            let shared = Arc::clone(&self.begin.shared);
            Box::new(move || shared.tell_abort(id, &[], GAVE_WAY))
        });
        // Under a total timeout, the next run must have at least as much time as this one has used. It must also get its
        // minimum after the time that the abort takes.
        let left = self.time_left();
        let needed = (left / 2).max(RUN_TIME_MIN * 2).min(left);
        let spared_from = self.until.map(|until| until - needed);
        RunGuard::new(id.gid, abort, spared_from)
    }

    /// Whether a run that loses a deadlock now is repeated without being counted.
    fn may_lose(&self) -> bool {
        self.may_repeat
            && self.first.is_none_or(|(_, deadline)| tokio::time::Instant::now() < deadline.into())
    }

    fn needs_turn(&self) -> bool {
        !self.is_nested && self.turn.is_none()
    }

    /// Keeps the lessons of a run. Returns whether the next run would begin its work in another way.
    fn learn(&mut self, context: &Context, failure: Option<&RunFailure>) -> bool {
        context.learn_from_error(failure.and_then(|failure| failure.sqlstate.as_deref()));
        let earlier = std::mem::replace(&mut self.lessons, context.lessons());
        self.lessons != earlier
    }

    /// Commits the transaction of a run, or aborts it if the closure has failed.
    pub(super) fn end(
        &mut self,
        transaction: Transaction,
        run: RunGuard,
        failure: Option<RunFailure>,
    ) -> BoxFuture<'_, Next> {
        Box::pin(async move {
            let (first, _) = *self.first.get_or_insert((transaction.id().gid, transaction.deadline()));
            let gives_way = run.finish() && failure.as_ref().is_none_or(|failure| failure.is_certain);
            let has_learnt = self.learn(transaction.context(), failure.as_ref());
            let (error, again) = match &failure {
                _ if gives_way => give_way(transaction).await,
                None => commit(transaction).await,
                Some(failure) => abort(transaction, failure).await,
            };
            let can_do_better = has_learnt && is_certain_abort(error.as_ref(), failure.as_ref());
            let again = again.or(can_do_better.then_some(Duration::ZERO));

            let has_lost = error.as_ref().is_some_and(has_lost_deadlock);
            if has_lost {
                run.abort_those_behind();
                self.lost = self.needs_turn().then(|| self.began.elapsed());
            }
            if has_lost && self.may_repeat && failure.as_ref().is_some_and(|failure| !failure.is_certain) {
                // A transaction inside the closure may have committed, and the closure's error says so.
                return Next::Return;
            }
            let pause = if gives_way || ((has_lost || can_do_better) && self.may_lose()) {
                self.age = Some(first);
                Some(PAUSE_AFTER_DEADLOCK.mul_f32(rand::random()))
            } else {
                self.pauses.next()
            };
            let pause = again.zip(pause).map(|(after, pause)| pause.max(after));
            let Some(pause) = pause.filter(|pause| pause.saturating_add(RUN_TIME_MIN) < self.time_left())
            else {
                return error.map_or(Next::Return, Next::Fail);
            };
            let cause = error.map(|error| error.to_string()).or(failure.map(|failure| failure.message));
            tracing::debug!(error = cause, "running the transaction again");
            self.pause = Some(pause);
            Next::Repeat
        })
    }
}

/// Whether a run has certainly had no effect, and neither has a transaction inside it.
fn is_certain_abort(error: Option<&TransactionError>, failure: Option<&RunFailure>) -> bool {
    match failure {
        Some(failure) => failure.is_certain && error.is_none(),
        None => matches!(error, Some(TransactionError::Aborted { .. })),
    }
}

/// Whether the transaction was aborted so that another one can go on.
fn has_lost_deadlock(error: &TransactionError) -> bool {
    matches!(error, TransactionError::Aborted { reason, .. } if reason.is_deadlock() && !is_with_itself(reason))
}

/// Pactum's own error, and how long to wait before the next run if there may be one.
type Ended = (Option<TransactionError>, Option<Duration>);

async fn commit(transaction: Transaction) -> Ended {
    let (id, has_met_conflict) = (transaction.id(), transaction.context().has_met_conflict());
    match transaction.commit().run().await {
        Ok(outcome) => {
            let error = TransactionError::unless_committed(id, outcome).err();
            let again = matches!(&error, Some(TransactionError::Aborted { reason, .. }) if has_met_conflict || is_worth_repeating(reason));
            (error, again.then_some(Duration::ZERO))
        }
        Err(error) => {
            let again = error.refusal().and_then(Refusal::retry_after);
            (Some(error.into()), again)
        }
    }
}

async fn abort(transaction: Transaction, failure: &RunFailure) -> Ended {
    let id = transaction.id();
    // The error of a called service does not show its cause, but its answer has told it.
    let mut is_conflict = failure.is_certain && transaction.context().has_met_conflict();
    if !is_conflict && failure.is_server_error && failure.may_hide_conflict() {
        is_conflict = transaction.context().look_for_hidden_failure(failure.of_database.as_ref()).await;
    }
    if let Some(blame) = failure.blame(transaction.context()) {
        transaction.context().blame_database(Some(blame)).await;
    }

    // If this does not reach the coordinator, the transaction aborts at its deadline.
    // The error's own words may quote the application's values.
    let message = failure
        .of_database
        .as_ref()
        .map_or("its closure has returned an error", |blame| &blame.reason.message);
    match transaction.abort().message(message).await {
        // Its statements were cancelled because of a deadlock, and the closure's error is only a result of that.
        Ok(Outcome::Aborted { reason, heuristic: None, .. }) if reason.is_deadlock() => {
            (Some(TransactionError::Aborted { id, reason }), Some(Duration::ZERO))
        }
        // The same for an outage, which another run would meet again.
        Ok(Outcome::Aborted { reason, heuristic: None, .. })
            if failure.is_certain && reason.cause() == Some(AbortCause::Outage) =>
        {
            (Some(TransactionError::Aborted { id, reason }), None)
        }
        Ok(outcome) if outcome.heuristic().is_some() => {
            (Some(TransactionError::Heuristic { id, outcome }), None)
        }
        Ok(_) | Err(_) => (None, failure.again.or(is_conflict.then_some(Duration::ZERO))),
    }
}

/// Ends a run that was aborted because it waited behind a deadlock, whatever its closure has returned.
async fn give_way(transaction: Transaction) -> Ended {
    let id = transaction.id();
    let failure = RunFailure::last(&GAVE_WAY);
    match abort(transaction, &failure).await {
        (None, _) => {
            let reason = AbortReason::caused_by(AbortCause::Deadlock, GAVE_WAY);
            (Some(TransactionError::Aborted { id, reason }), Some(Duration::ZERO))
        }
        ended => ended,
    }
}

/// Ends a run that was [cut short](Runs::cut_short).
pub(super) fn give_up(transaction: Transaction, reason: AbortReason) -> BoxFuture<'static, TransactionError> {
    Box::pin(async move {
        let id = transaction.id();
        let failure = RunFailure::last(&reason);
        let (error, _) = abort(transaction, &failure).await;
        error.unwrap_or(TransactionError::Aborted { id, reason })
    })
}

impl RunFailure {
    /// Looks for a cause that may be gone in the next run: the error itself, or one of its sources.
    ///
    /// `#[error(transparent)]`, and anyhow's conversion into a box, hide the error that they wrap and show only its
    /// sources. So a conflict should be recognised by the *source* of what `begin`, `enlist` or a driver returns.
    pub(super) fn of(error: &(dyn Error + 'static)) -> Self {
        let causes = || std::iter::successors(Some(error), |error| (*error).source());
        let again = causes().find_map(|cause| {
            let refused = || cause.downcast_ref::<EnlistError>()?.retry_after();
            is_conflict(cause).then_some(Duration::ZERO).or_else(refused)
        });
        // Another transaction inside this closure may have committed.
        let is_uncertain = |cause: &(dyn Error + 'static)| {
            cause
                .downcast_ref::<TransactionError>()
                .is_some_and(|inner| inner.certainty() != Certainty::DidNotHappen)
        };
        let is_certain = !causes().any(is_uncertain);

        Self {
            message: error.to_string(),
            again: again.filter(|_| is_certain),
            is_certain,
            sqlstate: SqlError::find(error).as_ref().and_then(SqlError::sqlstate).map(str::to_owned),
            of_database: blame(error),
            is_server_error: is_server_error(error),
        }
    }

    /// Finding the database takes a round trip, which would hold the locks of an ordinary conflict for longer.
    fn blame(&self, context: &Context) -> Option<&Blame> {
        self.of_database.as_ref().filter(|_| self.again.is_none() || context.is_past_lock_limit())
    }

    /// See `Context::respond` for the rule.
    fn may_hide_conflict(&self) -> bool {
        self.is_certain
            && self.again.is_none()
            && self.sqlstate.as_deref().is_none_or(|code| code == FAILED_BEFORE)
    }

    /// For a closure that cannot run again.
    pub(super) fn last(error: &dyn Display) -> Self {
        Self {
            message: error.to_string(),
            again: None,
            is_certain: false,
            sqlstate: None,
            of_database: None,
            is_server_error: false,
        }
    }
}

/// A closure that has joined a transaction. That cannot commit while this exists, and aborts if this is dropped before
/// [`succeeded`](Self::succeeded).
pub(super) struct JoinedClosure<'a> {
    shared: &'a ClientState,
    pub(super) context: Context,
    has_succeeded: bool,
    /// A shutdown waits for the closures that began before it.
    _running: Option<TaskTrackerToken>,
}

impl<'a> JoinedClosure<'a> {
    /// Joins the current transaction.
    pub(super) fn current(shared: &'a ClientState) -> Result<Self, TransactionError> {
        let context = Context::current().ok_or(BeginError::NothingToJoin)?;
        context.begin_joined();
        let running = (!shared.running.is_closed()).then(|| shared.running.token());
        Ok(Self { shared, context, has_succeeded: false, _running: running })
    }

    pub(super) fn succeeded(mut self) {
        self.has_succeeded = true;
        // The closure has caught the error, but its branch will vote no. Only the answer can tell the caller to run again.
        if self.is_outermost() && self.context.has_met_conflict() {
            self.context
                .set_rollback_only_by_conflict("a closure that had joined it went on after a conflict");
        }
    }

    fn is_outermost(&self) -> bool {
        !self.context.is_own() && !self.context.enlists_dropped()
    }

    /// Notes why the transaction must abort. A caller is told that, but not the error's text, which the service may want to hide.
    pub(super) fn failed(self, failure: RunFailure) -> BoxFuture<'a, ()> {
        self.context.learn_from_error(failure.sqlstate.as_deref());
        let why = match &failure.sqlstate {
            Some(code) => {
                format!("a closure that had joined it failed, after the error {code} of a statement")
            }
            None => String::from("a closure that had joined it failed"),
        };
        if failure.again.is_some() || failure.is_certain && self.context.has_met_conflict() {
            self.context.set_rollback_only_by_conflict(&why);
        } else {
            self.context.set_rollback_only(&why);
        }
        Box::pin(async move {
            // A closure around this one may still use a connection.
            let is_outermost = self.is_outermost();
            if is_outermost && failure.may_hide_conflict() {
                self.context.look_for_hidden_failure(failure.of_database.as_ref()).await;
            }
            if is_outermost && let Some(blame) = failure.blame(&self.context) {
                self.context.blame_database(Some(blame)).await;
            }
            drop(self);
        })
    }
}

impl Drop for JoinedClosure<'_> {
    fn drop(&mut self) {
        if !self.has_succeeded {
            let why = "a closure that had joined it failed, or was dropped";
            self.context.set_rollback_only(why);
            // There may be no branch here that could vote no.
            if self.context.is_answered() {
                self.shared.tell_abort(self.context.id(), &[], why);
            }
        }
        self.context.end_joined();
    }
}
