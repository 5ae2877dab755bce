//! Sets up an owned session, and calls the statements that it has prepared.
//!
//! A service can deallocate these statements. A call then fails before it has changed anything: the begin takes another session,
//! and the vote goes the long way.

use pactum_core::id::PreparedName;
use sqlx::postgres::PgTransactionManager;
use sqlx::{Connection as _, PgConnection};
use sqlx_core::transaction::TransactionManager as _;

use crate::resource::postgres::branch::probe::{durable_end, is_own_transaction};
use crate::resource::postgres::branch::settings::{ASK, Before, Limits, SESSION_SETTINGS};
use crate::resource::postgres::branch::then::unlock_all;
use crate::resource::postgres::recovery::evidence::ANCHOR_POSITION;
use crate::resource::postgres::sessions::backend::Backend;
use crate::resource::postgres::sessions::sql::{Literal, Sql, run};
use crate::resource::waits::SessionName;

/// What is read once for each session. A branch that changes the settings for good loses the session.
#[derive(Debug)]
pub(crate) struct Facts {
    pub(crate) before: Before,
    /// `None` if the server was a standby, since it may be promoted.
    pub(crate) backend: Option<Backend>,
    pub(crate) role: String,
}

/// The columns that follow those of [`ASK`]. The first says that a branch need not pause `pg_stat_statements`, since the whole
/// session has.
const ASK_MORE: &str = ", 'false', current_user::text, (SELECT oid::text FROM pg_catalog.pg_database WHERE datname = current_database())";

/// A statement that gives the transaction the name `$1`, the session name `$2` and the time limits `$3` to `$5`. It returns a row
/// if the condition that follows is true.
///
/// `BEGIN READ WRITE` has overridden the session's default. It must not override the server's, with which an administrator stops
/// all writes. So the transaction takes the value that a `RESET` gives.
const BEGIN_IF: &str = "(text, text, text, text, text) AS SELECT WHERE CASE WHEN concat(\
    set_config('pactum.branch', $1, true), set_config('application_name', $2, true), \
    set_config('lock_timeout', $3, true), set_config('idle_in_transaction_session_timeout', $4, true), \
    set_config('statement_timeout', $5, true), \
    set_config('transaction_read_only', set_config('default_transaction_read_only', NULL, true), true), \
    set_config('default_transaction_read_only', 'on', true)) <> '' THEN ";

/// A condition that ends with the oid of a database: whether a branch is prepared there. It names no table, since a table's lock
/// would become part of the prepared transaction.
const ANY_PREPARED: &str =
    "EXISTS (SELECT FROM pg_catalog.pg_prepared_xact() WHERE starts_with(gid, 'pactum:') AND dbid = ";

/// The conditions under which `branch/probe.rs` finds nothing to do before a PREPARE. The session's role follows.
const IS_USUAL: &str = concat!(
    is_own_transaction!(),
    " AND pg_current_xact_id_if_assigned() IS NOT NULL \
      AND current_setting('transaction_isolation') <> 'repeatable read' AND current_user = "
);

/// Gets a usual branch ready for its PREPARE, and returns its xid. For another branch it fails with [`UNUSUAL`], and with a text for
/// those who read the server's log.
const XID_OR_ERROR: &str = concat!(
    " AND concat(",
    durable_end!(),
    ") <> '' THEN pg_current_xact_id_if_assigned()::text \
      ELSE set_config('pactum: harmless, this branch is checked in a second step', '', true) END"
);

/// The SQLSTATEs with which [`check_and_prepare`] stops before its PREPARE: the branch is unusual, or the statement is gone.
pub(super) const UNUSUAL: [&str; 2] = ["42704", "26000"];

/// Makes a new session ready.
pub(crate) async fn set_up(connection: &mut PgConnection) -> Result<Facts, sqlx::Error> {
    // Another client of a pooler may have left statements with our names. sqlx must forget its own with them.
    connection.clear_cached_statements().await?;
    let answer = run(connection, Sql::default().text("DEALLOCATE ALL; ").text(ASK).text(ASK_MORE)).await?;
    let row = answer.last_row()?;
    let (before, role, database) = (Before::read(row)?, row.get::<String>(7)?, row.get::<u32>(8)?);
    let backend = Some(Backend::of(connection, None).await?).filter(|backend| backend.server.is_some());

    // sqlx never hears of the COMMIT, so it takes each later transaction of the service for a nested one.
    PgTransactionManager::begin(connection, None).await?;
    let sql = Sql::default().text(if before.writes_by_default {
        "SET default_transaction_read_only = on; "
    } else {
        ""
    });
    let sql = sql.text("PREPARE pactum_begin ").text(BEGIN_IF).text("false END");
    let sql = sql
        .text("; PREPARE pactum_begin_and_look ")
        .text(BEGIN_IF)
        .text(ANY_PREPARED)
        .splice(&database)
        .text(") END");
    let sql =
        sql.text("; PREPARE pactum_check (text) AS SELECT CASE WHEN ").text(IS_USUAL).splice(&Literal(&role));
    let sql = sql.text(XID_OR_ERROR).text("; PREPARE pactum_position AS SELECT ").text(SESSION_SETTINGS);
    let sql =
        sql.text(", ").text(ANCHOR_POSITION).text(concat!("::text WHERE ", unlock_all!(), " IS NOT NULL"));
    let sql = sql.text("; COMMIT; SELECT ").text(SESSION_SETTINGS);
    let settings = run(connection, sql).await?.last_row()?.get(0)?;

    Ok(Facts { before: Before { settings, ..before }, backend, role })
}

/// Adds the call that names and limits a branch. With `looks`, it returns a row if any branch is prepared in the database.
pub(crate) fn begin(sql: Sql, name: &PreparedName, limits: Limits, looks: bool) -> Sql {
    let sql = sql.text(if looks { "EXECUTE pactum_begin_and_look('" } else { "EXECUTE pactum_begin('" });
    let sql = sql.splice(name).text("', '").splice(&SessionName::new(name));
    sql.text("', '")
        .splice(&limits.lock)
        .text("', '")
        .splice(&limits.idle)
        .text("', '")
        .splice(&limits.statement)
        .text("')")
}

/// The message that checks and prepares a usual branch. Its first row has the xid. Its second row has the hash of the settings that
/// the branch has left, and the WAL position. It leaves the session without advisory locks.
pub(super) fn check_and_prepare(name: &PreparedName) -> Sql {
    let sql = Sql::default().text("SAVEPOINT pactum; EXECUTE pactum_check('").splice(name);
    sql.text("'); CLOSE ALL; PREPARE TRANSACTION '").splice(name).text("'; EXECUTE pactum_position")
}

/// Takes back a [`check_and_prepare`] that has stopped before its PREPARE. It fails if the PREPARE has ended the transaction.
pub(super) const TAKE_BACK: &str = "ROLLBACK TO pactum; RELEASE pactum";
