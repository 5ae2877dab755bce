//! Which coordinators are disconnected, and which have ended.
//!
//! If a stream is lost for longer than the grace period, other coordinators are asked about the prepared
//! branches. An incarnation has ended if coordinators named it earlier and no longer do.
//!
//! # How long a branch waits at most
//!
//! With default settings, after a coordinator was killed: the others notice that its heartbeat (every 1 s)
//! stood still for its lease (3 s), and end its incarnation after 4 to 5 s. They commit at once what it had
//! decided. Participants ask about undecided branches every second, starting after the grace period (2 s), so
//! these are rolled back at most 1 s later. A participant that knows only the lost coordinator has to wait
//! until that is back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pactum_core::id::Incarnation;
use tokio::time::Instant;

/// The coordinators that own transactions.
#[derive(Debug)]
pub(in crate::participant) struct Owners {
    grace: Duration,
    /// Lost streams, and when to ask others instead.
    lost: BTreeMap<Incarnation, Instant>,
    /// Incarnations that were named and have not ended.
    named: BTreeSet<Incarnation>,
}

impl Owners {
    pub(in crate::participant) fn new(grace: Duration) -> Self {
        Self { grace, lost: BTreeMap::new(), named: BTreeSet::new() }
    }

    /// Notes that a stream to the incarnation is open.
    pub(in crate::participant) fn attached(&mut self, incarnation: Incarnation) {
        self.lost.remove(&incarnation);
    }

    /// Notes that the last stream to the incarnation has ended.
    pub(in crate::participant) fn detached(&mut self, incarnation: Incarnation, now: Instant) {
        self.lost.entry(incarnation).or_insert(now + self.grace);
    }

    /// Takes the incarnations that coordinators name as alive. Returns those that have ended since. If none
    /// is named (as without a view of the log), nothing changes.
    pub(in crate::participant) fn named(
        &mut self,
        living: impl Iterator<Item = Incarnation>,
    ) -> Vec<Incarnation> {
        let living: BTreeSet<Incarnation> = living.collect();
        if living.is_empty() {
            return Vec::new();
        }
        let gone: Vec<Incarnation> = self.named.difference(&living).copied().collect();
        self.named = living;
        gone
    }

    /// When to ask others next.
    pub(in crate::participant) fn next_due(&self) -> Option<Instant> {
        self.lost.values().min().copied()
    }

    /// Whether it is time to ask others. Returns true once for each loss.
    pub(in crate::participant) fn take_due(&mut self, now: Instant) -> bool {
        let before = self.lost.len();
        self.lost.retain(|_, due| *due > now);
        self.lost.len() < before
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn incarnation(n: u128) -> Incarnation {
        Incarnation::from_uuid(Uuid::from_u128(n))
    }

    #[test]
    fn a_stream_that_comes_back_within_the_grace_is_not_asked_about() {
        let (now, grace) = (Instant::now(), Duration::from_secs(2));
        let mut owners = Owners::new(grace);
        owners.detached(incarnation(1), now);
        owners.detached(incarnation(2), now);
        owners.attached(incarnation(1));
        assert!(!owners.take_due(now));
        assert_eq!(owners.next_due(), Some(now + grace));
        assert!(owners.take_due(now + grace), "the other one did not come back");
        assert!(!owners.take_due(now + grace), "told once");
        assert_eq!(owners.next_due(), None);
    }

    #[test]
    fn gone_is_who_was_named_and_is_named_no_longer() {
        let mut owners = Owners::new(Duration::ZERO);
        assert_eq!(owners.named([incarnation(1), incarnation(2)].into_iter()), []);
        assert_eq!(owners.named(std::iter::empty()), [], "nobody named is nothing said");
        assert_eq!(owners.named([incarnation(2), incarnation(3)].into_iter()), [incarnation(1)]);
        assert_eq!(owners.named([incarnation(3)].into_iter()), [incarnation(2)]);
        assert_eq!(owners.named([incarnation(3), incarnation(1)].into_iter()), []);
    }
}
