//! When rejected messages are sent again.
//!
//! An answer such as the status 400 blames the message, but a broken receiver gives it too. So a few rejected messages get another
//! try in each *round*. If one of them arrives, the receiver was repaired, and the next round begins at once.
//!
//! Their rows stay marked as rejected meanwhile, so that alerts do not flicker. The scheduler takes them for held messages.

use std::time::Instant;

use pactum_timers::relay::REJECTED_PAUSE;

use crate::scheduler::rows::{Due, RowId};

/// The most messages of a round. The scheduler needs a second for so many that fail.
pub(crate) const ROUND_MAX: u16 = 50;

/// The most positions that are remembered for the rounds after a repair. They take 8 MB.
pub(crate) const LINE_MAX: i64 = 1_000_000;

/// The latest round.
pub(crate) struct Round {
    began: Instant,
    rows: Vec<RowId>,
    has_delivered: bool,
}

impl Round {
    pub(crate) fn begin(messages: &[Due]) -> Self {
        let rows = messages.iter().map(|due| due.row).collect();
        Self { began: Instant::now(), rows, has_delivered: false }
    }

    /// `delivered` must be sorted.
    pub(crate) fn note(&mut self, delivered: &[RowId]) {
        self.has_delivered |= self.rows.iter().any(|row| delivered.binary_search(row).is_ok());
    }

    pub(crate) fn has_delivered(&self) -> bool {
        self.has_delivered
    }

    pub(crate) fn is_over(&self) -> bool {
        self.has_delivered || self.began.elapsed() >= REJECTED_PAUSE.get()
    }
}
