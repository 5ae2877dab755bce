//! Limits how many branches of statements are prepared at once, so that they fit into `max_prepared_transactions`.
//!
//! Other branches are limited by the service's pool. These need no connection before their vote, so they wait here.
//!
//! * A branch has a *turn* from its vote until it has ended.
//! * Other resources and processes use the same server. So the limit begins below the server's, grows slowly while
//!   branches wait, and is halved when the server is full.
//! * A transaction may have a turn at one resource and wait at another, whose turns are held in the same way. So the
//!   oldest transaction comes first everywhere. If no branch gets a turn for a while, the oldest gets one beyond the limit.
//!   It can then end, which frees a turn at the other resource.

use std::collections::BTreeMap;
use std::time::Instant;

use foldhash::HashMap;
use pactum_core::id::PreparedName;
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_timers::sdk::SLOTS_STANDSTILL;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::participant::resource::BranchContext;
use crate::sql::lock_waits::{Named, SessionName};

/// The turns of one resource.
#[derive(Debug, Default)]
pub(crate) struct PreparedSlots(Mutex<SlotsState>);

#[derive(Debug, Default)]
struct SlotsState {
    /// The server's `max_prepared_transactions`. Nothing is limited until it is known.
    room: Option<usize>,
    limit: usize,
    /// How many turns have ended while branches waited, since the limit has changed.
    ended: usize,
    /// With their deadlines. Another process may end a branch, so a turn is not counted after that.
    taken: HashMap<Named, Instant>,
    waiting: BTreeMap<Named, (Instant, oneshot::Sender<()>)>,
    /// When the last turn was given.
    moved: Option<Instant>,
}

impl PreparedSlots {
    /// Notes the server's `max_prepared_transactions`.
    pub(crate) fn set_room(&self, room: usize) {
        let mut state = self.lock();
        if state.room.replace(room) != Some(room) {
            // Two resources on one server leave room for turns beyond the limit.
            state.limit = (room * 2 / 5).max(1);
        }
    }

    /// Waits for the branch's turn.
    ///
    /// # Errors
    /// Its deadline has passed.
    pub(crate) async fn take(&self, branch: &BranchContext) -> Result<SlotPermit<'_>, AbortReason> {
        let key = SessionName::new(&branch.name).0;
        let turn = SlotPermit { turns: self, key: Some(key) };
        let Some(mut called) = self.lock().ask(key, branch.deadline) else { return Ok(turn) };
        while timeout(SLOTS_STANDSTILL.get(), &mut called).await.is_err() {
            if Instant::now() >= branch.deadline {
                let message = "the branch waited in vain for room among the prepared transactions: raise \
                               max_prepared_transactions, on the standbys first, each with a restart";
                return Err(AbortReason::new(AbortKind::Deadline, message));
            }
            self.lock().relieve();
        }
        Ok(turn)
    }

    /// Call this when a branch is no longer prepared.
    pub(crate) fn ended(&self, name: &PreparedName) {
        self.lock().leave(&SessionName::new(name).0);
    }

    /// Call this when the server had no room for a branch.
    pub(crate) fn crowded(&self) {
        let mut state = self.lock();
        state.limit = state.limit.min(state.taken.len() / 2).max(1);
        state.ended = 0;
    }

    fn lock(&self) -> MutexGuard<'_, SlotsState> {
        self.0.lock()
    }
}

impl SlotsState {
    /// Takes a turn, or returns what to wait for.
    fn ask(&mut self, key: Named, deadline: Instant) -> Option<oneshot::Receiver<()>> {
        self.room?;
        if self.waiting.is_empty() && self.taken.len() < self.limit {
            self.give(key, deadline);
            return None;
        }
        let (call, called) = oneshot::channel();
        self.waiting.insert(key, (deadline, call));
        Some(called)
    }

    fn give(&mut self, key: Named, deadline: Instant) {
        self.taken.insert(key, deadline);
        self.moved = Some(Instant::now());
    }

    fn leave(&mut self, key: &Named) {
        self.waiting.remove(key);
        if self.taken.remove(key).is_some() && !self.waiting.is_empty() {
            self.ended += 1;
            // A tenth stays free for other branches.
            if self.ended >= self.limit && self.limit < self.room.unwrap_or_default() * 9 / 10 {
                (self.limit, self.ended) = (self.limit + 1, 0);
            }
            self.fill();
        }
    }

    /// Frees the turns whose deadline has passed, and ends a standstill.
    fn relieve(&mut self) {
        let now = Instant::now();
        self.taken.retain(|_, deadline| now < *deadline);
        self.fill();
        if self.moved.is_none_or(|moved| now.saturating_duration_since(moved) >= SLOTS_STANDSTILL.get()) {
            self.call_oldest();
        }
    }

    fn fill(&mut self) {
        while self.taken.len() < self.limit && !self.waiting.is_empty() {
            self.call_oldest();
        }
    }

    fn call_oldest(&mut self) {
        if let Some((key, (deadline, call))) = self.waiting.pop_first()
            && call.send(()).is_ok()
        {
            self.give(key, deadline);
        }
    }
}

/// A branch's turn, or its place in the queue. It ends when this is dropped.
pub(crate) struct SlotPermit<'a> {
    turns: &'a PreparedSlots,
    key: Option<Named>,
}

impl SlotPermit<'_> {
    /// The branch is prepared, and keeps its turn until it has [ended](PreparedSlots::ended).
    pub(crate) fn keep(mut self) {
        self.key = None;
    }
}

impl Drop for SlotPermit<'_> {
    fn drop(&mut self) {
        if let Some(key) = &self.key {
            self.turns.lock().leave(key);
        }
    }
}
