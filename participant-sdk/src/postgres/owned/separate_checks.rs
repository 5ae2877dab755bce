//! Before its vote, a branch is checked with an SQL query. This module decides whether that check is sent in one
//! message with the PREPARE, or in a round trip of its own. The single message is faster, but makes the server log an
//! error if the branch is *unusual*, for example if it has changed nothing. See `vote.rs`. The statements of
//! `at_commit` look for prepared branches in the same way.

use std::sync::atomic::{AtomicU32, Ordering};

/// After an unusual branch, checks are sent separately until this many usual branches have followed in a row. So the
/// server logs at most one error per this many branches.
const USUAL_IN_A_ROW: u32 = 1000;

/// Counts how many more usual branches must pass before check and PREPARE are combined again. The count affects only
/// speed, never correctness.
#[derive(Debug, Default)]
pub(crate) struct SeparateChecks(AtomicU32);

impl SeparateChecks {
    pub(crate) fn are_due(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn note(&self, is_usual: bool) {
        let next = |left: u32| Some(if is_usual { left.saturating_sub(1) } else { USUAL_IN_A_ROW });
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, next).ok();
    }
}
