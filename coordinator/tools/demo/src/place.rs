//! The storage of the demo's log and banks: files in a temporary directory, or databases on a PostgreSQL server.
//! They are created at the start and removed at the end. Balances and prepared branches are read directly from the
//! databases, and not through the banks.

mod mysql;

use std::io;
use std::path::PathBuf;

use pactum_core::id::{Gid, PreparedName};
use pactum_guards::session::{self, Pooler};
use pactum_postgres_server::PostgresServer;
use pactum_proto::error::ErrorCode;
use pactum_terminal::{Context as _, Failure};
use sqlx::postgres::PgConnectOptions;
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, PgConnection};
use tempfile::TempDir;

use self::mysql::MysqlDatabase;
use super::bank::{create_store, survey_store};
use super::wire::Store;

const NOT_STARTED: &str = "the throw-away PostgreSQL server could not be started";

/// The two banks.
pub(super) const BANKS: [&str; 2] = ["bank-a", "bank-b"];

/// The banks of `demo outage`.
pub(super) const OUTAGE_BANKS: [&str; 4] = ["bank-a", "bank-b", "bank-c", "bank-d"];

/// The balance of each account at the start. It is enough for many transfers, which move 1 to 100 each.
pub(super) const OPENING_BALANCE: i64 = 10_000;

/// The log's and the banks' databases.
#[derive(Debug)]
pub(super) enum Place {
    /// Files, with the embedded log.
    Files {
        /// Removed with everything in it when dropped.
        directory: TempDir,
    },
    /// Databases.
    Postgres(Box<Databases>),
}

/// The demo's databases.
#[derive(Debug)]
pub(super) struct Databases {
    /// For the connection that creates and drops the databases.
    administration: PgConnectOptions,
    /// The prefix of the databases' names.
    prefix: String,
    banks: &'static [&'static str],
    /// Size of each bank's pool.
    connections: u32,
    /// The throw-away server, if one was started. It is stopped and removed when dropped.
    server: Option<PostgresServer>,
    /// The second bank's database, if it is in MySQL or MariaDB.
    mysql: Option<MysqlDatabase>,
}

/// The contents of the banks' databases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Survey {
    /// The total of all balances in both banks.
    pub(super) sum: i64,
    /// Prepared branches in both banks.
    pub(super) held: Vec<PreparedName>,
}

impl Place {
    /// Files in a new directory.
    pub(super) async fn files(accounts: u32) -> Result<Self, Failure> {
        let directory = tempfile::Builder::new()
            .prefix("pactum-demo-")
            .tempdir()
            .context("a directory for the demo's files cannot be created")?;
        for bank in BANKS {
            create_store(&directory.path().join(format!("{bank}.db")), accounts, OPENING_BALANCE)
                .await
                .context(format!("the file of {bank} cannot be created"))?;
        }
        Ok(Self::Files { directory })
    }

    /// Creates databases on the server at this URL, or on a throw-away server if the URL is empty.
    pub(super) async fn postgres(
        url: &str,
        banks: &'static [&'static str],
        accounts: u32,
        connections: u32,
    ) -> Result<Self, Failure> {
        let count = u32::try_from(banks.len()).unwrap_or(u32::MAX);
        let (url, server) = if url.is_empty() {
            let server = tokio::task::spawn_blocking(move || start_server(connections.saturating_mul(count)));
            let server = server.await.context(NOT_STARTED)??;
            (server.superuser_url(), Some(server))
        } else {
            (url.to_owned(), None)
        };
        let administration = match pactum_guards::primary::locate(&url).await {
            Err(sqlx::Error::Configuration(error)) => {
                return Err(Failure::usage("--postgres is not the URL of a database").because(&*error));
            }
            found => found.cannot_connect("no host of --postgres can be used")?,
        };
        let prefix = format!("pactum_demo_{:08x}", rand::random::<u32>());
        let databases = Databases { administration, prefix, banks, connections, server, mysql: None };
        if let Err(failure) = databases.create(accounts).await {
            drop(databases.drop_all().await);
            return Err(failure);
        }
        Ok(Self::Postgres(Box::new(databases)))
    }

    /// The log and the first bank in PostgreSQL, the second one in MySQL or MariaDB.
    pub(super) async fn mixed(
        postgres: &str,
        mysql: &str,
        accounts: u32,
        connections: u32,
    ) -> Result<Self, Failure> {
        let place = Self::postgres(postgres, &BANKS[..1], accounts, connections).await?;
        let Self::Postgres(mut databases) = place else { return Ok(place) };
        let name = databases.name(BANKS[1]);
        match MysqlDatabase::create(mysql, name, accounts, connections).await {
            Ok(mysql) => databases.mysql = Some(mysql),
            Err(failure) => {
                drop(databases.drop_all().await);
                return Err(failure);
            }
        }
        Ok(Self::Postgres(databases))
    }

    /// The URL of the decision log.
    pub(super) fn log_url(&self) -> String {
        match self {
            Self::Files { directory } => format!("sqlite:{}", directory.path().join("log.db").display()),
            Self::Postgres(databases) => databases.url("log"),
        }
    }

    /// The URL of the log's or a bank's database for display. It contains the password only if the server is a
    /// throw-away one.
    pub(super) fn told_url(&self, what: &str) -> String {
        match self {
            Self::Files { directory } => directory.path().join(what).display().to_string(),
            Self::Postgres(databases) => {
                let url = databases.url(what);
                let url = url.split('?').next().unwrap_or_default();
                if databases.server.is_some() { url.to_owned() } else { without_password(url) }
            }
        }
    }

    /// Rolls back a transaction's branch directly in the database, like a person with psql.
    pub(super) async fn roll_back_by_hand(&self, bank: &str, gid: Gid) -> Result<(), Failure> {
        let Self::Postgres(databases) = self else {
            return Err(Failure::usage("only a branch in PostgreSQL can be rolled back by hand"));
        };
        let failed = format!("{bank}'s branch cannot be rolled back by hand");
        let (_, held) = databases.survey(bank).await.context(&failed)?;
        for name in held {
            let parsed: PreparedName = name.parse().context(cannot_count(bank))?;
            if parsed.id.gid == gid {
                let mut connection = databases.connect(bank).await.context(&failed)?;
                // It was parsed as one of Pactum's names, which need no quoting.
                let roll_back = AssertSqlSafe(format!("ROLLBACK PREPARED '{name}'"));
                sqlx::raw_sql(roll_back).execute(&mut connection).await.context(&failed)?;
                connection.close().await.context(&failed)?;
                return Ok(());
            }
        }
        Err(Failure::failed(format!("{bank} has no prepared branch of {gid}")))
    }

    /// The directory to remove at the end. The coordinator removes it if this process was killed.
    pub(super) fn scratch(&self) -> Option<PathBuf> {
        match self {
            Self::Files { directory } => Some(directory.path().to_owned()),
            Self::Postgres(_) => None,
        }
    }

    /// A bank's database.
    pub(super) fn store(&self, bank: &str) -> Store {
        match self {
            Self::Files { directory } => Store::Sqlite(directory.path().join(format!("{bank}.db"))),
            Self::Postgres(databases) => match databases.mysql_of(bank) {
                Some(mysql) => Store::Mysql { url: mysql.url(), connections: mysql.connections },
                None => Store::Postgres { url: databases.url(bank), connections: databases.connections },
            },
        }
    }

    /// The kind of its databases, for the summary.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Files { .. } => "sqlite",
            Self::Postgres(databases) if databases.mysql.is_some() => "postgres+mysql",
            Self::Postgres(_) => "postgres",
        }
    }

    /// A short description for people.
    pub(super) fn describe(&self) -> &'static str {
        match self {
            Self::Files { .. } => "SQLite: the embedded log, and a file for each bank",
            Self::Postgres(databases) if databases.mysql.is_some() => {
                "PostgreSQL for the log and bank-a, MariaDB or MySQL for bank-b"
            }
            Self::Postgres(databases) if databases.server.is_some() => {
                "PostgreSQL: a throw-away server with a database for the log and one for each bank"
            }
            Self::Postgres(_) => {
                "PostgreSQL: a database for the log and one for each bank, on the given server"
            }
        }
    }

    /// Reads the balances and the prepared branches of both banks.
    pub(super) async fn survey(&self) -> Result<Survey, Failure> {
        let mut all = Survey::default();
        for bank in BANKS {
            let counted = match self {
                Self::Files { directory } => {
                    let path: PathBuf = directory.path().join(format!("{bank}.db"));
                    survey_store(&path).await.context(cannot_count(bank))?
                }
                Self::Postgres(databases) => match databases.mysql_of(bank) {
                    Some(mysql) => mysql.survey().await?,
                    None => databases.survey(bank).await.context(cannot_count(bank))?,
                },
            };
            all.sum += counted.0;
            for name in counted.1 {
                let name = name.parse().context(cannot_count(bank))?;
                all.held.push(name);
            }
        }
        Ok(all)
    }

    /// Removes everything.
    pub(super) async fn remove(self) -> Result<(), Failure> {
        match self {
            Self::Files { directory } => match directory.close() {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    Err(Failure::failed("the demo's files cannot be removed").because(&error))
                }
                // The coordinator may have removed them already.
                Ok(()) | Err(_) => Ok(()),
            },
            Self::Postgres(databases) => {
                let other = match &databases.mysql {
                    Some(mysql) => mysql.drop_it().await,
                    None => Ok(()),
                };
                let dropped = databases.drop_all().await;
                // Stopping a server blocks.
                drop(tokio::task::spawn_blocking(move || drop(databases)).await);
                other.and(dropped.context("the demo's databases cannot be dropped"))
            }
        }
    }
}

/// The URL without its password.
fn without_password(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return String::new() };
    match rest.rsplit_once('@') {
        Some((user, host)) => format!("{scheme}://{}@{host}", user.split(':').next().unwrap_or_default()),
        None => url.to_owned(),
    }
}

fn cannot_count(bank: &str) -> String {
    format!("the database of {bank} cannot be read")
}

fn start_server(connections: u32) -> Result<PostgresServer, Failure> {
    // For the connections of the banks, the log and this process.
    let most = connections.saturating_add(40).max(100).to_string();
    let settings = [("max_connections", most.as_str()), ("max_prepared_transactions", most.as_str())];
    let started = PostgresServer::start_with(&settings).context(NOT_STARTED);
    started.map_err(|failure| failure.code(ErrorCode::PostgresMissing))
}

impl Databases {
    fn name(&self, what: &str) -> String {
        format!("{}_{}", self.prefix, what.replace('-', "_"))
    }

    fn url(&self, what: &str) -> String {
        let mut options = self.administration.clone().database(&self.name(what));
        // A URL needs brackets around an IPv6 address, and sqlx does not add them.
        if options.get_host().contains(':') {
            let host = format!("[{}]", options.get_host());
            options = options.host(&host);
        }
        url_of(&options)
    }

    /// The bank's database, if it is in MySQL or MariaDB.
    fn mysql_of(&self, bank: &str) -> Option<&MysqlDatabase> {
        self.mysql.as_ref().filter(|_| !self.banks.contains(&bank))
    }

    async fn connect(&self, what: &str) -> Result<PgConnection, sqlx::Error> {
        session::open(&self.administration.clone().database(&self.name(what)), Pooler::Refused).await
    }

    async fn create(&self, accounts: u32) -> Result<(), Failure> {
        let failed = "the demo's databases cannot be created on that server";
        let mut connection =
            session::open(&self.administration, Pooler::Refused).await.cannot_connect(failed)?;
        let prepared: String = sqlx::query_scalar("SELECT current_setting('max_prepared_transactions')")
            .fetch_one(&mut connection)
            .await
            .cannot_connect(failed)?;
        if prepared == "0" {
            return Err(Failure::failed("max_prepared_transactions is 0 on that server")
                .next("set it to 100 or so in postgresql.conf and restart the server"));
        }
        for what in self.banks.iter().copied().chain(["log"]) {
            // The name has only letters, digits and underscores, so it needs no quoting.
            let create = AssertSqlSafe(format!("CREATE DATABASE {}", self.name(what)));
            sqlx::raw_sql(create).execute(&mut connection).await.cannot_connect(failed)?;
        }
        drop(connection.close().await);
        for bank in self.banks {
            let filled = async {
                let mut connection = self.connect(bank).await?;
                sqlx::raw_sql(
                    "CREATE TABLE accounts (id bigint PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0))",
                )
                .execute(&mut connection)
                .await?;
                sqlx::query("INSERT INTO accounts SELECT id, $2 FROM generate_series(0, $1 - 1) AS id")
                    .bind(i64::from(accounts))
                    .bind(OPENING_BALANCE)
                    .execute(&mut connection)
                    .await?;
                connection.close().await
            };
            filled.await.cannot_connect(failed)?;
        }
        Ok(())
    }

    async fn survey(&self, bank: &str) -> Result<(i64, Vec<String>), sqlx::Error> {
        let mut connection = self.connect(bank).await?;
        let sum = sqlx::query_scalar("SELECT coalesce(sum(balance), 0)::bigint FROM accounts")
            .fetch_one(&mut connection)
            .await?;
        let held =
            sqlx::query_scalar("SELECT gid FROM pg_prepared_xacts WHERE database = current_database()")
                .fetch_all(&mut connection)
                .await?;
        connection.close().await?;
        Ok((sum, held))
    }

    /// Rolls back all prepared branches of a bank, since they would prevent dropping its database.
    async fn roll_all_back(&self, bank: &str) -> Result<(), sqlx::Error> {
        // If the database was never created, it has no prepared branches.
        let Ok((_, held)) = self.survey(bank).await else { return Ok(()) };
        let mut connection = self.connect(bank).await?;
        for name in held {
            let roll_back = AssertSqlSafe(format!("ROLLBACK PREPARED '{}'", name.replace('\'', "''")));
            sqlx::raw_sql(roll_back).execute(&mut connection).await?;
        }
        connection.close().await
    }

    async fn drop_all(&self) -> Result<(), sqlx::Error> {
        for bank in self.banks {
            self.roll_all_back(bank).await?;
        }
        let mut connection = session::open(&self.administration, Pooler::Refused).await?;
        for what in self.banks.iter().copied().chain(["log"]) {
            // FORCE closes connections that a killed child has left open on the server.
            let drop = AssertSqlSafe(format!("DROP DATABASE IF EXISTS {} WITH (FORCE)", self.name(what)));
            sqlx::raw_sql(drop).execute(&mut connection).await?;
        }
        connection.close().await
    }
}

/// The URL for a child. sqlx writes `file: ` before the path of a certificate, and cannot read that.
fn url_of(options: &impl ConnectOptions) -> String {
    options.to_url_lossy().as_str().replace("=file%3A+", "=")
}
