//! Handles prepared branches that this process knows only from a *scan*, which lists the prepared branches of its
//! resource.
//!
//! Most of these belong to another instance of the service, which ends them without telling this process. So the
//! process sends an *inquiry* (asks a coordinator for the decision) only right after a scan has listed the branch, and
//! forgets the branch once a scan no longer does. Otherwise the answer to a repeated inquiry would commit or abort the
//! branch a second time.

use std::collections::{BTreeMap, BTreeSet};

use pactum_core::id::{Branch, ResourceName};
use pactum_core::participant::{BranchKey, Event};
use pactum_core::vote::Evidence;

use super::CoreDriver;

#[derive(Debug, Default)]
pub(super) struct FoundBranches {
    /// The branches that a scan has reported in the current round of the participant's event loop. An inquiry about
    /// these can be sent at once.
    pub(super) fresh: BTreeSet<BranchKey>,
    /// Inquiries that wait for the next scan.
    postponed: BTreeMap<BranchKey, (Branch, Evidence)>,
}

impl CoreDriver {
    pub(super) fn found(&mut self, event: Event) {
        if let Event::FoundPrepared { id, branch, evidence } = &event {
            let key = BranchKey { id: *id, branch: branch.id };
            self.found.fresh.insert(key);
            self.found.postponed.entry(key).and_modify(|(_, listed)| listed.clone_from(evidence));
        }
        self.tell(event);
    }

    /// Sends an inquiry that the protocol's state machine has asked for. If the branch is known only from an earlier
    /// scan, this starts a new scan and postpones the inquiry until that scan has ended.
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
    /// inquiries about the listed branches, and drops the resource's other postponed inquiries.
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
