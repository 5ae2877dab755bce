//! When to read the outbox. All amounts are [weights](super::rows::Due::weight).
//!
//! The relay reads a backlog in its order, and stays [`AHEAD`] of the sink. If the sink does not take these messages, those of
//! other keys and topics may wait behind them. A read then becomes a *search*: it leaves out the keys and topics that have their
//! [`share`] of memory. A search may pass the whole backlog, so it is rare unless the sink takes what it finds.

use std::time::Duration;

use super::Time;
use super::rows::ROWS;

/// One read for the sink to work on, and one that lasts until the next arrives.
pub(super) const AHEAD: usize = 2 * ROWS as usize;

/// With more in memory, nothing is read. It is about 64 MiB at most.
pub(super) const WEIGHT_MAX: usize = 8000;

/// The pause between two reads without a backlog. NOTIFY cannot wake the relay, since a transaction that uses it cannot be
/// prepared. Slow reads get a longer pause.
pub(super) const POLL: Duration = Duration::from_millis(100);
const POLL_MAX: Duration = Duration::from_secs(5);

/// What each of so many keys, or lanes, may keep. All keys and all lanes together leave room for one read.
pub(super) fn share(among: usize) -> usize {
    let shared = (WEIGHT_MAX - usize::from(ROWS)) / 2;
    (shared / among.max(1)).clamp(2, usize::from(ROWS / 2))
}

/// When to read one [`Source`](super::rows::Source).
#[derive(Clone, Copy, Default)]
pub(super) struct Reading {
    /// The latest time for the next read.
    pub(super) next: Time,
    is_search: bool,
    has_run_dry: bool,
    may_have_more: bool,
    /// How much the sink must take until it has used up the last read.
    unsent: usize,
}

impl Reading {
    pub(super) fn is_due(&self, in_memory: usize, now: Time) -> bool {
        now >= self.next || self.has_run_dry || self.may_have_more && (in_memory < AHEAD || self.unsent == 0)
    }

    pub(super) fn begin(&mut self, is_search: bool) {
        self.is_search = is_search;
        self.has_run_dry = false;
    }

    /// A read has `found` so much that could be sent or held.
    pub(super) fn ended(&mut self, found: usize, is_full: bool, took: Duration, now: Time) {
        // Searches in vain get a twentieth of the connection's time, and other polls a fifth.
        let factor = if self.is_search && found == 0 { 20 } else { 5 };
        self.next = now + (took * factor).clamp(POLL, POLL_MAX);
        self.may_have_more = self.is_search || is_full && found > 0;
        self.unsent = found.max(usize::from(ROWS / 2));
    }

    /// The sink has taken all of a key or topic that a search has left out.
    pub(super) fn ran_dry(&mut self) {
        self.has_run_dry = true;
    }

    pub(super) fn sent(&mut self, weight: usize) {
        self.unsent = self.unsent.saturating_sub(weight);
    }
}
