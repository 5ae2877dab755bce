//! Wraps a resource and its branch in enums with one variant for each database driver, so that the same test program
//! can run on any driver. Each statement borrows the connection from the branch again, as a user's program does, except with
//! [`Borrowed`].

use anyhow::{Context as _, bail};
use diesel_async::pooled_connection::AsyncDieselConnectionManager;
use diesel_async::{AsyncPgConnection, SimpleAsyncConnection as _};
use pactum::resource::BeginOptions;
use pactum::{Context, MysqlBranch, MysqlResource, Pactum, PostgresBranch, PostgresResource, Statement};
use sea_orm::{ConnectionTrait as _, DatabaseConnection, DbBackend};
use sqlx::{AssertSqlSafe, MySqlPool, PgPool, Row as _};

use crate::borrowed::Borrowed;

type DieselPool = diesel_async::pooled_connection::deadpool::Pool<AsyncPgConnection>;

/// The size of the pools for tokio-postgres and Diesel. It equals the default of sqlx, so all drivers have equal pools.
const CONNECTIONS: usize = 10;

pub(crate) enum Database {
    Handle(PostgresResource),
    Sqlx(PostgresResource),
    Borrowed(PostgresResource),
    TokioPostgres(PostgresResource<deadpool_postgres::Pool>),
    SeaOrm(PostgresResource<DatabaseConnection>),
    Diesel(PostgresResource<DieselPool>),
    Mysql(MysqlResource),
}

pub(crate) enum Branch {
    Handle(pactum::PostgresHandle),
    Sqlx(Box<PostgresBranch>),
    Borrowed(Borrowed),
    TokioPostgres(Box<PostgresBranch<deadpool_postgres::Pool>>),
    SeaOrm(Box<PostgresBranch<DatabaseConnection>>),
    Diesel(Box<PostgresBranch<DieselPool>>),
    Mysql(Box<MysqlBranch>),
}

impl Database {
    pub(crate) async fn add(pactum: &Pactum, name: &str, driver: &str, url: &str) -> anyhow::Result<Self> {
        Ok(match driver {
            "handle" => Self::Handle(pactum.connect_postgres(name, url).await?),
            "owned" => Self::Sqlx(pactum.connect_postgres(name, url).await?),
            "sqlx" => Self::Sqlx(pactum.postgres(name, PgPool::connect(url).await?).await?),
            "borrowed" => Self::Borrowed(pactum.postgres(name, PgPool::connect(url).await?).await?),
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

    pub(crate) async fn begin(&self, tx: &Context, options: BeginOptions) -> anyhow::Result<Branch> {
        Ok(match self {
            Self::Handle(resource) => Branch::Handle(resource.on_with(tx, options)),
            Self::Sqlx(resource) => Branch::Sqlx(resource.begin_with(tx, options).await?.into()),
            Self::Borrowed(resource) => {
                Branch::Borrowed(Borrowed::new(resource.begin_with(tx, options).await?))
            }
            Self::TokioPostgres(resource) => {
                Branch::TokioPostgres(resource.begin_with(tx, options).await?.into())
            }
            Self::SeaOrm(resource) => Branch::SeaOrm(resource.begin_with(tx, options).await?.into()),
            Self::Diesel(resource) => Branch::Diesel(resource.begin_with(tx, options).await?.into()),
            Self::Mysql(resource) => Branch::Mysql(resource.begin_with(tx, options).await?.into()),
        })
    }

    pub(crate) async fn at_commit(&self, tx: &Context, sql: String) -> anyhow::Result<()> {
        let statement = Statement::new(AssertSqlSafe(sql));
        match self {
            Self::Handle(resource) | Self::Sqlx(resource) | Self::Borrowed(resource) => {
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

impl Branch {
    pub(crate) async fn read(&mut self, sql: &str) -> anyhow::Result<i64> {
        let text = AssertSqlSafe(sql.to_owned());
        Ok(match self {
            Self::Handle(handle) => sqlx::query_scalar(text).fetch_one(&*handle).await?,
            Self::Sqlx(branch) => sqlx::query_scalar(text).fetch_one(&mut ***branch).await?,
            Self::Borrowed(branch) => branch.run(text).await?.first().context("no row")?.try_get(0)?,
            Self::TokioPostgres(branch) => branch.query_one(sql, &[]).await?.try_get(0)?,
            Self::SeaOrm(branch) => {
                let statement = sea_orm::Statement::from_string(DbBackend::Postgres, sql);
                branch.query_one_raw(statement).await?.context("no row")?.try_get_by_index(0)?
            }
            Self::Diesel(branch) => {
                let query = diesel::dsl::sql::<diesel::sql_types::BigInt>(sql);
                diesel_async::RunQueryDsl::get_result::<i64>(query, &mut ***branch).await?
            }
            Self::Mysql(branch) => sqlx::query_scalar(text).fetch_one(&mut ***branch).await?,
        })
    }

    pub(crate) async fn execute(&mut self, sql: &str) -> anyhow::Result<()> {
        let text = AssertSqlSafe(sql.to_owned());
        match self {
            Self::Handle(handle) => sqlx::query(text).execute(&*handle).await.map(drop)?,
            Self::Sqlx(branch) => sqlx::query(text).execute(&mut ***branch).await.map(drop)?,
            Self::Borrowed(branch) => branch.run(text).await.map(drop)?,
            Self::TokioPostgres(branch) => branch.batch_execute(sql).await?,
            Self::SeaOrm(branch) => branch.execute_unprepared(sql).await.map(drop)?,
            Self::Diesel(branch) => branch.batch_execute(sql).await?,
            Self::Mysql(branch) => sqlx::query(text).execute(&mut ***branch).await.map(drop)?,
        }
        Ok(())
    }
}
