//! Statements that stop a message on a server where a branch must not be prepared or ended.
//!
//! A probe comes too late for that: after a switchover, the former primary still takes `XA COMMIT`, and writes of logins with
//! `CONNECTION_ADMIN`. MySQL has no conditional `SIGNAL`, so each guard provokes an error that nothing else in its message can have.

use super::sql::{OUT_OF_RANGE, READ_ONLY, ServerError, Sql, number};

/// `ER_SUBQUERY_NO_1_ROW`
const SEVERAL_ROWS: u16 = 1242;

/// MariaDB replays such branches in the order of their PREPARE, in which they can wait for each other for ever (MDEV-32020).
pub(super) const NOT_ROW: &str = "the binary log is on and binlog_format is not ROW, so branches could stop a replica for good: run \
     SET GLOBAL binlog_format = ROW, set it in the server's file too, and reconnect the clients";

/// Fails on a read-only server. It has no result.
pub(super) fn on_primary(sql: Sql) -> Sql {
    sql.text(
        "SET @pactum_guard = (SELECT 1 UNION ALL SELECT 2 FROM DUAL \
         WHERE CAST(@@GLOBAL.read_only AS BINARY) NOT IN ('0', 'OFF')); ",
    )
}

/// The same before a PREPARE. Also fails if the session writes statements to a binary log.
pub(crate) fn before_prepare(sql: Sql) -> Sql {
    on_primary(sql)
        .text("SET @pactum_guard = 18446744073709551615 + (@@log_bin AND @@SESSION.binlog_format <> 'ROW'); ")
}

/// Gives the error of [`on_primary`] its meaning.
pub(super) fn explain(error: sqlx::Error) -> sqlx::Error {
    let message = String::from("the server is read-only (read_only)");
    if number(&error) == Some(SEVERAL_ROWS) {
        ServerError { number: READ_ONLY, message }.into()
    } else {
        error
    }
}

/// Gives the errors of [`before_prepare`] their meaning.
pub(crate) fn explain_prepare(error: sqlx::Error) -> sqlx::Error {
    match number(&error) {
        Some(number @ OUT_OF_RANGE) => ServerError { number, message: String::from(NOT_ROW) }.into(),
        _ => explain(error),
    }
}
