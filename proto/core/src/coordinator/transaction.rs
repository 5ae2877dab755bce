//! One global transaction at a coordinator: its phases, its timers, and its view for operators.
//!
//! ```text
//!              all read-only ──────────────────────────────────────────▶ committed
//!  Active ─▶ Preparing ─┬─ all votes in ─▶ Proposing ─▶ (won, lost) ─▶ Committing ─▶ committed
//!    │          │       │                     │ fenced                      ▲
//!    │          │       └ one marker branch   ▼                    (lost)   │
//!    │          │         OnePhase         Closing ◀─ inquiry, resolve, foreign commit
//!    │          │            │ unknown        │ (won, lost)
//!    └──────────┴──▶ Aborting ◀─ Settling ────┘ ─▶ aborted
//! ```
//!
//! *Proposed* is `OnePhase`, `Proposing` and everything after: from there on only the register says what the
//! outcome is (law 4). If the log went back in time, a closing is *held*: see [`Doubt`]. The transitions are in
//! [`voting`] (up to the proposal), [`deciding`] (the register's answers), [`finishing`] (phase 2) and
//! [`instances`] (participants that come and go). [`answers`] has the replies to requests and inquiries.
//! [`order`] says which branch is asked to vote when, and [`nesting`] which one commits when. [`withdrawal`] deals with
//! branches that the commit does not name, and [`calls`] with the empty ones that stand for calls.

mod answers;
mod branches;
mod calls;
mod deciding;
mod finishing;
mod instances;
mod invariants;
mod nesting;
mod order;
mod outages;
mod voting;
mod withdrawal;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;

use super::IllegalEvent;
use super::command::{Answer, Command};
use super::config::Config;
use super::event::{RequestId, Wait};
use super::memory::{Ended, Ending};
use crate::commit_order::CommitOrder;
use crate::id::{Branch, BranchId, TransactionId};
use crate::outage::Outages;
use crate::outcome::{DecidedBranch, Details};
use crate::time::Timestamp;
use crate::vote::{AbortReason, Evidence};
use branches::{BranchState, Branches};
pub(super) use calls::are_too_many;
pub(super) use finishing::against;

/// What a transition may use: the queue of orders, the settings, and the time.
#[derive(Debug)]
pub(super) struct Step<'a> {
    pub(super) commands: &'a mut VecDeque<Command>,
    pub(super) overtaken: &'a mut VecDeque<(TransactionId, Branch)>,
    pub(super) config: &'a Config,
    pub(super) outages: &'a Outages,
    pub(super) now: Timestamp,
}

impl Step<'_> {
    pub(super) fn order(&mut self, command: Command) {
        self.commands.push_back(command);
    }

    pub(super) fn reply(&mut self, request: RequestId, answer: Answer) {
        self.order(Command::Reply { request, answer });
    }
}

/// The state of a transaction, with the data that only this state needs.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum State {
    /// Collecting branches.
    Active,
    /// Commit was requested; votes are awaited. Nothing is proposed, so it may be aborted without the register.
    Preparing,
    /// One-phase commit: the only branch's own database is the register, and gets the proposal with Prepare.
    OnePhase {
        /// How many Prepares may have reached a session. While it is zero, nothing was proposed.
        handed_over: u32,
    },
    /// The register of the only branch is being asked. It writes abort unless it has a decision.
    Settling {
        /// Whether this only answers a question about another owner's transaction. It is then dropped when no
        /// request waits for the answer any more.
        asked_only: bool,
        /// If the register says aborted, the log is then closed with this reason, and decides: the transaction may
        /// have more branches than the one that is known.
        then_close: Option<AbortReason>,
    },
    /// The commit record is being written to the log.
    Proposing {
        /// The branches in the record, each with its evidence. They are the same at each attempt.
        branches: Arc<[DecidedBranch]>,
        /// Whether the log has yet to answer. If not, the timer starts the next attempt.
        in_flight: bool,
        /// Whether the answer to an attempt was lost. Then "forgotten" does not prove that nothing was written.
        maybe_written: bool,
    },
    /// An abort record is being written to the log, unless there is a decision.
    Closing { reason: AbortReason, in_flight: bool, doubt: Doubt },
    /// Commit is decided and durable.
    Committing,
    /// Abort is decided, or needs no record.
    Aborting { reason: AbortReason },
    /// It has ended, and is to be moved into memory.
    Over(Ending),
    /// Nothing is left to do, and no outcome was found out: for example, no request waits for the answer any more.
    Dropped,
}

/// Whether the log may have lost a commit of the transaction that is being closed (B4, B5).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Doubt {
    /// The log has not said so.
    None,
    /// The log went back in time, and the owner's incarnation is in doubt. The closing is *held*: it is proposed
    /// again and again. Meanwhile the answer to inquiries is quarantine, and to questions unknown. Only a definite
    /// answer of the log ends this.
    Held,
}

impl State {
    /// A closing that was not proposed yet.
    fn closing(reason: AbortReason) -> Self {
        Self::Closing { reason, in_flight: false, doubt: Doubt::None }
    }

    /// The register of our own transaction's only branch is to be asked.
    fn settling_own() -> Self {
        Self::Settling { asked_only: false, then_close: None }
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Preparing => "preparing",
            Self::OnePhase { .. } => "one-phase",
            Self::Settling { .. } => "settling",
            Self::Proposing { .. } => "proposing",
            Self::Closing { doubt: Doubt::Held, .. } => "held",
            Self::Closing { .. } => "closing",
            Self::Committing => "committing",
            Self::Aborting { .. } => "aborting",
            Self::Over(_) => "over",
            Self::Dropped => "dropped",
        }
    }
}

/// A request for the outcome that is not answered yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Waiter {
    request: RequestId,
    wait: Wait,
    /// The transaction's age in milliseconds if the request came before the proposal, and otherwise 0.
    asked_after: u32,
}

/// An inquiry that waits for the register's answer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Inquirer {
    request: RequestId,
    branch: BranchId,
    evidence: Evidence,
}

/// One global transaction that is not over.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Transaction {
    id: TransactionId,
    details: Arc<Details>,
    began: Timestamp,
    deadline: Timestamp,
    state: State,
    branches: Branches,
    /// Mostly one.
    waiters: SmallVec<Waiter, 1>,
    #[expect(
        clippy::box_collection,
        reason = "most transactions have none, and a thin pointer saves them eight bytes"
    )]
    inquirers: Option<Box<Vec<Inquirer>>>,
    /// Attempts in the present phase, for the retry delay.
    attempts: u32,
    retry_at: Option<Timestamp>,
    /// When waiting requests are answered with what is known by then.
    answer_by: Option<Timestamp>,
    commit_order: CommitOrder,
    /// When outer branches stop waiting for the one whose turn it is.
    overtake_at: Option<Timestamp>,
    /// Whether that was reported.
    has_overtaken: bool,
    /// Whether a prepare record was ordered.
    recorded_undecided: bool,
    /// The wake-up that the coordinator has noted for it.
    pub(super) noted_wake: Option<Timestamp>,
}

impl Transaction {
    fn new(
        id: TransactionId,
        details: Arc<Details>,
        deadline: Timestamp,
        state: State,
        now: Timestamp,
    ) -> Self {
        Self {
            id,
            details,
            began: now,
            deadline,
            state,
            branches: Branches::default(),
            waiters: SmallVec::new(),
            inquirers: None,
            attempts: 0,
            retry_at: None,
            answer_by: None,
            commit_order: CommitOrder::None,
            overtake_at: None,
            has_overtaken: false,
            recorded_undecided: false,
            noted_wake: None,
        }
    }

    pub(super) fn id(&self) -> TransactionId {
        self.id
    }

    pub(super) fn attempts(&self) -> u32 {
        self.attempts
    }

    /// What the application said, if the commit was decided before the transaction was opened here.
    pub(super) fn recovered_details(&self) -> Option<Arc<Details>> {
        matches!(self.state, State::Committing).then(|| Arc::clone(&self.details))
    }

    /// The name of its state, for the checkers.
    #[cfg(pactum_mutants)]
    pub(super) fn state_name(&self) -> &'static str {
        self.state.name()
    }

    pub(super) fn is_over(&self) -> bool {
        matches!(self.state, State::Over(_) | State::Dropped)
    }

    /// What memory keeps of it; `None` if it is not over, or if its outcome was not found out.
    pub(super) fn into_ended(self) -> Option<Ended> {
        let is_adopted = self.is_adopted();
        match self.state {
            State::Over(ending) => Some(Ended {
                id: self.id,
                ending,
                digest: self.details.digest,
                is_disputed: false,
                is_adopted,
            }),
            State::Active
            | State::Preparing
            | State::OnePhase { .. }
            | State::Settling { .. }
            | State::Proposing { .. }
            | State::Closing { .. }
            | State::Committing
            | State::Aborting { .. }
            | State::Dropped => None,
        }
    }

    /// Whether commit was not requested yet.
    pub(super) fn is_active(&self) -> bool {
        self.state == State::Active
    }

    /// Whether its register is being asked, so that an answer is on its way.
    pub(super) fn is_question(&self) -> bool {
        matches!(self.state, State::Closing { .. } | State::Settling { .. })
    }

    /// Whether it did not begin here.
    fn is_adopted(&self) -> bool {
        self.deadline == Timestamp::ORIGIN
    }

    /// Whether it aborts, or may abort, only because the log has no commit of it.
    pub(super) fn presumes_abort(&self) -> bool {
        self.is_adopted() && matches!(self.state, State::Closing { .. } | State::Aborting { .. })
    }

    /// The log can be written again: proposes now, without waiting for the timer.
    pub(super) fn log_available(&mut self, step: &mut Step<'_>) {
        if self.retry_at.is_some() && matches!(self.state, State::Proposing { .. } | State::Closing { .. }) {
            self.retry_at = None;
            self.propose(step);
        }
    }

    pub(super) fn digest(&self) -> Option<[u8; 16]> {
        self.details.digest
    }

    fn illegal(&self, event: &'static str) -> IllegalEvent {
        IllegalEvent { id: self.id, event, state: self.state.name() }
    }

    /// Whether no decision is known here yet.
    fn is_undecided(&self) -> bool {
        !matches!(self.state, State::Committing | State::Aborting { .. } | State::Over(_) | State::Dropped)
    }

    /// Schedules the next attempt of the present phase, after a delay that grows.
    fn schedule_retry(&mut self, step: &Step<'_>) {
        self.attempts = self.attempts.saturating_add(1);
        self.retry_at = Some(step.now + step.config.retry.after(self.attempts, self.fraction()));
    }

    /// The low byte of a gid is random, so transactions do not retry all at once.
    fn fraction(&self) -> u8 {
        self.id.gid.as_uuid().as_bytes()[15]
    }

    fn enter(&mut self, state: State) {
        debug_assert!(self.may_enter(&state), "{} cannot become {}", self.state.name(), state.name());
        self.state = state;
        self.attempts = 0;
        self.retry_at = None;
    }

    /// A decision never changes (law 1), and commit is proposed only once (law 4).
    fn may_enter(&self, next: &State) -> bool {
        match (&self.state, next) {
            (State::Committing, State::Committing | State::Over(Ending::Committed { .. }))
            | (State::Aborting { .. }, State::Over(Ending::Aborted { .. }))
            | (State::Preparing, State::Proposing { .. }) => true,
            (State::Committing | State::Aborting { .. } | State::Over(_), _)
            | (_, State::Active | State::Proposing { .. }) => false,
            _ => true,
        }
    }

    pub(super) fn describe(&mut self, details: Arc<Details>, step: &mut Step<'_>) {
        if self.is_active() && *self.details == Details::default() && self.details != details {
            self.details = details;
            if self.recorded_undecided {
                self.record_undecided(step);
            }
        }
    }

    pub(super) fn prepares_early(&self) -> bool {
        self.branches.work().any(|state| state.branch.id.is_withdrawable())
    }

    fn record_undecided(&mut self, step: &mut Step<'_>) {
        self.recorded_undecided = true;
        step.order(Command::RecordUndecided {
            id: self.id,
            branches: self.branches.work().map(|state| state.branch.clone()).collect(),
            details: Arc::clone(&self.details),
            age: step.now.since(self.began),
        });
    }

    // ---- time ------------------------------------------------------------------------------

    /// When this transaction must next act on its timer.
    pub(super) fn wake(&self, config: &Config) -> Option<Timestamp> {
        let deadline = self.acts_at_deadline().then_some(self.deadline);
        let record = (self.is_undecided() && !self.recorded_undecided)
            .then(|| self.began + config.undecided_record_after);
        [deadline, record, self.retry_at, self.overtake_at, self.answer_by].into_iter().flatten().min()
    }

    /// Whether its deadline still has an effect.
    fn acts_at_deadline(&self) -> bool {
        matches!(self.state, State::Active | State::Preparing | State::OnePhase { .. })
    }

    /// Acts on every deadline of its own that is due.
    pub(super) fn handle_timeout(&mut self, step: &mut Step<'_>) {
        if self.is_undecided()
            && !self.recorded_undecided
            && self.began + step.config.undecided_record_after <= step.now
        {
            self.record_undecided(step);
        }
        if self.deadline <= step.now {
            self.deadline_passed(step);
        }
        if self.retry_at.is_some_and(|at| at <= step.now) {
            self.retry_at = None;
            self.retry(step);
        }
        if self.overtake_at.is_some_and(|at| at <= step.now) {
            self.end_bounded_wait(step);
        }
        if self.answer_by.is_some_and(|at| at <= step.now) {
            self.answer_by = None;
            self.bound_passed(step);
        }
    }

    /// Repeats what the present phase is waiting for.
    pub(super) fn retry(&mut self, step: &mut Step<'_>) {
        match self.state {
            State::Preparing | State::OnePhase { .. } => self.send_prepares(step),
            State::Settling { .. } => self.send_settle(step),
            State::Proposing { .. } | State::Closing { .. } => self.propose(step),
            State::Committing | State::Aborting { .. } => self.send_decisions(step),
            State::Active | State::Over(_) | State::Dropped => {}
        }
    }

    fn time_left(&self, now: Timestamp) -> Duration {
        self.deadline.since(now)
    }
}
