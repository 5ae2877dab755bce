//! Counts the open transactions of each identity, so that none of them can fill the shard, and so that an overload is
//! answered by shedding those who ask for more than their share.
//!
//! A transaction counts for the identity whose call opened it, whatever its gid says.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use pactum_core::id::Gid;

/// The mark of an identity (see `access.rs`).
type Mark = [u8; 3];

/// Counts by mark. Calls without an identity are not counted.
#[derive(Debug)]
pub(crate) struct OpenByIdentity {
    max: usize,
    open: HashMap<Mark, usize, RandomState>,
    by_gid: HashMap<Gid, Mark, RandomState>,
}

impl OpenByIdentity {
    /// `max` is the limit for each identity.
    pub(crate) fn new(max: usize) -> Self {
        Self { max, open: HashMap::default(), by_gid: HashMap::default() }
    }

    /// Whether this identity may not open another transaction.
    pub(super) fn is_full(&self, by: Option<Mark>) -> bool {
        by.and_then(|by| self.open.get(&by)).is_some_and(|open| *open >= self.max)
    }

    /// Whether this identity has less than half of an even share of the open transactions. Always false without
    /// identities.
    pub(super) fn is_modest(&self, by: Option<Mark>) -> bool {
        let Some(by) = by else { return false };
        let own = self.open.get(&by).copied().unwrap_or(0) + 1;
        own.saturating_mul(2).saturating_mul(self.open.len()) <= self.by_gid.len()
    }

    /// A call of this identity has opened a transaction.
    pub(super) fn opened(&mut self, gid: Gid, by: Option<Mark>) {
        if let Some(by) = by
            && self.by_gid.insert(gid, by).is_none()
        {
            *self.open.entry(by).or_default() += 1;
        }
    }

    pub(super) fn ended(&mut self, gid: Gid) {
        if let Some(by) = self.by_gid.remove(&gid)
            && let Some(open) = self.open.get_mut(&by)
        {
            *open -= 1;
            if *open == 0 {
                self.open.remove(&by);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn only_who_has_much_less_than_others_is_modest() {
        let (one, other) = (Some([0, 0, 7]), Some([0, 0, 8]));
        let mut owners = OpenByIdentity::new(1000);
        for number in 0..100 {
            owners.opened(Gid::from_uuid(Uuid::from_u128(number)), one);
        }
        assert!(!owners.is_modest(one) && owners.is_modest(other) && !owners.is_modest(None));
        for number in 100..130 {
            owners.opened(Gid::from_uuid(Uuid::from_u128(number)), other);
        }
        assert!(owners.is_modest(other));
        for number in 130..140 {
            owners.opened(Gid::from_uuid(Uuid::from_u128(number)), other);
        }
        assert!(!owners.is_modest(other), "40 of 140 are more than a quarter");
    }

    #[test]
    fn one_identity_at_its_limit_leaves_room_for_others() {
        let gid = |number| Gid::from_uuid(Uuid::from_u128(number));
        let (one, other) = (Some([0, 0, 7]), Some([0, 0, 8]));
        let mut owners = OpenByIdentity::new(2);
        owners.opened(gid(1), one);
        assert!(!owners.is_full(one));
        owners.opened(gid(2), one);
        assert!(owners.is_full(one) && !owners.is_full(other) && !owners.is_full(None));
        owners.ended(gid(1));
        assert!(!owners.is_full(one));
        owners.ended(gid(2));
        owners.opened(gid(3), None);
        owners.ended(gid(3));
        assert!(owners.open.is_empty() && owners.by_gid.is_empty());
    }
}
