//! Branches of aborted transactions that may still be prepared, by resource. Their participant ends them when it
//! inquires; until it is back only this coordinator knows of them, and a restart forgets them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use pactum_core::id::{BranchId, Gid, ResourceName};
use parking_lot::Mutex;

/// More resources are in no cluster that a person could look after; beyond it the oldest is not told any more.
const RESOURCES_MAX: usize = 1024;

/// Further branches of one resource are only counted.
const BRANCHES_MAX: usize = 1000;

/// See the head of this file.
#[derive(Debug, Default)]
pub(crate) struct LeftPrepared(Mutex<BTreeMap<ResourceName, Left>>);

/// What one resource may hold prepared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Left {
    /// How many branches.
    pub(crate) count: u64,
    /// Since when the first of them is left.
    pub(crate) since: Instant,
    /// When the last one was.
    last: Instant,
    branches: BTreeSet<(Gid, BranchId)>,
}

impl LeftPrepared {
    /// One more branch is left there.
    pub(crate) fn note(&self, resource: &ResourceName, branch: (Gid, BranchId)) {
        let now = Instant::now();
        let mut resources = self.0.lock();
        let left = resources.entry(resource.clone()).or_insert(Left {
            count: 0,
            since: now,
            last: now,
            branches: BTreeSet::new(),
        });
        if left.branches.len() < BRANCHES_MAX && !left.branches.insert(branch) {
            return;
        }
        left.count += 1;
        left.last = now;
        if resources.len() > RESOURCES_MAX {
            let first = resources.iter().min_by_key(|(_, left)| left.since).map(|(name, _)| name.clone());
            first.and_then(|first| resources.remove(&first));
        }
    }

    /// Whatever was left there before that moment is known otherwise: a participant has attached, which inquires,
    /// or the database was seen to hold nothing.
    pub(crate) fn forget(&self, resource: &ResourceName, before: Instant) {
        let mut resources = self.0.lock();
        if resources.get(resource).is_some_and(|left| left.last <= before) {
            resources.remove(resource);
        }
    }

    /// These branches are known to be rolled back.
    pub(crate) fn remove(&self, ended: &BTreeSet<(Gid, BranchId)>) {
        self.0.lock().retain(|_, left| {
            left.count -= left.branches.extract_if(.., |branch| ended.contains(branch)).count() as u64;
            left.count > 0
        });
    }

    /// Each resource, and what is left there.
    pub(crate) fn all(&self) -> BTreeMap<ResourceName, Left> {
        self.0.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn branch(number: u64) -> (Gid, BranchId) {
        (Gid::NIL, BranchId::new(number))
    }

    #[test]
    fn a_resource_is_listed_until_its_last_branch_is_rolled_back() {
        let (left, bank) = (LeftPrepared::default(), ResourceName::new("bank-a").unwrap());
        for number in [1, 2, 2] {
            left.note(&bank, branch(number));
        }
        left.remove(&[branch(1), branch(3)].into());
        assert_eq!(left.all()[&bank].count, 1);
        left.remove(&[branch(2)].into());
        assert!(left.all().is_empty());
    }

    #[test]
    fn what_was_left_after_a_look_began_is_not_forgotten_by_it() {
        let (left, bank) = (LeftPrepared::default(), ResourceName::new("bank-a").unwrap());
        left.note(&bank, branch(1));
        let look = Instant::now();
        left.note(&bank, branch(2));
        left.forget(&bank, look);
        assert_eq!(left.all()[&bank].count, 2);
        left.forget(&bank, Instant::now());
        assert!(left.all().is_empty());
    }

    #[test]
    fn names_that_are_made_up_all_the_time_do_not_pile_up() {
        let left = LeftPrepared::default();
        for number in 0..=RESOURCES_MAX {
            left.note(&ResourceName::new(&format!("bank-{number}")).unwrap(), branch(1));
        }
        assert_eq!(left.all().len(), RESOURCES_MAX);
        assert!(!left.all().contains_key(&ResourceName::new("bank-0").unwrap()), "the oldest goes first");
    }
}
