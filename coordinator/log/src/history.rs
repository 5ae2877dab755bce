//! Whether a log has all commits of an incarnation.
//!
//! A release leaves no mark in an incarnation's row. So this is read from the events, which all versions have written.

use std::time::{Duration, SystemTime};

use pactum_core::id::Incarnation;
use pactum_core::proof::History;

use crate::LogEventKind;

/// A doubt ends the live incarnations at the time of its event. Older versions read the clock twice for that in SQLite.
const SAME_TIME: Duration = Duration::from_millis(10);

/// What a log has stored of an incarnation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored {
    pub(crate) id: Incarnation,
    pub(crate) has_row: bool,
    pub(crate) is_doubted: bool,
    /// Its last [heartbeat](crate::heartbeats), or 0.
    pub(crate) heartbeat: u64,
    pub(crate) ended_at: Option<SystemTime>,
}

/// What happened, to whom if not to all, and when.
pub(crate) type Event = (LogEventKind, Option<Incarnation>, SystemTime);

impl Stored {
    /// `events` are in the order in which they were written.
    pub(crate) fn history(self, events: &[Event]) -> (Incarnation, History) {
        let history = match self {
            Self { is_doubted: true, .. } => History::Doubted,
            Self { has_row: false, .. } => History::Absent,
            _ if self.was_released(events) => History::Released,
            _ => History::Whole,
        };
        (self.id, history)
    }

    fn was_released(self, events: &[Event]) -> bool {
        let mut is_doubted = false;
        for (kind, of, at) in events.iter().filter(|(_, of, _)| of.is_none_or(|of| of == self.id)) {
            match kind {
                LogEventKind::Doubted => {
                    is_doubted |= self.ended_at.is_some_and(|end| (end..=end + SAME_TIME).contains(at));
                }
                LogEventKind::Lost => is_doubted = true,
                LogEventKind::Vouched => is_doubted = false,
                LogEventKind::Released if is_doubted || of.is_some() => return true,
                LogEventKind::Released => {}
            }
        }
        false
    }
}
