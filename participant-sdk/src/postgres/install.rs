//! Creates tables in the schema `pactum_participant` of a participant's database.

use std::sync::OnceLock;

use pactum_guards::publications::{self, Schema};
use sqlx::{Connection as _, PgPool};

use super::sessions::sql::{Sql, simple};
use crate::participant::hook_error::HookError;
use crate::sql::errors::unsettled;
use crate::sql::limits::bounded;

/// Only one installation runs at a time: concurrent CREATE … IF NOT EXISTS may fail on a catalogue key.
const INSTALL_LOCK: i64 = 0x7061_6374_756d_0001;

/// Makes a part usable by itself. It is left out, since it needs the right to create schemas even if this one exists.
const CREATE_SCHEMA: &str = "CREATE SCHEMA IF NOT EXISTS pactum_participant;";

/// The tables of one feature. They are created together or not at all.
pub(crate) struct Tables {
    parts: &'static [&'static str],
    sql: OnceLock<String>,
}

impl Tables {
    /// Each part has statements that create what is missing, and can be repeated.
    pub(crate) const fn new(parts: &'static [&'static str]) -> Self {
        Self { parts, sql: OnceLock::new() }
    }

    /// One statement that creates them, unless that would stop a subscriber of logical replication.
    pub(crate) fn sql(&self) -> &str {
        self.sql.get_or_init(|| {
            let parts: Vec<&str> =
                self.parts.iter().map(|part| part.trim_start_matches(CREATE_SCHEMA)).collect();
            publications::guarded(Schema::Participant, &parts.join("\n"))
        })
    }

    /// Runs that statement.
    pub(crate) async fn install(&'static self, pool: &PgPool) -> Result<(), HookError> {
        // Not on a pool connection, since a failure leaves the session inside the transaction.
        let installed = bounded(async {
            let mut session = pool.acquire().await?.detach();
            let sql = Sql::default()
                .text("BEGIN; SELECT pg_advisory_xact_lock(")
                .splice(&INSTALL_LOCK.unsigned_abs())
                .text("); ")
                .text(self.sql())
                .text("COMMIT");
            simple(&mut session, sql).await?;
            session.close().await
        });
        installed.await.map_err(|error| match publications::refusal(&error) {
            Some(refusal) => HookError::new(refusal),
            None => unsettled(
                "creating Pactum's tables (run the statements of `install_sql` as an owner of the database)",
                &error,
            ),
        })
    }
}
