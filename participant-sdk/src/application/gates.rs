//! Limits how many closures run at once, for as long as one deadlock follows another.
//!
//! The more transactions wait for the same rows, the more of them are in a circle, until hardly any commits. Those that wait
//! here hold no lock and no connection.
//!
//! * Each closure in the program's text has its own gate, so that others are not held up.
//! * There is no limit until many deadlocks follow each other closely. Each further one cuts it, and runs without one raise it.
//! * New calls may need other rows. So the limit goes away as soon as no closure runs, and doubles in each moment without
//!   a deadlock. It must not go away while a queue moves: that calm comes from the limit, and the queue would collide again.
//! * The oldest closure comes first, so a repeated run does not queue again.
//! * A gate never blocks. Running closures may be slow, or wait for one that is still here. So the limit rises whenever none
//!   has ended for a while.
//!
//! A short lock timeout would help too, but it breaks programs that rightly wait.

use std::any::type_name;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// Deadlocks are frequent if fewer runs than this end between two of them.
const RUNS_BETWEEN_MAX: usize = 100;

/// So many frequent deadlocks set a limit.
const SERIES_MIN: usize = 8;

/// After this many runs without a deadlock the limit grows by an eighth. It settles where a few runs in a hundred are lost.
const RUNS_PER_GROWTH: usize = 24;

/// Runs that were let in before a cut go on losing. They say nothing about the new limit, and cut it no further than this.
const LIMIT_AFTER_BURST: usize = 4;

/// After this time without a deadlock the limit doubles, or goes away if no queue moves.
const CALM: Duration = Duration::from_millis(500);

/// If no run ends for this long, more are let in.
const STANDSTILL_MAX: Duration = Duration::from_millis(250);

/// A closure in the program's text. Those of one function have the same name, but mostly futures of different sizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Site(&'static str, usize);

impl Site {
    /// Of the closure `F`, which returns `W`.
    pub(super) fn of<F, W>() -> Self {
        Self(type_name::<F>(), size_of::<W>())
    }
}

/// The gates of one application. A program has a fixed number of sites.
#[derive(Debug, Default)]
pub(super) struct Gates(Mutex<HashMap<Site, Arc<Gate>>>);

#[derive(Debug, Default)]
struct Gate(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    tickets: u64,
    running: usize,
    limit: Option<usize>,
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
    last_deadlock: Option<Instant>,
    /// The runs that have ended since then.
    calm_runs: usize,
    /// How often the limit has doubled since then.
    doublings: u32,
    /// How many deadlocks have followed each other closely.
    series: usize,
    /// Since when closures wait and nothing has moved.
    still_since: Option<Instant>,
    /// How many were let in at the standstill, since the last run has ended.
    relieved: usize,
}

/// A closure's rank at its gate, for all of its runs.
#[derive(Clone, Debug)]
pub(super) struct Ticket {
    site: Site,
    gate: Arc<Gate>,
    number: u64,
}

/// A run that is let in, or its place in the queue. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct Place(Ticket);

/// No panic is possible while one of the locks is held.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Gates {
    pub(super) fn ticket(&self, site: Site) -> Ticket {
        let gate = Arc::clone(lock(&self.0).entry(site).or_default());
        let number = {
            let mut state = lock(&gate.0);
            state.tickets += 1;
            state.tickets
        };
        Ticket { site, gate, number }
    }

    pub(super) fn waiting(&self) -> usize {
        lock(&self.0).values().map(|gate| lock(&gate.0).waiting.len()).sum()
    }
}

impl Ticket {
    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.gate.0)
    }

    /// Lets a run in, unless it would have to wait.
    pub(super) fn try_enter(&self) -> Option<Place> {
        let mut state = self.state();
        state.relax();
        if !state.has_room() {
            return None;
        }
        state.running += 1;
        Some(Place(self.clone()))
    }

    /// Waits until the run is let in, but not much longer than `patience`.
    pub(super) async fn enter(&self, patience: Duration) -> Place {
        if let Some(place) = self.try_enter() {
            return place;
        }
        let ((call, mut called), began) = (oneshot::channel(), Instant::now());
        {
            let mut state = self.state();
            state.still_since.get_or_insert(began);
            state.waiting.insert(self.number, call);
            state.fill();
        }
        let place = Place(self.clone());
        while timeout(STANDSTILL_MAX.min(patience), &mut called).await.is_err() {
            let mut state = self.state();
            if began.elapsed() >= patience {
                state.call(self.number);
            }
            state.relax();
            state.relieve();
        }
        place
    }
}

impl Place {
    /// Notes how the run has ended.
    pub(super) fn leave(self, was_deadlock: bool) {
        let mut state = self.0.state();
        let was_open = state.limit.is_none();
        if was_deadlock {
            let is_frequent = !state.is_calm() && state.calm_runs < RUNS_BETWEEN_MAX;
            state.series = if is_frequent { state.series.saturating_add(1) } else { 1 };
            if is_frequent && (state.series >= SERIES_MIN || !was_open) {
                let used = state.limit.unwrap_or(usize::MAX).min(state.running);
                let least = if state.running > used { used.min(LIMIT_AFTER_BURST) } else { 1 };
                state.limit = Some((used * 3 / 4).max(least));
            }
            (state.last_deadlock, state.calm_runs, state.doublings) = (Some(Instant::now()), 0, 0);
        } else {
            state.calm_runs = state.calm_runs.saturating_add(1);
            if state.calm_runs.is_multiple_of(RUNS_PER_GROWTH) {
                state.limit = state.limit.and_then(|limit| limit.checked_add((limit / 8).max(1)));
            }
        }
        if was_open && state.limit.is_some() {
            drop(state);
            tracing::warn!(
                closure = self.0.site.0,
                "a closure often ends in deadlocks, so its calls wait for each other: use the databases in the \
                 same order everywhere"
            );
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut state = self.0.state();
        if state.waiting.remove(&self.0.number).is_none() {
            state.running -= 1;
            state.relieved = 0;
            state.still_since = (!state.waiting.is_empty()).then(Instant::now);
            state.fill();
        }
    }
}

impl State {
    fn is_calm(&self) -> bool {
        self.last_deadlock.is_none_or(|last| last.elapsed() >= CALM)
    }

    fn stands_still(&self) -> bool {
        self.still_since.is_some_and(|since| since.elapsed() >= STANDSTILL_MAX)
    }

    fn relax(&mut self) {
        let Some(limit) = self.limit else { return };
        let has_moving_queue = !self.waiting.is_empty() && !self.stands_still();
        if self.running == 0 || (self.is_calm() && !has_moving_queue) {
            (self.limit, self.series) = (None, 0);
        } else if self.last_deadlock.is_some_and(|last| last.elapsed() >= CALM * (self.doublings + 1)) {
            (self.limit, self.doublings) = (limit.checked_mul(2), self.doublings + 1);
        }
        self.fill();
    }

    fn has_room(&self) -> bool {
        self.limit.is_none_or(|limit| self.running < limit)
    }

    fn fill(&mut self) {
        while self.has_room()
            && let Some(&oldest) = self.waiting.keys().next()
        {
            self.call(oldest);
        }
    }

    fn call(&mut self, number: u64) {
        if let Some(call) = self.waiting.remove(&number) {
            self.running += 1;
            // If it has gone, its place is dropped next.
            call.send(()).ok();
        }
    }

    /// Ends a standstill. While it lasts, twice as many are let in each time.
    fn relieve(&mut self) {
        if self.stands_still() {
            let more = (self.relieved + 1).min(self.waiting.len());
            self.limit = self.limit.map(|limit| limit.max(self.running + more));
            (self.relieved, self.still_since) = (self.relieved + more, Some(Instant::now()));
            self.fill();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use futures::future::join_all;

    use super::*;

    const SITE: Site = Site("transfer", 0);
    const LONG: Duration = Duration::from_hours(1);

    /// How many runs are let in at once, up to 100.
    fn room(gates: &Gates, site: Site) -> usize {
        (0..100).map_while(|_| gates.ticket(site).try_enter()).collect::<Vec<_>>().len()
    }

    /// So many runs are lost to deadlocks, beside others that go on.
    fn after_deadlocks(others: usize, lost: usize) -> (Gates, Vec<Place>) {
        let gates = Gates::default();
        let mut places: Vec<Place> =
            (0..others + lost).map(|_| gates.ticket(SITE).try_enter().unwrap()).collect();
        places.drain(..lost).for_each(|place| place.leave(true));
        (gates, places)
    }

    fn commit(gates: &Gates, runs: usize) {
        (0..runs).for_each(|_| gates.ticket(SITE).try_enter().unwrap().leave(false));
    }

    #[tokio::test(start_paused = true)]
    async fn only_frequent_deadlocks_set_a_limit_and_only_for_their_site() {
        let (rare, _running) = after_deadlocks(9, SERIES_MIN - 1);
        commit(&rare, RUNS_BETWEEN_MAX);
        rare.ticket(SITE).try_enter().unwrap().leave(true);
        assert_eq!(room(&rare, SITE), 100);
        let (gates, mut running) = after_deadlocks(7, SERIES_MIN);
        running.truncate(2);
        assert_eq!((room(&gates, SITE), room(&gates, Site("other", 0))), (4, 100));
        commit(&gates, RUNS_PER_GROWTH);
        assert_eq!(room(&gates, SITE), 5);
        tokio::time::sleep(CALM).await;
        assert_eq!(room(&gates, SITE), 100);
        assert_eq!(room(&after_deadlocks(0, 50).0, SITE), 100, "they are over");
    }

    #[tokio::test(start_paused = true)]
    async fn only_deadlocks_within_the_limit_cut_it_to_the_least() {
        let (gates, _running) = after_deadlocks(1, 60);
        assert_eq!(room(&gates, SITE), 0);
        let (gates, mut running) = after_deadlocks(20, 40);
        running.truncate(1);
        assert_eq!(room(&gates, SITE), LIMIT_AFTER_BURST - 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_queue_that_moves_is_let_in_step_by_step() {
        let (gates, mut running) = after_deadlocks(20, 40);
        running.truncate(1);
        let call = async |_| {
            let _place = gates.ticket(SITE).enter(LONG).await;
            tokio::time::sleep(CALM / 5).await;
        };
        let mut calls = Box::pin(join_all((0..100).map(call)));
        for doublings in 1..=2 {
            timeout(CALM + CALM / 10, &mut calls).await.unwrap_err();
            assert_eq!(gates.ticket(SITE).state().running, LIMIT_AFTER_BURST << doublings);
        }
        timeout(CALM, calls).await.unwrap();
        assert_eq!(room(&gates, SITE), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn the_oldest_comes_first_and_a_cancelled_one_leaves_nothing() {
        let (gates, running) = after_deadlocks(1, SERIES_MIN);
        let [repeated, cancelled, new] = [(); 3].map(|()| gates.ticket(SITE));
        let mut waiting = [&new, &cancelled, &repeated].map(|ticket| ticket.enter(LONG).boxed());
        assert!(waiting.iter_mut().all(|waiting| waiting.now_or_never().is_none()));
        let [mut new, cancelled, repeated] = waiting;
        drop(running);
        assert!((&mut new).now_or_never().is_none());
        drop(repeated.now_or_never().unwrap());
        // It was called, and has not noticed.
        drop(cancelled);
        drop(new.now_or_never().unwrap());
        assert_eq!(room(&gates, SITE), 100, "none runs");
    }

    #[tokio::test(start_paused = true)]
    async fn closures_that_wait_for_each_other_are_all_let_in() {
        let (gates, _running) = after_deadlocks(1, SERIES_MIN);
        let _relieved = gates.ticket(SITE).enter(LONG).await;
        assert_eq!(room(&gates, SITE), 0, "a standstill ends while the limit holds");
        let tickets: Vec<Ticket> = (0..100).map(|_| gates.ticket(SITE)).collect();
        let all = join_all(tickets.iter().map(|ticket| ticket.enter(LONG)));
        timeout(CALM + STANDSTILL_MAX, all).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_waits_much_longer_than_its_patience() {
        let (gates, _running) = after_deadlocks(1, SERIES_MIN);
        timeout(STANDSTILL_MAX / 2, gates.ticket(SITE).enter(STANDSTILL_MAX / 4)).await.unwrap();
    }
}
