//! A bank's database in MySQL or MariaDB.

use std::time::{Duration, Instant};

use pactum::resource::BranchContext;
use pactum::{MysqlResource, Resource as _};
use pactum_postgres_server::{MysqlKind, MysqlServer};
use pactum_terminal::{Context as _, Failure};
use sqlx::mysql::{MySqlConnectOptions, MySqlPoolOptions, MySqlSslMode};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, MySqlPool};

use super::OPENING_BALANCE;

/// A database on a given server, or on a throw-away one.
#[derive(Debug)]
pub(super) struct MysqlDatabase {
    /// For the connection that creates and drops the database.
    administration: MySqlConnectOptions,
    name: String,
    /// Size of the bank's pool.
    pub(super) connections: u32,
    /// Stopped and removed when dropped.
    server: Option<MysqlServer>,
}

const FAILED: &str = "the demo's database cannot be created on that MySQL or MariaDB server";

impl MysqlDatabase {
    /// Creates the database on the server at this URL, or on a throw-away server if the URL is empty.
    pub(super) async fn create(
        url: &str,
        name: String,
        accounts: u32,
        connections: u32,
    ) -> Result<Self, Failure> {
        let (url, server) = if url.is_empty() {
            let server = tokio::task::spawn_blocking(start_server).await;
            let server = server.context("the throw-away MariaDB server could not be started")??;
            (server.url(""), Some(server))
        } else {
            (url.to_owned(), None)
        };
        // The error could repeat a part of the password.
        let administration: MySqlConnectOptions = url.parse().map_err(|_secret| {
            Failure::usage("--mysql is not the URL of a server")
                .next("write it like mysql://user:password@host")
        })?;
        let verifies = pactum_guards::tls::mysql_verifies(&url)
            .map_err(|refused| Failure::usage(format!("--mysql is {refused}")).next(refused.remedy))?;
        let administration =
            if verifies { administration.ssl_mode(MySqlSslMode::VerifyIdentity) } else { administration };
        let administration = administration.disable_statement_logging();
        let database = Self { administration, name, connections, server };
        if let Err(failure) = database.fill(accounts).await {
            drop(database.drop_it().await);
            return Err(failure);
        }
        Ok(database)
    }

    async fn fill(&self, accounts: u32) -> Result<(), Failure> {
        let mut connection = self.administration.connect().await.cannot_connect(FAILED)?;
        // The name has only letters, digits and underscores, so it needs no quoting.
        let create = AssertSqlSafe(format!("CREATE DATABASE {}", self.name));
        sqlx::raw_sql(create).execute(&mut connection).await.cannot_connect(FAILED)?;
        drop(connection.close().await);
        let pool = self.pool();
        MysqlResource::install(&pool).await.cannot_connect(FAILED)?;
        let fill = async {
            sqlx::raw_sql(
                "CREATE TABLE accounts (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL, CHECK (balance >= 0)) \
                 ENGINE = InnoDB",
            )
            .execute(&pool)
            .await?;
            for first in (0..accounts).step_by(1000) {
                let rows = (first..accounts.min(first + 1000)).map(|id| format!("({id}, {OPENING_BALANCE})"));
                let rows = rows.collect::<Vec<_>>().join(", ");
                let insert = AssertSqlSafe(format!("INSERT INTO accounts VALUES {rows}"));
                sqlx::raw_sql(insert).execute(&pool).await?;
            }
            Ok::<_, sqlx::Error>(())
        };
        fill.await.cannot_connect(FAILED)
    }

    fn pool(&self) -> MySqlPool {
        let options = self.administration.clone().database(&self.name);
        MySqlPoolOptions::new().max_connections(2).connect_lazy_with(options)
    }

    /// The bank's URL. Contains the password.
    pub(super) fn url(&self) -> String {
        super::url_of(&self.administration.clone().database(&self.name))
    }

    /// Whether the server was started for the demo.
    pub(super) fn is_throw_away(&self) -> bool {
        self.server.is_some()
    }

    /// The total of all balances, and the prepared branches.
    pub(super) async fn survey(&self) -> Result<(i64, Vec<String>), Failure> {
        let failed = "the bank's database in MySQL or MariaDB cannot be read";
        let pool = self.pool();
        let sum = sqlx::query_scalar("SELECT CAST(COALESCE(SUM(balance), 0) AS SIGNED) FROM accounts");
        let sum = sum.fetch_one(&pool).await.context(failed)?;
        let resource = MysqlResource::new("survey", pool).context(failed)?;
        let held = resource.prepared_branches().await.context(failed)?;
        Ok((sum, held.into_iter().map(|finding| finding.name.to_string()).collect()))
    }

    /// Drops the database, with its prepared branches.
    pub(super) async fn drop_it(&self) -> Result<(), Failure> {
        if self.is_throw_away() {
            return Ok(());
        }
        let failed = "the demo's database in MySQL or MariaDB cannot be dropped";
        let resource = MysqlResource::new("survey", self.pool()).context(failed)?;
        // Without marker tables there are none.
        for found in resource.prepared_branches().await.unwrap_or_default() {
            let branch =
                BranchContext { name: found.name, deadline: Instant::now() + Duration::from_secs(5) };
            resource.abort(&branch, None).await.context(failed)?;
        }
        let mut connection = self.administration.connect().await.context(failed)?;
        let drop = AssertSqlSafe(format!("DROP DATABASE IF EXISTS {}", self.name));
        sqlx::raw_sql(drop).execute(&mut connection).await.context(failed)?;
        connection.close().await.context(failed)
    }
}

/// MariaDB if it is installed, else MySQL.
fn start_server() -> Result<MysqlServer, Failure> {
    let started = MysqlServer::start(MysqlKind::MariaDb);
    started
        .or_else(|missing| MysqlServer::start(MysqlKind::MySql).map_err(|_as_well| missing))
        .context("the throw-away MariaDB server could not be started")
}
