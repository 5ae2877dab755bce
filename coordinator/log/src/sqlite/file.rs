//! The log's file: locks it, opens it with durable settings, and upgrades its schema.

use std::fs::{File, OpenOptions, TryLockError};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use pactum_timers::log::SQLITE_CLOSE;
use sqlx::sqlite::{
    SqliteConnectOptions, SqliteConnection, SqliteJournalMode, SqliteLockingMode, SqliteSynchronous,
};
use sqlx::{ConnectOptions as _, Connection as _};
use sqlx_core::migrate::{AppliedMigration, Migrate as _};

use super::values::database;
use crate::schema::{self, Migrated};
use crate::{Access, DecisionLogError};

/// `path` with `ending` appended to the file name.
pub(super) fn beside(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(ending);
    name.into()
}

/// Takes the lock file, which keeps other processes out until the result is dropped.
pub(super) async fn lock(path: &Path) -> Result<File, DecisionLogError> {
    when_free(|| std::future::ready(lock_once(path))).await
}

fn lock_once(path: &Path) -> Result<File, DecisionLogError> {
    let lock_path = beside(path, ".lock");
    let file = open_private(&lock_path)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(DecisionLogError::InUse { path: path.display().to_string() }),
        Err(TryLockError::Error(error)) => Err(DecisionLogError::Database(Box::new(error))),
    }
}

/// Opens for writing, and creates the file if there is none. Only its owner can then read it.
pub(super) fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.create(true).truncate(false).write(true);
    options
}

fn open_private(path: &Path) -> Result<File, DecisionLogError> {
    private().open(path).map_err(|error| DecisionLogError::Database(Box::new(error)))
}

/// Opens and checks a connection. The caller holds the lock file. If the file is in use anyway, an old connection is
/// still closing, or a program that ignores the lock file uses it.
pub(super) async fn connect(path: &Path) -> Result<SqliteConnection, DecisionLogError> {
    when_free(|| connect_once(path)).await
}

/// Repeats `attempt` for a short time while the log is in use, because a log that was just dropped can stay locked for a
/// moment. Its last statement may still run, and a child process shares the lock file between its fork and its exec.
async fn when_free<T, F>(attempt: impl Fn() -> F) -> Result<T, DecisionLogError>
where
    F: Future<Output = Result<T, DecisionLogError>>,
{
    let until = Instant::now() + SQLITE_CLOSE.get();
    loop {
        match attempt().await {
            Err(DecisionLogError::InUse { .. }) if Instant::now() < until => {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            done => return done,
        }
    }
}

async fn connect_once(path: &Path) -> Result<SqliteConnection, DecisionLogError> {
    // SQLite gives its other files the same rights. To close an existing file here would drop this process's locks on it.
    if !path.exists() {
        open_private(path)?;
    }
    let options = SqliteConnectOptions::new()
        .filename(path)
        .locking_mode(SqliteLockingMode::Exclusive)
        .journal_mode(SqliteJournalMode::Wal)
        .synchronous(SqliteSynchronous::Full)
        // For systems on which fsync does not reach the disk. No effect on others.
        .pragma("fullfsync", "1")
        .pragma("checkpoint_fullfsync", "1")
        .busy_timeout(Duration::ZERO)
        .disable_statement_logging();
    let in_use =
        |error: sqlx::Error| match error.as_database_error().and_then(sqlx::error::DatabaseError::code) {
            // SQLITE_BUSY: used by a program that ignores the lock file, such as the SQLite shell.
            Some(code) if code == "5" => DecisionLogError::InUse { path: path.display().to_string() },
            _ => database(error),
        };
    let mut connection = options.connect().await.map_err(in_use)?;
    let synchronous: i64 =
        sqlx::query_scalar("PRAGMA synchronous").fetch_one(&mut connection).await.map_err(in_use)?;
    if synchronous < 2 {
        let remedy = "use a SQLite build whose defaults allow it";
        return Err(DecisionLogError::Refused {
            setting: "synchronous",
            found: synchronous.to_string(),
            remedy,
        });
    }
    let journal: String =
        sqlx::query_scalar("PRAGMA journal_mode").fetch_one(&mut connection).await.map_err(in_use)?;
    if journal != "wal" {
        let remedy = "put the log on a local file system, where SQLite can keep a write-ahead log";
        return Err(DecisionLogError::Refused { setting: "journal_mode", found: journal, remedy });
    }
    // Copies the write-ahead log into the file and forces it.
    sqlx::query("PRAGMA wal_checkpoint(TRUNCATE)").execute(&mut connection).await.map_err(in_use)?;
    Ok(connection)
}

/// Checks that there is a decision log with a version that allows `access`. Changes nothing.
pub(super) async fn check_existing(path: &Path, access: Access) -> Result<(), DecisionLogError> {
    schema::needed(&schema::sqlite(), &applied_when_free(path).await?, access).map(drop)
}

/// Like [`applied`], but waits briefly for a file that is in use, and then refuses it.
pub(super) async fn applied_when_free(path: &Path) -> Result<Vec<AppliedMigration>, DecisionLogError> {
    let in_use = || DecisionLogError::InUse { path: path.display().to_string() };
    when_free(|| async { applied(path).await?.ok_or_else(in_use) }).await
}

/// The steps that an existing file has; `None` if it is in use. Changes nothing.
pub(super) async fn applied(path: &Path) -> Result<Option<Vec<AppliedMigration>>, DecisionLogError> {
    if !path.exists() {
        let missing = std::io::Error::new(std::io::ErrorKind::NotFound, "there is no such file");
        return Err(DecisionLogError::Database(Box::new(missing)));
    }
    let options = SqliteConnectOptions::new().filename(path).busy_timeout(Duration::ZERO);
    let looking = async {
        let mut connection = options.disable_statement_logging().connect().await?;
        let tables = "SELECT count(*) FROM sqlite_master WHERE name IN ('migrations', 'log_state')";
        let tables: i64 = sqlx::query_scalar(tables).fetch_one(&mut connection).await?;
        let applied = if tables == 2 {
            connection.list_applied_migrations(schema::SQLITE_TABLE).await
        } else {
            Ok(Vec::new())
        };
        connection.close().await?;
        Ok::<_, sqlx::Error>(applied)
    };
    match looking.await {
        Ok(applied) => applied.map(Some).map_err(|error| schema::failed(error, |_| false, false)),
        // SQLITE_BUSY: the file is in use.
        Err(error)
            if error.as_database_error().and_then(sqlx::error::DatabaseError::code).as_deref()
                == Some("5") =>
        {
            Ok(None)
        }
        Err(error) => Err(database(error)),
    }
}

pub(super) async fn run_migrations(connection: &mut SqliteConnection) -> Result<Migrated, DecisionLogError> {
    let migrator = schema::sqlite();
    let failed = |error| schema::failed(error, |_| false, false);
    connection.ensure_migrations_table(schema::SQLITE_TABLE).await.map_err(failed)?;
    let applied = connection.list_applied_migrations(schema::SQLITE_TABLE).await.map_err(failed)?;
    let missing = schema::missing(&migrator, &applied)?;
    if !missing.is_empty() {
        migrator.run_direct(None, connection, false).await.map_err(failed)?;
    }
    Ok(schema::done(&migrator, missing))
}
