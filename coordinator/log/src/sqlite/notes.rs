//! Stores [notes](crate::notes) in SQLite, so that the problems that operators must see survive a restart of the coordinator.

use std::time::Duration;

use sqlx::Connection as _;
use sqlx::sqlite::SqliteConnection;

use super::values::{database, millis, now};
use crate::DecisionLogError;
use crate::notes::{Note, NoteChanges, Notes, REMOVED_KEPT};

const TABLE: &str = crate::schema::migration!("sqlite/notes.sql");

const HAS_TABLE: &str = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'notes')";

/// Reads all notes with their age in milliseconds. `?1` is the current time.
const READ: &str = "SELECT name, content, max(?1 - written_at, 0) FROM notes";

/// Writes one note. `?1` is its name, `?2` its content, and `?3` the current time.
const WRITE: &str = "INSERT OR REPLACE INTO notes VALUES (?1, ?2, ?3)";

/// Deletes the rows of notes that were removed before the time `?1`.
const EXPIRE: &str = "DELETE FROM notes WHERE length(content) = 0 AND written_at < ?1";

pub(super) async fn create(connection: &mut SqliteConnection) -> Result<(), DecisionLogError> {
    sqlx::raw_sql(TABLE).execute(connection).await.map(drop).map_err(database)
}

/// Reads all notes. Returns `None` if the table is missing, which happens when a file of an older version is opened read-only.
pub(super) async fn read(connection: &mut SqliteConnection) -> Result<Option<Notes>, DecisionLogError> {
    if !sqlx::query_scalar(HAS_TABLE).fetch_one(&mut *connection).await.map_err(database)? {
        return Ok(None);
    }

    let rows: Vec<(String, Vec<u8>, u64)> =
        sqlx::query_as(READ).bind(now()).fetch_all(connection).await.map_err(database)?;
    let note = |(name, content, age)| (name, Note { content, age: Duration::from_millis(age) });
    Ok(Some(rows.into_iter().map(note).collect()))
}

pub(super) async fn write(
    connection: &mut SqliteConnection,
    changes: NoteChanges,
) -> Result<(), DecisionLogError> {
    let mut tx = connection.begin_with("BEGIN IMMEDIATE").await.map_err(database)?;
    let before = now().saturating_sub(millis(REMOVED_KEPT));
    sqlx::query(EXPIRE).bind(before).execute(&mut *tx).await.map_err(database)?;
    for (name, content) in changes {
        sqlx::query(WRITE).bind(name).bind(content).bind(now()).execute(&mut *tx).await.map_err(database)?;
    }
    tx.commit().await.map_err(database)
}
