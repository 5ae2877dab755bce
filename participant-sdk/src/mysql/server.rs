//! Which server a session leads to, and the resource's own sessions.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use pactum_timers::sdk::LOOKING_IDLE_MAX;
use sqlx::mysql::{MySqlConnectOptions, MySqlRow};
use sqlx::{MySql, MySqlConnection};

use super::sql::{Identifier, READ_ONLY, Splice, Sql, column, count, is_lost, is_on, number, send};
use crate::participant::hook_error::HookError;
use crate::sql::connections;
use crate::sql::errors::unsettled;

pub(super) type Connections = connections::Connections<MysqlSetup>;
pub(super) type Control = connections::Control<MysqlSetup>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerKind {
    MariaDb,
    Mysql,
}

/// What statements need to know of the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MysqlServer {
    pub(crate) kind: ServerKind,
    /// The database of the pool's connections.
    pub(super) database: Identifier,
    /// Marks the names of its branches. See `names.rs`.
    pub(crate) tag: Tag,
}

/// Hexadecimal digits that the server has computed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tag(pub(super) String);

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Splice for Tag {}

/// What connections are for.
#[derive(Clone, Copy, Debug)]
pub(super) enum MysqlSetup {
    /// Ending branches. A lock wait means that a branch has not ended, so it is short.
    PhaseTwo,
    /// Answering operators.
    Monitoring,
}

/// The session's number, and its server.
pub(super) struct MysqlSessionFacts {
    pub(super) id: u64,
    read_only: bool,
    pub(super) server: Option<Arc<MysqlServer>>,
}

/// With autocommit, so that each statement is a transaction that sees all that was committed before. The server's defaults
/// could cut lists, refuse updates, or begin a new transaction after each COMMIT.
const SET_UP: &str = "SET SESSION TRANSACTION READ WRITE; SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ; \
     SET SESSION autocommit = 1, innodb_lock_wait_timeout = 1, lock_wait_timeout = 2, completion_type = 0, \
     sql_select_limit = 18446744073709551615, sql_safe_updates = 0; ";

const WHO: &str = "SELECT CONNECTION_ID(), @@GLOBAL.read_only, VERSION(), \
     IF(@@lower_case_table_names = 0, DATABASE(), LOWER(DATABASE())), \
     LEFT(SHA2(IF(@@lower_case_table_names = 0, DATABASE(), LOWER(DATABASE())), 256), 12)";

impl connections::SessionSetup for MysqlSetup {
    type Database = MySql;
    type Known = MysqlSessionFacts;

    async fn set_up(&self, connection: &mut MySqlConnection) -> Result<MysqlSessionFacts, sqlx::Error> {
        let rows = send(connection, Sql::default().text(SET_UP).text(WHO)).await?;
        let row = rows.last().ok_or(sqlx::Error::RowNotFound)?;
        let server = server(row)?.map(Arc::new);
        if matches!(self, Self::Monitoring) {
            let limit = match server.as_ref().map(|server| server.kind) {
                Some(ServerKind::MariaDb) | None => "SET SESSION max_statement_time = 2",
                Some(ServerKind::Mysql) => "SET SESSION max_execution_time = 2000",
            };
            send(connection, Sql::default().text(limit)).await?;
        }
        Ok(MysqlSessionFacts { id: count(row, 0)?, read_only: is_on(row, 1)?, server })
    }

    fn refuse(&self, known: &MysqlSessionFacts) -> Option<HookError> {
        if known.read_only {
            let replica =
                "no connection to the primary: this server is read-only (read_only), probably a replica";
            return Some(HookError::new(replica));
        }
        known.server.is_none().then(|| {
            HookError::new("the pool's connections have no database: name it in their URL (mysql://…/shop)")
        })
    }

    async fn test(&self, connection: &mut MySqlConnection, known: &MysqlSessionFacts) -> Result<(), String> {
        let asked = send(connection, Sql::default().text(WHO)).await;
        let who = asked.and_then(|rows| {
            let row = rows.last().ok_or(sqlx::Error::RowNotFound)?;
            Ok((count(row, 0)?, is_on(row, 1)?))
        });
        match who {
            Ok((id, false)) if id == known.id => Ok(()),
            Ok((_, true)) => Err(String::from("leads to a read-only server")),
            Ok(_) => Err(String::from("was served by several sessions")),
            Err(error) => Err(format!("has ended: {error}")),
        }
    }

    fn no_connection(&self, error: &sqlx::Error, _options: &MySqlConnectOptions) -> HookError {
        unsettled("no connection to the database", error)
    }

    fn is_lost(error: &sqlx::Error) -> bool {
        is_lost(error)
    }

    fn leads_astray(error: &sqlx::Error) -> bool {
        number(error) == Some(READ_ONLY)
    }

    fn idle_max(&self) -> Option<Duration> {
        matches!(self, Self::Monitoring).then_some(LOOKING_IDLE_MAX.get())
    }
}

/// Reads the answer to [`WHO`]. `None` without a database.
fn server(row: &MySqlRow) -> Result<Option<MysqlServer>, sqlx::Error> {
    let (Some(version), Some(database), Some(tag)) = (column(row, 2)?, column(row, 3)?, column(row, 4)?)
    else {
        return Ok(None);
    };
    let is_mariadb = version.contains("MariaDB");
    let kind = if is_mariadb { ServerKind::MariaDb } else { ServerKind::Mysql };
    Ok(Some(MysqlServer { kind, database: Identifier::new(&database), tag: Tag(tag) }))
}
