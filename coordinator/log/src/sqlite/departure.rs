//! The file's part in a move to PostgreSQL (`relocation.rs`): it is read, and sealed.
//!
//! The seal is a row among the applied migrations. Every version refuses a log with a step that it does not know, so the
//! seal keeps out released programs too.

use std::fs::File;
use std::path::Path;

use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use sqlx::Connection as _;
use sqlx::sqlite::SqliteConnection;

use super::values::{database, now};
use super::{file, generation, moving};
use crate::schema::{self, MOVED, MOVING};
use crate::tables::Table;
use crate::{Access, DecisionLogError};

/// The size at which a page of rows is sent. Larger ones take more memory, and save few round trips.
const PAGE_BYTES: usize = 1 << 20;

/// `?1` [`MOVING`], `?2` [`MOVED`].
const READ_SEAL: &str =
    "SELECT description, CAST(checksum AS TEXT), version = ?2 FROM migrations WHERE version IN (?1, ?2)";

/// `?1` [`MOVING`], `?2` [`MOVED`].
const UNSEAL: &str = "DELETE FROM migrations WHERE version IN (?1, ?2)";

/// `?1` the step, `?2` the target's first name, `?3` its address.
const SEAL: &str = "\
INSERT INTO migrations (version, description, checksum, success, execution_time) VALUES (?1, ?2, CAST(?3 AS BLOB), 1, 0)";

/// `?1` now.
const END_ALL: &str = "UPDATE incarnations SET ended_at = ?1 WHERE ended_at IS NULL";

/// Says where the log goes.
#[derive(Clone, Debug)]
pub(crate) struct Seal {
    /// The cluster name that the target had while it was empty.
    pub(crate) target: String,
    /// The target's address, for people.
    pub(crate) address: String,
    /// Whether the target is known to have committed the log.
    pub(crate) is_done: bool,
}

/// A locked file.
#[derive(Debug)]
pub(crate) struct Source {
    /// Its path, for people.
    pub(crate) name: String,
    pub(crate) cluster: String,
    /// The seal that it had when it was opened.
    pub(crate) seal: Option<Seal>,
    connection: SqliteConnection,
    /// Never read: closing the file releases the lock.
    _lock: File,
}

impl Source {
    /// Opens an existing log. Unless it is sealed, it gets the same checks as at a coordinator's start.
    pub(crate) async fn open(path: &Path) -> Result<Self, DecisionLogError> {
        let mut applied = file::applied_when_free(path).await?;
        applied.retain(|step| ![MOVING, MOVED].contains(&step.version));
        schema::needed(&schema::sqlite(), &applied, Access::Change)?;

        let lock = file::lock(path).await?;
        let mut connection = file::connect(path).await?;
        let seal = sqlx::query_as(READ_SEAL).bind(MOVING).bind(MOVED).fetch_optional(&mut connection).await;
        let seal =
            seal.map_err(database)?.map(|(target, address, is_done)| Seal { target, address, is_done });
        if seal.is_none() {
            file::run_migrations(&mut connection).await?;
            generation::advance(&mut connection, path).await?;
            moving::arrive(&mut connection, path).await?;
        }
        let cluster = sqlx::query_scalar("SELECT cluster FROM log_state").fetch_one(&mut connection).await;
        Ok(Self {
            name: path.display().to_string(),
            cluster: cluster.map_err(database)?,
            seal,
            connection,
            _lock: lock,
        })
    }

    /// The lock shows that their processes are gone. Afterwards `pactum log doubt` has no effect on them.
    pub(crate) async fn end_incarnations(&mut self) -> Result<(), DecisionLogError> {
        sqlx::query(END_ALL).bind(now()).execute(&mut self.connection).await.map(drop).map_err(database)
    }

    pub(crate) fn pages(&mut self, table: &Table) -> TableRows<'_> {
        TableRows(Some(sqlx::query_scalar(table.read).fetch(&mut self.connection)))
    }

    /// Writes or replaces the seal. Durable on return.
    pub(crate) async fn seal(
        &mut self,
        target: &str,
        address: &str,
        is_done: bool,
    ) -> Result<(), DecisionLogError> {
        let mut tx = self.connection.begin_with("BEGIN IMMEDIATE").await.map_err(database)?;
        sqlx::query(UNSEAL).bind(MOVING).bind(MOVED).execute(&mut *tx).await.map_err(database)?;
        let statement =
            sqlx::query(SEAL).bind(if is_done { MOVED } else { MOVING }).bind(target).bind(address);
        statement.execute(&mut *tx).await.map_err(database)?;
        tx.commit().await.map_err(database)
    }

    /// Lets coordinators use the file again.
    pub(crate) async fn unseal(&mut self) -> Result<(), DecisionLogError> {
        sqlx::query(UNSEAL)
            .bind(MOVING)
            .bind(MOVED)
            .execute(&mut self.connection)
            .await
            .map(drop)
            .map_err(database)
    }

    /// Closing writes the seal from the write-ahead log into the file itself.
    pub(crate) async fn close(self) {
        if let Err(error) = self.connection.close().await {
            tracing::warn!(%error, "a connection to the decision log did not close well");
        }
    }
}

/// The rows of one table. `None` after the last.
pub(crate) struct TableRows<'a>(Option<BoxStream<'a, Result<String, sqlx::Error>>>);

impl TableRows<'_> {
    /// The next rows, as a JSON array.
    pub(crate) async fn next(&mut self) -> Result<Option<String>, DecisionLogError> {
        let mut page = String::new();
        while page.len() < PAGE_BYTES
            && let Some(rows) = &mut self.0
        {
            match rows.try_next().await.map_err(database)? {
                Some(row) => {
                    page.push(if page.is_empty() { '[' } else { ',' });
                    page.push_str(&row);
                }
                None => self.0 = None,
            }
        }
        Ok((!page.is_empty()).then(|| page + "]"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sqlite::SqliteLog;
    use crate::tables;

    /// A step that adds a column must add it to `tables.rs` too.
    #[tokio::test]
    async fn a_move_reads_every_column_that_does_not_describe_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log.db");
        drop(SqliteLog::open(&path).await.unwrap());
        let mut source = Source::open(&path).await.unwrap();
        let columns = "SELECT t.name, c.name FROM sqlite_schema AS t, pragma_table_info(t.name) AS c \
                       WHERE t.type = 'table' AND t.name NOT IN ('migrations', 'notes') ORDER BY 1, 2";
        let columns: Vec<(String, String)> =
            sqlx::query_as(columns).fetch_all(&mut source.connection).await.unwrap();
        let is_read = |table: &str, column: &str| {
            tables::ALL.iter().any(|one| {
                let words: Vec<&str> = one.read.split([' ', ',', '(', ')']).collect();
                words.contains(&table) && words.contains(&column)
            })
        };
        let left = columns.iter().filter(|(table, column)| !is_read(table, column));
        let left: Vec<String> = left.map(|(table, column)| format!("{table}.{column}")).collect();
        assert_eq!(
            left,
            [
                "addresses.address",
                "heartbeats.at",
                "heartbeats.incarnation",
                "log_state.barriers",
                "log_state.generation",
                "log_state.only_row"
            ]
        );
    }
}
