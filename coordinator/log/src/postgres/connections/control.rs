//! The pools of connections to the log's server.
//!
//! Each piece of work runs to its end in its own task, even if the caller is cancelled. Otherwise the next caller could
//! get a connection with an open transaction, in which its acknowledged writes would be lost. A connection is reused
//! only after success; after an error it is closed. If its era has passed, it is closed too, and its answer is
//! discarded, since it may come from a server that was replaced. One that was idle is tested first, since a proxy or a
//! firewall may have closed it.
//!
//! Connections are opened when all others are in use, and closed when they are not needed for a while. Periodic work takes
//! [turns](Control::turn), since it would otherwise keep several open by coming at the same moment. Other work does not.
//!
//! While the server gives no new connection, callers queue for the open ones. So a full server stops no commit.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use pactum_timers::log::{CONNECT_AGAIN, IDLE_ANSWER, TRUSTED_IDLE_MAX, TURN_WAIT_MAX, UNUSED_MAX};
use parking_lot::Mutex;
use sqlx::postgres::PgRow;
use sqlx::{Connection as _, Postgres};
use tokio::sync::{MutexGuard, Notify, Semaphore, watch};
use tokio::time::{sleep, timeout};

use super::answer::SessionError;
use super::session::{Commits, Session, SharedState, Statement};
use crate::DecisionLogError;
use crate::row::Value;
use crate::task::{self, Answer, Work};

/// The most connections of one kind. Heartbeats, look-ups and end records are short, so this only limits the load on a
/// slow server.
const CONNECTIONS_MAX: usize = 4;

/// A small pool of connections of one kind.
#[derive(Debug)]
pub(crate) struct Control {
    server: Arc<SharedState>,
    commits: Commits,
    /// With the time of the last use. The last one was used most recently, and is used next.
    idle: Mutex<Vec<(Session, Instant)>>,
    permits: Semaphore,
    turn: tokio::sync::Mutex<()>,
    /// Each open connection has a receiver, also while it is in use.
    open: watch::Sender<()>,
    /// When the server last gave no new connection.
    refused: Mutex<Option<Instant>>,
    /// Serves the callers that wait for a connection in order, so that a busy lane starves no other work.
    queue: tokio::sync::Mutex<()>,
    returned: Notify,
}

impl Control {
    pub(crate) fn new(server: &Arc<SharedState>, commits: Commits) -> Arc<Self> {
        let permits = Semaphore::new(CONNECTIONS_MAX);
        Arc::new(Self {
            server: Arc::clone(server),
            commits,
            idle: Mutex::default(),
            permits,
            turn: tokio::sync::Mutex::default(),
            open: watch::Sender::default(),
            refused: Mutex::default(),
            queue: tokio::sync::Mutex::default(),
            returned: Notify::new(),
        })
    }

    /// Runs `work` on a connection to its end, even if the caller is cancelled.
    pub(crate) async fn run<T, W>(self: &Arc<Self>, work: W) -> Result<T, DecisionLogError>
    where
        T: Send + 'static,
        W: for<'a> FnOnce(&'a mut Session) -> BoxFuture<'a, Result<T, DecisionLogError>> + Send + 'static,
    {
        task::run(work, |work| Box::pin(Arc::clone(self).with_connection(work))).await
    }

    /// Runs one statement, and converts each of its rows with `read`.
    pub(crate) async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        statement: Statement,
        read: fn(&PgRow) -> Result<T, DecisionLogError>,
    ) -> Result<Vec<T>, DecisionLogError> {
        self.run(move |session| {
            Box::pin(async move { session.rows(statement).await?.iter().map(read).collect() })
        })
        .await
    }

    /// Runs one statement, and returns the first column of each row.
    pub(crate) async fn values<T: Value<Postgres> + Send + 'static>(
        self: &Arc<Self>,
        statement: Statement,
    ) -> Result<Vec<T>, DecisionLogError> {
        self.run(move |session| Box::pin(async move { Ok(session.values(statement).await?) })).await
    }

    async fn with_connection(self: Arc<Self>, work: Work<Session>) -> Answer {
        let _permit = match self.permits.acquire().await {
            Ok(permit) => permit,
            Err(closed) => return Err(DecisionLogError::Database(Box::new(closed))),
        };
        let mut session = self.take().await?;
        let mut result = work(&mut session).await;
        if result.is_ok() && !self.is_current(&session) {
            result = Err(SessionError::Outdated.into());
        }
        match &result {
            Ok(_) => self.keep(session),
            Err(error) if error.is_blocked() => self.keep(session),
            Err(_) => self.close_idle(),
        }
        result
    }

    /// For periodic work: waits a moment until other such work has ended. Hold the result during the work.
    pub(crate) async fn turn(&self) -> Option<MutexGuard<'_, ()>> {
        timeout(TURN_WAIT_MAX.get(), self.turn.lock()).await.ok()
    }

    /// An idle connection, a new one, or else the next one that is returned.
    pub(crate) async fn take(self: &Arc<Self>) -> Result<Session, DecisionLogError> {
        let began = Instant::now();
        loop {
            let must_share = self.refused.lock().is_some_and(|at| at.elapsed() < CONNECT_AGAIN.get());
            let idle = if must_share {
                timeout(CONNECT_AGAIN.get(), self.next_returned()).await.ok().flatten()
            } else {
                self.idle.lock().pop()
            };
            if let Some(session) = self.tested(idle).await {
                return Ok(session);
            }

            // A pooler in front of a full server lets a new connection wait.
            let overtaking = async {
                sleep(CONNECT_AGAIN.get()).await;
                self.next_returned().await
            };
            let pool = Arc::clone(self);
            let mut connecting = Box::pin(async move { pool.connect().await });
            let returned = tokio::select! {
                biased;
                made = &mut connecting => match made {
                    Err(_) if !self.open.is_closed() && began.elapsed() < self.server.limit => None,
                    made => return made,
                },
                Some(returned) = overtaking => Some(returned),
            };
            if returned.is_some() {
                // The login goes on, since the pool could never grow with slow logins otherwise.
                let pool = Arc::clone(self);
                tokio::spawn(async move { connecting.await.map(|session| pool.keep(session)) });
            }

            *self.refused.lock() = Some(Instant::now());
            if let Some(session) = self.tested(returned).await {
                return Ok(session);
            }
        }
    }

    /// A new connection of this pool.
    pub(crate) async fn connect(&self) -> Result<Session, DecisionLogError> {
        let mut session = self.server.session(self.commits).boxed().await?;
        session.counted = Some(self.open.subscribe());
        Ok(session)
    }

    /// Waits for an idle connection. `None` if no connection is open.
    async fn next_returned(&self) -> Option<(Session, Instant)> {
        let _first_in_queue = self.queue.lock().await;
        loop {
            if let Some(idle) = self.idle.lock().pop() {
                return Some(idle);
            }
            tokio::select! {
                () = self.returned.notified() => {}
                () = self.open.closed() => return None,
            }
        }
    }

    /// Call this after a connection has failed. The idle ones are probably broken too, as after a restart of the server.
    pub(crate) fn close_idle(&self) {
        self.idle.lock().clear();
    }

    /// Keeps a connection whose last statement has succeeded, and which has no open transaction.
    pub(crate) fn keep(&self, session: Session) {
        self.idle.lock().push((session, Instant::now()));
        self.returned.notify_one();
    }

    /// Closes the connections that were not used for [`UNUSED_MAX`], except for the `kept` most recent ones.
    pub(crate) fn close_unused(&self, kept: usize) {
        let mut idle = self.idle.lock();
        let unused = idle.partition_point(|(_, used_at)| used_at.elapsed() >= UNUSED_MAX.get());
        let count = unused.min(idle.len().saturating_sub(kept));
        for (session, _) in idle.drain(..count) {
            tokio::spawn(timeout(IDLE_ANSWER.get(), session.connection.close()));
        }
    }

    /// The idle connection, if it still works.
    async fn tested(&self, idle: Option<(Session, Instant)>) -> Option<Session> {
        let (mut session, used_at) = idle.filter(|(session, _)| self.is_current(session))?;
        if used_at.elapsed() > TRUSTED_IDLE_MAX.get() {
            let answered = timeout(IDLE_ANSWER.get(), session.connection.ping()).await;
            if !matches!(answered, Ok(Ok(()))) {
                // The others have been idle for longer.
                self.idle.lock().clear();
                return None;
            }
        }
        Some(session)
    }

    pub(crate) fn is_current(&self, session: &Session) -> bool {
        session.era.is_some_and(|era| self.server.ledger.is_current(era))
    }
}
