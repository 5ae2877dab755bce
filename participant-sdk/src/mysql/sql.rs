//! Sends SQL text, quotes what it contains, and interprets the errors of MySQL and MariaDB.

use std::error::Error;
use std::fmt;

use futures::TryStreamExt as _;
use pactum_core::vote::{AbortKind, AbortReason};
use sqlx::error::{DatabaseError, ErrorKind};
use sqlx::mysql::{MySqlDatabaseError, MySqlRow};
use sqlx::{Either, MySqlConnection, Row as _};

use super::server::ServerKind;
use crate::sql::errors::{describe, is_refused_login};
pub(crate) use crate::sql::text::{Splice, Sql};

impl Splice for uuid::fmt::Simple {}

/// The name of a database. It is quoted when written into SQL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identifier(String);

impl Identifier {
    pub(super) fn new(name: &str) -> Self {
        Self(name.to_owned())
    }
}

impl fmt::Display for Identifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.0.replace('`', "``"))
    }
}

impl Splice for Identifier {}

/// Sends the text as one message and returns all rows. The server stops at the first error.
///
/// The text protocol is needed: MySQL cannot prepare the XA statements.
pub(super) async fn send(connection: &mut MySqlConnection, sql: Sql) -> Result<Vec<MySqlRow>, sqlx::Error> {
    Ok(answers(connection, sql).await?.rows)
}

/// The answers to one message.
#[derive(Default)]
pub(super) struct Answers {
    pub(super) rows: Vec<MySqlRow>,
    /// How many rows were changed.
    pub(super) changed: u64,
    /// How many statements have succeeded.
    pub(super) statements: usize,
}

impl Answers {
    /// Sends a message, and keeps the answers that come before an error.
    pub(super) async fn gather(
        &mut self,
        connection: &mut MySqlConnection,
        sql: Sql,
    ) -> Result<(), sqlx::Error> {
        let mut stream = sqlx::raw_sql(sql.trusted()).fetch_many(connection);
        while let Some(answer) = stream.try_next().await? {
            match answer {
                Either::Left(done) => {
                    self.changed += done.rows_affected();
                    self.statements += 1;
                }
                Either::Right(row) => self.rows.push(row),
            }
        }
        Ok(())
    }
}

/// Like [`send`], with the number of changed rows.
pub(super) async fn answers(connection: &mut MySqlConnection, sql: Sql) -> Result<Answers, sqlx::Error> {
    let mut answers = Answers::default();
    answers.gather(connection, sql).await?;
    Ok(answers)
}

/// A column of the text protocol. `None` for NULL.
pub(super) fn column(row: &MySqlRow, index: usize) -> Result<Option<String>, sqlx::Error> {
    // Unchecked, since versions differ in the types of their functions and variables.
    row.try_get_unchecked(index)
}

/// The same as a number. NULL is 0.
pub(super) fn count(row: &MySqlRow, index: usize) -> Result<u64, sqlx::Error> {
    column(row, index)?.map_or(Ok(0), |text| {
        text.parse().map_err(|error| sqlx::Error::Protocol(format!("the server answered {text:?}: {error}")))
    })
}

/// Whether a condition is true, or a variable is on. Some have several values for that.
pub(super) fn is_on(row: &MySqlRow, index: usize) -> Result<bool, sqlx::Error> {
    Ok(column(row, index)?.is_some_and(|text| !matches!(text.as_str(), "0" | "OFF")))
}

/// The number of a database error, if it is one of MySQL or MariaDB.
pub(crate) fn number(error: &sqlx::Error) -> Option<u16> {
    number_of(error.as_database_error()?)
}

fn number_of(error: &(dyn DatabaseError + 'static)) -> Option<u16> {
    let of_proxied_session = || Some(error.try_downcast_ref::<ServerError>()?.number);
    error.try_downcast_ref().map(MySqlDatabaseError::number).or_else(of_proxied_session)
}

/// The message of such an error, without its code.
pub(crate) fn message(error: &sqlx::Error) -> &str {
    error.as_database_error().map_or("", DatabaseError::message)
}

/// An error of the server, such as one that a lent session has got. sqlx lets nobody else make its own type.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ServerError {
    /// Such as 1062.
    pub number: u16,
    /// Without the number.
    pub message: String,
}

impl DatabaseError for ServerError {
    fn message(&self) -> &str {
        &self.message
    }

    fn as_error(&self) -> &(dyn Error + Send + Sync + 'static) {
        self
    }

    fn as_error_mut(&mut self) -> &mut (dyn Error + Send + Sync + 'static) {
        self
    }

    fn into_error(self: Box<Self>) -> Box<dyn Error + Send + Sync> {
        self
    }

    fn kind(&self) -> ErrorKind {
        ErrorKind::Other
    }
}

/// Whether a login that has failed in this way may succeed later, without a change of any setting.
pub fn is_down(error: &sqlx::Error) -> bool {
    !is_refused_login(error)
}

/// The beginning of an `XA PREPARE` after which the session has no branch (`proxy/mysql.rs`).
pub(crate) fn prepare_and_detach(sql: Sql, kind: ServerKind) -> Sql {
    sql.text(match kind {
        ServerKind::MariaDb => "SET STATEMENT pseudo_slave_mode = 1 FOR XA PREPARE ",
        ServerKind::Mysql => "XA PREPARE ",
    })
}

/// `ER_DUP_ENTRY`
pub(super) const EXISTS: u16 = 1062;
/// `ER_PARSE_ERROR`
pub(super) const SYNTAX: u16 = 1064;
/// `ER_NO_SUCH_TABLE`
pub(super) const NO_SUCH_TABLE: u16 = 1146;
/// `ER_LOCK_WAIT_TIMEOUT`
pub(super) const LOCKED: u16 = 1205;
/// `ER_LOCK_DEADLOCK`
pub(super) const DEADLOCK: u16 = 1213;
/// `ER_TABLEACCESS_DENIED_ERROR`
pub(crate) const TABLE_DENIED: u16 = 1142;
/// Missing rights: on a table, on a database, in general, on `XA RECOVER`.
pub(super) const DENIED: [u16; 4] = [TABLE_DENIED, 1044, 1227, XA_FAILED];
/// `ER_OPTION_PREVENTS_STATEMENT`: `read_only`
pub(super) const READ_ONLY: u16 = 1290;
/// `XAER_NOTA`
pub(super) const NO_SUCH_XID: u16 = 1397;
/// `ER_XAER_RMFAIL`
const WRONG_STATE: u16 = 1399;
/// `ER_XAER_OUTSIDE`
pub(crate) const IN_TRANSACTION: u16 = 1400;
/// `ER_XAER_RMERR`
pub(super) const XA_FAILED: u16 = 1401;
/// `ER_XA_RBROLLBACK`
pub(super) const ROLLED_BACK: u16 = 1402;
/// `ER_DATA_OUT_OF_RANGE`
pub(super) const OUT_OF_RANGE: u16 = 1690;
/// `ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION`
pub(super) const IN_READ_ONLY: u16 = 1792;

/// Errors after which the session is gone, or what it did is unknown: the server stops, the statement or the session
/// was killed, the network failed, the session was idle for too long.
const ENDS_SESSION: [u16; 13] =
    [1053, 1152, 1158, 1159, 1160, 1161, 1184, 1317, 1927, 2006, 2013, 3169, 4031];

/// Whether the session may be lost, so that the result of its work is unknown (law 5). False only if the
/// server refused a statement and the session goes on.
pub(crate) fn is_lost(error: &sqlx::Error) -> bool {
    match number(error) {
        Some(number) => ENDS_SESSION.contains(&number),
        None => !matches!(
            error,
            sqlx::Error::RowNotFound | sqlx::Error::ColumnDecode { .. } | sqlx::Error::Decode(_)
        ),
    }
}

/// The reason of a no vote, from the database's error.
pub(crate) fn abort_reason(doing: &str, error: &sqlx::Error) -> AbortReason {
    let (kind, hint) = match number(error) {
        _ if error.as_database_error().is_some_and(is_conflict) => (AbortKind::LockTimeout, ""),
        // A time limit for statements: MariaDB, MySQL.
        Some(1969 | 3024) => (AbortKind::Deadline, ""),
        Some(WRONG_STATE) => (
            AbortKind::LocalFailure,
            "; the branch was ended by its user, was rolled back after a deadlock, or used what a branch cannot \
             contain: COMMIT, ROLLBACK, LOCK TABLES, or a change of tables (DDL)",
        ),
        Some(IN_TRANSACTION) => {
            (AbortKind::LocalFailure, "; the pool's connections must have no open transaction")
        }
        Some(IN_READ_ONLY | NO_SUCH_XID | ROLLED_BACK) => {
            (AbortKind::LocalFailure, "; the branch was ended by its user (what he committed stays)")
        }
        Some(READ_ONLY) => {
            (AbortKind::LocalFailure, "; this server takes no writes: it is a replica, or read-only")
        }
        _ if is_lost(error) => (AbortKind::LocalFailure, ""),
        _ => (AbortKind::VotedNo, ""),
    };
    match number(error).and_then(|number| Some((number, sqlstate(number)?))) {
        Some((number, sqlstate)) => {
            let text = format!("{doing}: {} (error {number}){hint}", message(error));
            AbortReason::of_statement(kind, sqlstate, None, &text)
        }
        None => AbortReason::new(kind, &format!("{doing}: {}{hint}", describe(error))),
    }
}

/// PostgreSQL's SQLSTATE for an error that comes from the state of the server. MySQL's own is `HY000` for most of them.
pub fn sqlstate(number: u16) -> Option<&'static str> {
    match number {
        // The network has failed.
        1043 | 1152 | 1158..=1161 | 1184 => Some("08006"),
        // The server takes no writes.
        READ_ONLY | 1836 | 1874 => Some("25006"),
        // The login is refused, locked or has expired.
        1045 | 1862 | 3118 | 4151 => Some("28000"),
        // A disk or a tablespace is full.
        1021 | 1114 => Some("53100"),
        // Memory has run out.
        1037 | 1038 | 1041 => Some("53200"),
        // There are too many connections or threads.
        1040 | 1135 | 1203 | 1226 => Some("53300"),
        // The server shuts down.
        1053 => Some("57P01"),
        // The storage engine or the binary log cannot write.
        1026 | 1030 | 1598 => Some("58030"),
        _ => None,
    }
}

/// The SQLSTATE with which an error of MySQL or MariaDB is reported to operators. `None` for other errors.
pub(crate) fn sqlstate_of<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a str> {
    let error = error.downcast_ref::<Box<dyn DatabaseError>>()?;
    let own: &MySqlDatabaseError = error.try_downcast_ref()?;
    sqlstate(own.number()).or(own.code())
}

/// Whether this is a lock timeout, a deadlock, or a write conflict (MariaDB). The next try may succeed.
pub(crate) fn is_conflict(error: &(dyn DatabaseError + 'static)) -> bool {
    matches!(number_of(error), Some(LOCKED | DEADLOCK | 1020 | 1613 | 1614))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_database_cannot_leave_its_quotes() {
        assert_eq!(Identifier::new("o`; DROP TABLE t; --").to_string(), "`o``; DROP TABLE t; --`");
    }
}
