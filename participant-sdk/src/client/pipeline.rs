//! One multiplexed stream to one coordinator: many calls in flight, batched both ways.
//!
//! ```text
//!  callers ──queue──▶ task ──PipelineRequest: everything that waits──▶ coordinator
//!     ▲                │  ◀── PipelineResponse: answers, Welcome ──
//!     └── one answer ──┘  reconnects with back-off; the state says up (with the Welcome) or down
//! ```
//!
//! Invariant: a call is answered [`CallResult::NotSent`] only if no part of it was ever given to a stream. A call
//! that was given to a stream and got no answer is [`CallResult::Lost`], which means neither success nor failure
//! (law 5). When a caller gives up just as the task is about to send, the `SendTicket` decides which of the two
//! wins.

mod batch;
mod hold;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use backon::BackoffBuilder as _;
use foldhash::fast::FixedState;
use futures::TryStreamExt as _;
use pactum_core::id::{Cluster, Gid, Incarnation};
use pactum_guards::panics::{before_restart, caught};
use pactum_proto::v1;
use pactum_proto::v1::pipeline_answer::Answer as WireAnswer;
use pactum_proto::v1::pipeline_call::Call;
use pactum_timers::sdk::PIPELINE_CLOSE;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{debug, info, warn};

use self::batch::{BATCH_CALLS_MAX, cut};
pub(super) use self::hold::Hold;
use self::hold::Holds;
use super::claims::{Claims, CoordinatorClaim};
use super::gid::{LogClock, Mark};
use crate::error::chain;
use crate::transport::endpoint::Target;
use crate::transport::here::{Connection, Responses};
use crate::transport::members::{self, Member};
use crate::transport::patience::Patience;

/// The calls that wait for their answers. The seed is fixed, since the order of the entries must repeat in a simulation.
type InFlight = HashMap<u64, oneshot::Sender<CallResult>, FixedState>;

/// The most calls that wait for the task. If the queue is full, callers wait until their own deadlines.
const QUEUE_MAX: usize = 4096;

/// The most messages that wait in the transport. One keeps it busy, and the calls that wait meanwhile form a
/// larger batch.
const OUTBOX_MAX: usize = 1;

/// The most unanswered calls on one stream. Further calls wait for answers.
const IN_FLIGHT_MAX: usize = 65_536;

/// Shortest and longest pause before reconnecting. Jitter keeps clients from reconnecting at the same time. In a rolling
/// restart, a coordinator that is back must be connected before the next one stops.
const RECONNECT_DELAY_MIN: Duration = Duration::from_millis(50);
const RECONNECT_DELAY_MAX: Duration = Duration::from_millis(200);

/// What a coordinator said about itself.
#[derive(Clone, Debug)]
pub(super) struct Welcome {
    pub(super) cluster: Cluster,
    /// `None` while it takes no new transactions.
    pub(super) incarnation: Option<Incarnation>,
    /// The latest incarnation on this stream. A coordinator that stops still owns the transactions that have begun.
    owner: Option<Incarnation>,
    hold: Option<Hold>,
    pub(super) floor: Gid,
    /// The log's clock, if the coordinator sends it.
    pub(super) log_clock: Option<LogClock>,
    /// How the gids of this application end, if coordinators tell applications apart.
    pub(super) mark: Option<Mark>,
    /// The greatest time in a gid that names a durable heartbeat.
    ceiling: Option<u64>,
    /// The coordinators that it considers alive, itself included.
    pub(super) members: Vec<Member>,
}

/// What is needed to make the id of a new transaction.
#[derive(Clone, Debug)]
pub(super) struct TakesNew {
    /// The incarnation that will own it.
    pub(super) incarnation: Incarnation,
    /// The gid must be above this.
    pub(super) floor: Gid,
    pub(super) log_clock: Option<LogClock>,
    pub(super) mark: Option<Mark>,
    pub(super) ceiling: Option<u64>,
    pub(super) hold: Hold,
}

/// Since when a coordinator has taken no new transactions.
#[derive(Clone, Copy, Debug)]
enum Absence {
    /// It was never connected. The first connection may take until this time.
    Connecting(Instant),
    Since(Instant),
    None,
}

/// Whether the stream can be used.
#[derive(Clone, Debug)]
pub(super) enum StreamState {
    Down { problem: Arc<str> },
    Up(Welcome),
}

/// The result of one call.
#[derive(Debug)]
pub(super) enum CallResult {
    /// The transaction's outcome.
    Outcome(v1::Outcome),
    /// The coordinator's error.
    Error(v1::CallError),
    /// The call was not sent and will not be.
    NotSent { problem: Arc<str> },
    /// The call was sent, or may have been, and no answer came.
    Lost { problem: Arc<str> },
}

/// A handle to the task. The task ends when the last handle is gone.
#[derive(Debug)]
pub(super) struct Pipeline {
    address: String,
    /// Whether the address came from another coordinator, not from the user.
    learned: bool,
    queue: mpsc::Sender<Queued>,
    state: watch::Receiver<StreamState>,
    connection: watch::Receiver<Option<Connection>>,
    absence: watch::Receiver<Absence>,
    patience: Arc<Patience>,
}

#[derive(Debug)]
struct Queued {
    call: Call,
    ticket: Arc<SendTicket>,
    /// `None` if no answer is expected.
    answer: Option<oneshot::Sender<CallResult>>,
}

/// Decides once whether a call is sent or given up.
#[derive(Debug, Default)]
struct SendTicket(AtomicU8);

impl SendTicket {
    const WAITING: u8 = 0;
    const SENT: u8 = 1;
    const WITHDRAWN: u8 = 2;

    fn take(&self, to: u8) -> bool {
        self.0.compare_exchange(Self::WAITING, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

impl Pipeline {
    /// Starts the task. `changes` is incremented whenever the state changes. `claims` is shared by the given
    /// addresses, and `None` for a learned one.
    pub(super) fn start(
        address: String,
        target: Target,
        connect_timeout: Duration,
        changes: watch::Sender<u64>,
        claims: Option<Claims>,
    ) -> Self {
        let (queue, calls) = mpsc::channel(QUEUE_MAX);
        let (state_sender, state) = watch::channel(StreamState::Down { problem: "not connected yet".into() });
        let (connected, connection) = watch::channel(None);
        let learned = claims.is_none();
        let (absence_sender, absence) = watch::channel(Absence::Connecting(Instant::now() + connect_timeout));
        let patience = Arc::default();
        let task = PipelineTask {
            address: address.clone(),
            target,
            connect_timeout,
            calls,
            state: state_sender,
            connected,
            changes,
            claims,
            claim: None,
            holds: Holds::default(),
            absence: absence_sender,
            patience: Arc::clone(&patience),
        };
        tokio::spawn(task.run());
        Self { address, learned, queue, state, connection, absence, patience }
    }

    pub(super) fn is_learned(&self) -> bool {
        self.learned
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    pub(super) fn state(&self) -> StreamState {
        self.state.borrow().clone()
    }

    /// The connection of the stream, for other calls.
    pub(super) fn connection(&self) -> Option<Connection> {
        self.connection.borrow().clone()
    }

    /// Whether calls can be sent.
    pub(super) fn is_up(&self) -> bool {
        matches!(&*self.state.borrow(), StreamState::Up(_))
    }

    /// Whether calls can be sent, and this coordinator owns the transactions of `incarnation`.
    pub(super) fn owns(&self, incarnation: Incarnation) -> bool {
        match &*self.state.borrow() {
            StreamState::Up(welcome) => welcome.owner == Some(incarnation),
            StreamState::Down { .. } => false,
        }
    }

    /// Whether this coordinator lists that one among the living.
    pub(super) fn lists(&self, incarnation: Incarnation) -> bool {
        matches!(&*self.state.borrow(), StreamState::Up(it) if it.members.iter().any(|it| it.incarnation == incarnation))
    }

    pub(super) fn patience(&self) -> Duration {
        self.patience.get()
    }

    /// Until when requests wait for this coordinator.
    pub(super) fn end_of_patience(&self) -> Instant {
        let patience = self.patience();
        match *self.absence.borrow() {
            Absence::Connecting(until) => until,
            Absence::Since(since) => since + patience,
            Absence::None => Instant::now() + patience,
        }
    }

    /// What a new transaction's id needs. `None` if none can begin here now.
    pub(super) fn takes_new(&self) -> Option<TakesNew> {
        match &*self.state.borrow() {
            StreamState::Up(welcome) => Some(TakesNew {
                incarnation: welcome.incarnation?,
                floor: welcome.floor,
                log_clock: welcome.log_clock,
                mark: welcome.mark,
                ceiling: welcome.ceiling,
                hold: welcome.hold.clone()?,
            }),
            StreamState::Down { .. } => None,
        }
    }

    /// Sends one call, and waits for its answer until `until`.
    pub(super) async fn call(&self, call: Call, until: Instant) -> CallResult {
        let (answer, answered) = oneshot::channel();
        let ticket = Arc::new(SendTicket::default());
        let queued = Queued { call, ticket: Arc::clone(&ticket), answer: Some(answer) };
        let ended = || CallResult::NotSent { problem: "the stream's task has ended".into() };
        match self.queue.try_send(queued) {
            Ok(()) => {}
            // A timer is needed only if the queue is full.
            Err(TrySendError::Full(queued)) => match timeout_at(until, self.queue.send(queued)).await {
                Ok(Ok(())) => {}
                Ok(Err(_closed)) => return ended(),
                Err(_elapsed) => return CallResult::NotSent { problem: "too many calls are waiting".into() },
            },
            Err(TrySendError::Closed(_)) => return ended(),
        }
        let problem: Arc<str> = match timeout_at(until, answered).await {
            Ok(Ok(answer)) => return answer,
            Ok(Err(_dropped)) => "the stream's task has ended".into(),
            Err(_elapsed) => "no answer came in time".into(),
        };
        if ticket.take(SendTicket::WITHDRAWN) {
            CallResult::NotSent { problem }
        } else {
            CallResult::Lost { problem }
        }
    }

    /// Sends one call if there is room, and does not wait for an answer.
    pub(super) fn send_and_forget(&self, call: Call) {
        let queued = Queued { call, ticket: Arc::default(), answer: None };
        if self.queue.try_send(queued).is_err() {
            debug!(address = self.address, "dropped a call whose caller no longer waits");
        }
    }
}

/// The task that owns the connection.
struct PipelineTask {
    address: String,
    target: Target,
    connect_timeout: Duration,
    calls: mpsc::Receiver<Queued>,
    state: watch::Sender<StreamState>,
    connected: watch::Sender<Option<Connection>>,
    changes: watch::Sender<u64>,
    /// The claims of all given addresses. `None` for a learned address.
    claims: Option<Claims>,
    /// The coordinator that this address has claimed, while its stream is open.
    claim: Option<CoordinatorClaim>,
    holds: Holds,
    absence: watch::Sender<Absence>,
    patience: Arc<Patience>,
}

/// One open stream.
struct OpenStream {
    connection: Connection,
    headers: tonic::metadata::MetadataMap,
    outbox: mpsc::Sender<v1::PipelineRequest>,
    responses: Responses<v1::PipelineResponse>,
    in_flight: InFlight,
    next_call_id: u64,
}

/// Why a stream ended.
enum StreamEnd {
    /// All handles were dropped.
    Closed,
    /// The connection failed.
    Broken(String),
    /// Another given address leads to the same coordinator.
    Double(Incarnation),
}

impl PipelineTask {
    async fn run(mut self) {
        while let Err(panic) = caught(self.stay_connected()).await {
            self.connected.send_replace(None);
            self.claim = None;
            self.set(StreamState::Down {
                problem: format!("the stream's task has panicked: {panic}").into(),
            });
            if self.meanwhile(before_restart("the stream to a coordinator", &panic)).await.is_none() {
                return;
            }
        }
    }

    async fn stay_connected(&mut self) {
        let mut delays = reconnect_delays();
        loop {
            let opening = open(self.target.clone());
            let opened = timeout(self.connect_timeout, opening);
            let problem = match self.meanwhile(opened).await {
                None => return,
                Some(Ok(Ok((open, welcome)))) => {
                    info!(address = self.address, "connected to the coordinator");
                    delays = reconnect_delays();
                    self.patience.learn(&open.headers);
                    self.connected.send_replace(Some(open.connection.clone()));
                    let end = match self.welcomed(welcome) {
                        Ok(()) => self.serve(open).await,
                        Err(end) => end,
                    };
                    self.connected.send_replace(None);
                    self.claim = None;
                    match end {
                        StreamEnd::Closed => return,
                        StreamEnd::Broken(problem) => problem,
                        StreamEnd::Double(incarnation) => match self.wait_in_reserve(incarnation).await {
                            None => return,
                            Some(()) => continue,
                        },
                    }
                }
                Some(Ok(Err(problem))) => problem,
                Some(Err(_elapsed)) => String::from("no answer within the connect timeout"),
            };
            let is_known =
                matches!(&*self.state.borrow(), StreamState::Down { problem: known } if **known == problem);
            if !is_known && !self.target.is_stopping() {
                warn!(address = self.address, problem, "not connected to the coordinator; trying again");
            }
            self.set(StreamState::Down { problem: problem.into() });
            let delay = delays.next().unwrap_or(RECONNECT_DELAY_MAX);
            if self.meanwhile(sleep(delay)).await.is_none() {
                return;
            }
        }
    }

    /// Accepts a Welcome, unless another given address leads to the same coordinator.
    fn welcomed(&mut self, mut welcome: Welcome) -> Result<(), StreamEnd> {
        if let (Some(claims), Some(incarnation)) = (&self.claims, welcome.incarnation)
            && self.claim.as_ref().is_none_or(|claim| claim.incarnation != incarnation)
        {
            // Drop the old claim first.
            self.claim = None;
            self.claim = Some(claims.take(incarnation).ok_or(StreamEnd::Double(incarnation))?);
        }
        let before = if let StreamState::Up(before) = &*self.state.borrow() { before.owner } else { None };
        welcome.owner = welcome.incarnation.or(before);
        welcome.hold = self.holds.welcomed(welcome.incarnation.is_some());
        self.set(StreamState::Up(welcome));
        Ok(())
    }

    /// Waits until the other address has lost its stream. `None` if all handles were dropped.
    async fn wait_in_reserve(&mut self, incarnation: Incarnation) -> Option<()> {
        info!(
            address = self.address,
            "the address leads to a coordinator that is already connected through another address"
        );
        self.set(StreamState::Down { problem: "another address leads to the same coordinator".into() });
        let claims = self.claims.clone()?;
        self.meanwhile(claims.free(incarnation)).await
    }

    fn set(&self, state: StreamState) {
        let takes_new = matches!(&state, StreamState::Up(welcome) if welcome.incarnation.is_some());
        self.absence.send_modify(|absence| match absence {
            _ if takes_new => *absence = Absence::None,
            Absence::None => *absence = Absence::Since(Instant::now()),
            Absence::Connecting(_) | Absence::Since(_) => {}
        });
        self.state.send_replace(state);
        self.changes.send_modify(|changes| *changes = changes.wrapping_add(1));
    }

    /// Runs `work` while there is no stream. Rejects calls at once meanwhile, since another coordinator may
    /// be able to answer them. `None` if all handles were dropped.
    async fn meanwhile<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return Some(done),
                queued = self.calls.recv() => {
                    let problem: Arc<str> = match &*self.state.borrow() {
                        StreamState::Down { problem } => Arc::clone(problem),
                        StreamState::Up(_) => "not connected".into(),
                    };
                    if let Some(waiter) = queued?.answer {
                        // The caller may have gone.
                        waiter.send(CallResult::NotSent { problem }).ok();
                    }
                }
            }
        }
    }

    async fn serve(&mut self, mut open: OpenStream) -> StreamEnd {
        let mut batch: Vec<Queued> = Vec::new();
        let mut must_release = false;
        let end = loop {
            let room = open.in_flight.len() < IN_FLIGHT_MAX;
            tokio::select! {
                response = open.responses.try_next() => match response {
                    Ok(Some(response)) => {
                        if let Err(end) = self.take_in(response, &mut open.in_flight) {
                            break end;
                        }
                    }
                    Ok(None) => break StreamEnd::Broken(String::from("the coordinator ended the stream")),
                    Err(status) => break StreamEnd::Broken(status_text(&status)),
                },
                taken = self.calls.recv_many(&mut batch, BATCH_CALLS_MAX), if batch.is_empty() && room => {
                    if taken == 0 {
                        break StreamEnd::Closed;
                    }
                }
                () = self.holds.released() => must_release = true,
                permit = open.outbox.reserve(), if !batch.is_empty() || must_release => match permit {
                    // An empty batch lets the coordinator stop.
                    Ok(permit) if batch.is_empty() => {
                        must_release = false;
                        permit.send(v1::PipelineRequest::default());
                    }
                    Ok(permit) => {
                        while batch.len() < BATCH_CALLS_MAX
                            && let Ok(queued) = self.calls.try_recv()
                        {
                            batch.push(queued);
                        }
                        let calls = cut(&mut batch, &mut open.in_flight, &mut open.next_call_id);
                        if !calls.is_empty() {
                            permit.send(v1::PipelineRequest { calls });
                        }
                    }
                    // The transport closes this end before the responses end. The responses say why.
                    Err(_closed) => {
                        let rest = timeout(PIPELINE_CLOSE.get(), open.responses.try_next()).await;
                        break StreamEnd::Broken(match rest {
                            Ok(Err(status)) => status_text(&status),
                            _ => String::from("the stream was closed"),
                        });
                    }
                },
            }
            if open.in_flight.len() >= IN_FLIGHT_MAX {
                // Remove callers that gave up.
                open.in_flight.retain(|_, waiter| !waiter.is_closed());
            }
        };
        let OpenStream { outbox, mut responses, in_flight, .. } = open;
        // Close our side of the stream once the pending messages are sent.
        drop(outbox);
        match &end {
            StreamEnd::Closed => {
                let drained = timeout(PIPELINE_CLOSE.get(), async {
                    while let Ok(Some(_)) = responses.try_next().await {}
                });
                if drained.await.is_err() {
                    debug!(address = self.address, "the coordinator did not end the stream in time");
                }
            }
            StreamEnd::Broken(_) | StreamEnd::Double(_) => {
                let problem: Arc<str> = match &end {
                    StreamEnd::Broken(problem) => problem.as_str().into(),
                    StreamEnd::Double(_) | StreamEnd::Closed => "the stream was replaced by another".into(),
                };
                for waiter in in_flight.into_values() {
                    waiter.send(CallResult::Lost { problem: Arc::clone(&problem) }).ok();
                }
                for queued in batch {
                    if let Some(waiter) = queued.answer {
                        waiter.send(CallResult::NotSent { problem: Arc::clone(&problem) }).ok();
                    }
                }
            }
        }
        end
    }

    fn take_in(&mut self, response: v1::PipelineResponse, in_flight: &mut InFlight) -> Result<(), StreamEnd> {
        for answer in response.answers {
            let Some(waiter) = in_flight.remove(&answer.call_id) else {
                continue;
            };
            // The caller may have gone.
            waiter
                .send(match answer.answer {
                    Some(WireAnswer::Outcome(outcome)) => CallResult::Outcome(outcome),
                    Some(WireAnswer::Error(error)) => CallResult::Error(error),
                    None => CallResult::Lost { problem: "an answer came without content".into() },
                })
                .ok();
        }
        match response.welcome.as_ref().map(read_welcome) {
            Some(Ok(welcome)) => self.welcomed(welcome)?,
            Some(Err(problem)) => warn!(address = self.address, problem, "a message was refused"),
            None => {}
        }
        Ok(())
    }
}

async fn open(target: Target) -> Result<(OpenStream, Welcome), String> {
    dial(&target).await.map_err(|problem| target.why(problem))
}

async fn dial(target: &Target) -> Result<(OpenStream, Welcome), String> {
    let connection = target.connect().await?;
    let (outbox, requests) = mpsc::channel(OUTBOX_MAX);
    let response = connection.pipeline(requests).await;
    let (headers, mut responses, _) = response.map_err(|status| status_text(&status))?.into_parts();
    let first = responses.try_next().await.map_err(|status| status_text(&status))?;
    let welcome = first.and_then(|first| first.welcome);
    let welcome = welcome.ok_or("the stream did not open with a Welcome")?;
    let welcome = read_welcome(&welcome)?;
    let open = OpenStream {
        connection,
        headers,
        outbox,
        responses,
        in_flight: InFlight::default(),
        next_call_id: 1,
    };
    Ok((open, welcome))
}

fn read_welcome(welcome: &v1::Welcome) -> Result<Welcome, String> {
    let malformed = |error| format!("the Welcome is malformed: {error}");
    Ok(Welcome {
        cluster: Cluster::new(&welcome.cluster).map_err(malformed)?,
        incarnation: if welcome.incarnation.is_empty() {
            None
        } else {
            Some(Incarnation::from_slice(&welcome.incarnation).map_err(malformed)?)
        },
        owner: None,
        hold: None,
        floor: Gid::from_slice(&welcome.floor).map_err(malformed)?,
        log_clock: welcome.log_clock.and_then(LogClock::told),
        mark: match welcome.gid_mark.as_slice() {
            [] => None,
            mark => {
                Some(mark.try_into().map_err(|_length| "the Welcome is malformed: gid_mark has 3 bytes")?)
            }
        },
        ceiling: welcome.gid_ceiling,
        members: members::read(welcome),
    })
}

fn status_text(status: &tonic::Status) -> String {
    chain(status)
}

fn reconnect_delays() -> backon::ExponentialBackoff {
    backon::ExponentialBuilder::default()
        .with_min_delay(RECONNECT_DELAY_MIN)
        .with_max_delay(RECONNECT_DELAY_MAX)
        .with_jitter()
        .without_max_times()
        .build()
}
