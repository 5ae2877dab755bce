//! Keeps Pactum out of a database whose restore has not ended.
//!
//! `pactum backup` creates an empty schema before the restore, and drops it when all databases are whole. Every role can see a
//! schema, no publication sends it, and it outlasts a crash.

use sqlx::PgConnection;

/// The name of that schema.
#[macro_export]
macro_rules! restore_mark {
    () => {
        "pactum_unfinished_restore"
    };
}

/// Why such a database is refused, and what to do.
pub const UNFINISHED: &str = concat!(
    "the restore of this database is unfinished (it has the schema ",
    restore_mark!(),
    "): run `pactum backup settle`, or restore into new databases"
);

/// Begins the names of the banks with which `pactum demo` visits a running coordinator. The demo removes their databases, so no
/// backup needs them.
pub const DEMO_PREFIX: &str = "pactum-demo.";

const IS_MARKED: &str = concat!("SELECT pg_catalog.to_regnamespace('", restore_mark!(), "') IS NOT NULL");

/// Whether the session's database has the mark.
///
/// # Errors
/// The server could not be asked.
pub async fn is_unfinished(session: &mut PgConnection) -> sqlx::Result<bool> {
    // A prepared statement would not pass every pooler.
    let row = sqlx::Executor::fetch_one(session, IS_MARKED).await?;
    sqlx::Row::try_get(&row, 0)
}

/// Fails with [`UNFINISHED`] if the session's database has the mark.
///
/// # Errors
/// It has, or the server could not be asked.
pub async fn refuse_unfinished(session: &mut PgConnection) -> sqlx::Result<()> {
    if is_unfinished(session).await? { Err(sqlx::Error::Configuration(UNFINISHED.into())) } else { Ok(()) }
}
