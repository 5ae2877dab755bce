//! Upgrades the schema of a log in PostgreSQL.

use futures::future::BoxFuture;
use pactum_guards::maintenance;
use pactum_guards::publications::{self, Schema};
use pactum_timers::log::MIGRATION_PAUSE;
use sqlx::error::DatabaseError;
use sqlx::postgres::{PgConnectOptions, PgConnection};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Connection as _};
use sqlx_core::migrate::{MigrateError, Migrator};

use super::connections::answer::SessionError;
use super::connections::pooler;
use super::connections::session::{Commits, Session};
use super::history::moving;
use super::member::seat;
use super::operators::notes;
use super::options::PostgresLogOptions;
use super::sql;
use crate::schema::{self, Migrated};
use crate::{Access, DecisionLogError};

/// Shorter than the time after which a decision that waits for a lock counts as unknown.
const LOCK_LIMIT: &str = "SET lock_timeout = '1s'";

/// Waits for other runs.
const LOCK: &str = "SELECT pg_catalog.pg_advisory_lock(pg_catalog.hashtextextended('pactum-migration', 0))";

/// The table in which sqlx records the steps. Only a rehearsal creates it by this statement.
const STEPS_TABLE: &str = "\
CREATE TABLE IF NOT EXISTS pactum.migrations (
    version bigint PRIMARY KEY, description text NOT NULL, installed_on timestamptz NOT NULL,
    success boolean NOT NULL, checksum bytea NOT NULL, execution_time bigint NOT NULL
);";

const GUARD: &str = schema::migration!("postgres/guard.sql");

/// Whether the log's function is there without its tables. A step makes both in one transaction.
const WAS_DROPPED: &str = "\
SELECT EXISTS (SELECT FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
               WHERE n.nspname = 'pactum' AND p.proname = 'audit_takes_the_next')";

/// Upgrades the schema of the log at `url`. The role must have the right to do so. Repeatable. Concurrent runs wait for
/// each other. Each step is applied completely or not at all.
///
/// # Errors
/// The log cannot be reached or refuses, it is newer than this program, it cannot be written afterwards, or the table
/// by which copies are noticed cannot be made.
pub async fn migrate(url: &str) -> Result<Migrated, DecisionLogError> {
    migrate_as(url, false).await
}

/// As [`migrate`], for one of several servers of a log.
///
/// # Errors
/// As [`migrate`].
pub async fn migrate_as_member(url: &str) -> Result<Migrated, DecisionLogError> {
    migrate_as(url, true).await
}

/// Not `async`, so that the future is compiled here and not in each crate that awaits it.
fn migrate_as(url: &str, is_member: bool) -> BoxFuture<'_, Result<Migrated, DecisionLogError>> {
    Box::pin(async move {
        let (mut session, options) = checked_session(&PostgresLogOptions::from_url(url)?).await?;
        session.refuse_unfinished_restore().await?;
        if is_member {
            let applied = applied(&mut session.connection).await.map_err(not_ready_if_denied)?;
            refuse_a_log_of_one_server(&mut session, &applied).await?;
        }
        let migrated = run_migrations(options, is_member).await?;
        // Applied steps do not prove that the tables still exist.
        session.try_write().await?;
        moving::migrate(&mut session.connection).await?;
        notes::create(&mut session.connection).await?;
        guard(&mut session.connection).await?;
        Ok(migrated)
    })
}

/// Checks the schema. Creates or upgrades it on that server, if `access` and this role allow it.
pub(super) async fn prepare(
    session: &mut Session,
    options: PgConnectOptions,
    access: Access,
    is_member: bool,
) -> Result<(), DecisionLogError> {
    session.refuse_unfinished_restore().await?;
    let missing = match applied(&mut session.connection).await {
        Ok(applied) => {
            if is_member {
                refuse_a_log_of_one_server(session, &applied).await?;
                let is_empty = match access {
                    Access::Serve => false,
                    Access::Change => applied.is_empty(),
                    Access::Read => !schema::is_member(&applied),
                };
                if is_empty {
                    return Err(seat::empty());
                }
            }
            schema::needed(&schema::postgres(is_member), &applied, access)?
        }
        Err(error) => return Err(not_ready_if_denied(error)),
    };
    if !missing.is_empty() {
        run_migrations(options, is_member).await?;
    }
    if access != Access::Read {
        moving::prepare(&mut session.connection).await?;
        notes::create(&mut session.connection).await?;
        guard(&mut session.connection).await?;
    }
    Ok(())
}

/// Keeps migration tools from dropping the tables. A role that may not do that works without.
async fn guard(connection: &mut PgConnection) -> Result<(), DecisionLogError> {
    match sqlx::raw_sql(GUARD).execute(connection).await {
        Err(sqlx::Error::Database(error)) => {
            let error = error.message();
            tracing::warn!(
                "the log's tables are not guarded against DROP ({error}); run `pactum log migrate` as the log's owner"
            );
            Ok(())
        }
        made => Ok(made.map(drop).map_err(SessionError::from)?),
    }
}

/// A new log would know nothing of the decisions in the dropped one.
async fn refuse_a_dropped_log(connection: &mut PgConnection) -> Result<(), DecisionLogError> {
    if !sqlx::query_scalar(WAS_DROPPED).fetch_one(connection).await.map_err(SessionError::from)? {
        return Ok(());
    }
    let problem = "its tables were dropped, perhaps by a migration tool; restore the log from a backup. To begin a new one, \
                   first settle all prepared branches, and then run DROP SCHEMA pactum CASCADE";
    Err(DecisionLogError::SchemaNotReady { problem: problem.into() })
}

/// What is at an address, which need not be a log.
#[derive(Debug)]
pub(crate) struct Inspected {
    /// Whether it is one of several servers.
    pub(crate) is_member: bool,
    /// Equal for two addresses if they lead to one database.
    pub(crate) database: String,
}

/// Connects and checks the server's settings. Changes nothing.
pub(crate) async fn inspect(options: &PostgresLogOptions) -> Result<Inspected, DecisionLogError> {
    let (mut session, _) = checked_session(options).await?;
    let is_member = schema::is_member(&applied(&mut session.connection).await.map_err(not_ready_if_denied)?);
    Ok(Inspected { is_member, database: session.value(sqlx::query(sql::DATABASE)).await? })
}

/// Makes a used log one of several servers, so that no coordinator can use it alone any more.
pub(crate) async fn make_member(options: &PostgresLogOptions) -> Result<(), DecisionLogError> {
    let (_, options) = checked_session(options).await?;
    run_migrations(options, true).await.map(drop)
}

/// A session on the primary, and its address. The session has checked the server's settings: with fsync off, the new schema
/// could be lost.
pub(super) async fn checked_session(
    options: &PostgresLogOptions,
) -> Result<(Session, PgConnectOptions), DecisionLogError> {
    let limit = options.answer_limit;
    let connect = async |options: PgConnectOptions| {
        pooler::check(&options).await?;
        Ok((Session::connect(&options, Commits::Forced, limit).await?, options))
    };
    options.hosts.first(connect).await
}

/// A log that was used on one server has decisions that the other servers do not know. `pactum log found` copies them.
async fn refuse_a_log_of_one_server(
    session: &mut Session,
    applied: &[sqlx_core::migrate::AppliedMigration],
) -> Result<(), DecisionLogError> {
    if applied.is_empty() || schema::is_member(applied) {
        return Ok(());
    }
    if has_incarnations(session).await? {
        return Err(log_of_its_own());
    }
    Ok(())
}

/// Whether a coordinator has ever run on this log.
pub(super) async fn has_incarnations(session: &mut Session) -> Result<bool, DecisionLogError> {
    let sql = "SELECT EXISTS (SELECT FROM pactum.incarnations)";
    sqlx::query_scalar(sql).fetch_one(&mut session.connection).await.map_err(not_ready_if_denied)
}

pub(super) fn log_of_its_own() -> DecisionLogError {
    DecisionLogError::Refused {
        setting: super::history::ledger::REPLACED,
        found: "a log of its own".into(),
        remedy: "use an empty database, or turn this log into one on several servers with pactum log found",
    }
}

/// The applied steps; none if the table of migrations does not exist.
pub(super) async fn applied(
    connection: &mut PgConnection,
) -> Result<Vec<sqlx_core::migrate::AppliedMigration>, sqlx::Error> {
    let sql = "SELECT EXISTS (SELECT FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n \
               ON n.oid = c.relnamespace WHERE n.nspname = 'pactum' AND c.relname = 'migrations')";
    if !sqlx::query_scalar::<_, bool>(sql).fetch_one(&mut *connection).await? {
        return Ok(Vec::new());
    }
    let rows: Vec<(i64, Vec<u8>)> =
        sqlx::query_as("SELECT version, checksum FROM pactum.migrations ORDER BY version")
            .fetch_all(connection)
            .await?;
    let step = |(version, checksum): (i64, Vec<u8>)| sqlx_core::migrate::AppliedMigration {
        version,
        checksum: checksum.into(),
    };
    Ok(rows.into_iter().map(step).collect())
}

/// Runs in its own task, so that a cancelled caller does not leave a lock behind.
///
/// A step waits for every reader of the tables, such as a backup, and all decisions queue behind it. So it waits only
/// for a moment, and is tried again later.
async fn run_migrations(options: PgConnectOptions, is_member: bool) -> Result<Migrated, DecisionLogError> {
    let run = async move {
        let options = options.disable_statement_logging();
        let mut is_told = false;
        loop {
            match run_once(&options, is_member).await {
                Err(error) if is_locked(&error) => {
                    if !std::mem::replace(&mut is_told, true) {
                        let blocker = blocker(&options).await;
                        tracing::warn!(
                            blocker = blocker.as_deref(),
                            "the log's schema cannot be changed while something else uses its tables, a backup \
                             perhaps: trying again until that has ended"
                        );
                    }
                    tokio::time::sleep(MIGRATION_PAUSE.get()).await;
                }
                done => return done,
            }
        }
    };
    match tokio::spawn(run).await {
        Ok(result) => result,
        Err(panicked) => Err(DecisionLogError::Database(Box::new(panicked))),
    }
}

/// Names what a step waits for, if that can be found out.
async fn blocker(options: &PgConnectOptions) -> Option<String> {
    let mut connection = pooler::open_unshared(options).await.ok()?;
    let found = maintenance::blocker_of_migration(&mut connection).await.ok()?;
    connection.close().await.ok();
    found
}

async fn run_once(options: &PgConnectOptions, is_member: bool) -> Result<Migrated, DecisionLogError> {
    let failed = |error| schema::failed(error, is_denied, is_member);
    let mut migrator = schema::postgres(is_member);
    // Without a session's other limits, since a step may take long.
    let mut connection = pooler::open_unshared(options).await?;
    sqlx::raw_sql(LOCK_LIMIT).execute(&mut connection).await.map_err(SessionError::from)?;
    // The lock is taken before reading, so that the result lists exactly what this run applied.
    sqlx::raw_sql(LOCK).execute(&mut connection).await.map_err(MigrateError::Execute).map_err(failed)?;
    // An application's own migrations may keep the lock of sqlx for hours.
    migrator.set_locking(false);
    let found = applied(&mut connection).await.map_err(not_ready_if_denied)?;
    if found.is_empty() {
        refuse_a_dropped_log(&mut connection).await?;
    }
    let missing = schema::missing(&migrator, &found)?;
    if !missing.is_empty() {
        if let Err(error) = rehearse(&mut connection, &migrator, &missing).await {
            return Err(match publications::refusal(&error) {
                Some(refusal) => DecisionLogError::SchemaNotReady { problem: refusal.to_owned() },
                None => failed(MigrateError::Execute(error)),
            });
        }
        // CREATE SCHEMA IF NOT EXISTS needs the right to create schemas even if this one exists.
        let is_new = sqlx::query_scalar("SELECT pg_catalog.to_regnamespace('pactum') IS NULL");
        if is_new.fetch_one(&mut connection).await.map_err(SessionError::from)? {
            migrator.create_schema("pactum");
        }
        migrator.run_direct(None, &mut connection, false).await.map_err(failed)?;
    }
    connection.close().await.map_err(SessionError::from)?;
    Ok(schema::done(&migrator, missing))
}

/// Fails if the `missing` steps would stop a subscriber of logical replication. Changes nothing.
///
/// Each real step commits by itself. So all are first tried together and rolled back, and one message names all tables.
async fn rehearse(
    connection: &mut PgConnection,
    migrator: &Migrator,
    missing: &[i64],
) -> Result<(), sqlx::Error> {
    let publishes = "SELECT EXISTS (SELECT FROM pg_catalog.pg_publication)";
    if !sqlx::query_scalar::<_, bool>(publishes).fetch_one(&mut *connection).await? {
        return Ok(());
    }
    let mut statements = vec![STEPS_TABLE];
    statements
        .extend(migrator.iter().filter(|step| missing.contains(&step.version)).map(|step| step.sql.as_str()));
    statements.push(moving::TABLE);
    let guarded = publications::guarded(Schema::Log, &statements.join("\n"));
    sqlx::raw_sql(AssertSqlSafe(format!("BEGIN; {guarded} ROLLBACK"))).execute(connection).await.map(drop)
}

/// Whether a lock was not available in time: that of another run, or one on a table.
fn is_locked(error: &DecisionLogError) -> bool {
    let DecisionLogError::Database(error) = error else { return false };
    let Some(MigrateError::Execute(error) | MigrateError::ExecuteMigration(error, _)) = error.downcast_ref()
    else {
        return false;
    };
    error.as_database_error().and_then(DatabaseError::code).is_some_and(|code| code == "55P03")
}

fn is_denied(error: &sqlx::Error) -> bool {
    error.as_database_error().and_then(DatabaseError::code).is_some_and(|code| code == "42501")
}

pub(super) fn not_ready_if_denied(error: sqlx::Error) -> DecisionLogError {
    if is_denied(&error) {
        let remedy = "as its owner, grant this role what migrations/README.md lists";
        return DecisionLogError::SchemaNotReady { problem: format!("{error}; {remedy}") };
    }
    SessionError::from(error).into()
}
