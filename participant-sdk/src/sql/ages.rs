//! The branches that have a session of the database or wait for one, and since when.
//!
//! This tells when to ask the database for lock waits, so that transactions which do not wait cost no query. It also shows
//! the waits that no database knows of: those for a connection of the service's pool.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use pactum_core::deadlock::LockWait;
use pactum_core::id::PreparedName;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::full_pool::FullPool;
use super::lock_waits::{Named, SessionName};
use crate::snapshot::precedence::Precedence;

/// A branch may be stuck if it has been open since the last look, or for this long.
const PERIOD_MAX: Duration = Duration::from_millis(250);

/// While other branches end, a younger one is probably not stuck.
const AGE_MIN_IN_FLOW: Duration = Duration::from_millis(50);

/// The branches of the resources that use one pool.
#[derive(Debug, Default)]
pub(crate) struct Ages(Mutex<AgesState>);

#[derive(Debug, Default)]
struct AgesState {
    /// By a number that grows.
    branches: BTreeMap<u64, AgeEntry>,
    next: u64,
    looked: Option<Instant>,
    /// Whether a branch has given up its session since then.
    has_moved: bool,
    /// Tells this pool from those of other resources and processes. Drawn at its first report.
    pool: Option<u64>,
    /// Whether the pool was full at the last look, and no holder was aborted since.
    is_full: bool,
    /// That of the last snapshot which has asked for it.
    precedence: Option<Precedence>,
}

#[derive(Debug)]
struct AgeEntry {
    name: Named,
    since: Instant,
    session: SessionUse,
    is_aborted: bool,
}

#[derive(Debug)]
enum SessionUse {
    /// It waits for a connection of the service's pool. See [`Age::signal`].
    Awaited(Option<oneshot::Sender<()>>),
    OfPool,
    Other,
}

/// A branch has a session or waits for one, until this is dropped.
#[derive(Debug)]
pub(crate) struct Age {
    ages: Arc<Ages>,
    number: u64,
}

/// What is known here when a branch may be stuck.
#[derive(Debug)]
pub(crate) struct AgesView {
    /// Younger waits probably end soon.
    pub(crate) wait_min: Duration,
    /// The branches that have a session, oldest first.
    #[cfg_attr(not(feature = "mysql"), allow(dead_code, reason = "PostgreSQL names its sessions itself"))]
    pub(crate) open: Vec<Named>,
    aborted: Vec<Named>,
    pub(crate) pool: Option<FullPool>,
}

impl Ages {
    /// Resources that share a pool share this too. Otherwise none of them would see that branches hold all connections.
    pub(crate) fn of_pool(address: Option<usize>) -> Arc<Self> {
        static POOLS: Mutex<BTreeMap<usize, Weak<Ages>>> = Mutex::new(BTreeMap::new());
        let Some(address) = address else { return Arc::default() };
        let mut pools = POOLS.lock();
        pools.retain(|_, ages| ages.strong_count() > 0);

        let ages = pools.get(&address).and_then(Weak::upgrade).unwrap_or_default();
        pools.insert(address, Arc::downgrade(&ages));
        ages
    }

    /// A local transaction begins.
    pub(crate) fn begin(self: &Arc<Self>, name: &PreparedName) -> Age {
        self.add(name, SessionUse::Other)
    }

    /// The local transaction that has just begun has a connection of the service's pool.
    pub(crate) fn is_of_pool(&self, name: &PreparedName) {
        let name = SessionName::new(name).0;
        if let Some(entry) = self.lock().branches.values_mut().rev().find(|entry| entry.name == name) {
            entry.session = SessionUse::OfPool;
        }
    }

    /// A branch begins to wait for the service's pool.
    pub(crate) fn wait(self: &Arc<Self>, name: &PreparedName) -> Age {
        self.add(name, SessionUse::Awaited(None))
    }

    pub(crate) fn grant(&self, precedence: &Precedence) {
        self.lock().precedence = Some(precedence.clone());
    }

    /// The snapshot that should get a connection of the pool before a new transaction with this deadline.
    pub(crate) fn precedence(&self, deadline: Instant) -> Option<Precedence> {
        self.lock().precedence.as_ref().filter(|precedence| precedence.holds_back(deadline)).cloned()
    }

    /// The branch is not needed any more. Ends its wait for the pool.
    pub(crate) fn abort(&self, name: &PreparedName) {
        let (name, mut state, mut is_holder) = (SessionName::new(name).0, self.lock(), false);
        for entry in state.branches.values_mut().filter(|entry| entry.name == name) {
            entry.is_aborted = true;
            is_holder |= matches!(entry.session, SessionUse::OfPool);
            drop(entry.signal());
        }
        if is_holder && std::mem::take(&mut state.is_full) {
            for signal in state.branches.values_mut().filter_map(AgeEntry::signal) {
                signal.send(()).ok();
            }
        }
    }

    /// `None` if no branch can be stuck. The service's pool has this many connections at most.
    pub(crate) fn look(&self, connections_max: u32) -> Option<AgesView> {
        self.lock().look(connections_max as usize, Instant::now())
    }

    fn add(self: &Arc<Self>, name: &PreparedName, session: SessionUse) -> Age {
        let entry =
            AgeEntry { name: SessionName::new(name).0, since: Instant::now(), session, is_aborted: false };
        let mut state = self.lock();
        let number = state.next;
        state.next += 1;
        state.branches.insert(number, entry);
        Age { ages: Arc::clone(self), number }
    }

    fn lock(&self) -> MutexGuard<'_, AgesState> {
        self.0.lock()
    }
}

impl AgeEntry {
    fn signal(&mut self) -> Option<oneshot::Sender<()>> {
        if let SessionUse::Awaited(signal) = &mut self.session { signal.take() } else { None }
    }

    fn has_session(&self) -> bool {
        !matches!(self.session, SessionUse::Awaited(_))
    }
}

impl AgesState {
    fn look(&mut self, connections_max: usize, now: Instant) -> Option<AgesView> {
        let passed = |since: Instant| now.saturating_duration_since(since);
        let period = self.looked.replace(now).map_or(PERIOD_MAX, passed).min(PERIOD_MAX);
        let age_min = if std::mem::take(&mut self.has_moved) { period.max(AGE_MIN_IN_FLOW) } else { period };
        self.is_full = false;
        if passed(self.branches.values().find(|entry| entry.has_session())?.since) < age_min {
            return None;
        }
        let pool = self.full_pool(connections_max, |entry| passed(entry.since) >= period);
        self.is_full = pool.is_some();
        let open = || self.branches.values().filter(|entry| entry.has_session());
        Some(AgesView {
            wait_min: AGE_MIN_IN_FLOW.min(period / 2),
            open: open().map(|entry| entry.name).collect(),
            aborted: open().filter(|entry| entry.is_aborted).map(|entry| entry.name).collect(),
            pool,
        })
    }

    /// `None` unless branches wait, and old branches hold all connections. Any other user may give one back.
    fn full_pool(&mut self, connections_max: usize, is_old: impl Fn(&AgeEntry) -> bool) -> Option<FullPool> {
        let holders =
            || self.branches.iter().filter(|(_, entry)| matches!(entry.session, SessionUse::OfPool));
        if holders().count() < connections_max || !holders().all(|(_, entry)| is_old(entry)) {
            return None;
        }
        // A new holder has a greater number than the one that it replaces, so the sum changes.
        let own = *self.pool.get_or_insert_with(rand::random);
        let number = holders().fold(own, |sum, (number, _)| sum.wrapping_add(*number));
        let waiters = self.branches.values().filter(|entry| !entry.has_session());
        let mut waiters: Vec<Named> = waiters.map(|entry| entry.name).collect();
        waiters.sort_unstable();
        let holders = holders().map(|(_, entry)| entry.name.0).collect();
        (!waiters.is_empty()).then_some(FullPool { number, holders, waiters })
    }
}

impl AgesView {
    /// The aborted branches that still wait for a lock. A cancellation misses a branch that is between two waits.
    pub(crate) fn to_cancel(&self, waits: &[LockWait]) -> Vec<Named> {
        let is_waiting = |name: &Named| waits.iter().any(|wait| (wait.gid, wait.branch) == *name);
        self.aborted.iter().copied().filter(is_waiting).collect()
    }
}

impl Age {
    /// For a branch that waits for the pool: gets an error if it is aborted, and a value if a holder of the full
    /// pool is.
    pub(crate) fn signal(&self) -> oneshot::Receiver<()> {
        let (signal, signalled) = oneshot::channel();
        if let Some(entry) = self.ages.lock().branches.get_mut(&self.number).filter(|entry| !entry.is_aborted)
        {
            entry.session = SessionUse::Awaited(Some(signal));
        }
        signalled
    }
}

impl Drop for Age {
    fn drop(&mut self) {
        let mut state = self.ages.lock();
        let entry = state.branches.remove(&self.number);
        state.has_moved |= entry.is_some_and(|entry| entry.has_session());
    }
}

#[cfg(test)]
mod tests {
    use pactum_core::id::Cluster;

    use super::*;
    use crate::testing::branch_context;

    fn name() -> PreparedName {
        branch_context(&Cluster::new("test").unwrap(), Duration::ZERO).name
    }

    /// Looks as if this much time had passed, with a pool of two.
    fn look_after(ages: &Ages, millis: u64) -> Option<AgesView> {
        let (mut state, passed) = (ages.lock(), Duration::from_millis(millis));
        let before = *state.looked.get_or_insert_with(Instant::now);
        state.branches.values_mut().for_each(|entry| entry.since = entry.since.min(before));
        state.look(2, before + passed)
    }

    #[test]
    fn only_a_branch_that_may_be_stuck_costs_a_query() {
        let ages = Arc::new(Ages::default());
        drop(ages.begin(&name()));
        let _waiting = ages.wait(&name());
        assert!(look_after(&ages, 500).is_none());
        let ages = Arc::new(Ages::default());
        assert!(look_after(&ages, 0).is_none());
        let _open = ages.begin(&name());
        assert!(look_after(&ages, 5).is_some(), "nothing moves");
        drop(ages.begin(&name()));
        assert!(look_after(&ages, 5).is_none(), "others end");
        drop(ages.begin(&name()));
        assert!(look_after(&ages, 45).is_some(), "it is old");
    }

    fn hold(ages: &Arc<Ages>, name: &PreparedName) -> Age {
        let age = ages.begin(name);
        ages.is_of_pool(name);
        age
    }

    #[test]
    fn a_wait_for_the_pool_is_reported_only_if_branches_hold_all_of_it() {
        let ages = Arc::new(Ages::default());
        let pool = || look_after(&ages, 500).unwrap().pool;
        let (first, _other, _waiting) = (hold(&ages, &name()), ages.begin(&name()), ages.wait(&name()));
        assert_eq!(pool(), None);
        let _second = hold(&ages, &name());
        let full = pool().unwrap();
        assert_eq!((full.holders.len(), full.waiters.len()), (2, 1));
        assert_eq!(pool().unwrap(), full);
        drop(first);
        let _third = hold(&ages, &name());
        assert_ne!(pool().unwrap().number, full.number);
    }

    #[test]
    fn an_abort_ends_its_own_wait_and_that_of_a_holder_is_told_to_the_others() {
        use oneshot::error::TryRecvError::{Closed, Empty};
        let (ages, holder, waiters) = (Arc::new(Ages::default()), name(), [name(), name()]);
        let _held = (hold(&ages, &holder), hold(&ages, &name()));
        let waiting = waiters.each_ref().map(|name| ages.wait(name));
        let [mut aborted, mut other] = waiting.each_ref().map(Age::signal);
        ages.abort(&holder);
        assert_eq!(other.try_recv(), Err(Empty), "the pool is not known to be full");
        look_after(&ages, 500).unwrap();
        ages.abort(&waiters[0]);
        assert_eq!((aborted.try_recv(), other.try_recv()), (Err(Closed), Err(Empty)));
        assert_eq!(waiting[0].signal().try_recv(), Err(Closed));
        ages.abort(&holder);
        assert_eq!(other.try_recv(), Ok(()));
    }
}
