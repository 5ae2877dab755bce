//! Remembers what participants have noted about prepared branches, such as their tables.
//!
//! An operator needs that most when the database cannot tell any more: it is down, or the branch was ended by hand.

use std::collections::BTreeMap;

use pactum_core::id::{BranchId, Gid};
use pactum_proto::v1;
use parking_lot::Mutex;

/// A note has at most 512 bytes, so all take about 2 MB at most.
const NOTES_MAX: usize = 4096;

#[derive(Debug)]
struct Note {
    text: String,
    /// How long its branch had been prepared.
    seconds: i64,
}

#[derive(Debug, Default)]
pub(crate) struct LastSeen(Mutex<BTreeMap<(Gid, BranchId), Note>>);

impl LastSeen {
    pub(super) fn keep(&self, findings: &[v1::BranchFinding]) {
        let mut notes = self.0.lock();
        for finding in findings {
            if finding.presence() == v1::BranchPresence::Prepared
                && !finding.note.is_empty()
                && let Some(Ok(gid)) = finding.id.as_ref().map(|id| Gid::from_slice(&id.gid))
            {
                let seconds = finding.prepared_for.map_or(0, |length| length.seconds);
                notes.insert(
                    (gid, BranchId::new(finding.branch)),
                    Note { text: finding.note.clone(), seconds },
                );
            }
        }
        // Each look under load meets ordinary commits. They must not displace the branches that were stuck.
        if notes.len() > NOTES_MAX {
            notes.retain(|_, note| note.seconds > 0);
        }
        while notes.len() > NOTES_MAX {
            notes.pop_first();
        }
    }

    /// Adds the last note to the report about a branch, unless that is still prepared.
    pub(crate) fn add_to(&self, report: &mut v1::BranchReport, gid: Gid, branch: BranchId) {
        let notes = self.0.lock();
        let Some(note) = notes.get(&(gid, branch)) else { return };
        let text = match &mut report.finding {
            Some(finding) if finding.presence() == v1::BranchPresence::Prepared => return,
            Some(finding) => &mut finding.note,
            None => &mut report.problem,
        };
        if !text.is_empty() {
            text.push_str("; ");
        }
        text.push_str("when last seen prepared: ");
        text.push_str(&note.text);
    }
}
