//! Rolls back the local transaction of a branch, and decides whether its session can be used again.

use std::sync::Arc;
use std::time::Instant;

use pactum_core::id::PreparedName;
use pactum_timers::sdk::{CANCEL_QUEUE_MAX, ROLLBACK_PATIENCE, ROLLBACK_TIME_MAX};

use super::guard::Guard;
use super::then::Then;
use crate::postgres::driver::{Pooled, ServicePool};
use crate::postgres::sessions::connections::Connections;
use crate::sql::limits::{limited, prompt};
use crate::sql::lock_waits::{Cancelling, SessionName};
use crate::sql::pool::{Doubtful, RollBack};

/// Cancels the service's running statement in the session named `$1`, because that statement delays the branch's
/// rollback.
const CANCEL_ABANDONED: &str = concat!(
    "SELECT pg_cancel_backend(pid) FROM pg_catalog.pg_stat_activity \
      WHERE datname = current_database() AND state = 'active' AND query <> 'ROLLBACK' AND ",
    pactum_guards::is_session_of!("$1")
);

/// What is needed to roll back a branch that is not prepared, with a plain `ROLLBACK` on its own connection.
#[derive(Clone)]
pub(super) struct PlainRollback {
    pub(super) pool: ServicePool,
    /// The resource's monitoring connections. A statement that delays the rollback is cancelled from one of them.
    pub(super) monitoring: Connections,
    pub(super) name: PreparedName,
    pub(super) cancelling: Arc<Cancelling>,
    pub(super) guard: Guard,
    pub(super) then: Then,
    /// Whether the session must be closed after the rollback, instead of being reused.
    pub(super) is_spoiled: bool,
}

impl RollBack for PlainRollback {
    type Connection = Box<dyn Pooled>;

    /// Rolls back, and returns whether the server has confirmed that. The work may have failed because the server is a
    /// former primary that no longer accepts writes. In that case this connection and all idle ones are closed, so that
    /// new connections reach the current primary.
    async fn roll_back(self, mut ending: Doubtful<Box<dyn Pooled>>) -> bool {
        self.cancelling.over().await;
        let session = &mut **ending.session();
        let mut rolled_back = Box::pin(async {
            if let Err(error) = session.roll_back().await {
                // The error may belong to an interrupted statement of the service. The session will be closed anyway,
                // but a second rollback releases its locks before this returns.
                session.execute("ROLLBACK").await?;
                return Err(error.into());
            }
            self.guard.after_rollback(session, self.then, &self.name).await
        });

        // If the rollback is slow, it probably waits behind a statement that the service has abandoned. Cancel that
        // statement, and do not reuse a session to which a cancel signal was sent.
        let mut is_spoiled = self.is_spoiled;
        let answer = if let Ok(answer) = tokio::time::timeout(ROLLBACK_PATIENCE.get(), &mut rolled_back).await
        {
            drop(rolled_back);
            answer
        } else {
            is_spoiled |= Box::pin(cancel_abandoned(&self.monitoring, &self.name)).await;
            limited(ROLLBACK_TIME_MAX.get(), rolled_back).await
        };
        let Ok(takes_writes) = answer else { return false };

        if !takes_writes {
            tracing::warn!("the pool's connections lead to a read-only server: closing the idle ones");
            self.pool.drop_idle();
        } else if !is_spoiled {
            drop(ending.answered());
        }
        true
    }
}

/// Cancels a statement that the service has stopped waiting for, which would otherwise keep the branch's locks until
/// it ends. Returns false only if it is certain that no cancel signal was sent. The caller must know, because a
/// signal may arrive late and hit a later statement of the session.
async fn cancel_abandoned(monitoring: &Connections, name: &PreparedName) -> bool {
    let Ok(mut control) = monitoring.acquire_by(Instant::now() + CANCEL_QUEUE_MAX.get()).await else {
        return false;
    };
    let cancel = sqlx::query(CANCEL_ABANDONED).bind(SessionName::new(name).to_string());
    let cancelled = prompt(cancel.execute(control.session())).await;
    !control.conclude(cancelled, "cancelling a statement").is_ok_and(|done| done.rows_affected() == 0)
}
