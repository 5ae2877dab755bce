//! Counts the transactions with a branch that may be in doubt, by age.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pactum_core::coordinator::{Coordinator, TransactionView};
use pactum_core::id::Gid;
use pactum_core::time::Timestamp;

use super::TransactionProgress;

/// The number of transactions in doubt, by the second in which the doubt began. The first key is that of the oldest.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    by_second: BTreeMap<u64, u64>,
    pub(super) count: u64,
}

impl Doubts {
    pub(super) fn enter(&mut self, second: u64) {
        *self.by_second.entry(second).or_insert(0) += 1;
        self.count += 1;
    }

    pub(super) fn leave(&mut self, second: u64) {
        if let Some(count) = self.by_second.get_mut(&second) {
            self.count -= 1;
            *count -= 1;
            if *count == 0 {
                self.by_second.remove(&second);
            }
        }
    }

    pub(super) fn oldest(&self) -> Option<u64> {
        self.by_second.keys().next().copied()
    }

    /// How many have been in doubt since before this second.
    fn before(&self, second: u64) -> u64 {
        self.by_second.range(..second).map(|(_, count)| count).sum()
    }
}

/// The most old transactions that one shard lists.
const OLD_MAX: usize = 1000;

/// The transactions in doubt of one shard.
#[derive(Debug, Default)]
pub(crate) struct InDoubtCounts {
    /// The number of all of them.
    pub(crate) count: u64,
    /// The requested transactions, and those that have been in doubt for more than a second. Each has the time that it
    /// has been in doubt, in whole seconds, or `None`.
    pub(crate) shown: Vec<(TransactionView, Option<Duration>)>,
    /// Whether there are more old ones than listed.
    pub(crate) more: bool,
}

impl TransactionProgress {
    /// Lists these transactions, and those that have been in doubt for more than a second. Usually there are none of
    /// the latter, and only the requested ones are looked at.
    pub(in crate::shard) fn in_doubt(
        &self,
        asked: &[Gid],
        core: &Coordinator,
        now: Timestamp,
    ) -> InDoubtCounts {
        let second = now.since_origin().as_secs();
        let since = |gid: &Gid| self.open.get(gid)?.in_doubt;
        // Some that began in the previous second are younger than a second.
        let old_before = second.saturating_sub(1);
        let old = usize::try_from(self.doubts.before(old_before)).unwrap_or(usize::MAX);
        // Gids are ordered by time, so old transactions are among the first.
        let names = core.phases_below(None).map(|(gid, _)| gid);
        let names = names.filter(|gid| since(gid).is_some_and(|since| since < old_before));
        let shown: BTreeSet<Gid> = names.take(old.min(OLD_MAX)).chain(asked.iter().copied()).collect();
        let show = |gid: Gid| {
            let age = since(&gid).map(|since| Duration::from_secs(second.saturating_sub(since)));
            Some((core.transaction(gid, now)?, age))
        };
        let shown = shown.into_iter().filter_map(show).collect();
        InDoubtCounts { count: self.doubts.count, shown, more: old > OLD_MAX }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_old_ones_are_counted_without_a_look_at_any() {
        let mut doubts = Doubts::default();
        for second in [3, 3, 5, 9] {
            doubts.enter(second);
        }
        assert_eq!((doubts.before(3), doubts.before(4), doubts.before(9)), (0, 2, 3));
        doubts.leave(3);
        assert_eq!((doubts.before(9), doubts.count, doubts.oldest()), (2, 3, Some(3)));
    }
}
