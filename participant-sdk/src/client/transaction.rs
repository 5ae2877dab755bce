//! Interactive transactions: begin, call services, commit or abort.

use std::fmt;
use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pactum_core::id::{Branch, Gid, TransactionId};
use pactum_core::vote::{AbortCause, AbortKind, AbortReason};
use pactum_proto::v1;
use pactum_proto::v1::pipeline_call::Call;
use pactum_timers::sdk::ABORT_WAIT;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::ask::{Ask, AskResult, Whom, query, wire_branches};
use super::details::{Details, as_name, details_options};
use super::spans::{CallSpan, join_current_trace};
use super::{ClientState, description};
use crate::context::Context;
use crate::context::branches::BranchSet;
use crate::error::{AbortError, BeginError, Certainty, CommitError, TransactionError};
use crate::outcome::{Outcome, Standing};

/// The reason of an abort that the application did not ask for.
const DROPPED: &str = "the application dropped it before commit";

/// The future of a begin, commit, abort or submit.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Begins a transaction when awaited, or [runs](Self::atomic) a whole one. Made by
/// [`Pactum::begin`](crate::client::Pactum::begin).
#[derive(Clone, Debug)]
#[must_use = "nothing is begun unless this is awaited"]
pub struct Begin {
    pub(super) shared: Arc<ClientState>,
    pub(super) details: Details,
    pub(super) total_timeout: Option<Duration>,
    has_waiting_rule: bool,
    has_separate_branches: bool,
}

impl Begin {
    pub(super) fn new(shared: Arc<ClientState>) -> Self {
        Self {
            details: Details::new(shared.commit_order),
            shared,
            total_timeout: None,
            has_waiting_rule: true,
            has_separate_branches: false,
        }
    }

    details_options!();

    /// Limits all runs of a closure together, and the pauses between them. A closure that still runs then is dropped.
    /// Without it, each run gets the whole [`timeout`](Self::timeout).
    pub fn total_timeout(mut self, timeout: Duration) -> Self {
        self.total_timeout = Some(timeout);
        self
    }

    /// Lets its statements run without [catching up](crate::catch_up) when they turn to another database. It still commits in
    /// all databases or in none, but a lock or a row that it finds in one database says nothing about the others.
    ///
    /// Other transactions still wait, and so do the services that this one calls.
    pub fn without_waiting_rule(mut self) -> Self {
        self.has_waiting_rule = false;
        self
    }

    /// Lets the services that it calls have several local transactions in one database, as for one call with each item of an
    /// order. These do not see each other's changes, so a transaction without this declaration aborts at the second one.
    pub fn separate_branches(mut self) -> Self {
        self.has_separate_branches = true;
        self
    }

    /// Unless it has a name, it gets that of the function in which the future `W` is written.
    pub(super) fn named_after<W>(mut self) -> Self {
        let path = std::any::type_name::<W>();
        let function = path.trim_end_matches("::{{closure}}");
        // A boxed future, or one of the SDK, says nothing about the program.
        if function != path && !function.starts_with("pactum::") {
            self.details.or_name(function);
        }
        self
    }

    async fn begin(mut self) -> Result<Transaction, BeginError> {
        self.details.timeout = self.details.timeout.min(self.total_timeout.unwrap_or(Duration::MAX));
        let running = self.shared.admit(&self.details)?;
        self.begin_admitted(running, None).await
    }

    /// Begins it even during a shutdown, which waits for `running`. It has the age of `earlier`.
    pub(super) async fn begin_admitted(
        mut self,
        running: TaskTrackerToken,
        earlier: Option<Gid>,
    ) -> Result<Transaction, BeginError> {
        self.details.check()?;
        join_current_trace(&mut self.details);
        let (id, hold) = self
            .shared
            .name_new(earlier, self.has_separate_branches)
            .await?
            .ok_or(BeginError::FloorTooHigh)?;
        let context = Context::begin(id, self.details.timeout, self.details.traceparent.as_deref());
        if !self.has_waiting_rule {
            context.decline_waiting_rule();
        }
        self.shared.descriptions.insert(id, self.details.clone());
        Ok(Transaction {
            shared: self.shared,
            context,
            details: self.details,
            ended: false,
            has_span: false,
            _running: running,
            _hold: hold,
        })
    }
}

impl IntoFuture for Begin {
    type Output = Result<Transaction, BeginError>;
    type IntoFuture = BoxFuture<Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.begin())
    }
}

/// A global transaction. It should end with a call to [`commit`](Self::commit) or [`abort`](Self::abort).
///
/// If it is dropped instead, its branches in this process are rolled back, and the coordinator is asked to abort it.
/// If that request is lost, it aborts at its deadline.
#[must_use = "a transaction that is dropped aborts"]
pub struct Transaction {
    shared: Arc<ClientState>,
    context: Context,
    details: Details,
    /// A coordinator was told how it should end, so that dropping sends nothing.
    ended: bool,
    /// Its commit or abort has started a span, so that dropping records none.
    has_span: bool,
    /// A shutdown waits until this is dropped.
    _running: TaskTrackerToken,
    /// So does the stop of its coordinator.
    _hold: super::pipeline::Hold,
}

impl Transaction {
    /// The transaction's id. Keep it if you may have to ask for the outcome later, for instance because the
    /// future of the commit may be dropped.
    pub fn id(&self) -> TransactionId {
        self.context.id()
    }

    /// Names it after its begin, for a gateway. Long texts are cut, and empty labels are left out. No part of the SDK's interface.
    #[doc(hidden)]
    pub fn describe(&mut self, name: &str, labels: &[(&str, &str)]) {
        self.details.or_name(name);
        for &(key, value) in labels.iter().filter(|(_, value)| !value.is_empty()) {
            self.details.labels.insert(key.to_owned(), as_name(value).to_owned());
        }
        self.shared.descriptions.insert(self.id(), self.details.clone());
    }

    /// Ends a transaction that no branch has joined, without a message or a span. No part of the SDK's interface.
    #[doc(hidden)]
    pub fn discard(mut self) {
        (self.ended, self.has_span) = (true, true);
    }

    /// The context that travels with calls inside the transaction.
    /// [`WithTransaction::with`](crate::context::WithTransaction::with) takes the transaction itself.
    pub fn context(&self) -> &Context {
        &self.context
    }

    /// The branches known to have enlisted. Commit names them to the coordinator.
    pub fn enlisted(&self) -> Vec<Branch> {
        self.context.enlisted()
    }

    /// The transaction aborts if it is not decided by then.
    pub fn deadline(&self) -> Instant {
        self.context.deadline()
    }

    /// Time until [`Self::deadline`]. Zero once it has passed.
    pub fn time_left(&self) -> Duration {
        self.context.time_left()
    }

    /// Commits the transaction when awaited, with the branches that calls reported.
    ///
    /// An abort is an error, as it is in sqlx. To get it as a value, call [`outcome`](Commit::outcome).
    ///
    /// `Ok` means that the decision is durable in the decision log, or for a single
    /// branch in that branch's database. If a failed call enlisted a branch that was not reported, the
    /// coordinator notices the difference and aborts. A transaction without any branch commits without a
    /// request or a record.
    ///
    /// If an answer is lost, the request is repeated until the deadline and the grace period have passed.
    /// Repeating never runs a transaction twice.
    ///
    /// # Errors
    /// See [`TransactionError`]. [`CommitError::Unknown`] means neither committed nor aborted. The outcome is also
    /// unknown if you drop the future before it ends: the transaction then aborts, unless it is decided already.
    pub fn commit(self) -> Commit {
        Commit { transaction: self, wait: v1::Wait::Finished }
    }

    /// Aborts the transaction when awaited. Nothing has to be written for that (presumed abort).
    ///
    /// # Errors
    /// The coordinator did not confirm it. The transaction still aborts, at its deadline at the latest.
    pub fn abort(self) -> Abort {
        Abort { transaction: self, message: String::from("the application aborted it") }
    }

    /// Ends a commit that named no branch although a call's answer was lost. Only the owner knows whether
    /// that call enlisted a branch. Other coordinators would call an empty set committed. A branch that was
    /// not named is never prepared, so without the owner's answer *aborted* is correct.
    fn settle_empty(&self, set: &BranchSet, asked: AskResult) -> Outcome {
        let problem = match asked {
            AskResult::Known(outcome) => match Standing::from(outcome) {
                Standing::Decided(outcome) => return outcome,
                Standing::Pending | Standing::Unknown | Standing::NoRecord | Standing::Forgotten => {
                    String::from("its owner does not know it")
                }
            },
            AskResult::Refused { refusal, .. } => refusal.to_string(),
            AskResult::GaveUp { problem, .. }
            | AskResult::OwnerGone { problem }
            | AskResult::Malformed { problem } => problem,
        };
        let text = format!(
            "one of its calls got no answer, so work may be missing; its outcome is unknown: {problem}"
        );
        self.tell_abort(set, "one of its calls got no answer");
        Outcome::aborted(AbortReason::new(AbortKind::BranchSetDiffers, &text))
    }

    /// Ends a transaction that cannot commit. Its work may have failed only because the coordinator had aborted it, to end a
    /// deadlock or because of an outage. The caller then gets that reason, which says whether to try again.
    async fn abort_instead(&self, set: &BranchSet, reason: &AbortReason) -> Outcome {
        let is_first_cause =
            |reason: &AbortReason| reason.is_deadlock() || reason.cause() == Some(AbortCause::Outage);
        match self.ask_abort(set, &reason.message).await {
            Ok(outcome)
                if outcome.heuristic().is_some() || outcome.abort_reason().is_some_and(is_first_cause) =>
            {
                outcome
            }
            Ok(_) | Err(_) => Outcome::aborted(reason.clone()),
        }
    }

    async fn ask_abort(&self, set: &BranchSet, message: &str) -> Result<Outcome, AbortError> {
        self.send_traceparent();
        let (id, until) = (self.id(), tokio::time::Instant::now() + ABORT_WAIT.get());
        let ask = Ask {
            shared: &self.shared,
            id,
            deadline: until,
            give_up: until,
            undecided_is_answer: false,
            whom: Whom::Anyone,
        };
        let not_told = |problem| Err(AbortError { id, problem });
        match ask.run(|_| abort_call(id, &set.branches, message)).await {
            AskResult::Known(outcome) => match Standing::from(outcome) {
                Standing::Decided(outcome) => Ok(outcome),
                Standing::Pending | Standing::Unknown | Standing::NoRecord | Standing::Forgotten => {
                    not_told(String::from("the coordinator does not know it"))
                }
            },
            AskResult::Refused { refusal, .. } => not_told(refusal.to_string()),
            AskResult::GaveUp { problem, .. }
            | AskResult::OwnerGone { problem }
            | AskResult::Malformed { problem } => not_told(problem),
        }
    }

    fn tell_abort(&self, set: &BranchSet, message: &str) {
        self.send_traceparent();
        self.shared.tell_abort(self.id(), &set.branches, message);
    }

    /// An abort has no field for the `traceparent`, so a description brings it to the coordinator.
    fn send_traceparent(&self) {
        if self.details.is_traced() {
            description::send(&self.shared, self.id(), self.details.description());
        }
    }
}

pub(super) fn abort_call(id: TransactionId, branches: &[Branch], message: &str) -> Call {
    Call::Abort(v1::AbortRequest {
        id: Some(id.into()),
        branches: wire_branches(branches),
        message: message.to_owned(),
    })
}

impl AsRef<Context> for Transaction {
    fn as_ref(&self) -> &Context {
        &self.context
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").field("context", &self.context).finish_non_exhaustive()
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        self.shared.descriptions.remove(self.id());
        if !self.ended {
            let set = self.context.branch_set();
            // If no coordinator can know the transaction, it needs no abort.
            if set.may_miss || !set.branches.is_empty() || self.context.has_begun_to_enlist() {
                self.tell_abort(&set, DROPPED);
            }
        }
        self.context.end();
        if !self.has_span {
            CallSpan::abort(self.context.traceparent()).end_abort(self.id(), DROPPED, None);
        }
    }
}

/// Commits when awaited. Made by [`Transaction::commit`].
#[derive(Debug)]
#[must_use = "nothing is committed unless this is awaited"]
pub struct Commit {
    transaction: Transaction,
    wait: v1::Wait,
}

impl Commit {
    /// Returns as soon as the decision is durable. By default commit also waits until every branch has
    /// finished, but at most 5 s after the decision, so that a caller usually reads its own writes.
    pub fn wait_decision(mut self) -> Self {
        self.wait = v1::Wait::Decision;
        self
    }

    /// Replaces the [commit order](Begin::commit_order) with which it has begun.
    pub fn order(mut self, order: pactum_core::commit_order::CommitOrder) -> Self {
        self.transaction.details.commit_order = order;
        self
    }

    /// Commits, and returns an abort as a value instead of an error.
    ///
    /// ```no_run
    /// # #![deny(unused_must_use)]
    /// # async fn example(tx: pactum::Transaction) -> Result<(), pactum::TransactionError> {
    /// if let Some(reason) = tx.commit().outcome().await?.abort_reason() {
    ///     println!("not sold: {reason}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The compiler warns unless you look at the outcome:
    ///
    /// ```compile_fail
    /// # #![deny(unused_must_use)]
    /// # async fn example(tx: pactum::Transaction) -> Result<(), pactum::TransactionError> {
    /// tx.commit().outcome().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`CommitError`], which says whether the work may have been committed.
    #[must_use = "nothing is committed unless this is awaited"]
    pub fn outcome(self) -> BoxFuture<Result<Outcome, CommitError>> {
        Box::pin(self.run())
    }

    /// Commits, and returns `Ok` only if the transaction has committed. Awaiting the commit itself does this too.
    ///
    /// # Errors
    /// See [`TransactionError`], which says whether the work may have been committed.
    #[must_use = "nothing is committed unless this is awaited"]
    pub fn or_fail(self) -> BoxFuture<Result<(), TransactionError>> {
        Box::pin(async { TransactionError::unless_committed(self.transaction.id(), self.run().await?) })
    }

    pub(super) async fn run(mut self) -> Result<Outcome, CommitError> {
        let (id, span) = (self.transaction.id(), CallSpan::commit(self.transaction.context.traceparent()));
        self.transaction.has_span = true;
        self.transaction.context.await_work().await;
        self.transaction.shared.descriptions.remove(self.transaction.id());
        let result = self.ask().await;
        // If the request was not carried out, the branches must not wait for the deadline.
        self.transaction.ended =
            !result.as_ref().is_err_and(|error| error.certainty() == Certainty::DidNotHappen);
        if !self.transaction.ended || matches!(result, Ok(Outcome::Aborted { .. })) {
            drop(self.transaction);
            span.end_commit(Some(id), result.as_ref());
            return result;
        }
        if let Ok(Outcome::Committed { unfinished, .. }) = &result {
            for branch in unfinished.iter().filter(|_| self.wait == v1::Wait::Finished) {
                tracing::warn!(
                    transaction = %self.transaction.id(), resource = %branch.resource,
                    "the transaction has committed, but one of its branches is late: `pactum tx show` says why"
                );
            }
            self.transaction.context.committed(unfinished).await;
        }
        span.end_commit(Some(id), result.as_ref());
        result
    }

    async fn ask(&self) -> Result<Outcome, CommitError> {
        let transaction = &self.transaction;
        let id = transaction.id();
        let set = transaction.context.branch_set();
        if let Some(reason) = &set.broken {
            // The coordinator would refuse an incomplete set (law 9), and committing a part is forbidden.
            // Commit has not been requested yet, so any coordinator may abort.
            return Ok(Box::pin(transaction.abort_instead(&set, reason)).await);
        }
        if set.branches.is_empty() && !set.may_miss {
            return Ok(Outcome::nothing_to_commit());
        }
        let deadline = transaction.deadline().into();
        let ask = Ask {
            shared: &transaction.shared,
            id,
            deadline,
            give_up: deadline + transaction.shared.grace,
            undecided_is_answer: false,
            whom: if set.branches.is_empty() { Whom::Owner } else { Whom::Anyone },
        };
        let wire = wire_branches(&set.branches);
        let details = transaction.details.wire();
        let wait = self.wait;
        let call = |time_left: Duration| {
            Call::Commit(v1::CommitRequest {
                id: Some(id.into()),
                branches: wire.clone(),
                wait: wait.into(),
                details: Some(details.clone()),
                timeout: time_left.try_into().ok(),
            })
        };
        if set.branches.is_empty() {
            return Ok(transaction.settle_empty(&set, ask.run(call).await));
        }
        let asked = ask.commit(&set.branches, call).await;
        match asked {
            AskResult::Refused { refusal, may_have_arrived: true } => {
                // The refusal is about its own delivery. An earlier one may have been carried out, and a
                // look-up with the branches gives a definite answer.
                let looked = ask.run(|_| query(id, &set.branches)).await;
                settle_look_up(id, set.branches, looked, &refusal.to_string())
            }
            other @ (AskResult::Known(_)
            | AskResult::Refused { .. }
            | AskResult::GaveUp { .. }
            | AskResult::OwnerGone { .. }
            | AskResult::Malformed { .. }) => {
                let mut outcome = settle(id, set.branches, other)?;
                if let Outcome::Aborted { reason, .. } = &mut outcome
                    && reason.kind == AbortKind::BranchSetDiffers
                    && set.may_miss
                {
                    *reason = reason.within("a call was cancelled, or got no answer");
                }
                Ok(outcome)
            }
        }
    }
}

impl IntoFuture for Commit {
    type Output = Result<(), TransactionError>;
    type IntoFuture = BoxFuture<Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.or_fail()
    }
}

/// The result of a commit or a submit.
pub(super) fn settle(
    id: TransactionId,
    branches: Vec<Branch>,
    asked: AskResult,
) -> Result<Outcome, CommitError> {
    let unknown = |branches, problem| Err(CommitError::Unknown { id, branches, problem });
    match asked {
        AskResult::Known(outcome) => match Standing::from(outcome) {
            Standing::Decided(outcome) => Ok(outcome),
            Standing::Pending => unknown(branches, String::from("it is not decided yet")),
            Standing::Unknown => unknown(branches, String::from("the decision log has not answered")),
            Standing::NoRecord => Err(CommitError::NoRecord { id }),
            Standing::Forgotten => Err(CommitError::Forgotten { id }),
        },
        AskResult::Refused { refusal, may_have_arrived: false } => Err(CommitError::Refused { id, refusal }),
        AskResult::Refused { refusal, may_have_arrived: true } => unknown(branches, refusal.to_string()),
        AskResult::GaveUp { problem, may_have_arrived: true } => unknown(branches, problem),
        AskResult::GaveUp { problem, may_have_arrived: false } | AskResult::OwnerGone { problem } => {
            Err(CommitError::NotReached { id, problem })
        }
        AskResult::Malformed { problem } => Err(CommitError::Malformed { id, branches, problem }),
    }
}

/// The same for a look-up after an uncertain delivery. If the look-up did not find the outcome, it stays
/// unknown.
pub(super) fn settle_look_up(
    id: TransactionId,
    branches: Vec<Branch>,
    looked: AskResult,
    before: &str,
) -> Result<Outcome, CommitError> {
    match looked {
        AskResult::Known(_) | AskResult::Malformed { .. } => settle(id, branches, looked),
        AskResult::Refused { .. } | AskResult::GaveUp { .. } | AskResult::OwnerGone { .. } => {
            Err(CommitError::Unknown { id, branches, problem: before.to_owned() })
        }
    }
}

/// Aborts when awaited. Made by [`Transaction::abort`].
#[derive(Debug)]
#[must_use = "nothing is told unless this is awaited"]
pub struct Abort {
    transaction: Transaction,
    message: String,
}

impl Abort {
    /// Adds a reason, cut to 512 bytes, that operators will see. If a call failed before its branch enlisted,
    /// name its error here: the coordinator cannot know it otherwise.
    pub fn message(mut self, message: &str) -> Self {
        self.message = AbortReason::new(AbortKind::Requested, message).message.as_ref().into();
        self
    }

    async fn run(mut self) -> Result<Outcome, AbortError> {
        let (id, span) = (self.transaction.id(), CallSpan::abort(self.transaction.context.traceparent()));
        self.transaction.has_span = true;
        self.transaction.shared.descriptions.remove(id);
        let result = self.ask().await;
        drop(self.transaction);
        span.end_abort(id, &self.message, result.as_ref().ok());
        result
    }

    async fn ask(&mut self) -> Result<Outcome, AbortError> {
        let transaction = &mut self.transaction;
        let set = transaction.context.branch_set();
        if set.branches.is_empty() && !set.may_miss {
            transaction.ended = true;
            return Ok(Outcome::aborted(AbortReason::new(AbortKind::Requested, &self.message)));
        }
        let outcome = transaction.ask_abort(&set, &self.message).await;
        transaction.ended = true;
        outcome
    }
}

impl IntoFuture for Abort {
    type Output = Result<Outcome, AbortError>;
    type IntoFuture = BoxFuture<Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}
