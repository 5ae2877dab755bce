//! Handles prepared branches that this process knows only from a scan of its resource.
//!
//! Most of these belong to another instance of the service, which ends them without telling this process. So the
//! process asks a coordinator about such a branch only right after a scan has listed it, and forgets the branch once a
//! scan no longer does. Otherwise the answer to a repeated inquiry would run the branch's hook a second time.

use std::collections::{BTreeMap, BTreeSet};

use pactum_core::id::{Branch, ResourceName};
use pactum_core::participant::{BranchKey, Event};
use pactum_core::vote::Evidence;

use super::Driver;

#[derive(Debug, Default)]
pub(super) struct Found {
    /// The branches that a scan has reported in the current round of the driver's loop. An inquiry about these can be
    /// sent at once.
    pub(super) fresh: BTreeSet<BranchKey>,
    /// Inquiries that wait for the next scan.
    postponed: BTreeMap<BranchKey, (Branch, Evidence)>,
}

impl Driver {
    pub(super) fn found(&mut self, event: Event) {
        if let Event::FoundPrepared { id, branch, evidence } = &event {
            let key = BranchKey { id: *id, branch: branch.id };
            self.found.fresh.insert(key);
            self.found.postponed.entry(key).and_modify(|(_, listed)| listed.clone_from(evidence));
        }
        self.tell(event);
    }

    /// Carries out the core's order to ask about a branch. If only an earlier scan knows the branch, this starts a new
    /// scan and postpones the inquiry.
    pub(super) fn inquire(&mut self, key: BranchKey, branch: Branch, evidence: Evidence) {
        if self.core.is_only_found(key) && !self.found.fresh.contains(&key) {
            self.found.postponed.insert(key, (branch, evidence));
            self.shared.attached.send_modify(|times| *times += 1);
        } else {
            self.found.postponed.remove(&key);
            self.send_inquiry(key, branch, evidence);
        }
    }

    /// Call this when a scan of the resource has ended, with the branches that it has listed. Sends the postponed
    /// inquiries about these, and drops the others.
    pub(super) fn listed(&mut self, resource: &ResourceName, keys: &BTreeSet<BranchKey>) {
        let waited = self.found.postponed.extract_if(.., |_, (branch, _)| branch.resource == *resource);
        for (key, (branch, evidence)) in waited.collect::<Vec<_>>() {
            if keys.contains(&key) && self.core.is_only_found(key) {
                self.send_inquiry(key, branch, evidence);
            } else if self.core.forget_found(key) {
                self.inquiries.ended(&key);
            }
        }
    }
}
