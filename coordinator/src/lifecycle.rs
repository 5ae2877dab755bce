//! The state of this coordinator: whether it serves, and the incarnation, floor and members that each stream gets in a
//! Welcome.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use pactum_core::id::{Cluster, Gid, Incarnation};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use crate::decision_log::{LogView, Replication, heartbeats};
use crate::error::ServiceError;
use crate::log_clock::{LogClock, NewGids};
use crate::metrics::Recovery;
use crate::outages::OutageDetector;
use crate::recovery::newcomers::Newcomers;

/// The state that streams get at their start and after each change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Standing {
    /// The name shared by all coordinators on one log.
    pub(crate) cluster: Cluster,
    /// The incarnation for new transactions; `None` while there is none, and while draining.
    pub(crate) incarnation: Option<Incarnation>,
    /// Our incarnation even while draining, since participants must still enlist the branches of its transactions.
    pub(crate) own: Option<Incarnation>,
    /// The gids of new transactions must be greater.
    pub(crate) floor: Gid,
    /// The log's own floor, which may be lower.
    pub(crate) log_floor: Gid,
    /// The log's clock.
    pub(crate) clock: LogClock,
    /// The greatest time in a gid that names the last [heartbeat](crate::decision_log::heartbeats) of our incarnation.
    pub(crate) ceiling: Option<u64>,
    /// All live coordinators on the log, by incarnation. We are not among them while we start no new transactions.
    pub(crate) coordinators: Vec<Member>,
}

impl Standing {
    /// The floor for applications. If an application's clock is slow, this floor leads it to gids that are accepted.
    pub(crate) fn told_floor(&self) -> Gid {
        self.floor.max(self.clock.slow_floor())
    }

    /// What participants use of it. They make no gids, so they are not told of each heartbeat.
    pub(crate) fn of_participants(&self) -> impl PartialEq + use<> {
        (self.incarnation, self.own, self.told_floor(), self.coordinators.clone())
    }
}

/// A live coordinator, as the log shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) incarnation: Incarnation,
    /// `host:port`; empty if it publishes no address.
    pub(crate) address: Arc<str>,
}

impl Member {
    /// All live coordinators in this view of the log.
    pub(crate) fn all(view: &LogView) -> Vec<Self> {
        let mut members: Vec<Self> = view
            .incarnations
            .iter()
            .map(|seen| Self { incarnation: seen.incarnation, address: seen.address.as_str().into() })
            .collect();
        // Sorted, so that equal sets compare equal.
        members.sort_unstable_by_key(|member| member.incarnation);
        members
    }
}

/// The state of the log at the last heartbeat, for operators.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogFacts {
    /// Incarnations in doubt.
    pub(crate) doubted: u64,
    /// How it is replicated; `None` for a log in a single file.
    pub(crate) replication: Option<Replication>,
}

/// The coordinator's state from start to stop.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    standing: watch::Sender<Standing>,
    draining: AtomicBool,
    /// Whether we ever had an incarnation. Since then the other live coordinators are known.
    has_begun: AtomicBool,
    log_available: watch::Sender<bool>,
    recovery: watch::Sender<Recovery>,
    /// The first task that has ended unexpectedly.
    failure: watch::Sender<Option<&'static str>>,
    known: Mutex<LocalState>,
    pub(crate) newcomers: Newcomers,
    pub(crate) outages: OutageDetector,
    /// The applications that a stop waits for. They may have begun transactions of which we have not heard yet.
    pub(crate) applications: TaskTracker,
}

/// The state that is not sent to streams.
#[derive(Debug, Default)]
struct LocalState {
    /// Our incarnation in the log, even while draining.
    own: Option<Incarnation>,
    /// Its last durable heartbeat.
    heartbeat: Option<u64>,
    members: Vec<Member>,
    /// The heartbeats of the others when we started, as long as they stand still. In a copy of the log they do so for
    /// ever, and the addresses lead to the coordinators of the original. So clients are not told of them.
    still: BTreeMap<Incarnation, u64>,
    facts: LogFacts,
    /// When our incarnations were ended, as far as [`Lifecycle::endings_within`] still needs to know.
    endings: Vec<Instant>,
    /// The error for which the log cannot be written.
    problem: Option<Arc<str>>,
}

impl Lifecycle {
    pub(crate) fn new(cluster: Cluster, outages: OutageDetector) -> Self {
        let standing = Standing {
            cluster,
            incarnation: None,
            own: None,
            floor: Gid::NIL,
            log_floor: Gid::NIL,
            // Until the log's clock has been read. Nothing is served before.
            clock: LogClock::shows(SystemTime::now()),
            ceiling: None,
            coordinators: Vec::new(),
        };
        Self {
            standing: watch::Sender::new(standing),
            draining: AtomicBool::new(false),
            has_begun: AtomicBool::new(false),
            log_available: watch::Sender::new(true),
            recovery: watch::Sender::new(Recovery::default()),
            failure: watch::Sender::new(None),
            known: Mutex::default(),
            newcomers: Newcomers::default(),
            outages,
            applications: TaskTracker::new(),
        }
    }

    /// Notes that a task has ended unexpectedly. Later ones are only consequences of the first.
    pub(crate) fn fail(&self, task: &'static str) {
        self.failure.send_modify(|failure| *failure = failure.or(Some(task)));
    }

    /// The task because of which the coordinator has failed.
    pub(crate) fn failure(&self) -> Option<&'static str> {
        *self.failure.borrow()
    }

    /// Waits for a [failure](Self::failure).
    pub(crate) async fn failed(&self) -> &'static str {
        // This cannot fail, because `self` holds the sender.
        drop(self.failure.subscribe().wait_for(Option::is_some).await);
        self.failure().unwrap_or("a task")
    }

    /// The state that streams get now.
    pub(crate) fn standing(&self) -> Standing {
        self.standing.borrow().clone()
    }

    /// The state that streams get, with its changes.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Standing> {
        self.standing.subscribe()
    }

    /// Our incarnation has begun, and has read this view.
    pub(crate) fn begun(&self, incarnation: Incarnation, view: &LogView) {
        let mut known = self.known.lock();
        (known.own, known.heartbeat) = (Some(incarnation), view.heartbeat);
        known.members = Member::all(view);
        if !self.has_begun.load(Ordering::Acquire) {
            let others = view.incarnations.iter().filter(|seen| seen.incarnation != incarnation);
            known.still = others.map(|seen| (seen.incarnation, seen.beats)).collect();
        }
        self.has_begun.store(true, Ordering::Release);
        self.tell(&known);
    }

    /// Our incarnation was ended.
    pub(crate) fn ended(&self) {
        let mut known = self.known.lock();
        if let Some(own) = known.own.take() {
            known.endings.push(Instant::now());
            known.members.retain(|member| member.incarnation != own);
        }
        self.tell(&known);
    }

    /// How often our incarnation was ended lately. Earlier endings are forgotten.
    pub(crate) fn endings_within(&self, time: Duration) -> usize {
        let endings = &mut self.known.lock().endings;
        endings.retain(|at| at.elapsed() < time);
        endings.len()
    }

    /// A heartbeat has read this view. `members` are those in it that were not ended since.
    pub(crate) fn log_read(&self, members: Vec<Member>, view: &LogView) {
        let mut known = self.known.lock();
        known.members = members;
        known.heartbeat = known.heartbeat.max(view.heartbeat);
        known.facts = LogFacts { doubted: view.doubted, replication: view.replication.clone() };
        known.still.retain(|other, beats| {
            !view.incarnations.iter().any(|seen| seen.incarnation == *other && seen.beats > *beats)
        });
        self.tell(&known);
    }

    /// Our incarnation in the log, even while draining.
    pub(crate) fn own(&self) -> Option<Incarnation> {
        self.known.lock().own
    }

    /// The last durable heartbeat of our incarnation.
    pub(crate) fn heartbeat(&self) -> Option<u64> {
        self.known.lock().heartbeat
    }

    /// Returns when the shards know whether this owner of a transaction is alive.
    pub(crate) async fn look_for(&self, owner: Incarnation) {
        let is_member = self.known.lock().members.iter().any(|member| member.incarnation == owner);
        if !is_member {
            self.newcomers.look_for(owner).await;
        }
    }

    /// All live coordinators including us, even while draining.
    pub(crate) fn members(&self) -> Vec<Member> {
        self.known.lock().members.clone()
    }

    /// The state of the log at the last heartbeat.
    pub(crate) fn log_facts(&self) -> LogFacts {
        self.known.lock().facts.clone()
    }

    /// Publishes all changes at once. The caller holds the lock, so that the last state published is the latest.
    fn tell(&self, known: &LocalState) {
        let incarnation = known.own.filter(|_| !self.is_draining());
        // While we start no new transactions, applications must not find us here.
        let told = |member: &&Member| incarnation.is_some() || Some(member.incarnation) != known.own;
        let beats = |member: &&Member| !known.still.contains_key(&member.incarnation);
        let coordinators: Vec<Member> = known.members.iter().filter(told).filter(beats).cloned().collect();
        let ceiling = incarnation.and(known.heartbeat).map(heartbeats::ceiling_of);
        self.standing.send_if_modified(|standing| {
            let changed = (standing.incarnation, standing.own, standing.ceiling)
                != (incarnation, known.own, ceiling)
                || standing.coordinators != coordinators;
            standing.incarnation = incarnation;
            standing.own = known.own;
            standing.ceiling = ceiling;
            standing.coordinators = coordinators;
            changed
        });
    }

    /// A heartbeat has read the log's floor and clock. The gids of new transactions must also be greater than
    /// `start_floor`. Neither floor is ever lowered.
    pub(crate) fn floor_read(&self, log_floor: Gid, start_floor: Gid, clock: SystemTime) {
        let clock = LogClock::shows(clock);
        self.standing.send_if_modified(|standing| {
            let before = standing.told_floor();
            standing.clock = clock;
            standing.log_floor = standing.log_floor.max(log_floor);
            standing.floor = standing.floor.max(log_floor).max(start_floor);
            standing.told_floor() != before
        });
    }

    /// The range of gids that new transactions may have now.
    pub(crate) fn new_gids(&self) -> NewGids {
        let standing = self.standing.borrow();
        standing.clock.new_gids(standing.log_floor)
    }

    /// Sets whether the log can be written; `problem` is why not. Returns whether the availability has changed.
    pub(crate) fn log_availability_changed(&self, problem: Option<&str>) -> bool {
        let available = problem.is_none();
        self.outages.log_answered(problem);
        self.known.lock().problem = problem.map(Arc::from);
        self.log_available.send_if_modified(|before| std::mem::replace(before, available) != available)
    }

    pub(crate) fn is_log_available(&self) -> bool {
        *self.log_available.borrow()
    }

    /// Whether the log can be written, with changes.
    pub(crate) fn log_availability(&self) -> watch::Receiver<bool> {
        self.log_available.subscribe()
    }

    /// The error for which the log cannot be written; `None` if it can.
    pub(crate) fn log_problem(&self) -> Option<Arc<str>> {
        self.known.lock().problem.clone()
    }

    /// The progress of recovery.
    pub(crate) fn recovery(&self) -> Recovery {
        *self.recovery.borrow()
    }

    /// The progress of recovery, with changes.
    pub(crate) fn recovery_changes(&self) -> watch::Receiver<Recovery> {
        self.recovery.subscribe()
    }

    /// Sets whether recovery is behind. Keeps the time at which it first was.
    pub(crate) fn recovery_stands(&self, is_behind: bool, stuck: usize) {
        self.recovery.send_if_modified(|before| {
            let since = before.behind_since.unwrap_or_else(Instant::now);
            let now = Recovery { behind_since: is_behind.then_some(since), stuck };
            std::mem::replace(before, now) != now
        });
    }

    /// Starts no new transactions from now on.
    pub(crate) fn drain(&self) {
        self.draining.store(true, Ordering::Release);
        self.tell(&self.known.lock());
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Acquire)
    }

    /// Whether calls are served. Once this is so, it stays so to the end: even without an incarnation, running
    /// transactions must be ended and outcomes answered.
    ///
    /// # Errors
    /// [`ServiceError::Starting`]; nothing happened.
    pub(crate) fn serves(&self) -> Result<(), ServiceError> {
        if self.has_begun.load(Ordering::Acquire) || self.is_draining() {
            Ok(())
        } else {
            Err(ServiceError::Starting)
        }
    }

    /// The incarnation for new transactions, if they may be started.
    ///
    /// # Errors
    /// [`ServiceError::Starting`] or [`ServiceError::Draining`]; nothing happened.
    pub(crate) fn may_start(&self) -> Result<Incarnation, ServiceError> {
        if self.is_draining() {
            return Err(ServiceError::Draining);
        }
        self.standing.borrow().incarnation.ok_or(ServiceError::Starting)
    }
}
