//! One limit for the connections of one purpose to all databases of a server.
//!
//! A session cannot change its database. So a database that needs a new one closes that which was idle longest.
//! The last one of a database with branches is spared, since a client could take its place at the server.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use pactum_timers::sdk::ACQUIRE_TIME_MAX;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{timeout, timeout_at};

use super::{Connections, ConnectionsState, OwnSession, SessionSetup, close};
use crate::participant::hook_error::HookError;

/// How much a database needs its last session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    None,
    /// It has branches. Up to a budget's share of such sessions are kept beside that share.
    Branches,
    /// It also has a limit of connections, so closing the session of another database would not make room for a new one.
    Irreplaceable,
}

pub(crate) struct Budget<P: SessionSetup> {
    max: usize,
    /// Idle connections are closed to stay within this number. It is below `max` at a small server.
    share: AtomicUsize,
    /// One permit for each connection that is in use, or being made.
    seats: Arc<Semaphore>,
    /// For statements that can wait without limit, as for a standby. They leave a quarter of the seats to the others.
    long_turns: Arc<Semaphore>,
    members: Mutex<Vec<Weak<ConnectionsState<P>>>>,
    /// Has a receiver for each database that has no session and is making one.
    first_logins: watch::Sender<()>,
    /// When the server has last refused a client for lack of room.
    was_full: Mutex<Option<Instant>>,
}

impl<P: SessionSetup> Budget<P> {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self {
            max,
            share: AtomicUsize::new(max),
            seats: Arc::new(Semaphore::new(max)),
            long_turns: Arc::new(Semaphore::new(max - max / 4)),
            members: Mutex::default(),
            first_logins: watch::Sender::default(),
            was_full: Mutex::default(),
        })
    }

    fn members(&self) -> MutexGuard<'_, Vec<Weak<ConnectionsState<P>>>> {
        self.members.lock()
    }

    /// Reduces its share for a server that allows fewer connections than PostgreSQL's default of 100.
    pub(crate) fn fit(&self, max_connections: usize) {
        self.share.store((self.max * max_connections.min(100)).div_ceil(100), Ordering::Relaxed);
    }

    pub(crate) fn note_full(&self) {
        *self.was_full.lock() = Some(Instant::now());
    }

    /// At a full server, waits while a database is making its first session. A new client would take the place that was freed
    /// for it, and might then wait for the locks of a branch that nobody can end.
    pub(crate) async fn give_way(&self) {
        let was_full = *self.was_full.lock();
        if was_full.is_some_and(|at| at.elapsed() < 2 * ACQUIRE_TIME_MAX.get()) {
            timeout(ACQUIRE_TIME_MAX.get(), self.first_logins.closed()).await.ok();
        }
    }

    fn share(&self) -> usize {
        self.share.load(Ordering::Relaxed)
    }

    /// Closes idle connections until they fit beside those in use.
    pub(crate) async fn make_room(&self) {
        let in_use = self.max - self.seats.available_permits();
        self.trim(self.share().saturating_sub(in_use), Duration::ZERO).await;
    }

    /// Closes those that were idle for this long, except for the newest.
    pub(crate) async fn trim(&self, kept: usize, idle_for: Duration) {
        for (need, kept) in [(Need::None, kept), (Need::Branches, self.share())] {
            while let Some(session) = self.take_oldest(need, kept, idle_for) {
                close(session).await;
            }
        }
    }

    /// Looks only at the sessions with this need.
    fn take_oldest(&self, need: Need, kept: usize, idle_for: Duration) -> Option<OwnSession<P>> {
        let members = self.members();
        let mut idle = Vec::new();
        for member in members.iter().filter_map(Weak::upgrade) {
            let mut times: Vec<_> = member.lock().all.iter().map(|one| one.since).collect();
            let newest = times.pop().filter(|_| member.need() == need);
            let older = times.into_iter().filter(|_| need == Need::None);
            idle.extend(older.chain(newest).map(|since| (since, Arc::clone(&member))));
        }
        let (since, oldest) = idle.iter().min_by_key(|(since, _)| *since)?;
        if idle.len() <= kept || since.elapsed() < idle_for {
            return None;
        }
        let all = &mut oldest.lock().all;
        (!all.is_empty()).then(|| all.remove(0).session)
    }
}

impl<P: SessionSetup> ConnectionsState<P> {
    fn need(&self) -> Need {
        self.need.get().map_or(Need::None, |need| need())
    }

    pub(super) fn count(&self) -> usize {
        Arc::strong_count(&self.sessions) - 1
    }
}

impl<P: SessionSetup> Connections<P> {
    pub(super) fn budget(&self) -> Option<Arc<Budget<P>>> {
        self.shared.budget.lock().clone()
    }

    /// Makes them count against this budget, and no longer against another.
    pub(crate) fn count_against(&self, budget: &Arc<Budget<P>>) {
        let own = Arc::downgrade(&self.shared);
        let mut current = self.shared.budget.lock();
        if let Some(former) = current.replace(Arc::clone(budget)) {
            former.members().retain(|member| !member.ptr_eq(&own));
        }
        let mut members = budget.members();
        members.retain(|member| member.strong_count() > 0);
        members.push(own);
    }

    pub(super) async fn seat(&self, deadline: Instant) -> Result<Option<OwnedSemaphorePermit>, HookError> {
        let Some(budget) = self.budget() else { return Ok(None) };
        match timeout_at(deadline.into(), Arc::clone(&budget.seats).acquire_owned()).await {
            Ok(seat) => Ok(seat.ok()),
            Err(_elapsed) => Err(HookError::new(format!(
                "no connection to the database: all {} that the databases of its server share are in use",
                budget.max
            ))),
        }
    }

    /// Waits for the right to send a statement that has no time limit.
    pub(crate) async fn long_turn(&self) -> Option<OwnedSemaphorePermit> {
        let turns = Arc::clone(&self.budget()?.long_turns);
        turns.acquire_owned().await.ok()
    }

    /// If a login takes long, the server may be full. A database without any session then gets the place of
    /// an idle one of another.
    pub(super) fn make_room_at_server(&self) {
        let Some(budget) = self.budget().filter(|_| self.shared.count() == 0) else { return };
        let own = self.shared.need();
        let mut needs = [Need::None, Need::Branches].into_iter().filter(|need| *need <= own);
        let oldest = needs.find_map(|need| budget.take_oldest(need, 0, Duration::ZERO));
        if let Some(session) = oldest {
            tokio::spawn(close(session));
        }
    }

    /// Keep the result while a session is being made. See [`Budget::give_way`].
    pub(super) fn note_login(&self) -> Option<watch::Receiver<()>> {
        self.budget().filter(|_| self.shared.count() == 0).map(|budget| budget.first_logins.subscribe())
    }

    pub(crate) fn set_need(&self, need: impl Fn() -> Need + Send + Sync + 'static) {
        self.shared.need.get_or_init(|| Box::new(need));
    }

    /// Whether a session is in use, or was within this time.
    pub(crate) fn was_used_within(&self, time: Duration) -> bool {
        self.shared.count() > 0 && self.shared.lock().all.last().is_none_or(|one| one.since.elapsed() < time)
    }

    pub(crate) fn has_idle(&self) -> bool {
        !self.shared.lock().all.is_empty()
    }

    pub(crate) async fn close_idle(&self) {
        let all = std::mem::take(&mut self.shared.lock().all);
        for idle in all {
            close(idle.session).await;
        }
    }
}
