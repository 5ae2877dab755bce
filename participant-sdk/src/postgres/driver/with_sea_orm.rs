//! The adapter for SeaORM.
//!
//! A `DatabaseTransaction` is the only thing in SeaORM that keeps one connection. It begins when it is made, rolls back
//! when it is dropped, and hides its connection. So its own transaction is ended at once, and an empty one is begun
//! before it is dropped.

pub(super) mod statements;

use std::error::Error;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use futures::future::BoxFuture;
use sea_orm::{
    ConnectionTrait as _, DatabaseConnection, DatabaseTransaction, DbBackend, DbErr, RuntimeErr, Statement,
    TransactionError, TransactionTrait as _,
};

use super::error::SqlError;
use super::message::{Answer, Message, Row};
use super::traits::{Driver, Pooled, Session, SqlFuture};
use super::with_sqlx::{row, with_warning};
use crate::sql::pool::PoolStatus;

/// How long a session is left alone, so that the server ends it.
const IDLE: Duration = Duration::from_millis(20);

/// Its methods panic unless it is connected to PostgreSQL. [`Pactum::sea_orm`](crate::client::Pactum::sea_orm) checks that.
impl Driver for DatabaseConnection {
    type Pooled = Taken;
    type Lending = super::Seen;

    fn take(&self) -> SqlFuture<'_, Taken> {
        Box::pin(async {
            let transaction = self.begin().await?;
            transaction.execute_unprepared("COMMIT").await?;
            Ok(Taken { transaction: Some(transaction), rolls_back: false })
        })
    }

    fn pool_status(&self) -> PoolStatus {
        self.get_postgres_connection_pool().pool_status()
    }

    fn close_idle(&self) {
        self.get_postgres_connection_pool().close_idle();
    }
}

/// A connection of the pool.
#[derive(Debug)]
pub struct Taken {
    transaction: Option<DatabaseTransaction>,
    /// Whether the server has a transaction for the drop to roll back.
    rolls_back: bool,
}

const HELD: &str = "it is taken only at the end";

impl Taken {
    fn end_with(&mut self, end: fn(DatabaseTransaction) -> BoxFuture<'static, ()>) {
        let Some(transaction) = self.transaction.take() else { return };
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn(end(transaction))),
            // sqlx would panic. The branch's time limits end its transaction.
            Err(_) => std::mem::forget(transaction),
        }
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        if !self.rolls_back {
            self.end_with(|transaction| Box::pin(give_back(transaction)));
        }
    }
}

/// Without a transaction, the rollback of the drop would cause a warning. And if sqlx has lost count of its nested
/// transactions, the drop sends nothing. The nested one is then the outermost, and rolls back instead.
async fn give_back(transaction: DatabaseTransaction) {
    if transaction.execute_unprepared("BEGIN").await.is_err() || transaction.begin().await.is_err() {
        close(transaction).await;
    }
}

/// Makes the server end the session. The pool drops a connection that does not answer when it comes back.
async fn close(transaction: DatabaseTransaction) {
    // A proxy may replace the session without telling.
    for _ in 0..100 {
        let sent = transaction.execute_unprepared("ROLLBACK; SET idle_session_timeout = 1").await;
        // A refusal may be that of an earlier statement.
        if sent.is_err_and(|error| SqlError::from(error).sqlstate().is_none()) {
            return;
        }
        tokio::time::sleep(IDLE).await;
    }
}

impl Deref for Taken {
    type Target = DatabaseTransaction;

    fn deref(&self) -> &DatabaseTransaction {
        self.transaction.as_ref().expect(HELD)
    }
}

impl DerefMut for Taken {
    fn deref_mut(&mut self) -> &mut DatabaseTransaction {
        self.transaction.as_mut().expect(HELD)
    }
}

impl Pooled for Taken {
    fn close(mut self: Box<Self>) {
        self.end_with(|transaction| Box::pin(close(transaction)));
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn sends_at_once(&self) -> bool {
        true
    }

    fn execute_shared<'a>(&'a self, commands: &'a str) -> Option<SqlFuture<'a, ()>> {
        Some(Box::pin(async { Ok(self.execute_unprepared(commands).await.map(drop)?) }))
    }

    fn queue_roll_back(&mut self) -> bool {
        self.rolls_back = true;
        true
    }
}

impl Session for Taken {
    fn execute<'a>(&'a mut self, commands: &'a str) -> SqlFuture<'a, ()> {
        Box::pin(async { Ok(self.execute_unprepared(commands).await.map(drop)?) })
    }

    fn count<'a>(&'a mut self, command: &'a str) -> SqlFuture<'a, u64> {
        let command = Statement::from_string(DbBackend::Postgres, command);
        Box::pin(async { Ok(self.execute_raw(command).await?.rows_affected()) })
    }

    fn query<'a>(&'a mut self, query: &'a str, values: &'a [Option<&'a str>]) -> SqlFuture<'a, Vec<Row>> {
        let values = values.iter().map(|value| value.map(str::to_owned).into());
        let query = Statement::from_sql_and_values(DbBackend::Postgres, query, values);
        Box::pin(async {
            let rows = self.query_all_raw(query).await?;
            Ok(rows.iter().filter_map(|found| found.try_as_pg_row().map(row)).collect())
        })
    }

    fn run<'a>(&'a mut self, message: Message<'a>) -> SqlFuture<'a, Answer> {
        Box::pin(with_warning(message, message.run_in_steps(self)))
    }
}

pub(super) fn recognise(error: &(dyn Error + 'static)) -> Option<SqlError> {
    // The error of a nested transaction has no source.
    match error.downcast_ref::<TransactionError<DbErr>>() {
        Some(TransactionError::Connection(error) | TransactionError::Transaction(error)) => {
            recognise(error.source()?)
        }
        None => refusal(error.downcast_ref()?),
    }
}

fn refusal(error: &RuntimeErr) -> Option<SqlError> {
    let RuntimeErr::SqlxError(error) = error else { return None };
    error.as_database_error().map(SqlError::like)
}

impl From<DbErr> for SqlError {
    fn from(error: DbErr) -> Self {
        error.source().and_then(recognise).unwrap_or_else(|| Self::lost(error))
    }
}
