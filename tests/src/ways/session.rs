//! Runs the statements of a program on a connection of each library, as its users would.

use anyhow::{Context as _, ensure};
use diesel::sql_types::{BigInt, Binary, Double, Nullable, Text};
use diesel_async::pooled_connection::deadpool::Pool;
use diesel_async::{AsyncPgConnection, SimpleAsyncConnection as _};
use pactum::{MysqlBranch, PostgresBranch};
use sea_orm::{ConnectionTrait as _, DatabaseConnection, DbBackend};
use sqlx::{AssertSqlSafe, MySqlConnection, PgConnection};
use tokio_postgres::types::{ToSql, Type};

use super::program::{End, Guard, Part, Sql};
use super::value::Value;

/// A connection with an open transaction.
pub(super) enum Session<'a> {
    Postgres(&'a mut PgConnection),
    Handle(&'a pactum::PostgresHandle),
    Mysql(&'a mut MySqlConnection),
    PostgresBranch(&'a mut PostgresBranch),
    MysqlBranch(&'a mut MysqlBranch),
    TokioPostgres(&'a PostgresBranch<deadpool_postgres::Pool>),
    SeaOrm(&'a PostgresBranch<DatabaseConnection>),
    Diesel(&'a mut PostgresBranch<Pool<AsyncPgConnection>>),
}

impl Session<'_> {
    pub(super) async fn perform(&mut self, sql: &Sql) -> anyhow::Result<()> {
        match sql.guard {
            Guard::None | Guard::Conflict => {
                let rows = self.execute(sql).await?;
                ensure!(sql.rows.is_none_or(|expected| expected == rows), "{rows} rows: {}", sql.text);
            }
            Guard::Caught => drop(self.execute(sql).await),
            Guard::Savepoint => {
                self.send("SAVEPOINT own").await?;
                if self.execute(sql).await.is_err() {
                    self.send("ROLLBACK TO SAVEPOINT own").await?;
                }
                self.send("RELEASE SAVEPOINT own").await?;
            }
        }
        Ok(())
    }

    /// As a plain local transaction would, which meets no conflict.
    pub(super) async fn perform_part(&mut self, part: &Part) -> anyhow::Result<()> {
        self.send("SAVEPOINT part").await?;
        for sql in part.statements.iter().filter(|sql| sql.guard != Guard::Conflict) {
            self.perform(sql).await?;
        }
        ensure!(!part.lost_lease && part.end != End::Forget);
        if part.end == End::Leave {
            self.send("ROLLBACK TO SAVEPOINT part").await?;
        }
        Ok(())
    }

    async fn execute(&mut self, sql: &Sql) -> anyhow::Result<u64> {
        let values = sql.values.iter();
        Ok(match self {
            Self::Postgres(_)
            | Self::Handle(_)
            | Self::Mysql(_)
            | Self::PostgresBranch(_)
            | Self::MysqlBranch(_)
                if sql.values.is_empty() =>
            {
                self.send(&sql.text).await?
            }
            Self::TokioPostgres(client) => {
                let owned: Vec<_> = values.map(for_tokio_postgres).collect();
                let values: Vec<_> =
                    owned.iter().map(|(value, kind)| (&**value as _, kind.clone())).collect();
                client.execute_typed(&sql.numbered(Value::cast).0, &values).await?
            }
            Self::SeaOrm(transaction) => {
                let (text, values) = (sql.numbered(Value::cast).0, values.map(for_sea_orm));
                let statement = sea_orm::Statement::from_sql_and_values(DbBackend::Postgres, text, values);
                transaction.execute_raw(statement).await?.rows_affected()
            }
            Self::Diesel(connection) => {
                let query = diesel::sql_query(sql.numbered(Value::cast).0).into_boxed();
                let query = values.fold(query, |query, value| match value.clone() {
                    Value::Integer(number) => query.bind::<Nullable<BigInt>, _>(number),
                    Value::Float(bits) => query.bind::<Nullable<Double>, _>(bits.map(f64::from_bits)),
                    Value::Numeric(text) | Value::Text(text) | Value::Time(text) => {
                        query.bind::<Nullable<Text>, _>(text)
                    }
                    Value::Bytes(bytes) => query.bind::<Nullable<Binary>, _>(bytes),
                });
                diesel_async::RunQueryDsl::execute(query, &mut **connection).await? as u64
            }
            Self::Postgres(connection) => {
                let query = values.fold(
                    sqlx::query::<sqlx::Postgres>(sql.numbered(Value::cast)),
                    Value::bind::<sqlx::Postgres>,
                );
                query.execute(&mut **connection).await?.rows_affected()
            }
            Self::PostgresBranch(branch) => {
                let query = values.fold(
                    sqlx::query::<sqlx::Postgres>(sql.numbered(Value::cast)),
                    Value::bind::<sqlx::Postgres>,
                );
                query.execute(&mut ***branch).await?.rows_affected()
            }
            Self::Handle(handle) => {
                let query =
                    values.fold(sqlx::query(sql.numbered(Value::cast)), Value::bind::<sqlx::Postgres>);
                query.execute(*handle).await?.rows_affected()
            }
            Self::Mysql(connection) => {
                let query =
                    values.fold(sqlx::query(AssertSqlSafe(sql.text.clone())), Value::bind::<sqlx::MySql>);
                query.execute(&mut **connection).await?.rows_affected()
            }
            Self::MysqlBranch(branch) => {
                let query =
                    values.fold(sqlx::query(AssertSqlSafe(sql.text.clone())), Value::bind::<sqlx::MySql>);
                query.execute(&mut ***branch).await?.rows_affected()
            }
        })
    }

    /// Runs a query of one number.
    pub(super) async fn number(&mut self, sql: &str) -> anyhow::Result<i64> {
        let text = AssertSqlSafe(sql.to_owned());
        Ok(match self {
            Self::Postgres(connection) => sqlx::query_scalar(text).fetch_one(&mut **connection).await?,
            Self::PostgresBranch(branch) => sqlx::query_scalar(text).fetch_one(&mut ***branch).await?,
            Self::Handle(handle) => sqlx::query_scalar(text).fetch_one(*handle).await?,
            Self::Mysql(connection) => sqlx::query_scalar(text).fetch_one(&mut **connection).await?,
            Self::MysqlBranch(branch) => sqlx::query_scalar(text).fetch_one(&mut ***branch).await?,
            Self::TokioPostgres(client) => client.query_one(sql, &[]).await?.try_get(0)?,
            Self::SeaOrm(transaction) => {
                let statement = sea_orm::Statement::from_string(DbBackend::Postgres, sql);
                transaction.query_one_raw(statement).await?.context("no row")?.try_get_by_index(0)?
            }
            Self::Diesel(connection) => {
                let query = diesel::dsl::sql::<BigInt>(sql);
                diesel_async::RunQueryDsl::get_result::<i64>(query, &mut **connection).await?
            }
        })
    }

    /// Returns the number of changed rows, if the library shows it.
    pub(super) async fn send(&mut self, sql: &str) -> anyhow::Result<u64> {
        let raw = sqlx::raw_sql(AssertSqlSafe(sql.to_owned()));
        Ok(match self {
            Self::Postgres(connection) => raw.execute(&mut **connection).await?.rows_affected(),
            Self::PostgresBranch(branch) => raw.execute(&mut ***branch).await?.rows_affected(),
            Self::Handle(handle) => raw.execute(*handle).await?.rows_affected(),
            Self::Mysql(connection) => raw.execute(&mut **connection).await?.rows_affected(),
            Self::MysqlBranch(branch) => raw.execute(&mut ***branch).await?.rows_affected(),
            Self::TokioPostgres(client) => client.batch_execute(sql).await.map(|()| 0)?,
            Self::SeaOrm(transaction) => transaction.execute_unprepared(sql).await?.rows_affected(),
            Self::Diesel(connection) => connection.batch_execute(sql).await.map(|()| 0)?,
        })
    }
}

/// Runs a part on a handle. A part that is left is a savepoint that fails.
pub(super) async fn perform_on(handle: &pactum::PostgresHandle, part: &Part, end: End) -> anyhow::Result<()> {
    let work = async {
        for sql in &part.statements {
            Session::Handle(handle).perform(sql).await?;
        }
        anyhow::Ok(())
    };
    if end != End::Leave {
        return work.await;
    }
    let left = handle.savepoint(async { work.await.and(Err(std::fmt::Error.into())) });
    left.await.or_else(|error| error.downcast::<std::fmt::Error>().map(drop))
}

fn for_tokio_postgres(value: &Value) -> (Box<dyn ToSql + Send + Sync>, Type) {
    match value.clone() {
        Value::Integer(number) => (Box::new(number), Type::INT8),
        Value::Float(bits) => (Box::new(bits.map(f64::from_bits)), Type::FLOAT8),
        Value::Numeric(text) | Value::Text(text) | Value::Time(text) => (Box::new(text), Type::TEXT),
        Value::Bytes(bytes) => (Box::new(bytes), Type::BYTEA),
    }
}

fn for_sea_orm(value: &Value) -> sea_orm::Value {
    match value.clone() {
        Value::Integer(number) => number.into(),
        Value::Float(bits) => bits.map(f64::from_bits).into(),
        Value::Numeric(text) | Value::Text(text) | Value::Time(text) => text.into(),
        Value::Bytes(bytes) => bytes.into(),
    }
}
