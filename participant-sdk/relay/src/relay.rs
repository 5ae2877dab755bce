//! The task of a relay: takes the destination's lease, and sends round after round.

use std::sync::Arc;
use std::time::Duration;

use pactum::{BoxError, Lease, ResourceName};
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::outbox::{LEASE_PREFIX, Outbox, OutboxError};
use crate::progress::Progress;
use crate::queue::{Lane, Queue, Read};
use crate::round::Round;
use crate::sink::Sink;

/// How long after a relay's death another one takes over.
const LEASE_TIME: Duration = Duration::from_secs(5);

/// The pause between two tries to get the lease or a connection.
const TRY_AGAIN: Duration = Duration::from_secs(1);

/// The pause between two reads. It grows to ten times as much while all deliveries fail. NOTIFY cannot wake the relay, since
/// a transaction that uses it cannot be prepared.
const POLL: Duration = Duration::from_millis(100);

/// Reads become slow behind many held messages, and while a prepared transaction stops VACUUM. The pause is then this many
/// times as long as the read, up to a limit.
const POLL_FACTOR: u32 = 5;
const POLL_MAX: Duration = Duration::from_secs(5);

/// How long a stop waits for the batch that is being sent.
const STOP_TIME_MAX: Duration = Duration::from_secs(10);

/// A lasting problem is logged this often.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// Sends the messages of one destination from one database. It outlasts failures of the database, the coordinators and the
/// sink. Start one in each copy of a service: one sends, and another takes over within about 6 s of its death.
#[derive(Debug)]
#[must_use = "a relay ends when it is dropped"]
pub struct Relay {
    stop: CancellationToken,
    task: AbortOnDropHandle<()>,
}

impl Relay {
    /// Starts a relay that sends a message when all branches of its transaction have ended. So a consumer finds the
    /// transaction's changes in every database. It asks the coordinators of your [`Pactum`](pactum::Pactum) about this, and
    /// messages wait while none answers.
    ///
    /// The relay opens two connections of its own, with the current options of `pool`.
    ///
    /// # Errors
    /// The destination's name is invalid, or the outbox cannot be used.
    pub async fn start(
        pactum: &(impl Progress + Clone),
        pool: &PgPool,
        destination: &str,
        sink: impl Sink,
    ) -> Result<Self, OutboxError> {
        Self::spawn(Some(Box::new(pactum.clone())), pool, destination, sink).await
    }

    /// Starts a relay that needs no coordinator. It sends a message as soon as its own database has committed it, which may
    /// be before the others have.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub async fn start_at_once(
        pool: &PgPool,
        destination: &str,
        sink: impl Sink,
    ) -> Result<Self, OutboxError> {
        Self::spawn(None, pool, destination, sink).await
    }

    async fn spawn(
        progress: Option<Box<dyn Progress>>,
        pool: &PgPool,
        destination: &str,
        sink: impl Sink,
    ) -> Result<Self, OutboxError> {
        ResourceName::new(destination).ok().ok_or(OutboxError::Destination)?;
        Outbox::new(pool.clone()).check().await?;
        let stop = CancellationToken::new();
        let (pool, destination) = (pool.clone(), destination.to_owned());
        let task = Task { progress, pool, destination, sink, stop: stop.clone(), warned: Mutex::default() };
        Ok(Self { stop, task: AbortOnDropHandle::new(tokio::spawn(task.run())) })
    }

    /// Finishes the batch that is being sent, for at most 10 s, and lets another relay take over at once. Other messages
    /// stay in the outbox.
    pub async fn stop(mut self) {
        self.stop.cancel();
        timeout(STOP_TIME_MAX, &mut self.task).await.ok();
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        if !self.stop.is_cancelled() {
            tracing::warn!("a relay was dropped without a stop, and sends no more messages");
        }
    }
}

struct Task<S> {
    progress: Option<Box<dyn Progress>>,
    pool: PgPool,
    destination: String,
    sink: S,
    stop: CancellationToken,
    warned: Mutex<Option<Instant>>,
}

impl<S: Sink> Task<S> {
    async fn run(self) {
        while !self.stop.is_cancelled() {
            if let Err(error) = self.take_turn().await {
                self.warn(&error.to_string());
            }
            self.pause(TRY_AGAIN).await;
        }
    }

    /// Waits for the lease, and sends while it has it.
    async fn take_turn(&self) -> Result<(), BoxError> {
        // Branches may occupy the whole pool of the service.
        let options = (*self.pool.connect_options()).clone();
        let own = PgPoolOptions::new()
            .max_connections(1)
            .acquire_timeout(LEASE_TIME)
            .connect_lazy_with(options.clone());
        let name = format!("{LEASE_PREFIX}{}", self.destination);
        let lease = loop {
            match self.stop.run_until_cancelled(Lease::acquire(&own, &name, LEASE_TIME)).await.transpose()? {
                Some(Some(lease)) => break lease,
                Some(None) => self.pause(TRY_AGAIN).await,
                None => return Ok(()),
            }
        };
        tracing::info!(destination = self.destination, "this relay sends now");
        let sent =
            lease.hold(async { self.send(Queue::open(&options, &self.destination).await?).await }).await?;
        // It ends by itself otherwise.
        timeout(TRY_AGAIN, lease.release()).await.ok();
        Ok(sent?)
    }

    /// Both lanes share the connection.
    async fn send(&self, queue: Queue) -> sqlx::Result<()> {
        let queue = Arc::new(Mutex::new(queue));
        tokio::try_join!(self.lane(Lane::New, &queue), self.lane(Lane::Held, &queue)).map(drop)
    }

    async fn lane(&self, lane: Lane, queue: &Arc<Mutex<Queue>>) -> sqlx::Result<()> {
        let (mut failed_rounds, mut except, mut look_behind_at) = (0, Vec::new(), Instant::now());
        while !self.stop.is_cancelled() {
            let began = Instant::now();
            let read = queue.lock().await.read(lane, &except, &[]).await?;
            let poll = (read.took * POLL_FACTOR).clamp(POLL, POLL_MAX);
            let (Round { delivered, holds, is_cut, busy_keys, .. }, is_full) =
                self.rounds(read, lane == Lane::New && except.is_empty(), queue).await?;
            let has_failed =
                delivered.is_empty() && holds.iter().any(|hold| hold.was_sent && hold.pause.is_some());
            let has_moved = !delivered.is_empty() || !holds.is_empty();
            holds.iter().find(|hold| hold.pause.is_some()).inspect(|hold| self.warn(&hold.why));
            let mut writing = queue.lock().await;
            writing.delete(delivered).await?;
            writing.hold(holds).await?;
            drop(writing);
            failed_rounds = if has_failed { failed_rounds.min(9) + 1 } else { 0 };
            // A few keys with long backlogs fill every read. Now and then, one read looks behind them.
            if !std::mem::take(&mut except).is_empty() {
                look_behind_at = began + poll;
            } else if is_full && is_cut && !has_failed && began >= look_behind_at {
                except = busy_keys;
            } else if has_failed || !(has_moved && (is_full || is_cut)) {
                self.pause(poll.max(POLL * failed_rounds)).await;
            }
        }
        Ok(())
    }

    /// Sends a read. With `reads_ahead`, it goes on while full reads are delivered whole, and the database deletes the last
    /// one and reads the next meanwhile. Returns the round that is not written yet, and whether its read was full.
    async fn rounds(
        &self,
        mut read: Read,
        reads_ahead: bool,
        queue: &Arc<Mutex<Queue>>,
    ) -> sqlx::Result<(Round, bool)> {
        let mut delivered = Vec::new();
        loop {
            let Read { due, is_full, .. } = read;
            let positions: Vec<i64> = due.iter().map(|due| due.row.0).collect();
            // The first round shows whether it is worth it.
            let is_streaming = !delivered.is_empty() && is_full;
            let (shared, sending) = (Arc::clone(queue), positions.clone());
            // In a task, since each of its round trips would otherwise wait until the sink pauses.
            let meanwhile = AbortOnDropHandle::new(tokio::spawn(async move {
                let mut queue = shared.lock().await;
                queue.delete(delivered).await?;
                if is_streaming { queue.read(Lane::New, &[], &sending).await.map(Some) } else { Ok(None) }
            }));
            let round = Round::run(due, &self.sink, self.progress.as_deref()).await;
            let next = meanwhile.await.unwrap_or(Err(sqlx::Error::WorkerCrashed));
            // Otherwise the next read may have messages that must wait behind one of this round.
            let is_whole = round.delivered.len() == positions.len();
            if !(reads_ahead && is_full && is_whole) || self.stop.is_cancelled() {
                return next.map(|_| (round, is_full));
            }
            read = match next? {
                Some(next) => next,
                None => queue.lock().await.read(Lane::New, &[], &positions).await?,
            };
            delivered = round.delivered;
        }
    }

    async fn pause(&self, time: Duration) {
        self.stop.run_until_cancelled(sleep(time)).await;
    }

    fn warn(&self, problem: &str) {
        if let Ok(mut warned) = self.warned.try_lock()
            && warned.is_none_or(|at| at.elapsed() >= WARN_EVERY)
        {
            *warned = Some(Instant::now());
            tracing::warn!(destination = self.destination, problem, "messages wait in the outbox");
        }
    }
}
