//! Limits how many branches are ended at once, and how long their end may take.

use std::future::Future;
use std::pin::pin;
use std::time::Instant;

use pactum_timers::sdk::{END_ARRIVAL, END_CHECK_PERIOD, END_SILENCE, END_UNREACHABLE};
use sqlx::PgPool;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::participant::hook_error::HookError;
use crate::postgres::sessions::connections::{Connections, Control, SessionPurpose};
use crate::postgres::sessions::sql::Identifier;
use crate::sql::limits::{limited, prompt};

/// Whether a server process is working on a message, which may wait for a lock or a standby. If it is idle, it never got
/// the message, or its answer is lost. The server shows this only to members of the process's role. Others see it as working
/// until the server ends its transaction.
const IS_AT_WORK: &str = "SELECT CASE coalesce((SELECT state FROM pg_catalog.pg_stat_activity WHERE pid = $1), 'disabled') \
     WHEN 'disabled' THEN EXISTS (SELECT FROM pg_catalog.pg_locks WHERE pid = $1 AND locktype = 'virtualxid') \
     WHEN 'active' THEN true ELSE false END";

/// Connections that are not used to end branches. If a standby is down, ending a branch can wait without limit. The
/// participant still needs to check its database, or it could not attach to a coordinator.
const SPARE_CONNECTIONS: u32 = 2;

/// The connections for ending branches, and the queue for them.
#[derive(Debug)]
pub(crate) struct PhaseTwo {
    pub(crate) connections: Connections,
    /// One permit for each connection except the spare ones. Further orders wait here without a time limit, which
    /// waiting for a connection has.
    pub(crate) turns: Semaphore,
    /// The right to open one extra connection, to find out whether another is dead.
    pub(crate) doubting: tokio::sync::Mutex<()>,
}

impl PhaseTwo {
    /// Makes at least two connections when needed, with the options of the service's pool. `owner` is the role that
    /// prepared branches belong to, if it is not the pool's.
    pub(crate) fn like(pool: &PgPool, connections_max: u32, owner: Option<Identifier>) -> Self {
        let connections_max = connections_max.max(2);
        let turns = connections_max.saturating_sub(SPARE_CONNECTIONS).max(1);
        Self {
            connections: Connections::like(pool, connections_max, SessionPurpose::PhaseTwo { owner }.into()),
            turns: Semaphore::new(turns as usize),
            doubting: tokio::sync::Mutex::default(),
        }
    }

    /// Takes a connection, preferably the one that was used last.
    pub(crate) async fn acquire(&self) -> Result<Control, HookError> {
        self.connections.acquire().await
    }

    /// Waits for the answer to a message that prepares or ends a branch. `pid` is the server process behind it.
    ///
    /// Waits as long as that process is working, for instance for a lock or a standby. Giving up would cost the
    /// server a session for each attempt. If the connection turns out to be dead, this returns an error that
    /// [`is_lost`](crate::postgres::sessions::sql::is_lost) counts as unknown.
    pub(crate) async fn hear_out<T>(
        &self,
        pid: i32,
        end: impl Future<Output = Result<T, sqlx::Error>>,
    ) -> Result<T, sqlx::Error> {
        let (mut end, sent, mut patience) = (pin!(end), Instant::now(), END_SILENCE.get());
        loop {
            if let Ok(answer) = timeout(patience, end.as_mut()).await {
                return answer;
            }
            patience = END_CHECK_PERIOD.get();
            match Box::pin(self.is_at_work(pid)).await {
                Ok(true) => {}
                Err(error) if sent.elapsed() < END_UNREACHABLE.get() => {
                    tracing::debug!(%error, "could not find out whether the server is still ending a branch");
                }
                Ok(false) | Err(_) => return limited(END_ARRIVAL.get(), end).await,
            }
        }
    }

    async fn is_at_work(&self, pid: i32) -> Result<bool, HookError> {
        let mut control = self.acquire().await?;
        let asked = prompt(sqlx::query_scalar(IS_AT_WORK).bind(pid).fetch_one(control.session())).await;
        control.conclude(asked, "asking what the server does").map_err(HookError::from)
    }
}
