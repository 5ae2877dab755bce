//! The adapter for diesel-async, with its pool from deadpool.
//!
//! Diesel shows neither warnings nor the rows of the simple protocol, so messages are run in steps.

mod statements;

use std::fmt;
use std::ops::{Deref, DerefMut};

use diesel::deserialize::{self, QueryableByName};
use diesel::pg::Pg;
use diesel::result::Error;
use diesel::row::{Field as _, NamedRow};
use diesel::sql_query;
use diesel::sql_types::{Nullable, Text};
use diesel_async::pooled_connection::deadpool::{Object, Pool};
use diesel_async::{
    AnsiTransactionManager, AsyncConnection as _, AsyncPgConnection, RunQueryDsl as _,
    SimpleAsyncConnection as _, TransactionManager as _,
};

use super::error::SqlError;
use super::message::Row;
use super::traits::{Driver, Pooled, Session, SqlFuture};
use crate::sql::pool::PoolStatus;

impl Driver for Pool<AsyncPgConnection> {
    type Pooled = Taken;
    type Lending = super::Seen;

    fn take(&self) -> SqlFuture<'_, Taken> {
        Box::pin(async { self.get().await.map(Taken).map_err(SqlError::lost) })
    }

    fn pool_status(&self) -> PoolStatus {
        let status = self.status();
        PoolStatus::new(status.available, status.size, status.max_size).of_pool(self.manager())
    }

    fn close_idle(&self) {
        drop(self.retain(|_, _| false));
    }
}

/// A connection of the pool.
pub struct Taken(Object<AsyncPgConnection>);

impl Taken {
    /// The connection, unless a nested transaction is open. Diesel leaves it open if its future is dropped, and half of
    /// its work would then be prepared.
    fn outermost(&mut self) -> Result<&mut AsyncPgConnection, SqlError> {
        let depth =
            AnsiTransactionManager::transaction_manager_status_mut(&mut *self.0).transaction_depth()?;
        if depth.is_some_and(|depth| depth.get() > 1) {
            return Err(SqlError::lost("a nested transaction was dropped before its end"));
        }
        Ok(&mut self.0)
    }
}

impl Deref for Taken {
    type Target = AsyncPgConnection;

    fn deref(&self) -> &AsyncPgConnection {
        &self.0
    }
}

impl DerefMut for Taken {
    fn deref_mut(&mut self) -> &mut AsyncPgConnection {
        &mut self.0
    }
}

impl fmt::Debug for Taken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Taken").finish_non_exhaustive()
    }
}

impl Pooled for Taken {
    fn close(self: Box<Self>) {
        drop(Object::take(self.0));
    }

    fn sends_at_once(&self) -> bool {
        true
    }

    fn execute_shared<'a>(&'a self, commands: &'a str) -> Option<SqlFuture<'a, ()>> {
        Some(Box::pin(async { Ok((&*self.0).batch_execute(commands).await?) }))
    }

    fn begin<'a>(&'a mut self, commands: &'a str) -> SqlFuture<'a, ()> {
        Box::pin(async { Ok(AnsiTransactionManager::begin_transaction_sql(&mut *self.0, commands).await?) })
    }

    /// Not by Diesel's rollback, which would end only the innermost transaction.
    fn roll_back(&mut self) -> SqlFuture<'_, ()> {
        Box::pin(async {
            self.0.batch_execute("ROLLBACK").await?;
            *self.0.transaction_state() = AnsiTransactionManager::default();
            Ok(())
        })
    }
}

impl Session for Taken {
    fn execute<'a>(&'a mut self, commands: &'a str) -> SqlFuture<'a, ()> {
        Box::pin(async { Ok(self.outermost()?.batch_execute(commands).await?) })
    }

    fn count<'a>(&'a mut self, command: &'a str) -> SqlFuture<'a, u64> {
        Box::pin(async move { Ok(sql_query(command).execute(self.outermost()?).await? as u64) })
    }

    fn query<'a>(&'a mut self, query: &'a str, values: &'a [Option<&'a str>]) -> SqlFuture<'a, Vec<Row>> {
        Box::pin(async move {
            let query = sql_query(query).into_boxed::<Pg>();
            let query = values.iter().fold(query, |query, value| query.bind::<Nullable<Text>, _>(*value));
            let rows: Vec<Columns> = query.load(self.outermost()?).await?;
            Ok(rows.into_iter().map(|columns| columns.0).collect())
        })
    }
}

struct Columns(Row);

impl QueryableByName<Pg> for Columns {
    fn build<'a>(row: &impl NamedRow<'a, Pg>) -> deserialize::Result<Self> {
        let column = |index: usize| {
            let field = diesel::row::Row::get(row, index)?;
            String::from_utf8(field.value()?.as_bytes().to_vec()).ok()
        };
        Ok(Self((0..row.field_count()).map(column).collect()))
    }
}

pub(super) fn refusal(error: &Error) -> Option<SqlError> {
    let Error::DatabaseError(_, error) = error else { return None };
    Some(SqlError::refused(
        error.sqlstate()?.as_str(),
        error.message(),
        error.hint(),
        error.constraint_name(),
    ))
}

impl From<Error> for SqlError {
    fn from(error: Error) -> Self {
        refusal(&error).unwrap_or_else(|| Self::lost(error))
    }
}
