//! The faults that a test can inject into a log in memory.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::DecisionLogError;

/// The faults that a test can inject.
#[derive(Debug, Default)]
pub struct MemoryFaults {
    orders: Mutex<Orders>,
    pub(super) paused: watch::Sender<bool>,
    pub(super) writes: AtomicU64,
    pub(super) pages: AtomicU64,
    pub(super) rows: AtomicU64,
}

#[derive(Debug, Default)]
pub(super) struct Orders {
    /// One entry for each of the next writes whose answer is lost: whether the write is done.
    pub(super) lost_answers: VecDeque<bool>,
    /// The same for audit entries.
    pub(super) lost_audits: VecDeque<bool>,
    pub(super) refuse_connections: bool,
}

impl MemoryFaults {
    /// Makes the next `count` writes return unknown. They are done if `applied`, otherwise not.
    pub fn fail_next_writes(&self, count: usize, applied: bool) {
        self.orders().lost_answers.extend(std::iter::repeat_n(applied, count));
    }

    /// Makes the next `count` additions to the audit return an error. They are done if `applied`, otherwise not.
    pub fn fail_next_audits(&self, count: usize, applied: bool) {
        self.orders().lost_audits.extend(std::iter::repeat_n(applied, count));
    }

    /// Makes opening a writer and every other call fail.
    pub fn refuse_connections(&self, refuse: bool) {
        self.orders().refuse_connections = refuse;
    }

    /// Blocks all writes until [`resume`](Self::resume).
    pub fn pause(&self) {
        self.paused.send_replace(true);
    }

    /// Lets blocked writes continue.
    pub fn resume(&self) {
        self.paused.send_replace(false);
    }

    /// How many writes (batches) were requested so far, including failed ones.
    pub fn writes(&self) -> u64 {
        self.writes.load(Ordering::Relaxed)
    }

    /// How many pages were listed for operators so far, and how many transactions were on them.
    pub fn listed(&self) -> (u64, u64) {
        (self.pages.load(Ordering::Relaxed), self.rows.load(Ordering::Relaxed))
    }

    pub(super) fn orders(&self) -> MutexGuard<'_, Orders> {
        self.orders.lock()
    }

    pub(super) fn check(&self) -> Result<(), DecisionLogError> {
        if self.orders().refuse_connections {
            return Err(DecisionLogError::Database("connections are refused, as ordered".into()));
        }
        Ok(())
    }
}
