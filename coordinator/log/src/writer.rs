//! Group commit: all proposals that wait when a write returns form the next batch. There is no timer.
//!
//! ```text
//!  shard ─┐                      ┌─ lane ── DecisionWriter ──▶ log
//!  shard ─┼─▶ queue (bounded) ──▶┤
//!  shard ─┘                      └─ lane ── DecisionWriter ──▶ log
//!    ▲                                │
//!    └── Reply: a batch of answers ◀──┘
//! ```
//!
//! * A lane is a task that owns its connection and is never cancelled, even if a caller is. There are two by default:
//!   while one waits for the disk, the other gathers proposals.
//! * Every accepted proposal is answered **exactly once**. If a lane panics, the log is down or the writer is shut
//!   down, the answer is [`ProposalResult::Unknown`] (law 5). A full queue returns what it does not accept.
//! * After an unknown answer the lane drops its connection, answers at once, and reconnects with jittered back-off. The
//!   core finds out what became of the proposals.
//! * Prepare records are written lazily; see `prepare_records.rs`.
//!
//! The writer does not know what a proposal means.

pub(super) mod lane;
pub(crate) mod prepare_records;
mod queue;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_core::outcome::{Decision, ProposalResult};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::prepare_records::PrepareRecords;
use self::queue::{Batch, Queue, Submission};
use super::{DecisionLog, Proposal, UndecidedRecord};

/// Receives answers. A lane calls it, so it must neither block nor panic. One call has all answers of a batch that
/// belong to the same `Reply`.
pub type Reply = Arc<dyn Fn(Vec<Answer>) + Send + Sync>;

/// Receives, for each batch, the number of rows, the time that the log took, and whether all answers arrived. A lane
/// calls it, so it must neither block nor panic.
pub type Meter = Arc<dyn Fn(usize, Duration, bool) + Send + Sync>;

/// The answer to one proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The transaction.
    pub id: TransactionId,
    /// The proposed decision.
    pub decision: Decision,
    /// The result.
    pub result: ProposalResult,
}

/// Limits of the writer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriterConfig {
    /// The number of connections that write decisions. With one the disk is idle between two batches. More than two
    /// make the batches smaller and no disk faster.
    pub lanes: usize,
    /// The most rows in one statement. Larger batches save round trips under load, but delay the first rows.
    pub batch_rows: usize,
    /// The most bytes in one statement, approximately. A larger record is written alone.
    pub batch_bytes: usize,
    /// The most proposals that wait: about what two lanes write in a second. More would only miss their deadlines.
    pub queue_rows: usize,
    /// The most prepare records in memory, written and waiting ones together. Further ones are left out, since they are
    /// only for operators.
    pub undecided_rows: usize,
    /// Write all prepare records at once, without a limit on their share of the writes. For a configured delay of 0.
    pub undecided_always: bool,
}

impl Default for WriterConfig {
    fn default() -> Self {
        Self {
            lanes: 2,
            batch_rows: 2048,
            batch_bytes: 1 << 20,
            queue_rows: 65_536,
            undecided_rows: 16_384,
            undecided_always: false,
        }
    }
}

/// The writer of one coordinator. Clones share it. When the last clone is dropped, the writer finishes the accepted
/// proposals and ends.
#[derive(Clone)]
pub struct LogWriter {
    handle: Arc<Handle>,
}

/// Closes the queue when the last clone is dropped.
struct Handle {
    shared: Arc<WriterState>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

/// State shared by lanes and handles.
pub(super) struct WriterState {
    log: Arc<dyn DecisionLog>,
    config: WriterConfig,
    queue: Queue,
    prepare_records: PrepareRecords,
    /// Lanes that have a checked connection.
    connected: AtomicUsize,
    available: watch::Sender<bool>,
    last_error: Mutex<Option<String>>,
    /// Rows of decisions written so far. Prepare records are limited to a share of them.
    rows: AtomicU64,
    meter: Meter,
}

impl fmt::Debug for LogWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shared = &self.handle.shared;
        f.debug_struct("LogWriter")
            .field("log", &shared.log.kind())
            .field("waiting", &shared.queue.len())
            .field("available", &*shared.available.borrow())
            .finish_non_exhaustive()
    }
}

impl LogWriter {
    /// Starts the lanes on the current tokio runtime.
    pub fn start(log: Arc<dyn DecisionLog>, config: WriterConfig) -> Self {
        Self::start_measured(log, config, Arc::new(|_, _, _| {}))
    }

    /// As [`start`](Self::start); `meter` is called for each batch.
    pub fn start_measured(log: Arc<dyn DecisionLog>, config: WriterConfig, meter: Meter) -> Self {
        let shared = Arc::new(WriterState {
            queue: Queue::new(config.queue_rows),
            prepare_records: PrepareRecords::new(config.undecided_rows, config.undecided_always),
            connected: AtomicUsize::new(0),
            available: watch::Sender::new(false),
            last_error: Mutex::default(),
            rows: AtomicU64::new(0),
            meter,
            log,
            config,
        });
        let mut tasks: Vec<_> = (0..shared.config.lanes.max(1))
            .map(|_| tokio::spawn(lane::supervise(Arc::clone(&shared))))
            .collect();
        tasks.push(tokio::spawn(prepare_records::run(Arc::clone(&shared))));
        Self { handle: Arc::new(Handle { shared, tasks: Mutex::new(tasks) }) }
    }

    /// Queues proposals, to be written under `incarnation`. Does not wait. Every accepted one is answered exactly once
    /// through `reply`.
    ///
    /// # Errors
    /// The queue is full or closed. The returned proposals were not accepted; they are in order.
    pub fn try_submit(
        &self,
        incarnation: Incarnation,
        proposals: Vec<Proposal>,
        reply: &Reply,
    ) -> Result<(), Vec<Proposal>> {
        let submissions =
            proposals.into_iter().map(|proposal| Submission::new(incarnation, proposal, Arc::clone(reply)));
        let rest = self.handle.shared.queue.push(submissions);
        if rest.is_empty() { Ok(()) } else { Err(rest.into_iter().map(Submission::into_proposal).collect()) }
    }

    /// Has a commit [written by its last branch](DecisionLog::write_in_branch). Does not wait. It is answered exactly once
    /// through `reply`.
    pub fn submit_to_branch(&self, proposal: Proposal, reply: &Reply) {
        let shared = Arc::clone(&self.handle.shared);
        let batch =
            Batch::of_one(Submission::new(proposal.record.id.incarnation, proposal, Arc::clone(reply)));
        tokio::spawn(async move {
            shared.rows.fetch_add(1, Ordering::Relaxed);
            let began = Instant::now();
            let result = shared.log.write_in_branch(&batch.proposals[0]).await;
            (shared.meter)(1, began.elapsed(), result != ProposalResult::Unknown);
            batch.answer(vec![result]);
        });
    }

    /// Whether the queue would accept a proposal now.
    pub fn has_room(&self) -> bool {
        self.handle.shared.queue.has_room()
    }

    /// Waits until the queue has room or is closed.
    pub async fn room(&self) {
        self.handle.shared.queue.room().await;
    }

    /// How many proposals wait, not counting those being written.
    pub fn waiting(&self) -> usize {
        self.handle.shared.queue.len()
    }

    /// Whether the log accepts writes, as far as is known: a lane has a connection, and no write was refused since one
    /// was opened. While this is false, proposals are soon answered unknown.
    pub fn available(&self) -> watch::Receiver<bool> {
        self.handle.shared.available.subscribe()
    }

    /// Why the log was last found unavailable, for people.
    pub fn last_error(&self) -> Option<String> {
        self.handle.shared.last_error.lock().clone()
    }

    /// Whether the writer was shut down and accepts nothing.
    pub fn is_closed(&self) -> bool {
        self.handle.shared.queue.is_closed()
    }

    /// Queues a prepare record, to be written lazily. Does not wait. Under load the record may be left out.
    pub fn record_undecided(&self, record: UndecidedRecord) {
        self.handle.shared.prepare_records.keep(record);
    }

    /// Removes the prepare record of `gid`, if there is one. Does not wait.
    pub fn forget_undecided(&self, gid: Gid) {
        self.handle.shared.prepare_records.forget(gid);
    }

    /// Accepts nothing more, writes what is waiting, and ends. After `limit` what still waits is answered unknown. A
    /// running write is not interrupted, and answers when it ends.
    pub async fn shut_down(&self, limit: Duration) {
        self.handle.shared.queue.close();
        self.handle.shared.prepare_records.close();
        let tasks = std::mem::take(&mut *self.handle.tasks.lock());
        let ended = tokio::time::timeout(limit, futures::future::join_all(tasks)).await;
        if ended.is_err() {
            tracing::warn!(
                ?limit,
                "not everything was written to the decision log before the writer stopped"
            );
        }
        self.handle.shared.give_up_waiting();
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.queue.close();
        self.shared.prepare_records.close();
    }
}

impl WriterState {
    /// Answers all waiting proposals with unknown.
    fn give_up_waiting(&self) {
        drop(self.queue.take_all());
    }

    /// The log is reachable but refuses writes. It counts as unavailable until a lane has opened a connection and tried
    /// a write on it.
    fn is_refusing(&self) {
        self.available.send_if_modified(|available| std::mem::replace(available, false));
    }

    /// A lane has got a connection.
    fn is_up(&self) {
        self.connected.fetch_add(1, Ordering::AcqRel);
        self.available.send_if_modified(|available| !std::mem::replace(available, true));
    }

    /// A lane has lost its connection.
    fn is_down(&self) {
        if self.connected.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.available.send_if_modified(|available| std::mem::replace(available, false));
        }
    }

    fn failed(&self, error: String) {
        *self.last_error.lock() = Some(error);
    }
}
