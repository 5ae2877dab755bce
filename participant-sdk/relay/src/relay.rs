//! The task of a relay: takes the destination's lease, and sends while it has it.

use std::sync::Arc;
use std::time::Duration;

use pactum::{BoxError, Lease, ResourceName};
use pactum_guards::panics::caught;
use pactum_guards::restore::refuse_unfinished;
use pactum_guards::session::{self, Pooler};
use pactum_timers::relay::{LEASE_TIME, STOP_TIME_MAX, TRY_AGAIN};
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::outbox::{LEASE_PREFIX, Outbox, OutboxError};
use crate::progress::Progress;
use crate::queue::Queue;
use crate::sending::send;
use crate::sink::Sink;

/// How often the pool's host is looked at.
const POLL: Duration = Duration::from_millis(100);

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
        Self::spawn(Some(Arc::new(pactum.clone())), pool, destination, sink).await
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
        progress: Option<Arc<dyn Progress>>,
        pool: &PgPool,
        destination: &str,
        sink: impl Sink,
    ) -> Result<Self, OutboxError> {
        ResourceName::new(destination).ok().ok_or(OutboxError::Destination)?;
        refuse_unfinished(&mut *pool.acquire().await?).await?;
        Outbox::new(pool.clone()).check().await?;
        let stop = CancellationToken::new();
        let (pool, destination) = (pool.clone(), destination.to_owned());
        let task = Task { progress, pool, destination, sink, stop: stop.clone(), warned: Mutex::default() };
        Ok(Self { stop, task: AbortOnDropHandle::new(tokio::spawn(task.run())) })
    }

    /// Waits for the messages in flight, for at most 10 s, and lets another relay take over at once. Other messages
    /// stay in the outbox.
    pub async fn stop(mut self) {
        self.stop.cancel();
        timeout(STOP_TIME_MAX.get(), &mut self.task).await.ok();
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
    progress: Option<Arc<dyn Progress>>,
    pool: PgPool,
    destination: String,
    sink: S,
    stop: CancellationToken,
    warned: Mutex<Option<Instant>>,
}

impl<S: Sink> Task<S> {
    async fn run(self) {
        while !self.stop.is_cancelled() {
            let turn = tokio::select! {
                biased;
                () = self.moved() => continue,
                turn = caught(self.take_turn()) => turn,
            };
            let turn = turn.unwrap_or_else(|panic| Err(format!("the relay has panicked: {panic}").into()));
            if let Err(error) = turn {
                self.warn(&error.to_string());
            }
            self.pause(TRY_AGAIN.get()).await;
        }
    }

    /// Returns when the pool leads to another host. A former primary may go on running, and gets no new messages.
    async fn moved(&self) {
        let host = || {
            let options = self.pool.connect_options();
            (options.get_host().to_owned(), options.get_port())
        };
        let first = host();
        while host() == first {
            sleep(POLL).await;
        }
    }

    /// Waits for the lease, and sends while it has it.
    async fn take_turn(&self) -> Result<(), BoxError> {
        // Branches may occupy the whole pool of the service.
        let options = (*self.pool.connect_options()).clone();
        let own = PgPoolOptions::new().max_connections(1).acquire_timeout(LEASE_TIME.get());
        let own = session::pool(own, options.clone(), Pooler::Tolerated).await?;
        let name = format!("{LEASE_PREFIX}{}", self.destination);
        let lease = loop {
            let acquiring = async {
                // The database may have been replaced since the start.
                refuse_unfinished(&mut *own.acquire().await?).await?;
                Ok::<_, BoxError>(Lease::acquire(&own, &name, LEASE_TIME.get()).await?)
            };
            match self.stop.run_until_cancelled(acquiring).await.transpose()? {
                Some(Some(lease)) => break lease,
                Some(None) => self.pause(TRY_AGAIN.get()).await,
                None => return Ok(()),
            }
        };
        tracing::info!(destination = self.destination, "this relay sends now");
        let sending = async {
            let queue = Queue::open(&options, &self.destination).await?;
            send(queue, &self.sink, self.progress.as_ref(), &self.stop, |problem| self.warn(problem)).await
        };
        let sent = lease.hold(sending).await?;
        // It ends by itself otherwise.
        timeout(TRY_AGAIN.get(), lease.release()).await.ok();
        Ok(sent?)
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
