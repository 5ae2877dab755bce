//! Helpers with which a test runs SQL without parameters in one call. If a statement fails unexpectedly, the helper
//! panics and shows the statement's text.

use futures::future::BoxFuture;
use pactum_postgres_server::PostgresServer;
use sqlx::{AssertSqlSafe, Database, Executor, FromRow, IntoArguments};

type Row<'c, E> = <<E as Executor<'c>>::Database as Database>::Row;

/// Adds short query methods to every pool, connection and transaction of sqlx, for any kind of database.
///
/// The methods return boxed futures, because the compiler cannot prove that an unboxed generic future that holds an
/// executor is `Send`, which spawning a task requires.
pub trait Sql<'c>: Executor<'c> + 'c {
    /// Runs one or more statements that must succeed.
    fn run(self, sql: &str) -> BoxFuture<'c, ()> {
        let (running, sql) = (self.try_run(sql), sql.to_owned());
        Box::pin(async move { running.await.unwrap_or_else(|error| panic!("{sql}: {error}")) })
    }

    /// Runs one or more statements that may fail.
    fn try_run(self, sql: &str) -> BoxFuture<'c, sqlx::Result<()>> {
        let statements = sqlx::raw_sql(AssertSqlSafe(sql.to_owned()));
        Box::pin(async move { self.execute(statements).await.map(drop) })
    }

    /// Returns the first column of all rows of a query.
    fn column<T: Send + Unpin + 'c>(self, sql: &str) -> BoxFuture<'c, Vec<T>>
    where
        (T,): for<'r> FromRow<'r, Row<'c, Self>>,
        <Self::Database as Database>::Arguments: IntoArguments<Self::Database>,
    {
        let sql = sql.to_owned();
        Box::pin(async move {
            let values = sqlx::query_scalar(AssertSqlSafe(sql.clone())).fetch_all(self).await;
            values.unwrap_or_else(|error| panic!("{sql}: {error}"))
        })
    }

    /// Returns the first value of a query, which must have a row.
    fn value<T: Send + Unpin + 'c>(self, sql: &str) -> BoxFuture<'c, T>
    where
        (T,): for<'r> FromRow<'r, Row<'c, Self>>,
        <Self::Database as Database>::Arguments: IntoArguments<Self::Database>,
    {
        let (values, sql) = (self.column(sql), sql.to_owned());
        Box::pin(async move { values.await.into_iter().next().unwrap_or_else(|| panic!("{sql}: no row")) })
    }
}

impl<'c, E: Executor<'c> + 'c> Sql<'c> for E {}

/// SQL helpers for synchronous tests, which have no async runtime. Each call starts `psql` as the superuser.
pub trait Psql {
    /// Runs statements that must succeed, and returns their rows as text.
    fn sql(&self, database: &str, sql: &str) -> String;

    /// Runs `SELECT count(*) FROM {rows}`. So `rows` is a table's name, optionally followed by a WHERE clause.
    #[track_caller]
    fn count(&self, database: &str, rows: &str) -> i64 {
        self.sql(database, &format!("SELECT count(*) FROM {rows}")).parse().expect("a count is a number")
    }
}

impl Psql for PostgresServer {
    #[track_caller]
    fn sql(&self, database: &str, sql: &str) -> String {
        match self.psql(database, sql) {
            Ok(rows) => rows,
            Err(error) => panic!("{sql}: {error}"),
        }
    }
}
