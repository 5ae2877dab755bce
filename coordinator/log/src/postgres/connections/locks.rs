//! Locks the log's tables so that commits never wait behind maintenance.
//!
//! Last branches of all versions rely on locks in EXCLUSIVE mode. Such a request waits for VACUUM, ANALYZE or the build of an index,
//! and all commits would queue behind it. So the mode of these commands, SHARE UPDATE EXCLUSIVE, is taken first. No commit waits
//! for that, and afterwards only running commits are left to wait for.

use std::time::Duration;

use pactum_guards::maintenance::{self, FENCE, STATE};
use pactum_timers::log::{FENCE_PATIENCE, LOCK_PATIENCE};
use tokio::time::{Instant, sleep};

use super::answer::{SessionError, watch};
use super::session::Session;
use crate::postgres::sql;

/// The pause between two looks at a lock.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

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

    /// Repeats a statement that tries an advisory lock. Goes on without the lock if its holder keeps it.
    pub(crate) async fn lock_if_possible(&mut self, attempt: &'static str) -> Result<(), SessionError> {
        let began = Instant::now();
        loop {
            let statement = sqlx::query_scalar::<_, bool>(attempt).fetch_one(&mut self.connection);
            if watch(self.limit, statement).await? || began.elapsed() >= LOCK_PATIENCE.get() {
                return Ok(());
            }
            sleep(LOOK_AGAIN).await;
        }
    }
}
