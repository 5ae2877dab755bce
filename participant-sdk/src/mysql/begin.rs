//! Opens the local transaction of a branch.
//!
//! ```text
//! SET …;                                  -- time limits, whose old values are kept in variables; the database's identity;
//!                                         -- a user lock by which the session is found (waits.rs)
//! XA START '…','…',1;
//! SET SESSION TRANSACTION READ ONLY       -- for the transactions after this one
//! ```
//! The last statement is a guard. If the user ends the branch himself, the marker's insert fails in the next transaction.
//! Otherwise it would commit there alone, and falsely prove a commit (`docs/evidence/failures.md`, C6, seen).

use std::sync::Arc;
use std::time::{Duration, Instant};

use pactum_core::id::PreparedName;
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_timers::sdk::{ABANDONED_GRACE, ROLLBACK_TIME_MAX};
use sqlx::mysql::MySqlTransactionManager;
use sqlx::pool::PoolConnection;
use sqlx::{MySql, MySqlConnection, MySqlPool, SqlSafeStr as _};
use sqlx_core::transaction::TransactionManager as _;

use super::names::{Xid, take_name};
use super::server::{MysqlServer, ServerKind};
use super::sql::{NO_SUCH_XID, Sql, abort_reason, column, count, is_lost, is_on, number, send};
use super::state::MysqlDatabase;
use super::write_counts::{WRITES, WriteCounts};
use super::{marker, restart};
use crate::context::Context;
use crate::sql::ages::Age;
use crate::sql::database::Local;
use crate::sql::errors::{BranchError, local_failure};
use crate::sql::limits::{bounded, limited};
use crate::sql::lock_waits::Cancelling;
use crate::sql::options::BeginOptions;
use crate::sql::pool::{self, Doubtful, OpenSession, PoolSource as _, RollBack};

/// The settings that a branch may change for good, in one text. See [`LocalTransaction::reusable`].
fn settings(sql: Sql, kind: ServerKind) -> Sql {
    sql.text(
        "CONCAT_WS(',', DATABASE(), CURRENT_ROLE(), @@SESSION.sql_mode, @@SESSION.time_zone, @@SESSION.autocommit, \
         @@SESSION.character_set_client, @@SESSION.character_set_results, @@SESSION.collation_connection, \
         @@SESSION.foreign_key_checks, @@SESSION.unique_checks, ",
    )
    .text(match kind {
        ServerKind::MariaDb => "@@SESSION.tx_isolation)",
        ServerKind::Mysql => "@@SESSION.transaction_isolation)",
    })
}

/// Whether the settings are those from before the branch.
pub(super) fn settings_kept(sql: Sql, kind: ServerKind) -> Sql {
    settings(sql, kind).text(" <=> @pactum_settings")
}

/// Restores what `begin` has set, after the branch has ended. `GET_LOCK` belongs to the session, and the service can no
/// longer release it.
pub(super) fn restore(sql: Sql, kind: ServerKind) -> Sql {
    restore_limits(sql.text("SET SESSION TRANSACTION READ WRITE; DO RELEASE_ALL_LOCKS(); "), kind)
}

/// The setting that limits the time of a statement.
fn statement_time(kind: ServerKind) -> &'static str {
    match kind {
        ServerKind::MariaDb => "max_statement_time",
        ServerKind::Mysql => "max_execution_time",
    }
}

/// The assignments that keep the session's time limits in variables.
pub(crate) fn save_limits(sql: Sql, kind: ServerKind) -> Sql {
    sql.text(
        "@pactum_idle = @@SESSION.wait_timeout, @pactum_lock = @@SESSION.innodb_lock_wait_timeout, \
         @pactum_tables = @@SESSION.lock_wait_timeout, @pactum_statement = @@SESSION.",
    )
    .text(statement_time(kind))
}

/// The assignments of a branch's time limits, in a later statement than [`save_limits`].
pub(crate) fn limit(sql: Sql, kind: ServerKind, options: BeginOptions, left: Duration) -> Sql {
    // The database must end the transaction if this process is paused or disconnected.
    let idle = seconds(left.saturating_add(ABANDONED_GRACE.get()));
    let sql = shorter(sql.text("wait_timeout = "), "@pactum_idle", idle);
    let sql = lock_limits(sql.text(", "), options, left);
    let sql = sql.text(", ").text(statement_time(kind)).text(" = ");
    // 0 is no limit. MariaDB counts seconds with a fraction, and MySQL milliseconds.
    let usual = "IF(@pactum_statement > 0, @pactum_statement, ~0)";
    match kind {
        ServerKind::MariaDb => sql.text("LEAST(").text(usual).text(", ").splice(&seconds(left)).text(")"),
        ServerKind::Mysql => shorter(sql, usual, seconds(left).saturating_mul(1000)),
    }
}

/// The statement that undoes [`limit`].
pub(crate) fn restore_limits(sql: Sql, kind: ServerKind) -> Sql {
    sql.text(
        "SET SESSION wait_timeout = @pactum_idle, innodb_lock_wait_timeout = @pactum_lock, \
         lock_wait_timeout = @pactum_tables, ",
    )
    .text(statement_time(kind))
    .text(" = @pactum_statement")
}

/// The statements that begin a branch.
fn statement(
    sql: Sql,
    options: BeginOptions,
    name: &PreparedName,
    server: &MysqlServer,
    left: Duration,
) -> Sql {
    let sql = settings(sql.text("SET @pactum_settings = "), server.kind);
    let sql = save_limits(sql.text(", "), server.kind);
    let sql = take_name(sql.text(", @pactum_named = "), name);
    // Without autocommit this query would begin a transaction, inside of which no branch can begin.
    let sql = sql.text(", @pactum_autocommit = @@SESSION.autocommit, SESSION autocommit = 1");
    let sql = marker::anchor(sql.text("; SET @pactum_database = "), server);
    let sql = limit(sql.text("; SET SESSION autocommit = @pactum_autocommit, "), server.kind, options, left);
    let sql = match options.isolation {
        None => sql,
        Some(isolation) => sql.text("; SET TRANSACTION ISOLATION LEVEL ").text(isolation.sql()),
    };
    if !options.may_write() {
        return sql.text("; START TRANSACTION READ ONLY");
    }
    sql.text("; XA START ").splice(&Xid::new(name, server)).text("; SET SESSION TRANSACTION READ ONLY")
}

/// The settings that limit waits for locks.
fn lock_limits(sql: Sql, options: BeginOptions, left: Duration) -> Sql {
    let lock = seconds(options.lock_time_max(left));
    let (rows, tables) =
        if options.has_lock_timeout() { ("~0", "~0") } else { ("@pactum_lock", "@pactum_tables") };
    let sql = shorter(sql.text("innodb_lock_wait_timeout = "), rows, lock);
    shorter(sql.text(", lock_wait_timeout = "), tables, lock)
}

/// The session's time limit, or that of the branch if it is shorter. `~0` is the greatest number.
fn shorter(sql: Sql, of_session: &'static str, of_branch: u32) -> Sql {
    sql.text("CAST(LEAST(").text(of_session).text(", ").splice(&of_branch).text(") AS UNSIGNED)")
}

/// A time setting in whole seconds: never 0, and at most a day.
fn seconds(length: Duration) -> u32 {
    u32::try_from(length.as_secs()).unwrap_or(u32::MAX).clamp(1, 86_400)
}

/// An open local transaction. It is rolled back when dropped.
#[derive(Debug)]
pub(crate) struct LocalTransaction {
    session: OpenSession<XaRollback>,
    pub(super) name: PreparedName,
    pub(super) xid: Xid,
    pub(super) server: Arc<MysqlServer>,
    options: BeginOptions,
    user: Option<Context>,
    age: Age,
    /// The sum of [`WRITES`] before the present part, if that is read-only.
    writes_before: Option<u64>,
    /// That sum at the begin, if [`WriteCounts`] were wanted then.
    writes_at_begin: Option<u64>,
    /// Whether a part has had a lock timeout in its options. Each later part must then set its own.
    has_lock_timeout: bool,
    /// Whether it has asked for a lock that its PREPARE would release.
    pub(super) has_fleeting_lock: bool,
}

impl LocalTransaction {
    /// Begins a transaction on a connection of the pool, for work that ends at `deadline`. Dropping the
    /// future at any await does not harm the pool.
    pub(super) async fn begin(
        inner: &MysqlDatabase,
        name: &PreparedName,
        deadline: Instant,
        options: BeginOptions,
    ) -> Result<Self, BranchError> {
        let server = inner.server().await;
        let server = server.map_err(|error| BranchError::NoConnection(error.reason()))?;
        let begin_on = |connection| begin_on(inner, &server, connection, name, deadline, options);
        pool::begin(&inner.pool, &inner.ages, name, deadline, begin_on).await
    }

    async fn writes(&mut self) -> Result<u64, AbortReason> {
        let rows = bounded(send(self.connection(), Sql::default().text(WRITES))).await;
        let sum = rows.and_then(|rows| rows.iter().map(|row| count(row, 1)).sum());
        sum.map_err(|error| abort_reason("the read-only branch cannot be checked", &error))
    }

    /// The sums of [`WRITES`] at the begin and now, if they are counted.
    pub(super) async fn write_counts(&mut self) -> Option<(u64, u64)> {
        Some((self.writes_at_begin?, self.writes().await.ok()?))
    }

    /// Takes the connection, whose branch has been committed, or prepared at MySQL.
    pub(super) fn into_connection(self) -> PoolConnection<MySql> {
        self.session.ended()
    }

    /// Takes the connection, whose branch has been prepared and keeps it.
    pub(super) fn into_held(self) -> (PoolConnection<MySql>, Age) {
        (self.session.ended(), self.age)
    }

    /// Rolls back. Returns whether the server has answered that it did.
    pub(super) async fn try_roll_back(self) -> bool {
        self.session.roll_back().await
    }
}

impl Local for LocalTransaction {
    type Connection = MySqlConnection;

    fn name(&self) -> &PreparedName {
        &self.name
    }

    fn user(&mut self) -> &mut Option<Context> {
        &mut self.user
    }

    fn options(&self) -> BeginOptions {
        self.options
    }

    async fn isolation(&mut self) -> Result<String, AbortReason> {
        let sql = Sql::default().text(match self.server.kind {
            ServerKind::MariaDb => "SELECT @@SESSION.tx_isolation",
            ServerKind::Mysql => "SELECT @@SESSION.transaction_isolation",
        });
        let rows = bounded(send(self.connection(), sql)).await;
        let name = rows.and_then(|rows| column(rows.last().ok_or(sqlx::Error::RowNotFound)?, 0));
        name.map(Option::unwrap_or_default)
            .map_err(|error| abort_reason("the earlier work cannot be continued", &error))
    }

    async fn begin_part(
        &mut self,
        deadline: Instant,
        options: BeginOptions,
        has_savepoint: bool,
    ) -> Result<(), AbortReason> {
        self.end_part().await?;
        self.options.read_only &= options.read_only;
        if options.read_only && self.options.may_write() {
            self.writes_before = Some(self.writes().await?);
        }
        let mut sql = Sql::default().text(if has_savepoint { "SAVEPOINT pactum_part" } else { "DO 0" });
        self.has_lock_timeout |= options.has_lock_timeout();
        if self.has_lock_timeout {
            sql = lock_limits(
                sql.text("; SET SESSION "),
                options,
                deadline.saturating_duration_since(Instant::now()),
            );
        } else if !has_savepoint {
            return Ok(());
        }
        let begun = bounded(send(self.connection(), sql)).await;
        begun.map(drop).map_err(|error| abort_reason("the earlier work cannot be continued", &error))
    }

    /// Ends the service's last part of the work. The server cannot make a running transaction read-only, so a read-only
    /// part is checked afterwards.
    async fn end_part(&mut self) -> Result<(), AbortReason> {
        match self.writes_before.take() {
            Some(before) if self.writes().await? != before => Err(AbortReason::new(
                AbortKind::LocalFailure,
                "a branch that was begun read-only has written",
            )),
            Some(_) | None => Ok(()),
        }
    }

    fn forget_part(&mut self) {
        self.writes_before = None;
    }

    async fn undo_part(&mut self) -> Result<(), AbortReason> {
        let undone = bounded(send(self.connection(), Sql::default().text("ROLLBACK TO pactum_part"))).await;
        undone.map_err(|error| abort_reason("the work cannot be left", &error))?;
        self.writes_before = None;
        Ok(())
    }

    #[cfg(feature = "executor")]
    fn note_statement(&mut self, text: &str) {
        self.has_fleeting_lock |=
            self.server.kind == ServerKind::MariaDb && super::locks::takes_shared_lock(text.as_bytes());
    }

    fn connection(&mut self) -> &mut MySqlConnection {
        self.session.connection()
    }

    fn connection_ref(&self) -> &MySqlConnection {
        self.session.connection_ref()
    }

    async fn roll_back(self) {
        self.session.roll_back().await;
    }

    fn close(self) {
        self.session.close();
    }
}

async fn begin_on(
    inner: &MysqlDatabase,
    server: &Arc<MysqlServer>,
    connection: PoolConnection<MySql>,
    name: &PreparedName,
    deadline: Instant,
    options: BeginOptions,
) -> Result<LocalTransaction, BranchError> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() {
        return Err(BranchError::DeadlinePassed);
    }
    let mut beginning = Doubtful::new(connection);
    let xid = Xid::new(name, server);
    let text =
        || Some(statement(inner.restarts.guard(), options, name, server, left).trusted().into_sql_str());
    // By sqlx's own begin, so that a nested one is a savepoint.
    let begin = async {
        match MySqlTransactionManager::begin(beginning.session(), text()).await {
            Err(error) if restart::is_unsettled(&error) => {
                Box::pin(restart::settle(inner))
                    .await
                    .map_err(|error| sqlx::Error::Protocol(error.to_string()))?;
                MySqlTransactionManager::begin(beginning.session(), text()).await
            }
            begun => begun,
        }
    };
    limited(left.saturating_add(ABANDONED_GRACE.get()), begin)
        .await
        .map_err(|error| BranchError::NotBegun(local_failure(&error)))?;
    let how = XaRollback {
        pool: inner.pool.clone(),
        xid: options.may_write().then(|| xid.clone()),
        kind: server.kind,
        cancelling: Arc::clone(&inner.cancelling),
        write_counts: Arc::clone(&inner.write_counts),
    };
    let mut local = LocalTransaction {
        session: OpenSession::new(beginning, how),
        name: name.clone(),
        xid,
        server: Arc::clone(server),
        options,
        age: inner.ages.begin(name),
        writes_before: None,
        writes_at_begin: None,
        has_lock_timeout: options.has_lock_timeout(),
        has_fleeting_lock: false,
        user: None,
    };
    if options.read_only && options.may_write_later {
        local.writes_before = Some(local.writes().await.map_err(BranchError::Ended)?);
    }
    if options.may_write() && inner.write_counts.are_wanted() {
        local.writes_at_begin = Some(local.writes().await.map_err(BranchError::Ended)?);
    }
    Ok(local)
}

/// Returns the session to the pool, which rolls back before it uses the session again. For a session in whose transaction
/// nothing has happened. sqlx counts nested begins, and its rollback ends the whole transaction only at a depth of one.
/// At any other depth (a nested transaction was leaked) the session is closed.
pub(super) fn let_go(mut connection: PoolConnection<MySql>) {
    if MySqlTransactionManager::get_transaction_depth(&connection) == 1 {
        MySqlTransactionManager::start_rollback(&mut connection);
    } else {
        connection.close_on_drop();
    }
}

/// Rolls back a branch, or without an xid a plain transaction.
#[derive(Clone, Debug)]
struct XaRollback {
    pool: MySqlPool,
    xid: Option<Xid>,
    kind: ServerKind,
    cancelling: Arc<Cancelling>,
    write_counts: Arc<WriteCounts>,
}

impl RollBack for XaRollback {
    type Connection = PoolConnection<MySql>;

    /// The work may have failed because the server is an old primary, which takes no writes any more. Then this connection
    /// and all idle ones are closed, and new ones go where the address leads now.
    async fn roll_back(self, mut ending: Doubtful<Self::Connection>) -> bool {
        // If the caller drops the future, the session is closed. The server then rolls back, unless the branch is prepared.
        let session = ending.session();
        let rolled_back = async {
            let sql = match &self.xid {
                None => Sql::default().text("ROLLBACK; "),
                Some(xid) => {
                    self.write_counts.rolled_back();
                    let end = send(session, Sql::default().text("XA END ").splice(xid)).await;
                    // It fails after a deadlock or a PREPARE, which is no obstacle.
                    end.map(drop).or_else(|error| if is_lost(&error) { Err(error) } else { Ok(()) })?;
                    Sql::default().text("XA ROLLBACK ").splice(xid).text("; ")
                }
            };
            let sql = settings_kept(restore(sql, self.kind).text("; SELECT "), self.kind);
            let rows = send(session, sql.text(", @@GLOBAL.read_only")).await?;
            let row = rows.last().ok_or(sqlx::Error::RowNotFound)?;
            Ok((is_on(row, 0)?, !is_on(row, 1)?))
        };
        let rolled_back = limited(ROLLBACK_TIME_MAX.get(), rolled_back).await;
        self.cancelling.over().await;
        match rolled_back {
            Ok((true, true)) => {
                if let Some(connection) = ending.answered() {
                    let_go(connection);
                }
            }
            Ok((_, false)) => {
                tracing::warn!("the pool's connections lead to a read-only server: closing the idle ones");
                self.pool.drop_idle();
            }
            Ok((false, true)) => {}
            // Its user has ended the branch.
            Err(error) if number(&error) == Some(NO_SUCH_XID) => {}
            Err(error) => {
                tracing::debug!(%error, "a branch could not be rolled back: closing its session");
                return false;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// H12: every wait has a limit.
    #[test]
    fn a_time_setting_is_never_zero_and_never_too_long() {
        assert_eq!(seconds(Duration::ZERO), 1);
        assert_eq!(seconds(Duration::from_millis(2999)), 2);
        assert_eq!(seconds(Duration::MAX), 86_400);
    }
}
