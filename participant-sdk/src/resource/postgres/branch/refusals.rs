//! Notices that a database keeps refusing to prepare the branches of lent sessions, as when its disk is full.
//!
//! Coordinators count such refusals among the votes of other branches. But a lent session is prepared before a coordinator asks,
//! and its program aborts after the error. So its vote is never sent, and the resource must report the problem itself.

use std::sync::{Mutex, MutexGuard, PoisonError};

use pactum_core::vote::{AbortCause, AbortReason};
use pactum_guards::sqlstate::is_of_server_state;
use pactum_timers::sdk::REFUSALS_KEPT;
use tokio::time::Instant;

/// Fewer refusals in a row are no problem yet.
const IN_A_ROW_MIN: u32 = 3;

/// The refusals since a branch was last prepared.
#[derive(Debug, Default)]
pub(crate) struct Refusals(Mutex<Option<Series>>);

#[derive(Debug)]
struct Series {
    count: u32,
    newest: AbortReason,
    at: Instant,
}

impl Refusals {
    /// Counts a no vote if the state of the server has caused it.
    pub(crate) fn note(&self, reason: &AbortReason) {
        if let Some(AbortCause::Statement { sqlstate, .. }) = reason.cause()
            && is_of_server_state(sqlstate)
        {
            let mut series = self.current();
            let count = series.as_ref().map_or(1, |series| series.count.saturating_add(1));
            *series = Some(Series { count, newest: reason.clone(), at: Instant::now() });
        }
    }

    pub(crate) fn clear(&self) {
        *self.current() = None;
    }

    pub(crate) fn problem(&self) -> Option<String> {
        let series = self.current();
        let Series { count, newest, .. } = series.as_ref().filter(|series| series.count >= IN_A_ROW_MIN)?;
        Some(format!("its last {count} branches have failed: {newest}"))
    }

    /// Forgets a series that has ended long ago. No panic is possible while the lock is held.
    fn current(&self) -> MutexGuard<'_, Option<Series>> {
        let mut series = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        series.take_if(|series| series.at.elapsed() >= REFUSALS_KEPT.get());
        series
    }
}
