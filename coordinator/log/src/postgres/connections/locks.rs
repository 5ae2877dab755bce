//! Locks the log's tables so that commits never wait behind maintenance.
//!
//! Last branches of all versions rely on locks in EXCLUSIVE mode. Such a request waits for VACUUM, ANALYZE or the build of an index,
//! and all commits would queue behind it. So the mode of these commands, SHARE UPDATE EXCLUSIVE, is taken first. No commit waits
//! for that, and afterwards only running commits are left to wait for.
//!
//! A new doubt is the exception. Until it is stored, an inquiry could abort a transaction whose commit was lost. So it queues for
//! EXCLUSIVE mode at once, which stops the decisions of all coordinators. It has no time limit, since they would pass between two
//! attempts.

use std::time::Duration;

use pactum_guards::maintenance::{self, CURE, FENCE, STATE};
use pactum_guards::session::{self, Pooler};
use pactum_timers::log::{FENCE_PATIENCE, LOCK_PATIENCE};
use sqlx::postgres::PgConnectOptions;
use tokio::time::{Instant, sleep, timeout};

use super::answer::{SessionError, watch};
use super::session::Session;
use crate::postgres::sql;

/// The pause between two looks at a lock.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Whether this is the only session that queues for a doubt, and its process.
const IS_FIRST: &str =
    "SELECT pg_try_advisory_xact_lock(hashtextextended('pactum-doubt', 0)), pg_backend_pid()";

const QUEUE: &str = "SET LOCAL lock_timeout = 0; SET LOCAL statement_timeout = 0; \
LOCK TABLE pactum.incarnations, pactum.log_state IN EXCLUSIVE MODE";

/// What a transaction changes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Exclusive {
    Incarnations,
    State,
    /// Both of them.
    History,
}

impl Session {
    /// Begins a forced transaction. It waits for running commits, and later ones wait for it.
    pub(crate) async fn begin_exclusive(&mut self, what: Exclusive) -> Result<(), SessionError> {
        self.outwait_maintenance(what).await?;
        self.begin_forced().await?;
        let lock = match what {
            Exclusive::Incarnations => sql::LOCK_INCARNATIONS,
            Exclusive::State => sql::LOCK_STATE,
            Exclusive::History => sql::LOCK_HISTORY,
        };
        self.execute(lock).await
    }

    /// Begins a forced transaction that puts the log in doubt. No further decision is written, however long it waits.
    pub(crate) async fn begin_doubting(&mut self) -> Result<(), SessionError> {
        let blocker = watch(self.limit, maintenance::blocker(&mut self.connection, &[FENCE, STATE])).await?;
        self.begin_forced().await?;
        let statement = sqlx::query_as::<_, (bool, i32)>(IS_FIRST).fetch_one(&mut self.connection);
        let (is_first, process) = watch(self.limit, statement).await?;
        if !is_first {
            // The first one stops the decisions. More of them would only use up the connections.
            self.execute("ROLLBACK").await?;
            return self.begin_exclusive(Exclusive::History).await;
        }
        if let Some(blocker) = blocker {
            tracing::error!(blocker, "no decision is written until the log can be put in doubt: {CURE}");
        }
        tokio::select! {
            locked = sqlx::raw_sql(QUEUE).execute(&mut self.connection) => locked.map(drop).map_err(SessionError::from),
            () = until_gone(&self.options, process, self.limit) => Err(SessionError::TimedOut(self.limit)),
        }
    }

    /// Fails with [`SessionError::Blocked`] if maintenance lasts. Call it outside of a transaction.
    pub(crate) async fn outwait_maintenance(&mut self, what: Exclusive) -> Result<(), SessionError> {
        let (tables, patience): (&[&str], _) = match what {
            Exclusive::Incarnations => (&[FENCE], FENCE_PATIENCE.get()),
            Exclusive::State => (&[STATE], LOCK_PATIENCE.get()),
            Exclusive::History => (&[FENCE, STATE], LOCK_PATIENCE.get()),
        };
        let began = Instant::now();
        while let Some(blocker) =
            watch(self.limit, maintenance::blocker(&mut self.connection, tables)).await?
        {
            if began.elapsed() >= patience {
                return Err(SessionError::Blocked(blocker));
            }
            sleep(LOOK_AGAIN).await;
        }
        Ok(())
    }
}

/// Returns when the server or this process of it is gone. A connection that only waits may never notice that.
async fn until_gone(options: &PgConnectOptions, process: i32, limit: Duration) {
    loop {
        sleep(limit).await;
        // A server that refuses the question is still there.
        if !matches!(
            timeout(limit, runs(options, process)).await,
            Ok(Ok(true) | Err(sqlx::Error::Database(_)))
        ) {
            return;
        }
    }
}

async fn runs(options: &PgConnectOptions, process: i32) -> sqlx::Result<bool> {
    let mut connection = session::open(options, Pooler::Tolerated).await?;
    let sql = "SELECT EXISTS (SELECT FROM pg_catalog.pg_stat_activity WHERE pid = $1)";
    sqlx::query_scalar(sql).bind(process).fetch_one(&mut connection).await
}
