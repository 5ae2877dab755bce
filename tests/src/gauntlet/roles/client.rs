//! What a client of a gateway sends for one branch, to PostgreSQL and to MariaDB.

use std::time::Duration;

use sqlx::mysql::{MySqlConnectOptions, MySqlPoolOptions};
use sqlx::pool::PoolConnection;
use sqlx::postgres::PgPoolOptions;
use sqlx::{AssertSqlSafe, MySql, MySqlPool, PgPool, Postgres, Row as _, Transaction};

use crate::gateway::{self, BEGIN, INCLUDE, JOIN};

/// A pool whose connections lead through a gateway.
#[derive(Clone, Debug)]
pub(super) enum Pool {
    Postgres(PgPool),
    Mariadb(MySqlPool),
}

impl Pool {
    pub(super) fn new(address: std::net::SocketAddr, name: &str, url: &str, size: u32) -> sqlx::Result<Self> {
        let patience = Duration::from_secs(5);
        Ok(if url.starts_with("mysql") {
            let options = url.parse::<MySqlConnectOptions>()?.port(address.port());
            let pool = MySqlPoolOptions::new().max_connections(size).acquire_timeout(patience);
            Self::Mariadb(pool.connect_lazy_with(options))
        } else {
            let pool = PgPoolOptions::new().max_connections(size).acquire_timeout(patience);
            Self::Postgres(pool.connect_lazy_with(gateway::through(address, name, url)?))
        })
    }

    pub(super) async fn local(&self) -> sqlx::Result<Local> {
        Ok(match self {
            Self::Postgres(pool) => Local::Postgres(pool.begin().await?),
            Self::Mariadb(pool) => Local::Mariadb(Xa { connection: pool.acquire().await?, has_ended: false }),
        })
    }
}

/// A local transaction. It is rolled back if it is dropped.
pub(super) enum Local {
    Postgres(Transaction<'static, Postgres>),
    Mariadb(Xa),
}

impl Local {
    /// Makes it the root of a new transaction, and returns the context.
    pub(super) async fn begin(&mut self, seconds: u64) -> sqlx::Result<String> {
        match self {
            Self::Postgres(local) => gateway::call(local, BEGIN, &seconds.to_string()).await,
            Self::Mariadb(xa) => xa.call(format!("enter('timeout_ms={}')", seconds * 1000)).await,
        }
    }

    /// At PostgreSQL, returns the value for `pactum-enlisted`.
    pub(super) async fn join(&mut self, context: &str) -> sqlx::Result<Option<String>> {
        match self {
            Self::Postgres(local) => gateway::call(local, JOIN, context).await.map(Some),
            Self::Mariadb(xa) => xa.call(format!("enter('context={context}')")).await.map(|_| None),
        }
    }

    /// Returns the receipt of a root, and otherwise the value for `pactum-enlisted`.
    pub(super) async fn finish(&mut self, enlisted: &str) -> sqlx::Result<String> {
        match self {
            Self::Postgres(local) => gateway::call(local, INCLUDE, enlisted).await,
            Self::Mariadb(xa) => xa.call(format!("finish('{enlisted}')")).await,
        }
    }

    pub(super) async fn commit(self) -> sqlx::Result<()> {
        match self {
            Self::Postgres(local) => local.commit().await,
            Self::Mariadb(mut xa) => {
                xa.call(String::from("commit()")).await?;
                xa.has_ended = true;
                Ok(())
            }
        }
    }
}

/// A connection to MariaDB, which returns to its pool only if its branch has ended.
pub(super) struct Xa {
    pub(super) connection: PoolConnection<MySql>,
    has_ended: bool,
}

impl Xa {
    async fn call(&mut self, call: String) -> sqlx::Result<String> {
        let sql = AssertSqlSafe(format!("SELECT pactum.{call}"));
        sqlx::raw_sql(sql).fetch_one(&mut *self.connection).await?.try_get(0)
    }
}

impl Drop for Xa {
    fn drop(&mut self) {
        if !self.has_ended {
            self.connection.close_on_drop();
        }
    }
}
