//! Prepare records: notes about transactions that stay undecided, written lazily.
//!
//! Operators can read them after a crash; no outcome depends on them. So decisions go first: prepare records take at
//! most a tenth as many rows, and are not written while decisions wait, unless their delay is configured as 0. Records
//! that do not fit into memory are left out.
//!
//! A record that is removed before it was written costs the log nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pactum_core::id::Gid;
use pactum_guards::panics::keep_running;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::WriterState;
use crate::UndecidedRecord;

/// The pause between two rounds. Records gather meanwhile, and those of decided transactions are removed.
const ROUND: Duration = Duration::from_millis(100);

/// Decisions per prepare record, while decisions are written.
const SHARE: u64 = 10;

/// The most rows in a round. They may all be used if no decision was written.
const IDLE_ROWS: u64 = 256;

/// The records that wait, and the gids of those that were written.
pub(crate) struct PrepareRecords {
    state: Mutex<PendingRecords>,
    changed: Notify,
    closed: AtomicBool,
    capacity: usize,
    always: bool,
}

#[derive(Default)]
struct PendingRecords {
    add: BTreeMap<Gid, UndecidedRecord>,
    remove: BTreeSet<Gid>,
    /// Records that may be in the log, and must be deleted there when they are no longer needed.
    written: BTreeSet<Gid>,
}

impl PrepareRecords {
    pub(super) fn new(capacity: usize, always: bool) -> Self {
        let (state, changed) = (Mutex::default(), Notify::new());
        Self { state, changed, closed: AtomicBool::new(false), capacity, always }
    }

    pub(super) fn keep(&self, record: UndecidedRecord) {
        let mut state = self.state.lock();
        if state.written.len() + state.add.len() < self.capacity {
            state.remove.remove(&record.id.gid);
            state.add.insert(record.id.gid, record);
            drop(state);
            self.changed.notify_one();
        }
    }

    pub(super) fn forget(&self, gid: Gid) {
        let mut state = self.state.lock();
        state.add.remove(&gid);
        if state.written.remove(&gid) {
            state.remove.insert(gid);
            drop(state);
            self.changed.notify_one();
        }
    }

    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.changed.notify_one();
    }

    /// Takes up to `rows` changes. Deletions go first, since they free memory.
    fn take(&self, rows: usize) -> (Vec<UndecidedRecord>, Vec<Gid>) {
        let mut state = self.state.lock();
        let remove: Vec<Gid> = state.remove.iter().take(rows).copied().collect();
        for gid in &remove {
            state.remove.remove(gid);
        }
        let mut add = Vec::new();
        while add.len() + remove.len() < rows {
            let Some((gid, record)) = state.add.pop_first() else { break };
            state.written.insert(gid);
            add.push(record);
        }
        (add, remove)
    }

    /// Puts back changes that could not be written, except for records that were removed meanwhile.
    fn put_back(&self, add: Vec<UndecidedRecord>, remove: Vec<Gid>) {
        let mut state = self.state.lock();
        state.remove.extend(remove);
        for record in add {
            if state.written.contains(&record.id.gid) {
                state.add.entry(record.id.gid).or_insert(record);
            }
        }
    }

    fn has_work(&self) -> bool {
        let state = self.state.lock();
        !(state.add.is_empty() && state.remove.is_empty())
    }
}

/// Writes the changes until the writer is closed. The last round deletes records of decided transactions.
pub(super) async fn run(shared: Arc<WriterState>) {
    keep_running("the writer of prepare records", || write_rounds(&shared)).await;
}

async fn write_rounds(shared: &WriterState) {
    let records = &shared.prepare_records;
    let mut credit = Credit::default();
    loop {
        let is_closed = records.closed.load(Ordering::Acquire);
        if !records.has_work() && !is_closed {
            records.changed.notified().await;
        }
        if !records.always && !is_closed {
            tokio::time::sleep(ROUND).await;
        }
        let decided = shared.rows.load(Ordering::Relaxed);
        let has_share = records.always || is_closed;
        let rows = if has_share { IDLE_ROWS } else { credit.rows(decided, shared.queue.len()) };
        let (add, remove) = records.take(usize::try_from(rows).unwrap_or(usize::MAX));
        if !(add.is_empty() && remove.is_empty()) {
            credit.spend(add.len() + remove.len());
            if let Err(error) = shared.log.record_undecided(&add, &remove).await {
                tracing::debug!(%error, "prepare records were not written");
                records.put_back(add, remove);
                if !is_closed {
                    tokio::time::sleep(ROUND).await;
                }
            }
        }
        if is_closed {
            return;
        }
    }
}

/// How many prepare records may be written: a tenth of the decisions' rows, or a fixed number in a round without
/// decisions.
#[derive(Debug, Default)]
struct Credit {
    seen: u64,
    tenths: u64,
}

impl Credit {
    /// How many rows may be written now. `decided` counts the decisions so far, `waiting` those in the queue.
    fn rows(&mut self, decided: u64, waiting: usize) -> u64 {
        let new = decided.saturating_sub(self.seen);
        self.seen = decided;
        let earned = if new == 0 { IDLE_ROWS * SHARE } else { new };
        self.tenths = (self.tenths + earned).min(IDLE_ROWS * SHARE);
        if waiting > 0 { 0 } else { self.tenths / SHARE }
    }

    fn spend(&mut self, rows: usize) {
        let tenths = u64::try_from(rows).unwrap_or(u64::MAX).saturating_mul(SHARE);
        self.tenths = self.tenths.saturating_sub(tenths);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenth_of_the_rows_goes_to_prepare_records_while_decisions_are_written() {
        let mut credit = Credit::default();
        assert_eq!(credit.rows(1000, 0), 100);
        credit.spend(100);
        assert_eq!(credit.rows(1009, 0), 0, "nine decisions have not earned a row");
        assert_eq!(credit.rows(1010, 0), 1, "ten have");
        credit.spend(1);
        assert_eq!(credit.rows(1010, 0), IDLE_ROWS, "an idle log has room for them");
    }

    #[test]
    fn none_is_written_while_decisions_wait() {
        let mut credit = Credit::default();
        assert_eq!(credit.rows(1000, 1), 0);
        assert_eq!(credit.rows(1000, 0), IDLE_ROWS);
    }
}
