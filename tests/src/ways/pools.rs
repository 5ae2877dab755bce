//! The databases of the driver in Rust, each with the pool of its way.

use std::sync::Arc;

use anyhow::bail;
use deadpool_postgres::{ConfigConnectImpl, Connect, Manager};
use diesel_async::pooled_connection::{AsyncDieselConnectionManager, ManagerConfig};
use diesel_async::{AsyncConnection as _, AsyncPgConnection};
use futures::future::BoxFuture;
use pactum::application::Begin;
use pactum::idempotency::Key;
use pactum::resource::BeginOptions;
use pactum::{Context, MysqlBranch, MysqlResource, Pactum, PostgresBranch, PostgresResource, Statement};
use parking_lot::Mutex;
use sea_orm::DatabaseConnection;
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};
use sqlx::{MySqlPool, PgPool};
use tokio::task::JoinHandle;
use tokio_postgres::{Client, Config, NoTls};

use super::remote::Remote;
use super::session::Session;
use super::way::Way;

type DieselPool = diesel_async::pooled_connection::deadpool::Pool<AsyncPgConnection>;

/// The size of a pool of sqlx.
const CONNECTIONS: usize = 10;

pub(super) enum Database {
    Postgres(PostgresResource),
    Mysql(MysqlResource, MySqlPool),
    TokioPostgres(PostgresResource<deadpool_postgres::Pool>, Address),
    SeaOrm(PostgresResource<DatabaseConnection>),
    Diesel(PostgresResource<DieselPool>, Address),
    Remote(Remote),
}

/// A branch that stays open until it is dropped.
pub(super) enum Branch {
    Postgres(Box<PostgresBranch>),
    Mysql(Box<MysqlBranch>),
    TokioPostgres(Box<PostgresBranch<deadpool_postgres::Pool>>),
    SeaOrm(Box<PostgresBranch<DatabaseConnection>>),
    Diesel(Box<PostgresBranch<DieselPool>>),
}

impl Branch {
    pub(super) fn session(&mut self) -> Session<'_> {
        match self {
            Self::Postgres(branch) => Session::PostgresBranch(branch),
            Self::Mysql(branch) => Session::MysqlBranch(branch),
            Self::TokioPostgres(branch) => Session::TokioPostgres(branch),
            Self::SeaOrm(branch) => Session::SeaOrm(branch),
            Self::Diesel(branch) => Session::Diesel(branch),
        }
    }
}

/// Where the next connection of a pool leads.
#[derive(Clone)]
pub(super) struct Address(Arc<Mutex<String>>);

impl Address {
    fn url(&self) -> parking_lot::MutexGuard<'_, String> {
        self.0.lock()
    }
}

impl Connect for Address {
    fn connect(&self, _: &Config) -> BoxFuture<'_, Result<(Client, JoinHandle<()>), tokio_postgres::Error>> {
        let config = self.url().parse();
        Box::pin(async { ConfigConnectImpl { tls: NoTls }.connect(&config?).await })
    }
}

/// MySQL and newer versions of MariaDB offer TLS by themselves, which would hide the commits from the tap.
fn without_tls(url: &str) -> sqlx::Result<MySqlConnectOptions> {
    Ok(url.parse::<MySqlConnectOptions>()?.ssl_mode(MySqlSslMode::Disabled))
}

impl Database {
    pub(super) async fn add(pactum: &Pactum, way: Way, name: &str, url: &str) -> anyhow::Result<Self> {
        let address = Address(Arc::new(Mutex::new(url.to_owned())));
        Ok(if url.starts_with("mysql:") {
            let pool = MySqlPool::connect_with(without_tls(url)?).await?;
            Self::Mysql(pactum.mysql(name, pool.clone()).await?, pool)
        } else if way == Way::TokioPostgres {
            let manager = Manager::from_connect(
                Config::new(),
                address.clone(),
                deadpool_postgres::ManagerConfig::default(),
            );
            let pool = deadpool_postgres::Pool::builder(manager).max_size(CONNECTIONS).build()?;
            Self::TokioPostgres(pactum.postgres_with(name, pool, url).await?, address)
        } else if way.owns_sessions() {
            Self::Postgres(pactum.connect_postgres(name, url).await?)
        } else if way == Way::SeaOrm {
            Self::SeaOrm(pactum.sea_orm(name, sea_orm::Database::connect(url).await?).await?)
        } else if way == Way::Diesel {
            let (mut config, next) = (ManagerConfig::default(), address.clone());
            config.custom_setup = Box::new(move |_| {
                let url = next.url().clone();
                Box::pin(async move { AsyncPgConnection::establish(&url).await })
            });
            let manager = AsyncDieselConnectionManager::new_with_config(url, config);
            let pool = DieselPool::builder(manager).max_size(CONNECTIONS).build()?;
            Self::Diesel(pactum.postgres_with(name, pool, url).await?, address)
        } else {
            Self::Postgres(pactum.postgres(name, PgPool::connect(url).await?).await?)
        })
    }

    pub(super) async fn begin(&self, tx: &Context, options: BeginOptions) -> anyhow::Result<Branch> {
        Ok(match self {
            Self::Postgres(resource) => Branch::Postgres(Box::new(resource.begin_with(tx, options).await?)),
            Self::TokioPostgres(resource, _) => {
                Branch::TokioPostgres(Box::new(resource.begin_with(tx, options).await?))
            }
            Self::SeaOrm(resource) => Branch::SeaOrm(Box::new(resource.begin_with(tx, options).await?)),
            Self::Diesel(resource, _) => Branch::Diesel(Box::new(resource.begin_with(tx, options).await?)),
            Self::Mysql(resource, _) => Branch::Mysql(Box::new(resource.begin_with(tx, options).await?)),
            Self::Remote(_) => bail!("a remote system has no connection"),
        })
    }

    pub(super) async fn at_commit(&self, tx: &Context, statement: Statement) -> anyhow::Result<()> {
        match self {
            Self::Postgres(resource) => resource.at_commit(tx, statement).await?,
            Self::TokioPostgres(resource, _) => resource.at_commit(tx, statement).await?,
            Self::SeaOrm(resource) => resource.at_commit(tx, statement).await?,
            Self::Diesel(resource, _) => resource.at_commit(tx, statement).await?,
            Self::Mysql(..) | Self::Remote(_) => bail!("it is not PostgreSQL"),
        }
        Ok(())
    }

    /// Runs a transaction whose key is in this database.
    pub(super) async fn idempotent<W: Future<Output = anyhow::Result<()>>>(
        &self,
        begin: Begin,
        key: &Key,
        work: impl FnOnce(Context) -> W + Clone,
    ) -> anyhow::Result<()> {
        match self {
            Self::Postgres(resource) => Box::pin(begin.idempotent(resource, key, work)).await,
            Self::TokioPostgres(resource, _) => Box::pin(begin.idempotent(resource, key, work)).await,
            Self::SeaOrm(resource) => Box::pin(begin.idempotent(resource, key, work)).await,
            Self::Diesel(resource, _) => Box::pin(begin.idempotent(resource, key, work)).await,
            Self::Mysql(..) | Self::Remote(_) => bail!("it is not PostgreSQL"),
        }
    }

    /// `None` unless it is PostgreSQL.
    pub(super) fn own_pool(&self) -> Option<&PgPool> {
        match self {
            Self::Postgres(resource) => Some(resource.own_pool()),
            Self::TokioPostgres(resource, _) => Some(resource.own_pool()),
            Self::SeaOrm(resource) => Some(resource.own_pool()),
            Self::Diesel(resource, _) => Some(resource.own_pool()),
            Self::Remote(remote) => Some(&remote.address),
            Self::Mysql(..) => None,
        }
    }

    pub(super) fn connect_to(&self, url: &str) -> sqlx::Result<()> {
        match self {
            Self::Mysql(_, pool) => pool.set_connect_options(without_tls(url)?),
            Self::TokioPostgres(_, address) | Self::Diesel(_, address) => url.clone_into(&mut address.url()),
            Self::Postgres(_) | Self::SeaOrm(_) | Self::Remote(_) => {}
        }
        if let Some(pool) = self.own_pool() {
            pool.set_connect_options(url.parse()?);
        }
        Ok(())
    }
}
