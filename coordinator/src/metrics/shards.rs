//! The metrics of one shard. Only its task writes them; scrapes read them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pactum_core::vote::{AbortKind, AbortReason};

use super::add;
use super::histogram::Histogram;

/// A phase of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// From the first Prepare to the last vote.
    Prepare,
    /// From the last vote until the decision to commit is durable.
    Decide,
    /// From the decision until every branch has ended.
    Finish,
    /// From the first Prepare until the decision to commit is durable: the time that an application waits.
    Commit,
}

impl Phase {
    pub(crate) const ALL: [(Self, &'static str); 4] = [
        (Self::Prepare, "prepare"),
        (Self::Decide, "decide"),
        (Self::Finish, "finish"),
        (Self::Commit, "commit"),
    ];
}

/// How one of our transactions ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    Committed,
    ReadOnly,
    Aborted,
    Forgotten,
}

impl Ended {
    pub(crate) const ALL: [(Self, &'static str); 4] = [
        (Self::Committed, "committed"),
        (Self::ReadOnly, "read_only"),
        (Self::Aborted, "aborted"),
        (Self::Forgotten, "forgotten"),
    ];
}

/// The label for each reason of an abort. A kind stands at its own place; a deadlock has no kind of its own.
pub(crate) const ABORTS: [(Option<AbortKind>, &str); 11] = [
    (Some(AbortKind::Requested), "requested"),
    (Some(AbortKind::VotedNo), "voted_no"),
    (Some(AbortKind::LocalFailure), "local_failure"),
    (Some(AbortKind::LockTimeout), "lock_timeout"),
    (Some(AbortKind::Deadline), "deadline"),
    (Some(AbortKind::NotAttached), "not_attached"),
    (Some(AbortKind::BranchSetDiffers), "branch_set_differs"),
    (Some(AbortKind::Resolved), "resolved"),
    (Some(AbortKind::OwnerEnded), "owner_ended"),
    (Some(AbortKind::LogRefused), "log_refused"),
    (None, "deadlock"),
];

fn place(reason: &AbortReason) -> usize {
    if reason.is_deadlock() { ABORTS.len() - 1 } else { reason.kind as usize }
}

pub(super) fn label(reason: &AbortReason) -> &'static str {
    ABORTS[place(reason)].1
}

/// No transaction is in doubt.
const NONE: u64 = u64::MAX;

#[derive(Debug)]
pub(crate) struct ShardMeter {
    ended: [AtomicU64; Ended::ALL.len()],
    aborts: [AtomicU64; ABORTS.len()],
    /// Transactions of other incarnations that were finished here.
    recovered: AtomicU64,
    phases: [Histogram; Phase::ALL.len()],
    in_doubt: AtomicU64,
    /// In seconds since the shards' origin.
    in_doubt_since: AtomicU64,
}

impl Default for ShardMeter {
    fn default() -> Self {
        Self {
            ended: Default::default(),
            aborts: Default::default(),
            recovered: AtomicU64::new(0),
            phases: std::array::from_fn(|_| Histogram::of_seconds()),
            in_doubt: AtomicU64::new(0),
            in_doubt_since: AtomicU64::new(NONE),
        }
    }
}

impl ShardMeter {
    pub(crate) fn ended(&self, ended: Ended) {
        add(&self.ended[ended as usize], 1);
    }

    pub(crate) fn aborted(&self, reason: &AbortReason) {
        self.ended(Ended::Aborted);
        add(&self.aborts[place(reason)], 1);
    }

    pub(crate) fn recovered(&self) {
        add(&self.recovered, 1);
    }

    pub(crate) fn took(&self, phase: Phase, time: Duration) {
        self.phases[phase as usize].observe_time(time);
    }

    /// Sets how many transactions are in doubt, and since when the oldest is, in seconds since the shards' origin.
    pub(crate) fn publish_in_doubt(&self, count: u64, since: Option<u64>) {
        self.in_doubt.store(count, Ordering::Relaxed);
        self.in_doubt_since.store(since.unwrap_or(NONE), Ordering::Relaxed);
    }

    pub(crate) fn count_of(&self, ended: Ended) -> u64 {
        self.ended[ended as usize].load(Ordering::Relaxed)
    }

    /// The aborts with the label at this place.
    pub(crate) fn aborts_at(&self, place: usize) -> u64 {
        self.aborts[place].load(Ordering::Relaxed)
    }

    pub(crate) fn count_recovered(&self) -> u64 {
        self.recovered.load(Ordering::Relaxed)
    }

    pub(crate) fn phase(&self, phase: Phase) -> &Histogram {
        &self.phases[phase as usize]
    }

    pub(crate) fn in_doubt(&self) -> u64 {
        self.in_doubt.load(Ordering::Relaxed)
    }

    pub(crate) fn in_doubt_since(&self) -> Option<u64> {
        Some(self.in_doubt_since.load(Ordering::Relaxed)).filter(|since| *since != NONE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_label_stands_at_its_own_place() {
        assert!(Phase::ALL.iter().enumerate().all(|(place, (phase, _))| *phase as usize == place));
        assert!(Ended::ALL.iter().enumerate().all(|(place, (ended, _))| *ended as usize == place));
        assert!(
            ABORTS
                .iter()
                .enumerate()
                .all(|(place, (kind, _))| kind.is_none_or(|kind| kind as usize == place))
        );
    }
}
