//! A set that forgets its oldest members.

use std::collections::HashSet;

use super::rows::Hasher;

/// It has so many, and up to twice as many.
const KEPT_MIN: usize = 10_000;

/// Of hashes. It has a newer and an older half.
#[derive(Default)]
pub(super) struct Recent([HashSet<u64, Hasher>; 2]);

impl Recent {
    pub(super) fn contains(&self, id: u64) -> bool {
        self.0.iter().any(|half| half.contains(&id))
    }

    pub(super) fn insert(&mut self, id: u64) {
        if self.0[0].insert(id) && self.0[0].len() >= KEPT_MIN {
            self.0[1] = std::mem::take(&mut self.0[0]);
        }
    }

    /// Returns whether it was a member.
    pub(super) fn remove(&mut self, id: u64) -> bool {
        self.0[0].remove(&id) | self.0[1].remove(&id)
    }
}
