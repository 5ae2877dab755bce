//! Branches in doubt that were asked about: which coordinator to ask next, and which are in quarantine.
//!
//! A branch is removed as soon as a hook is ordered that ends it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use pactum_core::id::{Branch, PreparedName};
use pactum_core::participant::BranchKey;
use pactum_core::vote::Evidence;
use tracing::error;

use crate::participant::state::ParticipantState;
use crate::participant::streams::status::Quarantined;

/// A coordinator only says that a branch is in quarantine, not why.
const WHY: &str = "a coordinator answered that the decision cannot be known: either the decision log may have \
                   deleted it, or the log went back in time and may have lost it; or the decision names \
                   another execution of the branch, which is not known to have committed";

/// A branch that was asked about.
#[derive(Debug)]
struct Inquiry {
    branch: Branch,
    evidence: Evidence,
    /// Whether the owner was asked last. Then another coordinator is next.
    owner_was_last: bool,
}

/// All branches that were asked about and have not ended.
#[derive(Debug)]
pub(in crate::participant) struct Inquiries {
    asked: BTreeMap<BranchKey, Inquiry>,
    shared: Arc<ParticipantState>,
}

impl Inquiries {
    pub(in crate::participant) fn new(shared: Arc<ParticipantState>) -> Self {
        Self { asked: BTreeMap::new(), shared }
    }

    /// Notes that a branch is asked about. Returns whether to ask its owner, which is true every second time.
    /// An owner that hangs, or that the log has ended, would otherwise keep its branches prepared while its
    /// stream is open.
    pub(in crate::participant) fn ask(
        &mut self,
        key: BranchKey,
        branch: &Branch,
        evidence: &Evidence,
        owner_attached: bool,
    ) -> bool {
        let inquiry = self.asked.entry(key).or_insert_with(|| Inquiry {
            branch: branch.clone(),
            evidence: evidence.clone(),
            owner_was_last: false,
        });
        if inquiry.evidence != *evidence {
            inquiry.evidence.clone_from(evidence);
            if let Some(quarantined) = self.shared.lock_quarantined().get_mut(&key) {
                quarantined.evidence.clone_from(evidence);
            }
        }
        inquiry.owner_was_last = owner_attached && !inquiry.owner_was_last;
        inquiry.owner_was_last
    }

    /// Removes a branch that is being ended or forgotten.
    pub(in crate::participant) fn ended(&mut self, key: &BranchKey) {
        if self.asked.remove(key).is_some() {
            self.shared.lock_quarantined().remove(key);
        }
    }

    /// Notes that a branch's decision cannot be known.
    pub(in crate::participant) fn quarantined(&self, key: BranchKey) {
        error!(
            gid = %key.id.gid, branch = %key.branch,
            "the branch's decision can no longer be found out: unless another process has ended the branch, it stays \
             prepared until an operator ends it"
        );
        // There is an answer only to a question, and the cluster is known since the first attach.
        let (Some(inquiry), Some(cluster)) = (self.asked.get(&key), self.shared.cluster()) else { return };
        let quarantined = Quarantined {
            name: PreparedName { cluster, id: key.id, branch: key.branch },
            resource: inquiry.branch.resource.clone(),
            evidence: inquiry.evidence.clone(),
            since: SystemTime::now(),
            why: WHY.to_owned(),
        };
        self.shared.lock_quarantined().entry(key).or_insert(quarantined);
    }
}
