//! Stores [notes](crate::notes) in PostgreSQL. The table is optional, because the log's role may lack the right to create it.

use std::time::Duration;

use sqlx::PgConnection;

use crate::DecisionLogError;
use crate::notes::{Note, NoteChanges, Notes, REMOVED_KEPT};
use crate::postgres::connections::answer::{SessionError, watch};
use crate::postgres::connections::session::Session;

const TABLE: &str = crate::schema::migration!("postgres/notes.sql");

/// Whether the table exists and this role may use it. Without this check, each read and write of notes would put an
/// error into the server's log file if the table is unusable.
const IS_USABLE: &str = "\
SELECT coalesce(bool_and(has_table_privilege(to_regclass('pactum.notes'), needed)), false)
FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) AS needed";

const READ: &str = "SELECT name, content, extract(epoch FROM now() - written_at)::float8 FROM pactum.notes";

/// Writes notes, and deletes those that were removed long ago. `$1` has the names, sorted so that two writers cannot
/// deadlock. `$2` has the contents. `$3` says for how many seconds a removed note is kept.
const WRITE: &str = "\
WITH expired AS (
    DELETE FROM pactum.notes WHERE name IN (
        SELECT name FROM pactum.notes
        WHERE content = '' AND written_at < now() - make_interval(secs => $3) AND name <> ALL ($1)
        FOR UPDATE SKIP LOCKED))
INSERT INTO pactum.notes SELECT name, content, now() FROM unnest($1::text[], $2::bytea[]) AS changed (name, content)
ON CONFLICT (name) DO UPDATE SET content = excluded.content, written_at = excluded.written_at";

/// Creates the table if it is missing. If the server refuses, logs a warning, and the log works without notes.
pub(crate) async fn create(connection: &mut PgConnection) -> Result<(), DecisionLogError> {
    match sqlx::raw_sql(TABLE).execute(connection).await {
        Err(sqlx::Error::Database(error)) => {
            let error = error.message();
            tracing::warn!(
                "the table pactum.notes cannot be made ({error}), so each coordinator shows only the problems that it sees \
                 itself; run `pactum log migrate` as the log's owner"
            );
            Ok(())
        }
        made => Ok(made.map(drop).map_err(SessionError::from)?),
    }
}

impl Session {
    pub(crate) async fn notes(&mut self) -> Result<Option<Notes>, DecisionLogError> {
        if !self.can_use_notes().await? {
            return Ok(None);
        }

        let rows: Vec<(String, Vec<u8>, f64)> =
            watch(self.limit, sqlx::query_as(READ).fetch_all(&mut self.connection)).await?;
        let note = |(name, content, seconds)| {
            (name, Note { content, age: Duration::try_from_secs_f64(seconds).unwrap_or_default() })
        };
        Ok(Some(rows.into_iter().map(note).collect()))
    }

    pub(crate) async fn write_notes(&mut self, changes: NoteChanges) -> Result<(), DecisionLogError> {
        if self.can_use_notes().await? {
            let (names, contents): (Vec<String>, Vec<Vec<u8>>) = changes.into_iter().unzip();
            self.run(sqlx::query(WRITE).bind(names).bind(contents).bind(REMOVED_KEPT.as_secs_f64())).await?;
        }
        Ok(())
    }

    async fn can_use_notes(&mut self) -> Result<bool, SessionError> {
        self.value(sqlx::query(IS_USABLE)).await
    }
}
