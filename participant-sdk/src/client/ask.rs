//! The loop behind every call of an application: it repeats the call until the answer is known.
//!
//! # Why repeating never runs a transaction twice
//!
//! A gid starts once (law 10). A Commit, Submit or Abort that is repeated *with the same gid and body* is
//! therefore either the first to arrive, or gets the answer of the first. A coordinator that does not own the
//! transaction only looks it up (law 4). So repeating is always safe, but the same work under a *new* gid is
//! not.
//!
//! `may_have_arrived` keeps track of this. A delivery without an answer, or with an uncertain one, sets it. A
//! refusal that promises that nothing happened does not. Nothing clears it, because a later refusal speaks only
//! of its own delivery. Only while it is unset may a caller draw a new gid, or report that nothing happened.

use std::sync::Arc;
use std::time::Duration;

use backon::BackoffBuilder as _;
use pactum_core::coordinator::TransactionOutcome;
use pactum_core::id::{Branch, TransactionId};
use pactum_proto::error::{ErrorCode, ErrorFacts};
use pactum_proto::v1;
use pactum_proto::v1::pipeline_call::Call;
use pactum_timers::sdk::{COORDINATOR_ANSWER, SILENT_WAIT_MAX};
use tokio::time::{Instant, sleep_until};

use super::ClientState;
use super::pipeline::CallResult;
use crate::error::Refusal;

/// Shortest and longest pause between repetitions. Jitter keeps clients from repeating at the same time.
const REPEAT_DELAY_MIN: Duration = Duration::from_millis(20);
const REPEAT_DELAY_MAX: Duration = Duration::from_secs(2);

/// Longest pause while the transaction is undecided: its owner's lease may expire at any moment, and the next
/// answer is then definite.
const UNDECIDED_DELAY_MAX: Duration = Duration::from_millis(500);

/// After this many undecided answers the next coordinator is asked. The owner may be back, and may know of an
/// abort that is not recorded anywhere.
const UNDECIDED_IN_TURN: u32 = 4;

/// One call, repeated until it is answered.
#[derive(Debug)]
pub(super) struct Ask<'a> {
    pub(super) shared: &'a ClientState,
    pub(super) id: TransactionId,
    /// If no delivery can have arrived until then, the loop ends.
    pub(super) deadline: Instant,
    /// If a delivery may have arrived, the loop asks for its result until then.
    pub(super) give_up: Instant,
    /// Whether "undecided" is an answer, or a reason to ask again.
    pub(super) undecided_is_answer: bool,
    pub(super) whom: Whom,
}

/// Which coordinators are asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Whom {
    /// The owner first, and any other after a silence.
    Anyone,
    /// The same, but the first delivery must go to the owner. Any other coordinator would only look up a
    /// Submit that has not started.
    OwnerFirst,
    /// Only the owner.
    Owner,
}

/// How the loop ended.
#[derive(Debug)]
pub(super) enum AskResult {
    /// An outcome is known.
    Known(TransactionOutcome),
    /// The call was refused for good.
    Refused {
        refusal: Refusal,
        /// An earlier delivery may have been carried out nevertheless.
        may_have_arrived: bool,
    },
    /// Time is up.
    GaveUp { problem: String, may_have_arrived: bool },
    /// Only the owner may be asked ([`Whom`]), and it is not connected although others are.
    OwnerGone { problem: String },
    /// The answer could not be understood.
    Malformed { problem: String },
}

impl Ask<'_> {
    /// Repeats the call until it is answered or too late. `make` gets the time left until the deadline.
    pub(super) async fn run(&self, make: impl Fn(Duration) -> Call) -> AskResult {
        let mut may_have_arrived = false;
        let mut silent = 0;
        let mut undecided: u32 = 0;
        // The problem of the last delivery, if there was one.
        let mut problem: Option<Arc<str>> = None;
        // Made at the first repetition: most calls need none.
        let mut delays = None;
        loop {
            let limit = if may_have_arrived { self.give_up } else { self.deadline };
            let gave_up = |problem: &str| AskResult::GaveUp { problem: problem.to_owned(), may_have_arrived };
            if Instant::now() >= limit {
                return gave_up(problem.as_deref().unwrap_or("its deadline has passed"));
            }
            // A call that has not arrived is known to have no effect, so nothing is gained by waiting through an outage.
            let fails_early =
                !(may_have_arrived || self.undecided_is_answer || self.shared.is_timeout_chosen);
            let connected_by = if fails_early { limit.min(self.shared.end_of_patience()) } else { limit };
            let Some(pipeline) = self
                .shared
                .find(connected_by, || {
                    self.shared.choose(&self.id, if self.whom == Whom::Owner { 0 } else { silent })
                })
                .await
            else {
                return gave_up(&self.shared.unreachable().to_string());
            };
            let may_be_asked = match self.whom {
                Whom::Anyone => true,
                Whom::OwnerFirst => {
                    may_have_arrived
                        || pipeline.takes_new().is_some_and(|it| it.incarnation == self.id.incarnation)
                }
                Whom::Owner => pipeline.owns(self.id.incarnation),
            };
            if !may_be_asked {
                let problem = problem.as_deref().unwrap_or("its coordinator is not connected").to_owned();
                return AskResult::OwnerGone { problem };
            }
            let answer_by = self.answer_by(silent);
            let time_left = self.deadline.saturating_duration_since(Instant::now());
            // Limits that the answer sets for the next pause.
            let (mut wait_min, mut wait_max) = (Duration::ZERO, Duration::MAX);
            let mut call = make(time_left);
            if Instant::now() + self.shared.grace / 2 >= self.give_up {
                ask_only_for_decision(&mut call);
            }
            match pipeline.call(call, answer_by).await {
                CallResult::Outcome(outcome) => match TransactionOutcome::try_from(outcome) {
                    Ok(TransactionOutcome::Pending | TransactionOutcome::Unknown)
                        if !self.undecided_is_answer =>
                    {
                        may_have_arrived = true;
                        if let Some(problem) = Box::pin(self.shared.stalled_by(self.id)).await {
                            return AskResult::GaveUp { problem, may_have_arrived };
                        }
                        problem = Some("the transaction is not decided yet".into());
                        // Ask the coordinator that answered again, not the silent owner: if the owner hangs,
                        // each attempt at it would delay the answer.
                        undecided = undecided.wrapping_add(1);
                        if undecided.is_multiple_of(UNDECIDED_IN_TURN) {
                            silent += 1;
                        }
                        wait_max = UNDECIDED_DELAY_MAX;
                    }
                    Ok(outcome) => return AskResult::Known(outcome),
                    Err(error) => return AskResult::Malformed { problem: error.to_string() },
                },
                CallResult::Error(error) => match read_error(&error) {
                    ErrorKind::NothingHappened { refusal } => {
                        wait_min = spread(refusal.retry_after.unwrap_or_default());
                        // A longer pause could outlast the patience.
                        wait_max = UNDECIDED_DELAY_MAX;
                        problem = Some(refusal.to_string().into());
                    }
                    ErrorKind::Refused { refusal } => {
                        return AskResult::Refused { refusal, may_have_arrived };
                    }
                    ErrorKind::Standing(outcome) => return AskResult::Known(outcome),
                    ErrorKind::Uncertain { refusal } => {
                        may_have_arrived = true;
                        problem = Some(refusal.to_string().into());
                    }
                },
                CallResult::NotSent { problem: why } => {
                    problem = Some(why);
                    silent += 1;
                }
                CallResult::Lost { problem: why } => {
                    may_have_arrived = true;
                    // Leave time to ask the others.
                    let left = self.give_up.saturating_duration_since(Instant::now());
                    wait_max = (left / 4).max(REPEAT_DELAY_MIN);
                    problem = Some(why);
                    silent += 1;
                }
            }
            let limit = if may_have_arrived { self.give_up } else { self.deadline };
            let drawn = delays.get_or_insert_with(repeat_delays).next().unwrap_or(REPEAT_DELAY_MAX);
            let wait = drawn.min(wait_max).max(wait_min);
            sleep_until(limit.min(Instant::now() + wait)).await;
        }
    }

    /// How long to wait for one coordinator. If others are connected, time must be left to ask them.
    fn answer_by(&self, silent: usize) -> Instant {
        let now = Instant::now();
        let mut wait = COORDINATOR_ANSWER.get();
        let another = || self.shared.pipelines().iter().filter(|pipeline| pipeline.is_up()).nth(1).is_some();
        if self.whom != Whom::Owner && another() {
            wait = wait.min(self.give_up.saturating_duration_since(now) / 2);
            if silent > 0 {
                wait = wait.min(SILENT_WAIT_MAX.get());
            }
        }
        self.give_up.min(now + wait)
    }
}

/// For the last attempts. A coordinator may wait longer for a slow branch than we wait for it, and an outcome that names
/// unfinished branches is better than an unknown one.
fn ask_only_for_decision(call: &mut Call) {
    match call {
        Call::Commit(request) => request.set_wait(v1::Wait::Decision),
        Call::Submit(request) => request.set_wait(v1::Wait::Decision),
        Call::Abort(_) | Call::GetTransaction(_) => {}
    }
}

/// What a coordinator's error says about the delivery that it answers.
enum ErrorKind {
    /// Not carried out; repeat it.
    NothingHappened { refusal: Refusal },
    /// Not carried out, and repeating it would not help.
    Refused { refusal: Refusal },
    /// An error that is in fact the outcome.
    Standing(TransactionOutcome),
    /// May have been carried out.
    Uncertain { refusal: Refusal },
}

fn read_error(error: &v1::CallError) -> ErrorKind {
    let facts = ErrorFacts::from_call_error(error);
    let known = facts.known();
    let ErrorFacts { grpc, message, reason, code, retry_after } = facts;
    let refusal = Refusal { code, reason, message, retry_after };
    match (grpc, known) {
        (tonic::Code::NotFound, Some(ErrorCode::Forgotten)) => {
            ErrorKind::Standing(TransactionOutcome::Forgotten)
        }
        (tonic::Code::NotFound, Some(ErrorCode::NoRecord)) => {
            ErrorKind::Standing(TransactionOutcome::NoRecord)
        }
        // RetryInfo is the promise that nothing happened. Without it, a proxy on the way may have sent the
        // error.
        (tonic::Code::Unavailable | tonic::Code::ResourceExhausted, _) if retry_after.is_some() => {
            ErrorKind::NothingHappened { refusal }
        }
        (
            tonic::Code::InvalidArgument
            | tonic::Code::NotFound
            | tonic::Code::AlreadyExists
            | tonic::Code::PermissionDenied
            | tonic::Code::FailedPrecondition
            | tonic::Code::OutOfRange
            | tonic::Code::Unimplemented
            | tonic::Code::Unauthenticated,
            _,
        ) => ErrorKind::Refused { refusal },
        (
            tonic::Code::Ok
            | tonic::Code::Cancelled
            | tonic::Code::Unknown
            | tonic::Code::DeadlineExceeded
            | tonic::Code::ResourceExhausted
            | tonic::Code::Aborted
            | tonic::Code::Internal
            | tonic::Code::Unavailable
            | tonic::Code::DataLoss,
            _,
        ) => ErrorKind::Uncertain { refusal },
    }
}

/// Asks for a transaction's outcome. The answer is definite if branches are named.
pub(super) fn query(id: TransactionId, branches: &[Branch]) -> Call {
    Call::GetTransaction(v1::GetTransactionRequest { id: Some(id.into()), branches: wire_branches(branches) })
}

pub(super) fn wire_branches(branches: &[Branch]) -> Vec<v1::Branch> {
    branches.iter().cloned().map(Into::into).collect()
}

/// The pause that a coordinator asked for, plus up to half of it, since it asked many clients at once.
fn spread(pause: Duration) -> Duration {
    pause + pause.mul_f64(rand::random::<f64>() / 2.0)
}

fn repeat_delays() -> backon::ExponentialBackoff {
    backon::ExponentialBuilder::default()
        .with_min_delay(REPEAT_DELAY_MIN)
        .with_max_delay(REPEAT_DELAY_MAX)
        .with_jitter()
        .without_max_times()
        .build()
}
