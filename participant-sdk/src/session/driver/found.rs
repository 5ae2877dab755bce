//! Branches that only a scan knows. Most belong to a neighbour, which ends them without telling this process.
//!
//! So such a branch is asked about only right after a scan has listed it, and is forgotten once it is gone. Otherwise the
//! answer to a repeated inquiry would run its hook a second time.

use std::collections::{BTreeMap, BTreeSet};

use pactum_core::id::{Branch, ResourceName};
use pactum_core::participant::{BranchKey, Event};
use pactum_core::vote::Evidence;

use super::Driver;

#[derive(Debug, Default)]
pub(super) struct Found {
    /// What scans have reported in this round.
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

    /// Sends an inquiry of the core, or starts the scan that must come first.
    pub(super) fn inquire(&mut self, key: BranchKey, branch: Branch, evidence: Evidence) {
        if self.core.is_only_found(key) && !self.found.fresh.contains(&key) {
            self.found.postponed.insert(key, (branch, evidence));
            self.shared.attached.send_modify(|times| *times += 1);
        } else {
            self.found.postponed.remove(&key);
            self.send_inquiry(key, branch, evidence);
        }
    }

    /// A scan has ended: sends or drops the inquiries that have waited for it.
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
