//! Decides whether the check of a branch is sent with its PREPARE (`vote.rs`), or before it.

use std::sync::atomic::{AtomicU32, Ordering};

/// How many usual branches in a row must follow an unusual one, until checks are sent with the PREPARE again. So the server logs at
/// most one error for this many branches.
const USUAL_IN_A_ROW: u32 = 1000;

/// How many more usual branches get a separate check. This only chooses the faster way.
#[derive(Debug, Default)]
pub(crate) struct SeparateChecks(AtomicU32);

impl SeparateChecks {
    pub(super) fn are_due(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    pub(super) fn note(&self, is_usual: bool) {
        let next = |left: u32| Some(if is_usual { left.saturating_sub(1) } else { USUAL_IN_A_ROW });
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next).ok();
    }
}
