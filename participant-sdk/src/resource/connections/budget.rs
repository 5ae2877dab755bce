//! One limit for the connections of one purpose to all databases of a server.
//!
//! A session cannot change its database. So a database that needs a new one closes that which was idle longest.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout_at;

use super::{Connections, Purpose, Session, Shared, close};
use crate::resource::hooks::HookError;

pub(in crate::resource) struct Budget<P: Purpose> {
    max: usize,
    /// One permit for each connection that is in use, or being made.
    seats: Arc<Semaphore>,
    /// For statements that can wait without limit, as for a standby. They leave a quarter of the seats to the others.
    long_turns: Arc<Semaphore>,
    members: Mutex<Vec<Weak<Shared<P>>>>,
}

impl<P: Purpose> Budget<P> {
    pub(in crate::resource) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self {
            max,
            seats: Arc::new(Semaphore::new(max)),
            long_turns: Arc::new(Semaphore::new(max - max / 4)),
            members: Mutex::default(),
        })
    }

    fn members(&self) -> MutexGuard<'_, Vec<Weak<Shared<P>>>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes idle connections until they fit beside those in use.
    pub(in crate::resource) async fn make_room(&self) {
        while let Some(session) = self.take_oldest(self.seats.available_permits(), Duration::ZERO) {
            close(session).await;
        }
    }

    /// Closes those that were idle for this long, except for the newest.
    pub(in crate::resource) async fn trim(&self, kept: usize, idle_for: Duration) {
        while let Some(session) = self.take_oldest(kept, idle_for) {
            close(session).await;
        }
    }

    fn take_oldest(&self, kept: usize, idle_for: Duration) -> Option<Session<P>> {
        let members = self.members();
        let mut idle = Vec::new();
        for member in members.iter().filter_map(Weak::upgrade) {
            idle.extend(member.lock().all.iter().map(|one| (one.since, Arc::clone(&member))));
        }
        let (since, oldest) = idle.iter().min_by_key(|(since, _)| *since)?;
        if idle.len() <= kept || since.elapsed() < idle_for {
            return None;
        }
        let all = &mut oldest.lock().all;
        (!all.is_empty()).then(|| all.remove(0).session)
    }
}

impl<P: Purpose> Connections<P> {
    pub(super) fn budget(&self) -> Option<Arc<Budget<P>>> {
        self.shared.budget.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Makes them count against this budget, and no longer against another.
    pub(in crate::resource) fn count_against(&self, budget: &Arc<Budget<P>>) {
        let own = Arc::downgrade(&self.shared);
        let mut current = self.shared.budget.lock().unwrap_or_else(PoisonError::into_inner);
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
    pub(in crate::resource) async fn long_turn(&self) -> Option<OwnedSemaphorePermit> {
        let turns = Arc::clone(&self.budget()?.long_turns);
        turns.acquire_owned().await.ok()
    }

    /// If a login takes long, the server may be full. A database without any session then gets the place of
    /// an idle one of another.
    pub(super) fn make_room_at_server(&self) {
        let has_none = Arc::strong_count(&self.shared.sessions) == 1;
        let oldest =
            self.budget().filter(|_| has_none).and_then(|budget| budget.take_oldest(0, Duration::ZERO));
        if let Some(session) = oldest {
            tokio::spawn(close(session));
        }
    }

    pub(in crate::resource) fn has_idle(&self) -> bool {
        !self.shared.lock().all.is_empty()
    }

    pub(in crate::resource) async fn close_idle(&self) {
        let all = std::mem::take(&mut self.shared.lock().all);
        for idle in all {
            close(idle.session).await;
        }
    }
}
