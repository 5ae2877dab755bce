//! One connection to the log's server, whose settings have been checked.
//!
//! A server that could lose an acknowledged commit is never used. Settings that would allow it are refused, with their
//! name and a remedy. Settings that a role or database may preset, and that the statements rely on, are set explicitly.
//! Every connection belongs to an era (`history/ledger.rs`), which is known before its first use, so that a server that was
//! replaced by a copy is not used.
//!
//! A pooler may switch a connection to another server process after any transaction, with the settings of another
//! client. So each forced transaction sets again what durability depends on. Each session also has a *mark*, a setting
//! that forced statements and heartbeats compare. If it differs, nothing is written ([`SessionError::Replaced`]). See
//! also `pooler.rs`.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use pactum_guards::durability::{POSTGRES_CURE, Protection};
use pactum_guards::{is_declared_durable, notices, rights};
use pactum_timers::log::{CONNECT_LIMIT_MAX, CONNECT_LIMIT_MIN};
use sqlx::postgres::{PgArguments, PgConnectOptions, PgConnection, PgRow};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Postgres, Row as _};

use super::answer::{SessionError, watch};
use super::hosts::Hosts;
use super::pooler;
use crate::postgres::history::ledger::{Era, Ledger};
use crate::postgres::sql;
use crate::row::Value;
use crate::{DecisionLogError, standbys_required};

/// The oldest supported server. 14 is the first with `idle_session_timeout`, and was the oldest maintained version when
/// this was written.
const VERSION_MIN: i32 = 140_000;

/// The setting that is named when a standby is refused.
pub(crate) const STANDBY: &str = "pg_is_in_recovery";

/// A statement with its arguments.
pub(crate) type Statement = sqlx::query::Query<'static, Postgres, PgArguments>;

/// How the commits of a connection behave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Commits {
    /// They return when they are durable, on synchronous standbys too.
    Forced,
    /// They return at once. Only for writes whose loss never affects correctness.
    Lazy,
    /// There are none: the server refuses all changes.
    Never,
}

/// A checked connection. Drop it after any error: the result of its last statement is unknown, and a transaction may be
/// open.
pub(crate) struct Session {
    pub(crate) connection: PgConnection,
    pub(super) options: Box<PgConnectOptions>,
    /// The longest wait for the answer to a statement.
    pub(crate) limit: Duration,
    /// How many standbys a commit waits for.
    pub(crate) required: u32,
    /// The value of `synchronous_commit` with which a commit is durable.
    pub(crate) forced: &'static str,
    /// Whether the server's storage is declared durable.
    pub(crate) is_declared_durable: bool,
    /// A random value, set as `pactum.session` on the server process of this session.
    pub(crate) mark: String,
    /// The host and port, or the socket, by which it was reached.
    pub(crate) address: String,
    /// Whether nothing may be changed, not even to record that the log went back in time.
    pub(crate) reads_only: bool,
    /// Whether this is one of several servers of a log.
    pub(crate) is_member: bool,
    /// `None` until the log's history was checked. Until then only migrations may use the session.
    pub(crate) era: Option<Era>,
    /// Tells its pool that the session still exists (`control.rs`).
    pub(super) counted: Option<tokio::sync::watch::Receiver<()>>,
}

/// Leaves out the options, which have the password.
impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Session({})", self.address)
    }
}

/// State shared by all connections of one log.
#[derive(Debug)]
pub(crate) struct SharedState {
    pub(crate) hosts: Hosts,
    /// The longest wait for the answer to a statement.
    pub(crate) limit: Duration,
    pub(crate) standbys_min: u32,
    pub(crate) is_member: bool,
    pub(crate) ledger: Ledger,
    /// Whether too few standbys are configured. Then no decision is written.
    pub(crate) is_short: AtomicBool,
    /// A session lost its server process. New ones check for a pooler until a writer was opened.
    pub(crate) is_pooled: AtomicBool,
}

impl SharedState {
    /// Connects to the primary, in the log's current era.
    pub(crate) async fn session(self: &Arc<Self>, commits: Commits) -> Result<Session, DecisionLogError> {
        self.hosts
            .first(async |options| {
                let connecting = async {
                    // Checks the same host, since another one may be a standby, or hang.
                    if self.is_pooled.load(Ordering::Relaxed) {
                        pooler::check(&options).await?;
                    }
                    let mut session = Session::connect(&options, commits, self.limit).await?;
                    session.is_member = self.is_member;
                    Arc::clone(self).identified(session).await
                };
                Session::within_limit(self.limit, connecting).await
            })
            .await
    }

    /// Runs in its own task, so that a doubt keeps its place in the queue for the lock when the caller gives up (`locks.rs`).
    async fn identified(self: Arc<Self>, mut session: Session) -> Result<Session, DecisionLogError> {
        let task = tokio::spawn(async move {
            session.identify(&self.ledger).await?;
            Ok::<_, DecisionLogError>(session)
        });
        task.await.map_err(|error| DecisionLogError::Database(Box::new(error)))?
    }

    /// Refuses a server that waits for fewer synchronous standbys than configured in Pactum.
    pub(crate) fn check_standbys(&self, session: &Session) -> Result<(), DecisionLogError> {
        if session.required >= self.standbys_min {
            return Ok(());
        }
        Err(DecisionLogError::Refused {
            setting: "synchronous_standby_names",
            found: format!("set for {} standbys of the {} asked for", session.required, self.standbys_min),
            remedy: "set it to a quorum, as ANY 1 (a, b), and reload; or lower log_standbys_min",
        })
    }
}

impl Session {
    /// Connects and checks the server, but not the log's history.
    pub(crate) async fn connect(
        options: &PgConnectOptions,
        commits: Commits,
        limit: Duration,
    ) -> Result<Self, DecisionLogError> {
        let connecting = Self::connect_unlimited(options, commits, limit).boxed();
        Self::within_limit(limit, connecting).await
    }

    async fn within_limit<T>(
        limit: Duration,
        connecting: impl Future<Output = Result<T, DecisionLogError>>,
    ) -> Result<T, DecisionLogError> {
        let limit = limit.min(CONNECT_LIMIT_MAX.get()).max(CONNECT_LIMIT_MIN.get());
        match tokio::time::timeout(limit, connecting).await {
            Ok(connected) => connected,
            Err(_elapsed) => Err(SessionError::TimedOut(limit).into()),
        }
    }

    async fn connect_unlimited(
        options: &PgConnectOptions,
        commits: Commits,
        limit: Duration,
    ) -> Result<Self, DecisionLogError> {
        // sqlx would log every statement, which costs time for each batch.
        let options = options.clone().disable_statement_logging();
        let connection = pooler::open_unshared(&options).await?;
        let mark = format!("{:032x}", rand::random::<u128>());
        let host = options.get_socket().map_or(options.get_host().into(), |socket| socket.to_string_lossy());
        let mut session = Self {
            connection,
            options: Box::new(options.clone()),
            limit,
            required: 0,
            forced: "on",
            is_declared_durable: false,
            mark,
            address: format!("{host}:{}", options.get_port()),
            reads_only: commits == Commits::Never,
            is_member: false,
            era: None,
            counted: None,
        };
        session.check_server().await?;
        session.set_up(commits).await?;
        if !session.reads_only {
            session.check_rights().await?;
        }
        session.prove_that_warnings_arrive().await?;
        Ok(session)
    }

    /// Runs statements that return nothing.
    pub(crate) async fn execute(&mut self, sql: &'static str) -> Result<(), SessionError> {
        let statement = sqlx::raw_sql(sql).execute(&mut self.connection);
        watch(self.limit, statement).await.map(drop)
    }

    /// Runs a statement, and returns how many rows it has found or changed.
    pub(crate) async fn run(&mut self, statement: Statement) -> Result<u64, SessionError> {
        Ok(watch(self.limit, statement.execute(&mut self.connection)).await?.rows_affected())
    }

    /// Runs a statement, and returns all its rows.
    pub(crate) async fn rows(&mut self, statement: Statement) -> Result<Vec<PgRow>, SessionError> {
        watch(self.limit, statement.fetch_all(&mut self.connection)).await
    }

    /// Runs a statement that always returns one row.
    pub(crate) async fn row(&mut self, statement: Statement) -> Result<PgRow, SessionError> {
        watch(self.limit, statement.fetch_one(&mut self.connection)).await
    }

    /// Runs a statement, and returns the first column of each row.
    pub(crate) async fn values<T: Value<Postgres>>(
        &mut self,
        statement: Statement,
    ) -> Result<Vec<T>, SessionError> {
        self.rows(statement).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
    }

    /// Runs a statement that always returns one value.
    pub(crate) async fn value<T: Value<Postgres>>(
        &mut self,
        statement: Statement,
    ) -> Result<T, SessionError> {
        Ok(self.row(statement).await?.try_get(0)?)
    }

    /// Makes a forced write. When it returns, everything that was visible before is as durable as this process's own
    /// commits (B6). It writes a message to the write-ahead log. Unlike an UPDATE this leaves no dead row, and
    /// concurrent barriers do not wait for each other.
    pub(crate) async fn barrier(&mut self) -> Result<(), SessionError> {
        let statement = sqlx::query_scalar::<_, bool>(sql::BARRIER).bind(self.forced).bind(&self.mark);
        let statement = statement.fetch_all(&mut self.connection);
        match *watch(self.limit, statement).await? {
            [true] => Ok(()),
            _ => Err(SessionError::Replaced),
        }
    }

    /// Begins a transaction whose commit is durable, even on a lazy connection.
    pub(crate) async fn begin_forced(&mut self) -> Result<(), SessionError> {
        let Self { forced, mark, .. } = self;
        let sql = format!(
            "BEGIN; SET LOCAL synchronous_commit = {forced}; SET LOCAL client_min_messages = notice; \
             SELECT coalesce(current_setting('pactum.session', true) = '{mark}', false)"
        );
        let statement = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(&mut self.connection);
        let rows = watch(self.limit, statement).await?;
        let is_ours = rows.first().map(|row| row.try_get::<bool, _>(0)).transpose()?;
        if is_ours == Some(true) { Ok(()) } else { Err(SessionError::Replaced) }
    }

    /// Tests whether decisions can be written: makes a forced write with the same rights, into the same table. Leaves a
    /// message in the write-ahead log and a dead row. A readable log may still be full or read-only.
    pub(crate) async fn try_write(&mut self) -> Result<(), SessionError> {
        self.begin_forced().await?;
        self.execute(sql::TRY_WRITE).await
    }

    /// Makes sure that what was just read is durable (B6).
    ///
    /// A log that is full or read-only accepts no barrier. Without standbys none is needed, since a record is flushed
    /// before it becomes visible. With standbys this fails until the log accepts writes again.
    pub(crate) async fn make_known_durable(&mut self) -> Result<(), SessionError> {
        match self.barrier().await {
            Err(error) if self.required == 0 && error.refuses_writes() => Ok(()),
            done => done,
        }
    }

    /// Refuses a server that could lose acknowledged commits.
    async fn check_server(&mut self) -> Result<(), DecisionLogError> {
        let sql = concat!(
            "SELECT current_setting('server_version_num')::int AS version, \
                   current_setting('server_version') AS version_text, \
                   pg_is_in_recovery() AS standby, current_setting('fsync') AS fsync, \
                   current_setting('full_page_writes') AS full_page_writes, \
                   current_setting('synchronous_commit') AS synchronous_commit, \
                   current_setting('synchronous_standby_names') AS standby_names, ",
            is_declared_durable!(),
            " AS declared"
        );
        let row = sqlx::query(sql).fetch_one(&mut self.connection).await.map_err(SessionError::from)?;
        let text = |name: &str| row.try_get::<String, _>(name).map_err(SessionError::from);
        let refused =
            |setting, found: String, remedy| Err(DecisionLogError::Refused { setting, found, remedy });
        if row.try_get::<i32, _>("version").map_err(SessionError::from)? < VERSION_MIN {
            return refused("server_version", text("version_text")?, "use PostgreSQL 14 or newer");
        }
        if row.try_get::<bool, _>("standby").map_err(SessionError::from)? {
            let remedy = "connect to the primary, or list all hosts in the address, with commas between them";
            return refused(STANDBY, "true".into(), remedy);
        }
        self.is_declared_durable = row.try_get("declared").map_err(SessionError::from)?;
        for setting in ["fsync", "full_page_writes"] {
            if Protection::of(&text(setting)?, self.is_declared_durable) == Protection::Missing {
                return refused(setting, text(setting)?, POSTGRES_CURE);
            }
        }
        let commit = text("synchronous_commit")?;
        if commit == "off" {
            let remedy = "set it to on for the server, database and role that the log uses";
            return refused("synchronous_commit", commit, remedy);
        }
        self.required = standbys_required(&text("standby_names")?);
        if commit == "local" && self.required > 0 {
            let remedy = "set it to on or remote_apply: there are synchronous standbys to wait for";
            return refused("synchronous_commit", commit, remedy);
        }
        if commit == "remote_apply" {
            self.forced = "remote_apply";
        }
        Ok(())
    }

    /// Refuses a role that may not use a function which a later statement needs.
    async fn check_rights(&mut self) -> Result<(), DecisionLogError> {
        let asked = rights::withheld(&mut self.connection, rights::OF_LOG);
        let Some(withheld) = watch(self.limit, asked).await? else { return Ok(()) };
        Err(DecisionLogError::Refused {
            setting: "the role's access to the server's functions",
            found: format!("insufficient (it lacks {})", withheld.grants),
            remedy: "have the provider or a superuser run that in the log's database",
        })
    }

    async fn set_up(&mut self, commits: Commits) -> Result<(), DecisionLogError> {
        let synchronous_commit = match commits {
            Commits::Lazy => "off",
            Commits::Forced | Commits::Never => self.forced,
        };
        let read_only = if self.reads_only { "SET default_transaction_read_only = on;" } else { "" };
        // The session is at read committed, so the fence and floor rows are read again after a wait. Read-only is
        // kept as it is, since services that run out of disk space preset it. The search path keeps other schemas from
        // replacing functions. A row policy must make a statement fail instead of hiding records. Generic plans use the
        // keys, even if they were made while a table was small. The JIT is off, since `enable_seqscan = off` raises
        // cost estimates and would trigger it. The server's limits end before ours.
        let server_limit = (self.limit.as_millis() * 2 / 3).max(1);
        let lock_limit = (self.limit.as_millis() / 3).max(1);
        let sql = format!(
            "SET synchronous_commit = {synchronous_commit};
             {read_only}
             SET search_path = pg_catalog;
             SET row_security = off;
             SET statement_timeout = {server_limit};
             SET lock_timeout = {lock_limit};
             SET idle_in_transaction_session_timeout = {server_limit};
             SET plan_cache_mode = force_generic_plan;
             SET enable_seqscan = off;
             SET jit = off;
             SET client_min_messages = notice;
             SELECT set_config('pactum.session', '{}', false)",
            self.mark
        );
        let statement = sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut self.connection);
        watch(self.limit, statement).await?;
        // A pooler may have sent these settings to another server process.
        let sql = "SELECT current_setting('synchronous_commit'), coalesce(current_setting('pactum.session', true), '')";
        let statement = sqlx::query_as::<_, (String, String)>(sql).fetch_one(&mut self.connection);
        let (found, mark) = watch(self.limit, statement).await?;
        if found != synchronous_commit || mark != self.mark {
            return Err(pooler::refused());
        }
        Ok(())
    }

    /// Refuses a connection whose notices do not arrive, so that no decision is lost.
    async fn prove_that_warnings_arrive(&mut self) -> Result<(), DecisionLogError> {
        // Connecting has a time limit.
        if notices::arrive(&mut self.connection).await.map_err(SessionError::from)? {
            return Ok(());
        }
        Err(DecisionLogError::Refused {
            setting: "client_min_messages",
            found: "without effect: the server's warnings do not reach this program".into(),
            remedy: "build without a static tracing level under warn, and put nothing that drops notices in between",
        })
    }
}

#[cfg(test)]
mod tests;
