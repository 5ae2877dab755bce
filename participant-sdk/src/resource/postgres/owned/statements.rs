//! Sets up an *owned session* (a connection that the resource opens itself) with its prepared statements, and builds
//! the SQL that executes them.
//!
//! A service can deallocate these statements. Executing one then fails before it has changed anything. If that happens
//! at the begin of a branch, another session is taken. If it happens at the vote, the branch's check and its PREPARE
//! are sent separately.

use std::sync::LazyLock;

use pactum_core::id::PreparedName;
use sqlx::postgres::PgTransactionManager;
use sqlx::{Connection as _, PgConnection};
use sqlx_core::transaction::TransactionManager as _;

use crate::resource::postgres::branch::marks::set_all;
use crate::resource::postgres::branch::probe::{durable_end, is_own_transaction};
use crate::resource::postgres::branch::settings::{ASK, Before, Limits, SESSION_SETTINGS};
use crate::resource::postgres::branch::then::unlock_all;
use crate::resource::postgres::driver::Session as _;
use crate::resource::postgres::recovery::evidence::ANCHOR_POSITION;
use crate::resource::postgres::sessions::backend::Backend;
use crate::resource::postgres::sessions::sql::{Literal, Sql, loop_in, run};
use crate::resource::waits::SessionName;

/// The facts that are read from an owned session once, when it is set up. They stay true, because the session is closed
/// if a branch changes its settings permanently.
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

/// The start of a prepared statement that sets the names and time limits of `branch/marks.rs`
/// for the current transaction. The caller appends a condition, and the statement returns a row if that
/// condition is true.
///
/// The transaction was opened with `BEGIN READ WRITE` to override the session's read-only default. It must not override
/// the server's default, with which an administrator stops all writes. So the statement also sets
/// `transaction_read_only` to the default that a `RESET` would give.
static BEGIN_IF: LazyLock<String> = LazyLock::new(|| {
    format!(
        "(text, text, text, text, text) AS SELECT WHERE CASE WHEN concat({}, \
         set_config('transaction_read_only', set_config('default_transaction_read_only', NULL, true), true), \
         set_config('default_transaction_read_only', 'on', true)) <> '' THEN ",
        set_all(1, |_, limit| limit)
    )
});

/// An SQL condition that tells whether any branch is prepared in a database. The caller appends the database's OID and
/// a closing parenthesis. The condition reads no table, because the prepared transaction would keep that table's lock.
const ANY_PREPARED: &str =
    "EXISTS (SELECT FROM pg_catalog.pg_prepared_xact() WHERE starts_with(gid, 'pactum:') AND dbid = ";

/// An SQL condition that is true for a *usual* branch: one that is still in its own transaction, has written, does not
/// use REPEATABLE READ, and has not changed its role. Such a branch can be prepared without the extra steps of
/// `branch/probe.rs`. The caller appends the session's role.
const IS_USUAL: &str = concat!(
    is_own_transaction!(),
    " AND pg_current_xact_id_if_assigned() IS NOT NULL \
      AND current_setting('transaction_isolation') <> 'repeatable read' AND current_user = "
);

/// The end of the statement that checks a branch before its PREPARE. If `IS_USUAL` holds, it makes the settings for a
/// durable PREPARE and returns the transaction id (xid). For any other branch it fails with [`UNUSUAL`], and the
/// error's text tells readers of the server's log that it is harmless.
const XID_OR_ERROR: &str = concat!(
    " AND concat(",
    durable_end!(),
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
    let (before, role, database) = (Before::read(row)?, row.get::<String>(7)?, row.get::<u32>(8)?);
    let backend = Some(Backend::of(connection, None).await?).filter(|backend| backend.server.is_some());

    // Begin through sqlx, but commit below with plain SQL. sqlx then believes that a transaction is always open, so it
    // turns each transaction that the service begins on this session into a savepoint.
    PgTransactionManager::begin(connection, None).await?;
    let sql = Sql::default().text(if before.writes_by_default {
        "SET default_transaction_read_only = on; "
    } else {
        ""
    });

    let sql = sql.text("PREPARE pactum_begin ").text(BEGIN_IF.as_str()).text("false END");
    let sql = sql
        .text("; PREPARE pactum_begin_and_look ")
        .text(BEGIN_IF.as_str())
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
    connection.execute(&format!("PREPARE pactum_wait AS {}", loop_in(&database))).await?;

    Ok(Facts { before: Before { settings, ..before }, backend, role })
}

/// Appends the call that sets a branch's name and time limits. If `looks` is true, the call also returns a row if any
/// branch is prepared in the database.
pub(crate) fn begin(sql: Sql, name: &PreparedName, limits: Limits, looks: bool) -> Sql {
    let sql = sql.text(if looks { "EXECUTE pactum_begin_and_look('" } else { "EXECUTE pactum_begin('" });
    let sql = sql.splice(name).text("', '").splice(&SessionName::new(name));
    limits.values().iter().fold(sql, |sql, limit| sql.text("', '").splice(limit)).text("')")
}

/// Builds the message that prepares a branch if it meets the condition `IS_USUAL`, and releases the session's advisory
/// locks. The first row of the answer has the xid. The second has the hash of the session's settings after the branch,
/// and the WAL position.
pub(super) fn check_and_prepare(name: &PreparedName) -> Sql {
    let sql = Sql::default().text("SAVEPOINT pactum; EXECUTE pactum_check('").splice(name);
    sql.text("'); CLOSE ALL; PREPARE TRANSACTION '").splice(name).text("'; EXECUTE pactum_position")
}

/// Recovers from a [`check_and_prepare`] that failed before its PREPARE, and keeps the branch's work. This SQL fails if
/// the error came from the PREPARE itself, because that has ended the transaction.
pub(super) const TAKE_BACK: &str = "ROLLBACK TO pactum; RELEASE pactum";
