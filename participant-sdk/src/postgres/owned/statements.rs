//! Sets up an *owned session* (a connection that the resource opens itself) with its prepared statements, and builds
//! the SQL that executes them.
//!
//! A service can deallocate these statements. Executing one then fails before it has changed anything. If that happens
//! at the begin of a branch, another session is taken. If it happens at the vote, the branch's check and its PREPARE
//! are sent separately.

use pactum_core::id::PreparedName;
use sqlx::postgres::PgTransactionManager;
use sqlx::{Connection as _, PgConnection};
use sqlx_core::transaction::TransactionManager as _;

use crate::postgres::backlog::any_prepared;
use crate::postgres::branch::guard::Guard;
use crate::postgres::branch::marks::keys;
use crate::postgres::branch::probe::{durable_end, is_own_transaction};
use crate::postgres::branch::settings::{ASK, Before};
use crate::postgres::branch::then::unlock_all;
use crate::postgres::recovery::evidence::ANCHOR_POSITION;
use crate::postgres::sessions::backend::Backend;
use crate::postgres::sessions::sql::{Literal, Sql, run};

/// The facts that are read from an owned session once, when it is set up.
#[derive(Debug)]
pub(crate) struct Facts {
    pub(crate) before: Before,
    /// The session's server process. `None` if the server was a standby, because this information would be out of date
    /// once the standby is promoted.
    pub(crate) backend: Option<Backend>,
    pub(crate) role: String,
}

/// Three columns that are appended to the settings query [`ASK`]: whether a branch should pause `pg_stat_statements`,
/// the role, and the database's OID. The first is always false, because an owned session turns that extension's
/// tracking off for its whole life, if its role has the privilege.
const ASK_MORE: &str = ", 'false', current_user::text, (SELECT oid::text FROM pg_catalog.pg_database WHERE datname = current_database())";

/// The prepared statement that makes a branch's [marks](crate::postgres::branch::marks). The caller appends a third column.
/// The first says whether the branch [needs no prelude](crate::postgres::branch::opening).
///
/// If `$7` is true, `BEGIN READ WRITE` has overridden the session's read-only default. It must not override the server's, with
/// which an administrator stops all writes. So this applies that default to the transaction and the one that is chained to it. It also
/// sets the session's default again, which an earlier branch may have changed. That lasts only if a prelude commits it.
const MARK: &str = " (int8, int8, int8, int8, text, text, bool) AS SELECT \
    current_setting('transaction_isolation') = 'read committed' AND (NOT $7 OR current_setting('default_transaction_read_only') = 'on'), \
    concat(pg_advisory_lock_shared($1), pg_advisory_lock_shared($2), pg_advisory_lock_shared($3), pg_advisory_lock_shared($4), \
        set_config('pactum.branch', $5, true), set_config('idle_in_transaction_session_timeout', $6, true), \
        CASE WHEN $7 THEN set_config('default_transaction_read_only', 'on', false) \
        || set_config('transaction_read_only', set_config('default_transaction_read_only', NULL, true), true) END) IS NULL, ";

/// An SQL condition that is true for a *usual* branch: one that is still in its own transaction, has written,
/// and has not changed its role. Such a branch can be prepared without the extra steps of
/// `branch/probe.rs`. The caller appends the session's role.
const IS_USUAL: &str =
    concat!(is_own_transaction!(), " AND pg_current_xact_id_if_assigned() IS NOT NULL AND current_user = ");

/// The end of the statement that checks a branch before its PREPARE. If `IS_USUAL` holds, it makes the settings for a
/// durable PREPARE and returns the transaction id (xid). For any other branch it fails with [`UNUSUAL`], and the
/// error's text tells readers of the server's log that it is harmless.
const XID_OR_ERROR: &str = concat!(
    " AND concat(",
    durable_end!("$2"),
    ") <> '' THEN pg_current_xact_id_if_assigned()::text \
      ELSE set_config('pactum: harmless, this branch is checked in a second step', '', true) END"
);

/// The SQLSTATEs with which [`check_and_prepare`] stops before its PREPARE. The first means that the branch does not
/// meet the condition `IS_USUAL`, and the second that the service has deallocated the check statement.
pub(super) const UNUSUAL: [&str; 2] = ["42704", "26000"];

/// Reads the settings of a new owned session, makes it read-only by default, and prepares its statements.
pub(crate) async fn set_up(connection: &mut PgConnection) -> Result<Facts, sqlx::Error> {
    // Behind a pooler, another client may have left prepared statements with our names, so all are deallocated. sqlx's
    // cache must be cleared first, because its statements are deallocated too.
    connection.clear_cached_statements().await?;
    let answer = run(connection, Sql::default().text("DEALLOCATE ALL; ").text(ASK).text(ASK_MORE)).await?;
    let row = answer.last_row()?;
    let (before, role, database) = (Before::read(row)?, row.get::<String>(6)?, row.get::<u32>(7)?);
    let backend = Some(Backend::of(connection, None).await?).filter(|backend| backend.server.is_some());

    // Begin through sqlx, but commit below with plain SQL. sqlx then believes that a transaction is always open, so it
    // turns each transaction that the service begins on this session into a savepoint.
    PgTransactionManager::begin(connection, None).await?;
    let sql = Sql::default().text(if before.writes_by_default {
        "SET default_transaction_read_only = on; "
    } else {
        ""
    });

    let sql = sql.text("PREPARE pactum_begin").text(MARK).text("false");
    let sql = sql
        .text("; PREPARE pactum_begin_and_look")
        .text(MARK)
        .text(any_prepared!())
        .splice(&database)
        .text(")");
    let sql = sql
        .text("; PREPARE pactum_check (text, text) AS SELECT CASE WHEN ")
        .text(IS_USUAL)
        .splice(&Literal(&role));
    let sql = sql.text(XID_OR_ERROR).text("; PREPARE pactum_position AS SELECT ").text(ANCHOR_POSITION);
    run(connection, sql.text(concat!("::text WHERE ", unlock_all!(), " IS NOT NULL; COMMIT"))).await?;

    Ok(Facts { before, backend, role })
}

/// Appends the query that marks a branch. If `looks` is true, its last column says whether any branch is prepared in the database.
pub(crate) fn mark(sql: Sql, name: &PreparedName, idle: u32, guard: Guard, looks: bool) -> Sql {
    let sql = sql.text(if looks { "EXECUTE pactum_begin_and_look(" } else { "EXECUTE pactum_begin(" });
    let sql = keys(name).iter().fold(sql, |sql, key| sql.splice(key).text(", "));
    let sql = sql.text("'").splice(name).text("', '").splice(&idle);
    sql.text(if guard.after_rollback { "', true)" } else { "', false)" })
}

/// Builds the message that prepares a branch if it meets the condition `IS_USUAL`, and releases the session's advisory
/// locks. The first row of the answer has the xid, and the second the WAL position. `unguard` closes the guard cursor.
pub(super) fn check_and_prepare(name: &PreparedName, lock_millis: u32, unguard: &Sql) -> Sql {
    let sql = Sql::default().text("SAVEPOINT pactum; EXECUTE pactum_check('").splice(name);
    let sql = sql.text("', '").splice(&lock_millis).text("'); ").append(unguard);
    sql.text("PREPARE TRANSACTION '").splice(name).text("'; EXECUTE pactum_position")
}

/// Recovers from a [`check_and_prepare`] that failed before its PREPARE, and keeps the branch's work. This SQL fails if
/// the error came from the PREPARE itself, because that has ended the transaction.
pub(super) const TAKE_BACK: &str = "ROLLBACK TO pactum; RELEASE pactum";
