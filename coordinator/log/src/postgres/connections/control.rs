//! Connections for everything that is not on the critical path.
//!
//! Each piece of work runs to its end in its own task, even if the caller is cancelled. Otherwise the next caller could
//! get a connection with an open transaction, in which its acknowledged writes would be lost. A connection is reused
//! only after success; after an error it is closed. If its era has passed, it is closed too, and its answer is
//! discarded, since it may come from a server that was replaced. One that was idle is tested first, since a proxy or a
//! firewall may have closed it.
//!
//! Connections are opened when all others are in use, and closed when they are not needed for a while. Periodic work takes
//! [turns](Control::turn), since it would otherwise keep several open by coming at the same moment. Other work does not.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use futures::future::BoxFuture;
use pactum_timers::log::{IDLE_ANSWER, TRUSTED_IDLE_MAX, TURN_WAIT_MAX, UNUSED_MAX};
use sqlx::Connection as _;
use tokio::sync::{MutexGuard, Semaphore};
use tokio::time::timeout;

use super::answer::SessionError;
use super::session::{Commits, Server, Session};
use crate::DecisionLogError;
use crate::task::{self, Answer, Work};

/// The most connections of one kind. Heartbeats, look-ups and end records are short, so this only limits the load on a
/// slow server.
const CONNECTIONS_MAX: usize = 4;

/// A small pool of connections of one kind.
#[derive(Debug)]
pub(crate) struct Control {
    server: Arc<Server>,
    commits: Commits,
    /// With the time of the last use. The last one was used most recently, and is used next.
    idle: Mutex<Vec<(Session, Instant)>>,
    permits: Semaphore,
    turn: tokio::sync::Mutex<()>,
    is_starved: AtomicBool,
}

impl Control {
    pub(crate) fn new(server: &Arc<Server>, commits: Commits) -> Arc<Self> {
        let permits = Semaphore::new(CONNECTIONS_MAX);
        Arc::new(Self {
            server: Arc::clone(server),
            commits,
            idle: Mutex::default(),
            permits,
            turn: tokio::sync::Mutex::default(),
            is_starved: AtomicBool::new(false),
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
            // The idle connections are probably broken too, for example after a restart of the server.
            Err(_) => self.idle().clear(),
        }
        result
    }

    /// For periodic work: waits a moment until other such work has ended. Hold the result during the work.
    pub(crate) async fn turn(&self) -> Option<MutexGuard<'_, ()>> {
        timeout(TURN_WAIT_MAX.get(), self.turn.lock()).await.ok()
    }

    /// An idle connection, or a new one.
    pub(crate) async fn take(&self) -> Result<Session, DecisionLogError> {
        if let Some(session) = self.reusable().await {
            return Ok(session);
        }
        let made = self.server.session(self.commits).await;
        self.is_starved.store(made.is_err(), Ordering::Relaxed);
        made
    }

    /// Whether the last attempt to connect has failed.
    pub(crate) fn is_starved(&self) -> bool {
        self.is_starved.load(Ordering::Relaxed)
    }

    /// Keeps a connection whose last statement has succeeded, and which has no open transaction.
    pub(crate) fn keep(&self, session: Session) {
        self.idle().push((session, Instant::now()));
    }

    /// Closes the connections that were not used for [`UNUSED_MAX`], except for the `kept` most recent ones.
    pub(crate) fn close_unused(&self, kept: usize) {
        let mut idle = self.idle();
        let unused = idle.partition_point(|(_, used_at)| used_at.elapsed() >= UNUSED_MAX.get());
        let count = unused.min(idle.len().saturating_sub(kept));
        for (session, _) in idle.drain(..count) {
            tokio::spawn(timeout(IDLE_ANSWER.get(), session.connection.close()));
        }
    }

    /// An idle connection that still works.
    async fn reusable(&self) -> Option<Session> {
        let idle = self.idle().pop();
        let (mut session, used_at) = idle.filter(|(session, _)| self.is_current(session))?;
        if used_at.elapsed() > TRUSTED_IDLE_MAX.get() {
            let answered = timeout(IDLE_ANSWER.get(), session.connection.ping()).await;
            if !matches!(answered, Ok(Ok(()))) {
                // The others have been idle for longer.
                self.idle().clear();
                return None;
            }
        }
        Some(session)
    }

    pub(crate) fn is_current(&self, session: &Session) -> bool {
        session.era.is_some_and(|era| self.server.ledger.is_current(era))
    }

    fn idle(&self) -> std::sync::MutexGuard<'_, Vec<(Session, Instant)>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
