//! Detects and refuses a connection pooler in transaction mode.
//!
//! Behind such a pooler, session settings do not stay with the client that made them, and would affect other clients.
//! So this check runs before anything is set. It opens two connections. While the first is idle, the second opens a
//! transaction. If a pooler shares server processes, the second connection gets the process of the first, or the first
//! gets another process at its next statement.
//!
//! Under load this can miss a pooler by chance. Then a session later notices a wrong mark (`session.rs`), and the check
//! runs again.

use std::time::Duration;

use sqlx::postgres::{PgConnectOptions, PgConnection};
use sqlx::{ConnectOptions as _, Connection as _, Row as _};

use super::session::SessionError;
use crate::decision_log::DecisionLogError;

/// What was found, for people.
pub(super) const KIND: &str = "a connection pooler in transaction mode";
/// How to fix it.
pub(super) const REMEDY: &str = "connect the log to the server itself, or set the pooler to session mode (PgBouncer: pool_mode = session)";

/// The limit for the whole check. A pooler in session mode may have no server connection left for the second one. That
/// is no reason to refuse it.
const LIMIT: Duration = Duration::from_secs(3);

/// How often the processes are compared. Another client may take the shared process once.
const ROUNDS: usize = 3;

pub(super) fn refused() -> DecisionLogError {
    DecisionLogError::Refused {
        setting: "the log's address",
        found: format!("that of {KIND}"),
        remedy: REMEDY,
    }
}

/// Checks for such a pooler.
///
/// # Errors
/// There is one; or the first connection fails.
pub(super) async fn check(options: &PgConnectOptions) -> Result<(), DecisionLogError> {
    let options = options.clone().disable_statement_logging();
    let looking = async {
        let mut one = options.connect().await.map_err(SessionError::from)?;
        let process = process_of(&mut one, "SELECT pg_catalog.pg_backend_pid()").await?;
        // The server may have no connection left. A later connection will report that.
        let Ok(mut other) = options.connect().await else { return Ok(false) };
        let mut is_shared = false;
        for _ in 0..ROUNDS {
            let begun = process_of(&mut other, "BEGIN; SELECT pg_catalog.pg_backend_pid()").await?;
            is_shared |= begun == process
                || process_of(&mut one, "SELECT pg_catalog.pg_backend_pid()").await? != process;
            if is_shared {
                break;
            }
            process_of(&mut other, "ROLLBACK; SELECT pg_catalog.pg_backend_pid()").await?;
        }
        // These connections did nothing, so errors at closing do not matter.
        drop(futures::future::join(one.close(), other.close()).await);
        Ok::<_, DecisionLogError>(is_shared)
    };
    match tokio::time::timeout(LIMIT, looking).await {
        Ok(Ok(true)) => Err(refused()),
        Ok(Ok(false)) | Err(_) => Ok(()),
        Ok(Err(error)) => Err(error),
    }
}

async fn process_of(connection: &mut PgConnection, sql: &'static str) -> Result<i32, DecisionLogError> {
    let rows = sqlx::raw_sql(sql).fetch_all(connection).await.map_err(SessionError::from)?;
    let row = rows.first().ok_or(SessionError::Incomplete)?;
    Ok(row.try_get(0).map_err(SessionError::from)?)
}
