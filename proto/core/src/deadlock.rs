//! Finds deadlocks across databases.
//!
//! A database detects a deadlock among its own sessions, but not one that leads through another database. So
//! participants report which branch waits for which transaction's lock, and the coordinators look for a circle:
//!
//! ```text
//!  bank-a:  transaction 1 ── waits for a lock of ──▶ transaction 2
//!  bank-b:  transaction 2 ── waits for a lock of ──▶ transaction 1
//! ```
//!
//! The reports of two databases are from different moments, so a circle of them may never have existed at one time. It
//! counts only if each wait was reported twice, and all of them lasted at a common moment. A transaction waits for all of
//! its locks, so such a circle cannot resolve itself before a timeout.
//!
//! The youngest transaction of the circle is aborted, if nothing was proposed for it (law 4). A wrong or late report can
//! therefore abort a transaction, but never change an outcome.
//!
//! A wait for a connection is reported by way of a [`pool`]. It ends when any one of the holders ends. So it is part of a
//! circle only if none of them can go on.
//!
//! The youngest has done the least, and all coordinators choose the same. A closure's next run gets a gid with the time of the
//! first, so it cannot starve. The abort has the kind `LOCK_TIMEOUT`, after which released programs repeat a transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use crate::id::{BranchId, Gid, InstanceId, ResourceName};
use crate::spelling::POOL;
use crate::time::Timestamp;
use crate::vote::{AbortCause, AbortReason};

/// A report counts for this long, unless a newer one replaces it. Participants report at least every second while a
/// branch waits.
const REPORT_VALID: Duration = Duration::from_secs(5);

/// After a transaction was chosen, its waits are ignored for this long. Reports that were made before its end would
/// otherwise cost another one. It is short, since the transaction's own coordinator may have chosen differently.
const CHOSEN_FOR: Duration = Duration::from_millis(200);

/// Stands for a pool whose connections are all held by branches. Report that it waits for each of their transactions, and
/// that the branches which need a connection wait for it. Draw another number whenever the holders change.
pub const fn pool(number: u64) -> Gid {
    Gid::from_uuid(Uuid::from_u64_pair(POOL, number))
}

/// Whether this stands for a [`pool`].
pub const fn is_pool(gid: Gid) -> bool {
    gid.as_uuid().as_u64_pair().0 == POOL
}

/// Whether this is a deadlock of a transaction with itself, which another run would meet again.
pub fn is_with_itself(reason: &AbortReason) -> bool {
    reason.cause() == Some(AbortCause::DeadlockWithItself)
}

/// A branch waits for a lock.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LockWait {
    /// Its transaction.
    pub gid: Gid,
    /// The branch.
    pub branch: BranchId,
    /// Who holds the lock.
    pub holder: LockHolder,
}

/// Who a branch waits for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum LockHolder {
    /// A global transaction.
    Transaction(Gid),
    /// Another session of the database, described for people.
    Session(Arc<str>),
}

impl fmt::Display for LockHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transaction(gid) if is_pool(*gid) => {
                f.write_str("the users of all connections of the pool")
            }
            Self::Transaction(gid) => write!(f, "transaction {}", gid.as_uuid().simple()),
            Self::Session(session) => f.write_str(session),
        }
    }
}

/// A transaction that should abort, so that the others of its circle can go on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Deadlock {
    /// The transaction.
    pub gid: Gid,
    /// Its branch that waits.
    pub branch: BranchId,
    /// What to tell its application.
    pub reason: AbortReason,
}

/// The lock waits that the attached participants have reported.
#[derive(Clone, Default, Debug)]
pub struct LockWaits {
    reports: BTreeMap<(InstanceId, ResourceName), Report>,
    chosen: BTreeMap<Gid, Timestamp>,
}

/// What one participant reported last about one resource.
#[derive(Clone, Debug)]
struct Report {
    at: Timestamp,
    /// Each wait, and when it was first reported.
    waits: BTreeMap<LockWait, Timestamp>,
}

/// A wait of one transaction for another that was reported at least twice.
#[derive(Clone, Copy, Debug)]
struct Edge<'a> {
    resource: &'a ResourceName,
    wait: &'a LockWait,
    to: Gid,
    first: Timestamp,
    last: Timestamp,
}

impl LockWaits {
    /// Takes all present waits at one resource, which replace those that this participant reported before. Returns the
    /// transactions to abort.
    pub fn report(
        &mut self,
        from: InstanceId,
        resource: &ResourceName,
        waits: impl IntoIterator<Item = LockWait>,
        now: Timestamp,
    ) -> Vec<Deadlock> {
        self.reports.retain(|_, report| now.since(report.at) <= REPORT_VALID);
        self.chosen.retain(|_, at| now.since(*at) <= CHOSEN_FOR);
        let key = (from, resource.clone());
        let before = self.reports.remove(&key);
        let first = |wait: &LockWait| before.as_ref().and_then(|before| before.waits.get(wait).copied());
        let waits: BTreeMap<LockWait, Timestamp> = waits
            .into_iter()
            .map(|wait| {
                let first = first(&wait).unwrap_or(now);
                (wait, first)
            })
            .collect();
        if waits.is_empty() {
            return Vec::new();
        }
        let is_known = waits.values().any(|first| *first < now);
        self.reports.insert(key.clone(), Report { at: now, waits });
        if is_known { self.resolve(&key, now) } else { Vec::new() }
    }

    /// Drops the reports of a participant that has left.
    pub fn forget(&mut self, from: InstanceId) {
        self.reports.retain(|(instance, _), _| *instance != from);
    }

    /// The present waits of this transaction, and those of others for it: the resource, the wait, and when it was first
    /// reported.
    pub fn of(
        &self,
        gid: Gid,
        now: Timestamp,
    ) -> impl Iterator<Item = (&ResourceName, &LockWait, Timestamp)> {
        let concerns = move |wait: &LockWait| wait.gid == gid || wait.holder == LockHolder::Transaction(gid);
        let valid = self.reports.iter().filter(move |(_, report)| now.since(report.at) <= REPORT_VALID);
        valid.flat_map(move |((_, resource), report)| {
            let waits = report.waits.iter().filter(move |(wait, _)| concerns(wait));
            waits.map(move |(wait, first)| (resource, wait, *first))
        })
    }

    /// Chooses one transaction of each circle that a new report closes.
    fn resolve(&mut self, reported: &(InstanceId, ResourceName), now: Timestamp) -> Vec<Deadlock> {
        let mut found = Vec::new();
        let mut edges = edges(&self.reports);
        edges.retain(|gid, _| !self.chosen.contains_key(gid));
        keep_stuck(&mut edges);
        let Some(report) = self.reports.get(reported) else { return found };
        for wait in report.waits.keys().filter(|wait| !is_pool(wait.gid)) {
            let of_this = |edge: &&Edge<'_>| edge.wait == wait && *edge.resource == reported.1;
            let Some(edge) = edges.get(&wait.gid).into_iter().flatten().find(of_this) else { continue };
            let Some(circle) = circle(&edges, *edge) else { continue };
            // Of two waits of one transaction, either will do.
            let of_transactions = circle.iter().filter(|edge| !is_pool(edge.wait.gid));
            if let Some(youngest) = of_transactions.max_by_key(|edge| edge.wait.gid) {
                self.chosen.insert(youngest.wait.gid, now);
                found.push(youngest.deadlock(&circle, &edges));
                edges.remove(&youngest.wait.gid);
                keep_stuck(&mut edges);
            }
        }
        found
    }
}

/// Waits, by the transaction or pool that waits.
type Edges<'a> = BTreeMap<Gid, Vec<Edge<'a>>>;

/// The waits for other transactions that were reported twice.
fn edges(reports: &BTreeMap<(InstanceId, ResourceName), Report>) -> Edges<'_> {
    let mut edges = Edges::new();
    for ((_, resource), report) in reports {
        for (wait, first) in &report.waits {
            if let LockHolder::Transaction(to) = wait.holder
                && *first < report.at
            {
                let edge = Edge { resource, wait, to, first: *first, last: report.at };
                edges.entry(wait.gid).or_default().push(edge);
            }
        }
    }
    edges
}

/// Removes all that can go on sooner or later. A transaction needs all that it waits for to end, and a pool only one.
fn keep_stuck(edges: &mut Edges<'_>) {
    loop {
        let is_stuck = |edge: &Edge<'_>| edges.contains_key(&edge.to);
        let goes_on = |(gid, waits): (&Gid, &Vec<Edge<'_>>)| {
            let stays = if is_pool(*gid) { waits.iter().all(is_stuck) } else { waits.iter().any(is_stuck) };
            (!stays).then_some(*gid)
        };
        let free: Vec<Gid> = edges.iter().filter_map(goes_on).collect();
        if free.is_empty() {
            return;
        }
        for gid in free {
            edges.remove(&gid);
        }
    }
}

/// The shortest circle that begins with this wait, if all of its waits lasted at a common moment. It leaves a pool by the
/// youngest holder, so that the oldest is not chosen for a circle that it seems to make alone.
fn circle<'a>(edges: &Edges<'a>, start: Edge<'a>) -> Option<Vec<Edge<'a>>> {
    // Each path with the latest begin and the earliest end of its waits.
    let mut paths = vec![(vec![start], start.first, start.last)];
    let mut seen = BTreeSet::new();
    while !paths.is_empty() {
        let mut longer = Vec::new();
        for (path, first, last) in paths {
            let to = path.last().map(|edge| edge.to)?;
            if to == start.wait.gid {
                return Some(path);
            }
            let Some(waits) = edges.get(&to).filter(|_| seen.insert(to)) else { continue };
            let youngest = if is_pool(to) { waits.iter().map(|edge| edge.to).max() } else { None };
            for next in waits.iter().filter(|edge| youngest.is_none_or(|gid| gid == edge.to)) {
                let (first, last) = (first.max(next.first), last.min(next.last));
                if first <= last {
                    let mut path = path.clone();
                    path.push(*next);
                    longer.push((path, first, last));
                }
            }
        }
        paths = longer;
    }
    None
}

impl Edge<'_> {
    fn deadlock(&self, circle: &[Edge<'_>], edges: &Edges<'_>) -> Deadlock {
        let resource = self.resource;
        let with_itself =
            |why| AbortReason::caused_by(AbortCause::DeadlockWithItself, &format!("{resource}: {why}"));
        let waited_for = |what: &str| {
            AbortReason::caused_by(AbortCause::Deadlock, &format!("it waited in {resource} for {what}"))
        };
        let reason = if self.to == self.wait.gid {
            with_itself("two of its branches need the same lock; do its work there in one branch")
        } else if is_pool(self.to) {
            if edges.get(&self.to).into_iter().flatten().all(|edge| edge.to == self.wait.gid) {
                with_itself("it needs more connections than the pool has")
            } else {
                waited_for("a connection, and all of the pool are held by transactions that wait")
            }
        } else {
            let others: BTreeSet<&str> = circle
                .iter()
                .map(|edge| edge.resource.as_str())
                .filter(|name| *name != resource.as_str())
                .collect();
            let others: Vec<&str> = others.into_iter().collect();
            let there =
                if others.is_empty() { String::new() } else { format!(" in {}", others.join(" and ")) };
            waited_for(&format!("{}, which waits for it{there}", self.wait.holder))
        };
        Deadlock { gid: self.wait.gid, branch: self.wait.branch, reason }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gid(number: u128) -> Gid {
        Gid::from_uuid(Uuid::from_u128(number))
    }

    fn wait(from: u128, to: u128) -> LockWait {
        LockWait { gid: gid(from), branch: BranchId::new(1), holder: LockHolder::Transaction(gid(to)) }
    }

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_origin(Duration::from_secs(seconds))
    }

    /// Two banks, each with its participant.
    struct Banks {
        waits: LockWaits,
        names: [ResourceName; 2],
    }

    impl Banks {
        fn new() -> Self {
            let names = ["bank-a", "bank-b"].map(|name| ResourceName::new(name).unwrap());
            Self { waits: LockWaits::default(), names }
        }

        fn report(&mut self, bank: usize, waits: &[LockWait], seconds: u64) -> Vec<Gid> {
            let found = self.found(bank, waits, seconds);
            found.into_iter().map(|deadlock| deadlock.gid).collect()
        }

        fn found(&mut self, bank: usize, waits: &[LockWait], seconds: u64) -> Vec<Deadlock> {
            let instance = InstanceId::from_uuid(Uuid::from_u128(bank as u128 + 1));
            self.waits.report(instance, &self.names[bank], waits.iter().cloned(), at(seconds))
        }
    }

    #[test]
    fn the_youngest_of_a_circle_aborts_once_it_was_reported_twice() {
        let mut banks = Banks::new();
        let (one, two) = ([wait(1, 2)], [wait(2, 1)]);
        assert_eq!(banks.report(0, &one, 1), []);
        assert_eq!(banks.report(1, &two, 1), []);
        assert_eq!(banks.report(0, &one, 2), [], "the other wait was reported only once");
        let [deadlock] = banks.found(1, &two, 2).try_into().unwrap();
        assert_eq!(deadlock.gid, gid(2));
        assert!(deadlock.reason.is_deadlock());
        let message = deadlock.reason.to_string();
        assert!(message.contains("in bank-b for transaction 00000000000000000000000000000001"), "{message}");
        assert!(message.ends_with("in bank-a"), "{message}");
        assert_eq!(banks.report(0, &one, 2), [], "one abort resolves it");
    }

    #[test]
    fn waits_of_different_moments_are_no_circle() {
        let mut banks = Banks::new();
        banks.report(0, &[wait(1, 2)], 1);
        banks.report(0, &[wait(1, 2)], 2);
        // The first wait may have ended before the second began.
        banks.report(1, &[wait(2, 1)], 3);
        assert_eq!(banks.report(1, &[wait(2, 1)], 4), []);
        assert_eq!(banks.report(0, &[], 5), []);
        assert_eq!(banks.report(1, &[wait(2, 1)], 5), []);
    }

    #[test]
    fn a_participant_that_has_left_reports_nothing() {
        let mut banks = Banks::new();
        for seconds in 1..3 {
            banks.report(0, &[wait(1, 2)], seconds);
        }
        assert_eq!(banks.waits.of(gid(1), at(2)).count(), 1);
        assert_eq!(banks.waits.of(gid(2), at(2)).count(), 1);
        assert_eq!(banks.waits.of(gid(2), at(9)).count(), 0, "the report is too old");
        banks.waits.forget(InstanceId::from_uuid(Uuid::from_u128(1)));
        assert_eq!(banks.waits.of(gid(1), at(2)).count(), 0);
        for seconds in 1..3 {
            assert_eq!(banks.report(1, &[wait(2, 1)], seconds), []);
        }
    }

    #[test]
    fn a_transaction_that_waits_for_itself_is_told_so() {
        let mut banks = Banks::new();
        banks.report(0, &[wait(1, 1)], 1);
        let [deadlock] = banks.found(0, &[wait(1, 1)], 2).try_into().unwrap();
        assert!(deadlock.reason.message.contains("waits for itself in bank-a"), "{}", deadlock.reason);
        assert!(is_with_itself(&deadlock.reason));
        assert!(deadlock.reason.message.contains("the transaction waits for itself in "), "SDKs read this");
    }

    /// The holders have all connections of the pool of this bank.
    fn full_pool(bank: u64, holders: &[u128], waiters: &[u128]) -> Vec<LockWait> {
        let held = holders.iter().map(|holder| LockWait { gid: pool(bank), ..wait(0, *holder) });
        let holder = LockHolder::Transaction(pool(bank));
        held.chain(waiters.iter().map(|waiter| LockWait { holder: holder.clone(), ..wait(*waiter, 0) }))
            .collect()
    }

    /// What is found if both banks report the same twice.
    fn lasting(at_a: &[LockWait], at_b: &[LockWait]) -> Vec<Deadlock> {
        let mut banks = Banks::new();
        (1..3)
            .flat_map(|seconds| [banks.found(0, at_a, seconds), banks.found(1, at_b, seconds)])
            .flatten()
            .collect()
    }

    #[test]
    fn of_two_full_pools_the_youngest_holder_aborts() {
        let found = lasting(&full_pool(0, &[1, 4], &[2, 3, 5]), &full_pool(1, &[2, 3], &[1, 4, 6]));
        let [deadlock] = found.try_into().unwrap();
        assert_eq!(deadlock.gid, gid(4));
        assert!(deadlock.reason.message.contains("in bank-b for a connection"), "{}", deadlock.reason);
    }

    #[test]
    fn a_pool_is_in_no_circle_while_one_holder_can_go_on() {
        let at_a = full_pool(0, &[1, 3], &[2]);
        assert_eq!(lasting(&at_a, &[wait(3, 2)]), []);
        assert_eq!(lasting(&at_a, &[wait(3, 2), wait(1, 7)]), []);
        let [deadlock] = lasting(&at_a, &[wait(3, 2), wait(1, 3)]).try_into().unwrap();
        assert_eq!(deadlock.gid, gid(3));
    }

    #[test]
    fn only_the_sole_holder_of_a_pool_waits_for_itself() {
        for (holders, victim, is_alone) in [(&[1][..], 1, true), (&[1, 2], 2, false)] {
            let [deadlock] = lasting(&full_pool(0, holders, holders), &[]).try_into().unwrap();
            assert_eq!((deadlock.gid, is_with_itself(&deadlock.reason)), (gid(victim), is_alone));
        }
    }
}
