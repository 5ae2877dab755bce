//! Runs statements so that nothing stays in the session. Behind a pooler in transaction mode it serves other applications too.

use pactum_timers::relay::DATABASE_ANSWER;
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use sqlx::{Connection as _, PgConnection, Postgres};
use tokio::time::timeout;

pub(crate) type Statement<'a> = Query<'a, Postgres, PgArguments>;

/// Runs statements without a name in one transaction, and returns the rows of the last. `begin` may have settings, but only with
/// `SET LOCAL`. Close the connection if this fails or is dropped.
pub(crate) async fn run(
    connection: &mut PgConnection,
    begin: &'static str,
    statements: Vec<Statement<'_>>,
) -> sqlx::Result<Vec<PgRow>> {
    let running = async {
        let mut transaction = connection.begin_with(begin).await?;
        let mut rows = Vec::new();
        for statement in statements {
            rows = statement.persistent(false).fetch_all(&mut *transaction).await?;
        }
        transaction.commit().await.map(|()| rows)
    };
    in_time(Box::pin(running)).await
}

pub(crate) async fn in_time<T>(statement: impl Future<Output = sqlx::Result<T>>) -> sqlx::Result<T> {
    let silence = || std::io::Error::new(std::io::ErrorKind::TimedOut, "the database did not answer in time");
    timeout(DATABASE_ANSWER.get(), statement).await.unwrap_or_else(|_| Err(silence().into()))
}
