//! Wraps a resource in an enum with one variant for each database driver, so that the same test program can run on any driver.

use anyhow::bail;
use diesel_async::AsyncPgConnection;
use diesel_async::pooled_connection::AsyncDieselConnectionManager;
use pactum::resource::BeginOptions;
use pactum::{Context, MysqlResource, Pactum, PostgresResource, Statement};
use sea_orm::DatabaseConnection;
use sqlx::{AssertSqlSafe, MySqlPool, PgPool};

use crate::branch::{self, Access, Branch};

pub(crate) type DieselPool = diesel_async::pooled_connection::deadpool::Pool<AsyncPgConnection>;

/// The size of the pools for tokio-postgres and Diesel. It equals the default of sqlx, so all drivers have equal pools.
const CONNECTIONS: usize = 10;

pub(crate) enum Database {
    Handle(PostgresResource),
    Sqlx(PostgresResource),
    TokioPostgres(PostgresResource<deadpool_postgres::Pool>),
    SeaOrm(PostgresResource<DatabaseConnection>),
    Diesel(PostgresResource<DieselPool>),
    Mysql(MysqlResource),
}

impl Database {
    pub(crate) async fn add(pactum: &Pactum, name: &str, driver: &str, url: &str) -> anyhow::Result<Self> {
        Ok(match driver {
            "handle" => Self::Handle(pactum.connect_postgres(name, url).await?),
            "owned" => Self::Sqlx(pactum.connect_postgres(name, url).await?),
            "sqlx" => Self::Sqlx(pactum.postgres(name, PgPool::connect(url).await?).await?),
            "tokio-postgres" => {
                let manager = deadpool_postgres::Manager::new(url.parse()?, tokio_postgres::NoTls);
                let pool = deadpool_postgres::Pool::builder(manager).max_size(CONNECTIONS).build()?;
                Self::TokioPostgres(pactum.postgres_with(name, pool, url).await?)
            }
            "sea-orm" => Self::SeaOrm(pactum.sea_orm(name, PgPool::connect(url).await?.into()).await?),
            "diesel" => {
                let manager = AsyncDieselConnectionManager::new(url);
                let pool = DieselPool::builder(manager).max_size(CONNECTIONS).build()?;
                Self::Diesel(pactum.postgres_with(name, pool, url).await?)
            }
            "mysql" => Self::Mysql(pactum.mysql(name, MySqlPool::connect(url).await?).await?),
            _ => bail!("there is no driver {driver}"),
        })
    }

    pub(crate) async fn begin(
        &self,
        tx: &Context,
        options: BeginOptions,
        access: Access,
    ) -> anyhow::Result<Branch> {
        macro_rules! serve {
            ($helper:ident, $branch:expr) => {{
                let branch = $branch;
                Branch::new(|queue| branch::$helper(branch, access, queue))
            }};
        }
        Ok(match self {
            Self::Handle(resource) => serve!(with_handle, resource.on_with(tx, options)),
            Self::Sqlx(resource) => serve!(with_postgres, resource.begin_with(tx, options).await?),
            Self::TokioPostgres(resource) => {
                serve!(with_tokio_postgres, resource.begin_with(tx, options).await?)
            }
            Self::SeaOrm(resource) => serve!(with_sea_orm, resource.begin_with(tx, options).await?),
            Self::Diesel(resource) => serve!(with_diesel, resource.begin_with(tx, options).await?),
            Self::Mysql(resource) => serve!(with_mysql, resource.begin_with(tx, options).await?),
        })
    }

    pub(crate) async fn at_commit(&self, tx: &Context, sql: String) -> anyhow::Result<()> {
        let statement = Statement::new(AssertSqlSafe(sql));
        match self {
            Self::Handle(resource) | Self::Sqlx(resource) => {
                resource.at_commit(tx, statement).await?;
            }
            Self::TokioPostgres(resource) => resource.at_commit(tx, statement).await?,
            Self::SeaOrm(resource) => resource.at_commit(tx, statement).await?,
            Self::Diesel(resource) => resource.at_commit(tx, statement).await?,
            Self::Mysql(_) => bail!("MySQL has no at_commit"),
        }
        Ok(())
    }
}
