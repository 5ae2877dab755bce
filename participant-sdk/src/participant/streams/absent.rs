//! Tracks the coordinators to which a participant has lost its stream.
//!
//! A branch can *enlist* (join its transaction) only at the coordinator that owns the transaction. If the stream to
//! that coordinator is lost, an enlistment waits until the *patience* is over, which is the time for which requests
//! wait out a short interruption. After that, enlistments at that coordinator fail at once.

use std::collections::{BTreeMap, VecDeque};

use pactum_core::id::Incarnation;
use tokio::time::Instant;

use crate::transport::members::MEMBERS_MAX;

#[derive(Debug, Default)]
pub(in crate::participant) struct AbsentOwners {
    /// The lost coordinators for which enlistments still wait, each with the time at which that wait ends.
    awaited: BTreeMap<Incarnation, Instant>,
    /// The lost coordinators for which enlistments no longer wait, the most recent first.
    down: VecDeque<Incarnation>,
}

impl AbsentOwners {
    pub(in crate::participant) fn detached(&mut self, owner: Incarnation, end_of_patience: Instant) {
        self.awaited.insert(owner, end_of_patience);
    }

    pub(in crate::participant) fn attached(&mut self, owner: Incarnation) {
        self.awaited.remove(&owner);
        self.down.retain(|down| *down != owner);
    }

    pub(in crate::participant) fn is_down(&self, owner: Incarnation) -> bool {
        self.down.contains(&owner)
    }

    pub(in crate::participant) fn next_due(&self) -> Option<Instant> {
        self.awaited.values().min().copied()
    }

    /// Finds one lost coordinator for which enlistments have waited long enough, records it as down, and returns it.
    pub(in crate::participant) fn take_due(&mut self, now: Instant) -> Option<Incarnation> {
        let (owner, _) = self.awaited.extract_if(.., |_, due| *due <= now).next()?;
        self.down.push_front(owner);
        self.down.truncate(MEMBERS_MAX);
        Some(owner)
    }
}
