//! The adapter for sqlx.

use std::any::Any;

use futures::{FutureExt as _, TryStreamExt as _};
use sqlx::pool::PoolConnection;
use sqlx::postgres::{PgRow, PgTransactionManager};
use sqlx::{
    AssertSqlSafe, Connection as _, Either, PgConnection, PgPool, Postgres, Row as _, SqlSafeStr as _,
};
use sqlx_core::transaction::TransactionManager as _;

use super::error::SqlError;
use super::message::{Answer, Message, Row};
use super::traits::{Driver, OF_DRIVER, Pooled, Session, SqlFuture};
use crate::postgres::owned::OwnedSession;
use crate::postgres::sessions::notices;
use crate::sql::pool::{Closable, PoolSource, PoolStatus, again_if_moved};

impl Driver for PgPool {
    type Pooled = PoolConnection<Postgres>;
    #[cfg(feature = "executor")]
    type Lending = super::Seen;
    #[cfg(not(feature = "executor"))]
    type Lending = super::Raw;

    fn take(&self) -> SqlFuture<'_, Self::Pooled> {
        Box::pin(async { Ok(again_if_moved(self, || self.acquire()).await?) })
    }

    fn pool_status(&self) -> PoolStatus {
        self.status()
    }

    fn close_idle(&self) {
        self.drop_idle();
    }

    fn connection(pooled: &mut dyn Pooled) -> &mut PgConnection {
        let pooled = pooled as &mut dyn Any;
        if pooled.is::<OwnedSession>() {
            pooled.downcast_mut::<OwnedSession>().expect(OF_DRIVER)
        } else {
            pooled.downcast_mut::<Self::Pooled>().expect(OF_DRIVER)
        }
    }

    fn shared_connection(pooled: &dyn Pooled) -> &PgConnection {
        let pooled = pooled as &dyn Any;
        match pooled.downcast_ref::<OwnedSession>() {
            Some(owned) => owned,
            None => pooled.downcast_ref::<Self::Pooled>().expect(OF_DRIVER),
        }
    }
}

impl Pooled for PoolConnection<Postgres> {
    fn close(self: Box<Self>) {
        Closable::close(*self);
    }

    fn begin<'a>(&'a mut self, commands: &'a str) -> SqlFuture<'a, ()> {
        let commands = AssertSqlSafe(commands).into_sql_str();
        Box::pin(async { Ok(PgTransactionManager::begin(self, Some(commands)).await?) })
    }

    fn roll_back(&mut self) -> SqlFuture<'_, ()> {
        Box::pin(async {
            if !is_outermost(self) {
                return Err(SqlError::lost(LEAKED));
            }
            Ok(PgTransactionManager::rollback(self).await?)
        })
    }

    fn sends_at_once(&self) -> bool {
        true
    }

    fn queue_roll_back(&mut self) -> bool {
        let can = is_outermost(self);
        if can {
            PgTransactionManager::start_rollback(self);
        }
        can
    }

    fn is_interrupted(&mut self) -> bool {
        is_interrupted(self)
    }
}

/// An owned session as a pooled connection. sqlx believes that such a session is always inside a transaction, so a
/// transaction that the service begins on it is always a savepoint.
impl Pooled for OwnedSession {
    fn close(self: Box<Self>) {
        self.discard();
    }

    fn roll_back(&mut self) -> SqlFuture<'_, ()> {
        if is_outermost(self) {
            self.execute("ROLLBACK")
        } else {
            Box::pin(async { Err(SqlError::lost(LEAKED)) })
        }
    }

    fn sends_at_once(&self) -> bool {
        true
    }

    fn is_interrupted(&mut self) -> bool {
        is_interrupted(self)
    }
}

const LEAKED: &str = "a nested transaction was leaked";

/// Whether exactly one transaction is open, by sqlx's count of nested begins. Only then does sqlx's rollback end the
/// whole transaction, and not just a savepoint.
pub(in crate::postgres) fn is_outermost(connection: &PgConnection) -> bool {
    PgTransactionManager::get_transaction_depth(connection) == 1
}

/// Whether the service has stopped waiting for a statement: its answer is still outstanding, or is an error that was
/// never read.
fn is_interrupted(connection: &mut PgConnection) -> bool {
    // Unsent data can only be the rollback of a nested transaction. That also undoes the interrupted statement, so the
    // statement does not count.
    !connection.should_flush() && !matches!(connection.flush().now_or_never(), Some(Ok(())))
}

/// Implements [`Session`] for types that deref to a connection.
macro_rules! session_by_deref {
    ($($holder:ty),*) => {$(
        impl Session for $holder {
            fn execute<'a>(&'a mut self, commands: &'a str) -> SqlFuture<'a, ()> {
                (**self).execute(commands)
            }

            fn count<'a>(&'a mut self, command: &'a str) -> SqlFuture<'a, u64> {
                (**self).count(command)
            }

            fn query<'a>(&'a mut self, query: &'a str, values: &'a [Option<&'a str>]) -> SqlFuture<'a, Vec<Row>> {
                (**self).query(query, values)
            }

            fn run<'a>(&'a mut self, message: Message<'a>) -> SqlFuture<'a, Answer> {
                (**self).run(message)
            }
        }
    )*};
}

session_by_deref!(PoolConnection<Postgres>, OwnedSession);

/// Only Pactum's own code calls these methods, and its SQL is built safely (see `sql/text.rs`).
impl Session for PgConnection {
    fn execute<'a>(&'a mut self, commands: &'a str) -> SqlFuture<'a, ()> {
        Box::pin(async move { answer(self, commands).await.map(drop) })
    }

    fn count<'a>(&'a mut self, command: &'a str) -> SqlFuture<'a, u64> {
        let command = sqlx::query(AssertSqlSafe(command)).persistent(false);
        Box::pin(async { Ok(command.execute(self).await?.rows_affected()) })
    }

    fn query<'a>(&'a mut self, query: &'a str, values: &'a [Option<&'a str>]) -> SqlFuture<'a, Vec<Row>> {
        let query = values.iter().fold(sqlx::query(AssertSqlSafe(query)), sqlx::query::Query::bind);
        Box::pin(async { Ok(query.fetch_all(self).await?.iter().map(row).collect()) })
    }

    fn run<'a>(&'a mut self, message: Message<'a>) -> SqlFuture<'a, Answer> {
        Box::pin(with_warning(message, answer(self, message.text())))
    }
}

async fn answer(connection: &mut PgConnection, commands: &str) -> Result<Answer, SqlError> {
    let mut answer = Answer::default();
    let mut stream = sqlx::raw_sql(AssertSqlSafe(commands)).fetch_many(connection);
    while let Some(part) = stream.try_next().await? {
        match part {
            Either::Left(done) => answer.add_count(done.rows_affected()),
            Either::Right(found) => answer.add_row(row(&found)),
        }
    }
    Ok(answer)
}

/// Adds the server's warning to an answer that comes over a connection of sqlx.
pub(super) async fn with_warning(
    message: Message<'_>,
    answer: impl Future<Output = Result<Answer, SqlError>>,
) -> Result<Answer, SqlError> {
    if !message.needs_warnings() || !notices::may_listen() {
        return answer.await;
    }
    let (answer, warning) = notices::with_warning(answer).await;
    let mut answer = answer?;
    answer.set_warning(warning);
    Ok(answer)
}

pub(super) fn row(row: &PgRow) -> Row {
    (0..row.len()).map(|index| row.try_get_unchecked(index).ok().flatten()).collect()
}
