//! Creates tables in the schema `pactum_participant` of a participant's database.

use sqlx::{Connection as _, Executor as _, PgPool, Row as _};

use crate::resource::errors::unsettled;
use crate::resource::hooks::HookError;
use crate::resource::limits::bounded;
use crate::resource::postgres::sessions::sql::{Sql, simple};

/// Only one installation runs at a time: concurrent CREATE … IF NOT EXISTS may fail on a catalogue key.
const INSTALL_LOCK: i64 = 0x7061_6374_756d_0001;

/// The first of the statements. It needs the right to create schemas even if this one exists.
const CREATE_SCHEMA: &str = "CREATE SCHEMA IF NOT EXISTS pactum_participant;";

/// Runs statements that create what is missing. Can be repeated.
pub(crate) async fn install(pool: &PgPool, statements: &'static str) -> Result<(), HookError> {
    // Not on a pool connection, since a failure leaves the session inside the transaction.
    let installed = bounded(async {
        let mut session = pool.acquire().await?.detach();
        // As plain text, since a prepared statement would stay in a session that a pooler shares.
        let exists = "SELECT pg_catalog.to_regnamespace('pactum_participant') IS NOT NULL";
        let exists: bool = session.fetch_one(exists).await?.try_get(0)?;
        let sql = Sql::default()
            .text("BEGIN; SELECT pg_advisory_xact_lock(")
            .splice(&INSTALL_LOCK.unsigned_abs())
            .text("); ")
            .text(if exists { statements.trim_start_matches(CREATE_SCHEMA) } else { statements })
            .text("COMMIT");
        simple(&mut session, sql).await?;
        session.close().await
    });
    installed.await.map_err(|error| {
        unsettled(
            "creating Pactum's tables (run the statements of `install_sql` as an owner of the database)",
            &error,
        )
    })
}
