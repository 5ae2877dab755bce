//! The databases of the driver in Rust, each with the pool of its way.

use std::sync::{Arc, Mutex, PoisonError};

use deadpool_postgres::{ConfigConnectImpl, Connect, Manager};
use diesel_async::pooled_connection::{AsyncDieselConnectionManager, ManagerConfig};
use diesel_async::{AsyncConnection as _, AsyncPgConnection};
use futures::future::BoxFuture;
use pactum::resource::MysqlResource;
use pactum::{Context, Pactum, PostgresResource};
use sea_orm::DatabaseConnection;
use sqlx::{MySqlPool, PgPool};
use tokio::task::JoinHandle;
use tokio_postgres::{Client, Config, NoTls};

use super::remote::Remote;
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

/// Where the next connection of a pool leads.
#[derive(Clone)]
pub(super) struct Address(Arc<Mutex<String>>);

impl Address {
    fn url(&self) -> std::sync::MutexGuard<'_, String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Connect for Address {
    fn connect(&self, _: &Config) -> BoxFuture<'_, Result<(Client, JoinHandle<()>), tokio_postgres::Error>> {
        let config = self.url().parse();
        Box::pin(async { ConfigConnectImpl { tls: NoTls }.connect(&config?).await })
    }
}

impl Database {
    pub(super) async fn add(pactum: &Pactum, way: Way, name: &str, url: &str) -> anyhow::Result<Self> {
        let address = Address(Arc::new(Mutex::new(url.to_owned())));
        Ok(if url.starts_with("mysql:") {
            let pool = MySqlPool::connect(url).await?;
            Self::Mysql(pactum.mysql(name, pool.clone()).await?, pool)
        } else if way == Way::TokioPostgres {
            let manager = Manager::from_connect(
                Config::new(),
                address.clone(),
                deadpool_postgres::ManagerConfig::default(),
            );
            let pool = deadpool_postgres::Pool::builder(manager).max_size(CONNECTIONS).build()?;
            Self::TokioPostgres(pactum.postgres_with(name, pool, url).await?, address)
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

    /// A branch that stays open until it is dropped.
    pub(super) async fn open(&self, tx: &Context) -> anyhow::Result<Box<dyn Send>> {
        Ok(match self {
            Self::Postgres(resource) => Box::new(resource.begin(tx).await?),
            Self::Mysql(resource, _) => Box::new(resource.begin(tx).await?),
            Self::TokioPostgres(resource, _) => Box::new(resource.begin(tx).await?),
            Self::SeaOrm(resource) => Box::new(resource.begin(tx).await?),
            Self::Diesel(resource, _) => Box::new(resource.begin(tx).await?),
            Self::Remote(_) => Box::new(()),
        })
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
            Self::Mysql(_, pool) => pool.set_connect_options(url.parse()?),
            Self::TokioPostgres(_, address) | Self::Diesel(_, address) => url.clone_into(&mut address.url()),
            Self::Postgres(_) | Self::SeaOrm(_) | Self::Remote(_) => {}
        }
        if let Some(pool) = self.own_pool() {
            pool.set_connect_options(url.parse()?);
        }
        Ok(())
    }
}
