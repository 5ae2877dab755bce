//! Notices a copy of the file at another path, and forks it (`copy.rs`).

use std::path::Path;

use pactum_core::id::Cluster;
use sqlx::Connection as _;
use sqlx::sqlite::SqliteConnection;

use super::doubt;
use super::values::{database, now};
use crate::{DecisionLogError, LogEventKind, copy};

const TABLE: &str = crate::schema::migration!("sqlite/addresses.sql");

const HAS_TABLE: &str = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'addresses')";

/// `?1` path.
const OTHER: &str = "SELECT address FROM addresses WHERE address <> ?1";

/// `?1` path.
const REPLACE: &str =
    "INSERT OR IGNORE INTO addresses VALUES (?1); DELETE FROM addresses WHERE address <> ?1";

/// `?1` the time, `?2` cluster.
const FORK: &str = "\
UPDATE incarnations SET doubted = 0, recovered_at = coalesce(recovered_at, ?1);
DELETE FROM stragglers; DELETE FROM undecided;
UPDATE log_state SET cluster = ?2, absent_doubted = 0";

/// The path without links, so that it is the same however it is given.
fn address(path: &Path) -> Result<String, DecisionLogError> {
    let path = std::fs::canonicalize(path).map_err(|error| DecisionLogError::Database(Box::new(error)))?;
    Ok(path.display().to_string())
}

/// Why the log may be a copy, if it was last used at another path. Changes nothing.
pub(super) async fn moved(
    connection: &mut SqliteConnection,
    path: &Path,
) -> Result<Option<String>, DecisionLogError> {
    if !sqlx::query_scalar(HAS_TABLE).fetch_one(&mut *connection).await.map_err(database)? {
        return Ok(None);
    }
    let address = address(path)?;
    let known = sqlx::query_scalar::<_, String>(OTHER).bind(&address).fetch_optional(connection).await;
    Ok(known.map_err(database)?.map(|known| copy::only_moved(&copy::moved(&known, &address))))
}

/// Stores the path. If the log has moved, first puts it in doubt.
pub(super) async fn arrive(connection: &mut SqliteConnection, path: &Path) -> Result<(), DecisionLogError> {
    if let Some(why) = moved(connection, path).await? {
        doubt::doubt_all(connection, why).await?;
    }
    sqlx::raw_sql(TABLE).execute(&mut *connection).await.map_err(database)?;
    sqlx::query(REPLACE).bind(address(path)?).execute(connection).await.map(drop).map_err(database)
}

/// See [`DecisionLog::fork`](crate::DecisionLog::fork).
pub(super) async fn fork(
    connection: &mut SqliteConnection,
    from: Cluster,
    reason: String,
) -> Result<Cluster, DecisionLogError> {
    let mut tx = connection.begin_with("BEGIN IMMEDIATE").await.map_err(database)?;
    doubt::status(&mut tx, from.clone()).await?.check_fork()?;
    let cluster = copy::new_cluster();
    sqlx::query(FORK).bind(now()).bind(cluster.as_str()).execute(&mut *tx).await.map_err(database)?;
    doubt::note(&mut tx, LogEventKind::Released, None, &copy::forked(&from, &cluster, &reason)).await?;
    tx.commit().await.map_err(database)?;
    Ok(cluster)
}
