//! The coordinators whose stream is lost. Enlistments wait for such an owner only until the patience is over.

use std::collections::{BTreeMap, VecDeque};

use pactum_core::id::Incarnation;
use tokio::time::Instant;

use crate::members::MEMBERS_MAX;

#[derive(Debug, Default)]
pub(super) struct AbsentOwners {
    /// Each with the end of its patience.
    awaited: BTreeMap<Incarnation, Instant>,
    /// Those whose patience is over, the newest first.
    down: VecDeque<Incarnation>,
}

impl AbsentOwners {
    pub(super) fn detached(&mut self, owner: Incarnation, end_of_patience: Instant) {
        self.awaited.insert(owner, end_of_patience);
    }

    pub(super) fn attached(&mut self, owner: Incarnation) {
        self.awaited.remove(&owner);
        self.down.retain(|down| *down != owner);
    }

    pub(super) fn is_down(&self, owner: Incarnation) -> bool {
        self.down.contains(&owner)
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.awaited.values().min().copied()
    }

    /// An owner whose patience has just run out.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<Incarnation> {
        let (owner, _) = self.awaited.extract_if(.., |_, due| *due <= now).next()?;
        self.down.push_front(owner);
        self.down.truncate(MEMBERS_MAX);
        Some(owner)
    }
}
