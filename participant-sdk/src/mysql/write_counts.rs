//! Finds out whether a branch has written, so that pages which only read cannot hide that all sales fail.
//!
//! The server tells that only through the session's counters, which take two more round trips. So they are read only while the
//! answer matters: from a rollback until a branch has written. Every other branch counts as one that has written.

use std::sync::atomic::{AtomicBool, Ordering};

use pactum_core::vote::Evidence;

/// How many statements that change rows the session has run, also in routines and without effect. The second column has the numbers.
pub(crate) const WRITES: &str = "SHOW SESSION STATUS WHERE Variable_name IN ('Com_insert', 'Com_insert_select', 'Com_replace', \
     'Com_replace_select', 'Com_update', 'Com_update_multi', 'Com_delete', 'Com_delete_multi', 'Com_load')";

pub(crate) const WRITE_COUNTERS: usize = 9;

/// Whether a resource's branches count their writes now.
#[derive(Debug, Default)]
pub(crate) struct WriteCounts(AtomicBool);

impl WriteCounts {
    pub(crate) fn rolled_back(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn are_wanted(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Marks the evidence of a branch that has not written. `counts` has the sums of [`WRITES`] around its work, if they were read.
    pub(crate) fn mark(&self, evidence: Evidence, counts: Option<(u64, u64)>) -> Evidence {
        match counts {
            Some((before, after)) if before == after => return evidence.without_writes(),
            Some(_) => self.0.store(false, Ordering::Relaxed),
            None => {}
        }
        evidence
    }
}
