//! A shard: a task that owns the live transactions of its share of gids.
//!
//! It reads its queues in batches, passes events to the core, and carries out the core's orders. It never waits for the
//! log or a participant, and never judges a vote or a decision. The result of each order becomes another event.
//!
//! ```text
//!  answers of the log ─▶ own queue ───┐
//!  votes, ends ───────▶ bounded queue ┤           ┌─▶ log client
//!  calls ─────────────▶ bounded queue ┼─▶ core ───┼─▶ sessions' send queues
//!  the clock ─────────────────────────┘           └─▶ answers
//! ```
//!
//! Votes and ends belong to admitted transactions, so their number is bounded. The number of calls is not. Calls
//! therefore have their own queue, and running transactions never wait behind calls that will be shed.

mod admission;
mod backlog;
mod handle;
pub(crate) mod history;
mod holders;
mod inspect;
pub(crate) mod log_client;
mod owners;
mod progress;
pub(crate) mod reply;
mod requests;

use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::sync::Arc;

use foldhash::fast::RandomState;
use pactum_core::coordinator::{
    Answer, Command, Coordinator, Event, IllegalEvent, Refusal, RequestId, TransactionOutcome,
};
use pactum_core::id::{Branch, Gid, Incarnation, InstanceId, TransactionId};
use pactum_core::outage::Outages;
use pactum_core::time::Timestamp;
use pactum_core::vote::AbortCause;
use pactum_guards::last_branch::LastBranches;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use self::log_client::ShardLogClient;
use self::reply::Waiting;
use crate::decision_log::HeuristicRecord;
use crate::error::ServiceError;
use crate::lifecycle::Lifecycle;
use crate::log_clock::NewGids;
use crate::metrics::{Reject, Shed};
use crate::observe::{Observer, Step};
use crate::registry::session::Sent;
use crate::registry::{Registry, Sessions};
use crate::wire::{self, Refused};
pub(crate) use admission::Admission;
pub(crate) use backlog::Backlog;
use backlog::Order;
pub(crate) use handle::{Gauge, Input, Request, Shards};
pub(crate) use holders::Holders;
pub(crate) use inspect::{Inspect, Phases, Selection};
pub(crate) use owners::OpenByIdentity;
pub(crate) use progress::TransactionProgress;

/// The most inputs that are processed before orders are carried out. More makes larger batches for the log under load.
/// At this size the first order waits well under a millisecond for the last input.
const BATCH_MAX: usize = 512;

/// The last attempt that is skipped while our queues are long. The next one usually follows after about a second.
const PUT_OFF_MAX: u32 = 4;

/// Why the core gave an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// Because of an event.
    Told,
    /// Because of a timeout.
    Clock,
}

/// A shard and its state.
pub(crate) struct Shard {
    pub(crate) core: Coordinator,
    /// Messages of participants, and requests about open transactions.
    pub(crate) inputs: mpsc::Receiver<Input>,
    /// Calls of applications, which may open transactions.
    pub(crate) calls: mpsc::Receiver<Input>,
    pub(crate) answers: mpsc::UnboundedReceiver<Event>,
    pub(crate) log_client: ShardLogClient,
    pub(crate) registry: Arc<Registry>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) outages: watch::Receiver<Outages>,
    pub(crate) observer: Observer,
    pub(crate) gauge: Arc<Gauge>,
    /// Measurements and steps of transactions.
    pub(crate) progress: TransactionProgress,
    /// The limit of open transactions, beyond which new ones are refused.
    pub(crate) open_max: usize,
    /// Open transactions by the identity that opened them.
    pub(crate) owners: OpenByIdentity,
    /// Sheds new transactions during an overload.
    pub(crate) admission: Admission,
    /// The zero point of the core's timestamps, the same for all shards.
    pub(crate) origin: Instant,
    pub(crate) waiting: HashMap<RequestId, Waiting, RandomState>,
    pub(crate) own: Option<Incarnation>,
    /// Decisions that wait for room in a send queue.
    pub(crate) backlog: Backlog,
    /// Who works on which decision.
    pub(crate) holders: Holders,
    /// Recovered commits that have not finished.
    pub(crate) recovered: HashSet<Gid>,
    /// Counts one-shot calls, to distribute them among instances.
    pub(crate) turn: usize,
    /// The range of gids that new transactions may have in this turn.
    pub(crate) new_gids: NewGids,
    /// Set if branches of this process can commit with their decision.
    pub(crate) last_branches: Option<LastBranches>,
}

impl Shard {
    /// Runs until the last handle is dropped.
    pub(crate) async fn run(mut self) {
        let mut inputs = Vec::with_capacity(BATCH_MAX);
        let mut answers = Vec::with_capacity(BATCH_MAX);
        let mut calls = Vec::with_capacity(BATCH_MAX);
        let mut alarm = pin!(sleep_until(self.origin));
        loop {
            let timeout = self.core.poll_timeout().map(|at| self.origin + at.since_origin());
            let look = self.admission.next_look().map(|at| self.origin + at.since_origin());
            let due = [timeout, self.backlog.next_look(), look].into_iter().flatten().min();
            // An alarm that is too early costs one turn. Resetting it for each transaction would cost more, since this
            // wakes the runtime to check its timers.
            if let Some(due) = due
                && (due < alarm.deadline() || alarm.is_elapsed())
            {
                alarm.as_mut().reset(due);
            }
            let more = tokio::select! {
                biased;
                count = self.answers.recv_many(&mut answers, BATCH_MAX) => count > 0,
                count = self.inputs.recv_many(&mut inputs, BATCH_MAX) => count > 0,
                count = self.calls.recv_many(&mut calls, BATCH_MAX) => count > 0,
                () = self.log_client.room(), if self.log_client.is_waiting() => true,
                Ok(()) = self.outages.changed() => {
                    self.outages.mark_changed();
                    true
                }
                () = &mut alarm, if due.is_some() => true,
            };
            if !more {
                return;
            }
            // Whichever queue was ready first, the others take part in the same batch.
            // While new transactions are shed, all waiting calls are answered now. This is cheap, and callers learn at
            // once that they were shed.
            let is_shedding = self.admission.is_shedding();
            let calls_max = if is_shedding { self.calls.max_capacity() } else { BATCH_MAX };
            while calls.len() < calls_max
                && let Ok(call) = self.calls.try_recv()
            {
                calls.push(call);
            }
            // After the calls, so that an abort does not overtake the description that was sent before it.
            while inputs.len() < BATCH_MAX
                && let Ok(input) = self.inputs.try_recv()
            {
                inputs.push(input);
            }
            let now = self.now();
            self.new_gids = self.lifecycle.new_gids();
            if self.outages.has_changed().unwrap_or(false) {
                let outages = self.outages.borrow_and_update().clone();
                self.core.set_outages(outages, now);
            }
            for event in answers.drain(..) {
                self.answered(event, now);
            }
            let waiting = inputs.len() + self.inputs.len();
            let calling = if is_shedding { 0 } else { calls.len() + self.calls.len() };
            self.look_at_queues(waiting, calling, now);
            for input in inputs.drain(..).chain(calls.drain(..)) {
                self.take(input, now);
            }
            self.carry_out(Cause::Told, now);
            self.core.handle_timeout(now);
            self.carry_out(Cause::Clock, now);
            self.report_overtaken();
            self.hand_over(now);
            self.gauge.publish(self.core.len(), self.core.start_floor());
            self.progress.publish();
            self.progress.forget_unused_traces();
        }
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_origin(self.origin.elapsed())
    }

    /// Handles an event from the log or from recovery.
    fn answered(&mut self, event: Event, now: Timestamp) {
        self.log_client.answered(&event, &mut self.core);
        if let Event::IncarnationStarted { incarnation } = &event {
            self.own = Some(*incarnation);
        } else if matches!(event, Event::IncarnationEnded) {
            self.own = None;
        }
        let recovered =
            if let Event::CommitRecovered { record } = &event { Some(record.id.gid) } else { None };
        self.feed(event, now);
        if let Some(gid) = recovered
            && !(self.core.is_open(gid) && self.recovered.insert(gid))
        {
            self.gauge.recovered();
        }
    }

    fn take(&mut self, input: Input, now: Timestamp) {
        match input {
            Input::Event(event, from) => {
                if let Event::BranchFinished { id, branch, .. } = &event {
                    let has_copies =
                        self.registry.sessions().of_resource(&branch.resource).any(|it| it.instance != from);
                    self.holders.ended(id.gid, branch.id, has_copies, now);
                    self.backlog.answered(id.gid, branch.id);
                } else if let Event::BranchFailed { id, branch, .. } = &event {
                    self.holders.failed(id.gid, branch.id, from, now);
                    self.backlog.answered(id.gid, branch.id);
                }
                let named = Refused::named_by(&event).map(|(kind, _, branch)| (kind, branch.clone()));
                if let Err(error) = self.tell(event, now) {
                    self.refuse(from, named, error);
                }
            }
            Input::Request(request) => self.request(request, now),
            Input::Unblock(record, branch) => {
                let id = record.id;
                // Another coordinator may drive the commit. As for a retry, this one then drives it as well.
                if !self.core.is_open(id.gid) {
                    self.gauge.recovering();
                    self.answered(Event::CommitRecovered { record: *record }, now);
                }
                self.core.unblock(id, branch, now);
            }
            Input::Describe(id, details) => {
                self.progress.trace_beneath(id.gid, &details.traceparent);
                self.core.describe(id, details, now);
            }
            Input::Inspect(inspect) => inspect.answer(&self.core, now),
            Input::InDoubt(gids, reply) => {
                if reply.send(self.progress.in_doubt(&gids, &self.core, now)).is_err() {
                    tracing::debug!("an operator disconnected before the answer");
                }
            }
            Input::Stalled(gids, reply) => {
                let known = gids.iter().filter(|gid| self.core.knows(**gid));
                // The caller may have gone.
                reply.send(known.map(|gid| (*gid, self.core.stalled_by(*gid).cloned())).collect()).ok();
            }
            Input::Steps(gid, reply) => {
                if reply.send(self.progress.steps(gid)).is_err() {
                    tracing::debug!("an operator disconnected before the answer");
                }
            }
        }
    }

    /// Reports the length of our queues to the admission. `inputs` and `calls` waited before this turn.
    fn look_at_queues(&mut self, inputs: usize, calls: usize, now: Timestamp) {
        let was_shedding = self.admission.is_shedding();
        self.admission.turn(
            now,
            admission::QueueLengths {
                inputs,
                calls,
                voting: self.progress.voting(),
                unanswered: self.log_client.unanswered(),
                answered: self.log_client.proposals_answered(),
                quickest: self.progress.quickest_commit(),
                held_back: self.gauge.is_held_back(),
            },
        );
        let is_shedding = self.admission.is_shedding();
        if is_shedding != was_shedding {
            self.gauge.publish_overload(is_shedding);
            let backlog = self.admission.backlog();
            if is_shedding {
                tracing::warn!(backlog, "overloaded: new transactions are shed");
            } else {
                tracing::info!(backlog, "no longer overloaded");
            }
        }
    }

    /// Tells a participant that its message did not fit the transaction's state, and had no effect.
    fn refuse(&self, from: InstanceId, named: Option<(&'static str, Branch)>, error: IllegalEvent) {
        self.gauge.count_violation();
        let (kind, branch) = named.unzip();
        let id = Some(error.id);
        let error = ServiceError::Misplaced(error);
        let refused = Refused { kind: kind.unwrap_or_default(), id, branch, enlist: None, error };
        match self.registry.sessions().by_instance(from) {
            Some(session) => session.refuse(&refused),
            None => {
                tracing::warn!(instance = %from, ?refused, "a message of a disconnected participant was refused");
            }
        }
    }

    /// Passes one of our own events to the core. Returns whether it was legal.
    fn feed(&mut self, event: Event, now: Timestamp) -> bool {
        match self.tell(event, now) {
            Ok(()) => true,
            Err(error) => {
                self.gauge.count_violation();
                tracing::error!(gid = %error.id.gid, %error, "contract broken");
                false
            }
        }
    }

    /// Passes an event to the core.
    fn tell(&mut self, event: Event, now: Timestamp) -> Result<(), IllegalEvent> {
        if let Some(step) = Step::told_by(&event) {
            self.observer.report(step);
        }
        self.progress.on_event(&event, now);
        self.core.handle_event(event, now)
    }

    /// Carries out all orders, including those that result from them.
    fn carry_out(&mut self, cause: Cause, now: Timestamp) {
        let registry = Arc::clone(&self.registry);
        let sessions = registry.sessions();
        while let Some(command) = self.core.poll_command() {
            if cause == Cause::Clock && self.is_put_off(&command, &sessions) {
                continue;
            }
            self.progress.on_order(&command, self.own, now);
            match command {
                Command::SendPrepare { id, branch, operation, one_phase, time_left, details, attempt } => {
                    let _span = branch_span(id, &branch).entered();
                    if let Some(last) = &self.last_branches
                        && self.core.commits_first(id.gid, branch.id)
                    {
                        last.allow(id, branch.id);
                    }
                    let target = sessions.of_instance(branch.instance, &branch.resource);
                    if target.is_some_and(|session| session.commits_oldest_first(&branch.resource)) {
                        self.core.commit_oldest_first(id.gid, branch.id);
                    }
                    let sent = target.is_some_and(|session| {
                        let traceparent = self.progress.traceparent(id.gid, branch.id);
                        let traceparent = traceparent.as_deref().unwrap_or(&details.traceparent);
                        let (branch, operation) = (&branch, operation.as_ref());
                        let prepare = wire::prepare(id, branch, operation, one_phase, time_left, traceparent);
                        if attempt > 1 { session.repeat(prepare) } else { session.send(prepare) }
                    });
                    if sent {
                        tracing::debug!("prepare sent");
                        self.observer.report(Step::PrepareSent { gid: id.gid, branch: branch.id });
                    } else {
                        self.feed(Event::PrepareNotSent { id, branch: branch.id }, now);
                    }
                }
                Command::SendCommit { id, branch, evidence, attempt } => {
                    self.deliver(
                        Order { id, branch, commit: Some(evidence), attempt, to: None },
                        &sessions,
                        now,
                    );
                }
                Command::SendAbort { id, branch, attempt } => {
                    self.deliver(Order { id, branch, commit: None, attempt, to: None }, &sessions, now);
                }
                Command::SendSettle { id, branch, attempt } => {
                    let _span = branch_span(id, &branch).entered();
                    // Any instance may ask the register. Each attempt uses another one, since one may hang.
                    let turn = usize::try_from(attempt).unwrap_or(0);
                    if let Some(session) = sessions.for_settle(&branch, turn) {
                        session.send(wire::settle(id, &branch));
                    }
                }
                Command::Propose { record } => {
                    let (gid, decision) = (record.id.gid, record.decision);
                    self.observer.report(Step::DecisionHandedOver { gid, decision });
                    self.log_client.propose(record, self.own);
                }
                Command::LookUp { id, request } => {
                    self.log_client.look_up(id, request, self.core.needs_proof(request));
                }
                Command::Reply { request, answer } => self.reply(request, answer),
                Command::RecordUndecided { id, branches, details, age } => {
                    tracing::info!(gid = %id.gid, ?age, "still undecided");
                    self.log_client.undecided(id, branches, &details, age);
                }
                Command::ForgetUndecided { gid } => self.log_client.forget_undecided(gid),
                Command::Opened { .. } => {}
                Command::Ended { id, .. } => {
                    self.owners.ended(id.gid);
                    self.last_branches.as_ref().inspect(|last| last.ended(id));
                    if self.recovered.remove(&id.gid) {
                        self.gauge.recovered();
                    }
                }
                Command::RecordFinished { id } => {
                    self.log_client.finished(id);
                    self.observer.report(Step::EndRecorded { gid: id.gid });
                }
                Command::RecordHeuristic { id, branch, outcome } => {
                    let record = HeuristicRecord { id, branch, outcome };
                    record.report();
                    self.log_client.heuristic(record);
                }
                Command::LeaveToInquiry { id, branch } => {
                    registry.left_prepared.note(&branch.resource, (id.gid, branch.id));
                }
                Command::ReportViolation { id, what } => {
                    self.gauge.count_violation();
                    tracing::error!(gid = %id.gid, what, "contract broken");
                }
            }
        }
    }

    fn report_overtaken(&mut self) {
        while let Some((id, awaited)) = self.core.poll_overtaken() {
            self.gauge.count_out_of_order();
            self.registry.incidents.out_of_order(id, &awaited.resource);
            tracing::warn!(
                gid = %id.gid, branch = %awaited.id, resource = %awaited.resource,
                "a branch has not confirmed its commit: the others commit out of order, which can lose updates"
            );
        }
    }

    /// Sends waiting decisions for which there is room, and passes records to the log.
    fn hand_over(&mut self, now: Timestamp) {
        let registry = Arc::clone(&self.registry);
        let sessions = registry.sessions();
        let Self { backlog, core, .. } = self;
        let released = backlog.release(&sessions, |gid| core.is_open(gid), Instant::now());
        for order in &released {
            self.decision_sent(order, &sessions, now);
        }
        drop(sessions);
        self.holders.tidy(|gid| self.core.is_open(gid), now);
        self.log_client.hand_over();
    }

    /// Whether to skip an order that only repeats a recent message because everything is slow. A stream loses nothing,
    /// and repeating everything would make it slower still. Orders for an instance that has reconnected are not
    /// skipped: they follow from an event, not from a timeout.
    fn is_put_off(&self, command: &Command, sessions: &Sessions) -> bool {
        let (Command::SendPrepare { branch, attempt, .. }
        | Command::SendCommit { branch, attempt, .. }
        | Command::SendAbort { branch, attempt, .. }) = command
        else {
            return false;
        };
        let is_prepare = matches!(command, Command::SendPrepare { .. });
        // If the instance is not attached, the core must learn that.
        let is_sent = !is_prepare || sessions.of_instance(branch.instance, &branch.resource).is_some();
        self.admission.is_behind() && is_sent && (2..=PUT_OFF_MAX).contains(attempt)
    }

    /// Sends a decision, or keeps it until the participant's send queue has room. If no instance is attached, the order is
    /// dropped, since the core repeats it.
    fn deliver(&mut self, mut order: Order, sessions: &Sessions, now: Timestamp) {
        order.to = self.holders.choose(&order, sessions, now);
        if self.backlog.is_in_hand(&order, sessions, self.recovered.len(), now) {
            return;
        }
        // New decisions do not wait behind those left from a recovery or an outage.
        let is_new = order.attempt <= 1 && Some(order.id.incarnation) == self.own;
        match self.backlog.limit_for(&order, is_new).map(|below| order.send(sessions, below)) {
            Some(Sent::Yes) => self.decision_sent(&order, sessions, now),
            Some(Sent::No) => self.progress.not_delivered(&order.branch, order.decision()),
            Some(Sent::Later) | None => {
                self.progress.metrics().outbox_rejected(Reject::Later);
                self.backlog.push(order, Instant::now());
            }
        }
    }

    fn decision_sent(&mut self, order: &Order, sessions: &Sessions, now: Timestamp) {
        let Order { id, branch, .. } = order;
        self.holders.sent(order, sessions, now);
        if self.recovered.contains(&id.gid) {
            self.backlog.taken(order, sessions, self.recovered.len(), now);
        }
        let _span = branch_span(*id, branch).entered();
        let decision = order.decision();
        tracing::debug!(?decision, "decision sent");
        self.observer.report(Step::DecisionSent { gid: id.gid, branch: branch.id, decision });
    }

    fn reply(&mut self, request: RequestId, answer: Answer) {
        let Some(Waiting { gid, to }) = self.waiting.remove(&request) else {
            self.gauge.count_violation();
            tracing::error!(request = request.0, ?answer, "an answer without a request");
            return;
        };
        let answer = self.unless_held_elsewhere(&to, answer);
        let tells = to.tells_an_application();
        to.send(if answer == Answer::Refused(Refusal::LogUnavailable) {
            self.progress.metrics().shed(Shed::Log);
            let why = self.lifecycle.log_problem();
            Err(match self.core.outages().of_log() {
                Some(outage) => ServiceError::LogDown(Arc::clone(outage)),
                None => ServiceError::LogAway {
                    why: why.as_deref().unwrap_or("it has just come back").to_owned(),
                },
            })
        } else if answer == Answer::Refused(Refusal::Ended)
            && let Some(TransactionOutcome::Aborted { reason, .. }) = self.core.ending(gid)
            && reason.cause() == Some(AbortCause::Outage)
        {
            Err(ServiceError::EndedByOutage(reason))
        } else {
            Ok(answer)
        });
        if tells {
            self.observer.report(Step::ClientAnswered { gid });
        }
    }
}

/// A tracing span for one branch, with the ids to search for.
fn branch_span(id: TransactionId, branch: &Branch) -> tracing::Span {
    tracing::info_span!("branch", gid = %id.gid, branch = %branch.id, resource = %branch.resource)
}
