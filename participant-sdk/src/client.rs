//! The application's side: [`Pactum`] begins, commits and repeats transactions, and starts the participants of its service.

mod ask;
mod claims;
mod closure;
mod coordinators;
mod description;
mod details;
mod drivers;
pub(crate) mod faults;
mod gid;
#[cfg(feature = "outbox")]
mod idempotent;
mod injection;
mod local;
mod members;
mod outages;
mod pipeline;
pub(crate) mod repeatable;
mod retry_queue;
mod runs;
mod snapshot;
pub(crate) mod spans;
pub(crate) mod submit;
pub(crate) mod transaction;
mod unfinished;

use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pactum_core::commit_order::CommitOrder;
use pactum_core::id::{Branch, Cluster, Gid, TransactionId};
use pactum_core::rendezvous;
use pactum_guards::panics::keep_running;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use self::ask::{Ask, AskResult, Whom, query};
use self::claims::Claims;
use self::description::Descriptions;
use self::details::Details;
use self::faults::Faults;
use self::gid::GidMaker;
use self::local::LocalParts;
use self::members::Follower;
use self::pipeline::{Hold, Pipeline, StreamState, TakesNew};
use self::retry_queue::RetryQueue;
use self::submit::Submit;
use self::transaction::{Begin, BoxFuture};
use crate::context::Context;
use crate::error::{BeginError, ConnectError, InvalidInput, OutcomeError, Unreachable};
use crate::outcome::Standing;
use crate::transport::connector::Connector;
use crate::transport::endpoint::{ADDRESSES_MAX, Tls};
use crate::transport::here::Calls;
use crate::transport::members::Dialer;

const CONNECT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
const GRACE_DEFAULT: Duration = Duration::from_secs(10);

/// Connections to the coordinators of one cluster. Cheap to clone. The connections close when the last clone
/// and the last transaction are dropped.
#[derive(Clone)]
pub struct Pactum {
    shared: Arc<ClientState>,
}

impl Pactum {
    /// Connects to one coordinator. Use [`Pactum::builder_strict`] for other settings.
    ///
    /// # Errors
    /// See [`Builder::connect`].
    pub async fn connect_strict(address: impl Into<String>) -> Result<Self, ConnectError> {
        Self::builder_strict([address]).connect().await
    }

    /// Settings for a connection to a cluster.
    ///
    /// Takes the addresses of its coordinators, as `http://host:port`. One address is enough, since each coordinator
    /// names the others. New transactions are spread over all coordinators. Each belongs to the coordinator with which it
    /// began, but any of them can tell its outcome.
    pub fn builder_strict<A: Into<String>>(addresses: impl IntoIterator<Item = A>) -> Builder {
        Builder::new(addresses)
    }

    /// Begins a transaction when awaited. This sends no request and writes nothing: the id is made locally.
    ///
    /// # Errors
    /// See [`BeginError`]. No transaction was begun.
    pub fn begin(&self) -> Begin {
        Begin::new(Arc::clone(&self.shared))
    }

    /// Runs a whole transaction in one request when awaited. Add its branches with [`Submit::operation`].
    pub fn submit(&self) -> Submit {
        Submit::new(Arc::clone(&self.shared))
    }

    /// Asks for the outcome of a transaction. Pass the branches that commit named to get a definite answer:
    /// an undecided transaction whose coordinator has ended is then aborted. Without branches the call
    /// changes nothing. It repeats the question until the grace period has passed.
    ///
    /// # Errors
    /// No answer came. You can ask again.
    pub async fn outcome(
        &self,
        id: TransactionId,
        branches: impl IntoIterator<Item = Branch>,
    ) -> Result<Standing, OutcomeError> {
        self.ask_outcome(id, branches.into_iter().collect()).await
    }

    fn ask_outcome(
        &self,
        id: TransactionId,
        branches: Vec<Branch>,
    ) -> futures::future::BoxFuture<'_, Result<Standing, OutcomeError>> {
        Box::pin(async move {
            let until = Instant::now() + self.shared.grace;
            let ask = Ask {
                shared: &self.shared,
                id,
                deadline: until,
                give_up: until,
                undecided_is_answer: true,
                whom: Whom::Anyone,
            };
            match ask.run(|_| query(id, &branches)).await {
                AskResult::Known(outcome) => Ok(outcome.into()),
                AskResult::Refused { refusal, .. } => Err(OutcomeError::Refused { id, refusal }),
                AskResult::GaveUp { problem, .. } | AskResult::OwnerGone { problem } => {
                    Err(OutcomeError::NotReached { id, problem })
                }
                AskResult::Malformed { problem } => Err(OutcomeError::Malformed { id, problem }),
            }
        })
    }

    /// How many calls wait to run again after a deadlock. For your metrics.
    pub fn held_back(&self) -> usize {
        self.shared.retry_queue.waiting()
    }

    /// The cluster's name. `None` while no coordinator is connected.
    pub fn cluster(&self) -> Option<Cluster> {
        self.shared.pipelines().iter().find_map(|pipeline| match pipeline.state() {
            StreamState::Up(welcome) => Some(welcome.cluster),
            StreamState::Down { .. } => None,
        })
    }

    /// The addresses of the coordinators that are connected now.
    pub fn coordinators(&self) -> Vec<String> {
        let pipelines = self.shared.pipelines();
        let up = pipelines.iter().filter(|pipeline| pipeline.is_up());
        up.map(|pipeline| pipeline.address().to_owned()).collect()
    }
}

impl fmt::Debug for Pactum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pipelines = self.shared.pipelines();
        let addresses: Vec<&str> = pipelines.iter().map(|pipeline| pipeline.address()).collect();
        f.debug_struct("Pactum").field("addresses", &addresses).finish()
    }
}

/// Settings of a [`Pactum`], made by [`Pactum::builder_strict`].
#[derive(Clone, Debug)]
#[must_use = "nothing is connected unless connect is called"]
pub struct Builder {
    addresses: Vec<String>,
    tls: Option<Tls>,
    connector: Option<Connector>,
    connect_timeout: Option<Duration>,
    grace: Duration,
    discovery: bool,
    here: Option<Calls>,
    commit_order: CommitOrder,
}

impl Builder {
    pub(crate) fn new<A: Into<String>>(addresses: impl IntoIterator<Item = A>) -> Self {
        Self {
            addresses: addresses.into_iter().map(Into::into).collect(),
            tls: None,
            connector: None,
            connect_timeout: None,
            grace: GRACE_DEFAULT,
            discovery: true,
            here: None,
            commit_order: CommitOrder::default(),
        }
    }

    /// The commit order of transactions that do not choose one.
    pub fn commit_order(mut self, order: CommitOrder) -> Self {
        self.commit_order = order;
        self
    }

    /// Connects with TLS. Addresses must then begin with `https://`.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Connects through `connector` instead of TCP.
    pub fn connector(mut self, connector: Connector) -> Self {
        self.connector = Some(connector);
        self
    }

    /// How long to wait for a coordinator when connecting. Default: 5 s.
    ///
    /// If you set it, each `begin` also waits this long when no coordinator can be used. Otherwise `begin` waits only for the
    /// first 10 s of such an outage, or as long as the coordinators' setting `patience` says.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = Some(timeout);
        self
    }

    /// How long to keep asking for the outcome after a transaction's deadline, and in [`Pactum::outcome`].
    /// Default: 10 s. With a longer time fewer outcomes stay unknown; with a shorter one callers wait less.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Whether to connect to the other coordinators that a coordinator names. Default: yes. Turn it off, and
    /// give all addresses, if this process cannot reach the addresses that coordinators use among themselves.
    pub fn discovery(mut self, discovery: bool) -> Self {
        self.discovery = discovery;
        self
    }

    /// Connects to the coordinator in this process. New transactions belong to that one alone.
    #[cfg(feature = "embedded-lean")]
    pub(crate) fn here(mut self, calls: Calls) -> Self {
        self.here = Some(calls);
        self
    }

    /// Connects, and waits until one coordinator can be used. Connects to the others in the background, and
    /// reconnects whenever a connection is lost.
    ///
    /// # Errors
    /// A setting is invalid, or no coordinator answered within the connect timeout. Nothing is left running.
    pub async fn connect(self) -> Result<Pactum, ConnectError> {
        self.connecting().await
    }

    fn connecting(self) -> BoxFuture<Result<Pactum, ConnectError>> {
        Box::pin(async move {
            let until = Instant::now() + self.connect_timeout.unwrap_or(CONNECT_TIMEOUT_DEFAULT);
            let pactum = self.connect_lazy()?;
            let shared = &pactum.shared;
            let up = || shared.pipelines().iter().any(|pipeline| pipeline.is_up()).then_some(());
            match shared.find(until, up).await {
                Some(()) => Ok(pactum),
                None => Err(shared.unreachable().into()),
            }
        })
    }

    /// Connects in the background and returns at once. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// A setting is invalid.
    pub fn connect_lazy(self) -> Result<Pactum, ConnectError> {
        self.start(true)
    }

    /// Like [`connect_lazy`](Self::connect_lazy), for a service that only [participates](Pactum::participate) in the transactions
    /// of its callers. Only its resources connect, so its identity need not be an application. It cannot begin a transaction.
    ///
    /// # Errors
    /// A setting is invalid.
    pub fn connect_as_participant(self) -> Result<Pactum, ConnectError> {
        self.start(false)
    }

    fn start(self, is_application: bool) -> Result<Pactum, ConnectError> {
        if self.addresses.is_empty() || self.addresses.len() > ADDRESSES_MAX {
            let rule = "1 to 16 coordinators are required";
            return Err(InvalidInput { field: "addresses", rule }.into());
        }
        // Participants also attach to other coordinators on the log.
        let follows = is_application && self.discovery && self.here.is_none();
        let connect_timeout = self.connect_timeout.unwrap_or(CONNECT_TIMEOUT_DEFAULT);
        let dialer = Dialer { tls: self.tls, connector: self.connector, connect_timeout, here: self.here };
        let local = LocalParts::new(self.addresses.clone(), dialer.clone(), self.discovery);
        let mut targets = Vec::with_capacity(self.addresses.len());
        for address in self.addresses {
            let target = dialer.target(&address)?;
            targets.push((address, target));
        }
        let (changes, states) = watch::channel(0);
        let claims = Claims::default();
        let pipelines = targets.into_iter().filter(|_| is_application).map(|(address, target)| {
            let (changes, claims) = (changes.clone(), Some(claims.clone()));
            Arc::new(Pipeline::start(address, target, connect_timeout, changes, claims))
        });
        let shared = Arc::new(ClientState {
            pipelines: RwLock::new(pipelines.collect()),
            changes,
            descriptions: Descriptions::default(),
            gids: GidMaker::default(),
            retry_queue: RetryQueue::default(),
            connect_timeout,
            is_timeout_chosen: self.connect_timeout.is_some(),
            grace: self.grace,
            commit_order: self.commit_order,
            local: Mutex::new(local),
            running: TaskTracker::new(),
            faults: OnceLock::new(),
            shutdown: tokio::sync::Mutex::default(),
        });
        if is_application {
            description::start(&shared);
        }
        if follows {
            let shared = Arc::downgrade(&shared);
            let follow = move || Follower::new(dialer.clone()).run(shared.clone(), states.clone());
            tokio::spawn(keep_running("the search for coordinators", follow));
        }
        Ok(Pactum { shared })
    }
}

/// State that all clones of one [`Pactum`] share.
#[derive(Debug)]
pub(crate) struct ClientState {
    pipelines: RwLock<Vec<Arc<Pipeline>>>,
    /// Incremented whenever the state of a pipeline changes.
    changes: watch::Sender<u64>,
    descriptions: Descriptions,
    gids: GidMaker,
    retry_queue: RetryQueue,
    connect_timeout: Duration,
    /// Whether the program has set `connect_timeout`, and so wants each request to wait for a coordinator.
    is_timeout_chosen: bool,
    grace: Duration,
    commit_order: CommitOrder,
    local: Mutex<LocalParts>,
    /// Transactions that have not ended. It is closed when no new ones may begin.
    running: TaskTracker,
    /// Set only in a Pactum for tests.
    faults: OnceLock<Faults>,
    /// Held during a shutdown.
    shutdown: tokio::sync::Mutex<()>,
}

// Programs catch panics around calls of Pactum. Its state stays valid then, since no code of theirs runs under its locks.
impl RefUnwindSafe for ClientState {}

impl ClientState {
    /// Lets a new transaction begin. A shutdown waits until the token is dropped.
    fn admit(&self, details: &Details) -> Result<TaskTrackerToken, BeginError> {
        if !details.is_independent && Context::current().is_some() {
            return Err(BeginError::Nested);
        }
        // Taken first, so that a shutdown that begins now sees it.
        let running = self.running.token();
        if self.running.is_closed() { Err(BeginError::ShuttingDown) } else { Ok(running) }
    }

    fn local(&self) -> MutexGuard<'_, LocalParts> {
        self.local.lock()
    }

    /// The coordinators that are known now. Do not hold the guard over an await.
    fn pipelines(&self) -> RwLockReadGuard<'_, Vec<Arc<Pipeline>>> {
        self.pipelines.read()
    }

    fn write_pipelines(&self) -> RwLockWriteGuard<'_, Vec<Arc<Pipeline>>> {
        self.pipelines.write()
    }

    /// Waits until `find` returns something, or until the deadline.
    async fn find<T>(&self, until: Instant, find: impl Fn() -> Option<T>) -> Option<T> {
        // Usually it is there, and subscribing is not needed.
        if let Some(found) = find() {
            return Some(found);
        }
        let mut changes = self.changes.subscribe();
        loop {
            // Mark as seen before looking, so that a later change wakes us again.
            changes.borrow_and_update();
            if let Some(found) = find() {
                return Some(found);
            }
            timeout_at(until, changes.changed()).await.ok()?.ok()?;
        }
    }

    /// The pipeline to ask about a transaction: its owner's first, and the next one after each silence.
    fn choose(&self, id: &TransactionId, silent: usize) -> Option<Arc<Pipeline>> {
        let pipelines = self.pipelines();
        let owned = |pipeline: &&Arc<Pipeline>| pipeline.owns(id.incarnation);
        if silent == 0
            && let Some(owner) = pipelines.iter().find(owned)
        {
            return Some(Arc::clone(owner));
        }
        let (mut up, mut others): (Vec<_>, Vec<_>) = pipelines.iter().partition(owned);
        others.retain(|pipeline| pipeline.is_up());
        up.append(&mut others);
        up.get(silent % up.len().max(1)).copied().map(Arc::clone)
    }

    /// Tells the owner to abort, and does not wait.
    fn tell_abort(&self, id: TransactionId, branches: &[Branch], message: &str) {
        if let Some(pipeline) = self.choose(&id, 0) {
            pipeline.send_and_forget(transaction::abort_call(id, branches, message));
        }
    }

    /// Makes the id of a new transaction: a gid above every floor, and the coordinator that will own it. All
    /// processes choose the owner by the same function.
    ///
    /// It has the age of `earlier`, as far as that is possible. Returns `None` if no gid is left above the floor.
    async fn name_new(
        &self,
        earlier: Option<Gid>,
        has_separate_branches: bool,
    ) -> Result<Option<(TransactionId, Hold)>, Unreachable> {
        let usable = || {
            let pipelines = self.pipelines();
            let usable: Vec<_> = pipelines.iter().filter_map(|it| Some((it, it.takes_new()?))).collect();
            // A coordinator that another one does not list hangs, has lost the log, or is too new for all participants.
            let is_suspect = |(pipeline, takes): &(&Arc<Pipeline>, TakesNew)| {
                pipeline.lists(takes.incarnation)
                    && usable.iter().any(|(other, _)| !other.lists(takes.incarnation))
            };
            let has_choice = usable.len() > 1 && !usable.iter().all(is_suspect);
            let chosen = usable.iter().filter(|it| !(has_choice && is_suspect(it)));
            (!usable.is_empty()).then(|| chosen.map(|(_, takes)| takes.clone()).collect::<Vec<_>>())
        };
        let Some(usable) = self.find(self.end_of_patience(), usable).await else {
            return Err(self.unreachable());
        };
        let floor = usable.iter().map(|takes| takes.floor).max().unwrap_or(Gid::NIL);
        // All coordinators share one log, so any of them can tell its clock.
        let log_clock = usable.iter().find_map(|takes| takes.log_clock);
        let mark = usable.iter().find_map(|takes| takes.mark);
        let Some(gid) = self.gids.make(floor, log_clock, mark) else { return Ok(None) };
        let gid = earlier.map_or(gid, |earlier| gid::as_old_as(earlier, gid, floor));
        // The gid chooses its owner, so it must be under the ceilings of all.
        let gid = gid.under_ceiling(usable.iter().map(|takes| takes.ceiling).min().flatten(), floor);
        let gid = if has_separate_branches { gid.with_separate_branches() } else { gid };
        let owner = rendezvous::winner(gid, usable.iter().map(|takes| takes.incarnation));
        let owner = usable.into_iter().find(|takes| Some(takes.incarnation) == owner);
        Ok(owner.map(|TakesNew { incarnation, hold, .. }| (TransactionId { incarnation, gid }, hold)))
    }

    fn unreachable(&self) -> Unreachable {
        let pipelines = self.pipelines();
        if pipelines.is_empty() {
            return Unreachable {
                problems: vec![String::from("this process has connected only as a participant")],
            };
        }
        let problems = pipelines.iter().map(|pipeline| match pipeline.state() {
            StreamState::Down { problem } => format!("{}: {problem}", pipeline.address()),
            StreamState::Up(welcome) if welcome.incarnation.is_none() => {
                format!("{}: it takes no new transactions now", pipeline.address())
            }
            StreamState::Up(_) => format!("{}: connected", pipeline.address()),
        });
        Unreachable { problems: problems.collect() }
    }
}
