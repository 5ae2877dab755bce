//! Metrics of each resource, and the limit on their number.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

use super::add;

/// Limit of resources with metrics of their own. Each may cost a few dozen series. Further ones are counted together
/// under [`OTHER`].
pub(crate) const RESOURCES_MAX: usize = 256;

/// The label of all resources beyond the limit. No resource can have this name: names begin with a letter or a digit.
const OTHER: &str = "_other";

/// A question and its answer, between coordinator and participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    PrepareCommit,
    PrepareReadOnly,
    PrepareAbort,
    PrepareNotAttached,
    CommitFinished,
    CommitHeuristic,
    CommitFailed,
    CommitNotAttached,
    AbortFinished,
    AbortHeuristic,
    AbortFailed,
    AbortNotAttached,
    RegisterCommitted,
    RegisterAborted,
    RegisterUnknown,
    RegisterForgotten,
    EnlistOk,
    EnlistRefused,
    Inquiry,
}

impl CallKind {
    const ALL: [(Self, &'static str, &'static str); 19] = [
        (Self::PrepareCommit, "prepare", "commit"),
        (Self::PrepareReadOnly, "prepare", "read_only"),
        (Self::PrepareAbort, "prepare", "abort"),
        (Self::PrepareNotAttached, "prepare", "not_attached"),
        (Self::CommitFinished, "commit", "finished"),
        (Self::CommitHeuristic, "commit", "heuristic"),
        (Self::CommitFailed, "commit", "failed"),
        (Self::CommitNotAttached, "commit", "not_attached"),
        (Self::AbortFinished, "abort", "finished"),
        (Self::AbortHeuristic, "abort", "heuristic"),
        (Self::AbortFailed, "abort", "failed"),
        (Self::AbortNotAttached, "abort", "not_attached"),
        (Self::RegisterCommitted, "register", "committed"),
        (Self::RegisterAborted, "register", "aborted"),
        (Self::RegisterUnknown, "register", "unknown"),
        (Self::RegisterForgotten, "register", "forgotten"),
        (Self::EnlistOk, "enlist", "ok"),
        (Self::EnlistRefused, "enlist", "refused"),
        (Self::Inquiry, "inquire", "received"),
    ];
}

/// The metrics of one resource.
#[derive(Debug)]
pub(crate) struct ResourceMeter {
    pub(crate) name: Arc<str>,
    calls: [AtomicU64; CallKind::ALL.len()],
    /// Branches that were sent a decision and have not ended.
    unfinished: AtomicI64,
    /// Branches of committed transactions that have written, here or elsewhere.
    writes: AtomicU64,
    /// Branches of those that have only read.
    reads: AtomicU64,
    /// The commits at the last look that found more of them, and the time of that look.
    noticed: Mutex<(u64, Instant)>,
}

impl ResourceMeter {
    fn new(name: &Arc<str>) -> Arc<Self> {
        let calls = [const { AtomicU64::new(0) }; CallKind::ALL.len()];
        Arc::new(Self {
            name: Arc::clone(name),
            calls,
            unfinished: AtomicI64::new(0),
            writes: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            noticed: Mutex::new((0, Instant::now())),
        })
    }

    /// How many branches have committed in a transaction with a write, and how many in one without.
    pub(super) fn successes(&self) -> (u64, u64) {
        (self.writes.load(Ordering::Relaxed), self.reads.load(Ordering::Relaxed))
    }

    pub(crate) fn committed(&self, has_written: bool) {
        add(if has_written { &self.writes } else { &self.reads }, 1);
    }

    /// A commit counts from the first of these calls after it, so that commits need not read the clock.
    pub(super) fn has_committed_within(&self, time: Duration) -> bool {
        let (commits, mut noticed) = (self.successes().0, self.noticed.lock());
        if commits > noticed.0 {
            *noticed = (commits, Instant::now());
        }
        commits > 0 && noticed.1.elapsed() < time
    }

    pub(crate) fn count(&self, call: CallKind) {
        add(&self.calls[call as usize], 1);
    }

    /// A branch is sent its decision for the first time.
    pub(crate) fn owes_an_end(&self) {
        self.unfinished.fetch_add(1, Ordering::Relaxed);
    }

    /// Such a branch has ended, or is no longer waited for.
    pub(crate) fn owes_no_more(&self) {
        self.unfinished.fetch_sub(1, Ordering::Relaxed);
    }

    /// All calls: question, answer and count.
    pub(crate) fn calls(&self) -> impl Iterator<Item = (&'static str, &'static str, u64)> + '_ {
        let counted = CallKind::ALL
            .iter()
            .map(|(call, op, code)| (*op, *code, self.calls[*call as usize].load(Ordering::Relaxed)));
        counted.filter(|(_, _, count)| *count > 0)
    }

    pub(crate) fn unfinished(&self) -> i64 {
        self.unfinished.load(Ordering::Relaxed)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Resources(RwLock<BTreeMap<Arc<str>, Arc<ResourceMeter>>>);

impl Resources {
    /// The meter of a resource. It takes a lock, so callers keep the result.
    pub(super) fn meter(&self, name: &str) -> Arc<ResourceMeter> {
        if let Some(known) = self.0.read().get(name) {
            return Arc::clone(known);
        }
        let mut meters = self.0.write();
        let name = if meters.len() < RESOURCES_MAX || meters.contains_key(name) { name } else { OTHER };
        Arc::clone(meters.entry(name.into()).or_insert_with_key(ResourceMeter::new))
    }

    pub(crate) fn all(&self) -> BTreeMap<Arc<str>, Arc<ResourceMeter>> {
        self.0.read().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_call_stands_at_its_own_place() {
        for (place, (call, op, code)) in CallKind::ALL.iter().enumerate() {
            assert_eq!(*call as usize, place, "{op} {code}");
        }
    }

    #[test]
    fn names_beyond_the_limit_share_one() {
        let resources = Resources::default();
        for number in 0..RESOURCES_MAX {
            resources.meter(&format!("db{number}"));
        }
        resources.meter("one-more").count(CallKind::EnlistOk);
        resources.meter("and-another").count(CallKind::EnlistOk);
        resources.meter("db7").count(CallKind::EnlistOk);
        let all = resources.all();
        assert_eq!(all.len(), RESOURCES_MAX + 1);
        assert_eq!(all[OTHER].calls().collect::<Vec<_>>(), [("enlist", "ok", 2)]);
        assert_eq!(all["db7"].calls().collect::<Vec<_>>(), [("enlist", "ok", 1)]);
    }
}
