//! The decision log of a measurement: a temporary PostgreSQL server, a file, or memory.

use std::str::FromStr as _;
use std::time::Duration;

use pactum_postgres_server::PostgresServer;
use pactum_proto::error::ErrorCode;
use pactum_terminal::{Context as _, Failure};
use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions as _, Connection as _, PgConnection, Postgres};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::options::LogKind;

const NOT_STARTED: &str = "cannot start the temporary PostgreSQL server";
const NO_ANSWER: &str = "unexpected answer from the temporary PostgreSQL server";

/// The interval at which open connections are counted.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(20);

/// The time limit for sessions of ended processes and closed pools to disappear.
const GONE_WITHIN: Duration = Duration::from_secs(20);

/// The log. Dropping it removes everything.
#[derive(Debug)]
pub enum Place {
    /// Servers that have only the log: one, or several of which a majority is enough.
    Postgres(Vec<PostgresServer>),
    /// A directory for the SQLite file.
    Sqlite(TempDir),
    /// Nothing to keep.
    Memory,
}

impl Place {
    /// Creates a log. With a delay, each forced write of a PostgreSQL log takes that much longer.
    pub async fn make(kind: LogKind, delay: Option<Duration>) -> Result<Self, Failure> {
        match kind {
            LogKind::Postgres => Ok(Self::Postgres(vec![start_server(settings(delay)).await?])),
            LogKind::ThreePostgres => {
                let start = || start_server(settings(delay));
                let (one, two, three) = tokio::try_join!(start(), start(), start())?;
                Ok(Self::Postgres(vec![one, two, three]))
            }
            LogKind::Sqlite => tempfile::Builder::new()
                .prefix("pactum-bench-")
                .tempdir()
                .map(Self::Sqlite)
                .context("cannot create a directory for the log"),
            LogKind::Memory => Ok(Self::Memory),
        }
    }

    fn servers(&self) -> &[PostgresServer] {
        if let Self::Postgres(servers) = self { servers } else { &[] }
    }

    /// The URL of the log.
    pub fn url(&self) -> String {
        match self {
            Self::Postgres(servers) => {
                servers.iter().map(PostgresServer::superuser_url).collect::<Vec<_>>().join(" ")
            }
            Self::Sqlite(directory) => format!("sqlite:{}", directory.path().join("log.db").display()),
            Self::Memory => "memory:".to_owned(),
        }
    }

    /// The processes whose children serve the log.
    pub fn pids(&self) -> Vec<u32> {
        self.servers().iter().filter_map(PostgresServer::pid).collect()
    }

    /// Deletes all decisions, so that each run starts with an empty log. The log must not be in use.
    pub async fn empty(&self) -> Result<(), Failure> {
        match self {
            Self::Postgres(servers) => {
                for url in servers.iter().map(PostgresServer::superuser_url) {
                    forget(&url).await?;
                    execute(&url, "CHECKPOINT").await?;
                }
                Ok(())
            }
            Self::Sqlite(directory) => {
                let entries = std::fs::read_dir(directory.path());
                let removed = entries.and_then(|mut entries| {
                    entries.try_for_each(|entry| std::fs::remove_file(entry?.path()))
                });
                removed.context("cannot remove the log's file")
            }
            Self::Memory => Ok(()),
        }
    }

    /// How often the servers have forced their write-ahead logs since they started. The number is exact: sessions report
    /// when they end, and this waits until all others have ended. `None` without a server.
    pub async fn forces(&self) -> Result<Option<i64>, Failure> {
        let Self::Postgres(servers) = self else { return Ok(None) };
        let mut all = 0;
        for server in servers {
            all += forces(server).await?;
        }
        Ok(Some(all))
    }

    /// The result of a counting query on a PostgreSQL log. 0 for other logs.
    pub async fn count(&self, query: &'static str) -> Result<u64, Failure> {
        let [server, ..] = self.servers() else { return Ok(0) };
        ask::<i64>(&server.superuser_url(), query).await.map(i64::unsigned_abs)
    }

    /// The columns `branches` and `details` of any commit in the log.
    pub async fn sample(&self) -> Result<Option<(String, String)>, Failure> {
        let [server, ..] = self.servers() else { return Ok(None) };
        let mut connection = connect(&server.superuser_url()).await?;
        let query = sqlx::query_as("SELECT branches, details FROM pactum.decisions WHERE number > 0 LIMIT 1");
        let row = query.fetch_optional(&mut connection).await.context(NO_ANSWER)?;
        connection.close().await.context(NO_ANSWER)?;
        Ok(row)
    }
}

/// Drops something that owns temporary servers or files. Stopping a server blocks, so this uses another thread.
pub async fn remove(servers: impl Send + 'static) {
    // If a server does not stop, its watchdog stops it.
    drop(tokio::task::spawn_blocking(move || drop(servers)).await);
}

/// Deletes the decisions of the log in this database, if there is one.
pub async fn forget(url: &str) -> Result<(), Failure> {
    if ask(url, "SELECT to_regclass('pactum.decisions') IS NOT NULL").await? {
        execute(url, "TRUNCATE pactum.decisions, pactum.stragglers, pactum.undecided").await?;
    }
    Ok(())
}

/// See [`Place::forces`].
async fn forces(server: &PostgresServer) -> Result<i64, Failure> {
    let mut connection = connect(&server.superuser_url()).await?;
    let others = "SELECT count(*) FROM pg_stat_activity \
                      WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";
    let until = Instant::now() + GONE_WITHIN;
    loop {
        let count: i64 = sqlx::query_scalar(others).fetch_one(&mut connection).await.context(NO_ANSWER)?;
        if count == 0 {
            break;
        }
        if Instant::now() >= until {
            let left = format!("{count} sessions of the log's server have not ended");
            return Err(Failure::failed(left));
        }
        sleep(LOOK_AGAIN_AFTER).await;
    }
    let version = sqlx::query_scalar("SELECT current_setting('server_version_num')::int");
    let version: i32 = version.fetch_one(&mut connection).await.context(NO_ANSWER)?;
    // Since version 18 another view has this number.
    let forces = if version >= 180_000 {
        "SELECT sum(fsyncs)::bigint FROM pg_stat_io WHERE object = 'wal'"
    } else {
        "SELECT wal_sync FROM pg_stat_wal"
    };
    let forces = sqlx::query_scalar(forces).fetch_one(&mut connection).await.context(NO_ANSWER)?;
    connection.close().await.context(NO_ANSWER)?;
    Ok(forces)
}

/// Starts a temporary server.
pub async fn start_server(settings: Vec<(&'static str, String)>) -> Result<PostgresServer, Failure> {
    let started = tokio::task::spawn_blocking(move || {
        let settings: Vec<_> = settings.iter().map(|(name, value)| (*name, value.as_str())).collect();
        PostgresServer::start_with(&settings)
    })
    .await;
    let failure = |failure: Failure| failure.code(ErrorCode::PostgresMissing);
    started.context(NOT_STARTED)?.context(NOT_STARTED).map_err(failure)
}

/// Settings of all servers here. There is room for everything that a run writes, so that no checkpoint starts during
/// it.
pub fn settings(delay: Option<Duration>) -> Vec<(&'static str, String)> {
    let mut settings = vec![
        ("max_wal_size", "8GB".to_owned()),
        ("checkpoint_timeout", "30min".to_owned()),
        ("shared_buffers", "512MB".to_owned()),
        ("track_wal_io_timing", "off".to_owned()),
    ];
    if let Some(delay) = delay {
        // PostgreSQL waits this long before each forced write. With `commit_siblings` = 0 it always waits.
        settings.push(("commit_delay", delay.as_micros().to_string()));
        settings.push(("commit_siblings", "0".to_owned()));
    }
    settings
}

/// A connection for queries.
pub async fn connect(url: &str) -> Result<PgConnection, Failure> {
    let options = PgConnectOptions::from_str(url).context(NO_ANSWER)?;
    options.connect().await.context(NO_ANSWER)
}

/// The result of a query, over a new connection.
pub async fn ask<T>(url: &str, query: &'static str) -> Result<T, Failure>
where
    T: for<'r> sqlx::Decode<'r, Postgres> + sqlx::Type<Postgres> + Send + Unpin,
{
    let mut connection = connect(url).await?;
    let answer = sqlx::query_scalar(query).fetch_one(&mut connection).await.context(NO_ANSWER)?;
    connection.close().await.context(NO_ANSWER)?;
    Ok(answer)
}

/// Executes statements, over a new connection.
pub async fn execute(url: &str, statements: &'static str) -> Result<(), Failure> {
    let mut connection = connect(url).await?;
    sqlx::raw_sql(statements).execute(&mut connection).await.context(NO_ANSWER)?;
    connection.close().await.context(NO_ANSWER)
}
