//! The adapter for tokio-postgres, with the pool of deadpool-postgres.
//!
//! Its notices go to the task that drives the connection, so warnings are not seen here.

pub(super) mod statements;

use std::ops::{Deref, DerefMut};
use std::pin::pin;

use deadpool_postgres::{Client, Pool, PoolError};
use futures::TryStreamExt as _;
use tokio_postgres::error::DbError;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Error, SimpleQueryMessage};

use super::error::SqlError;
use super::message::{Answer, Message, Row};
use super::traits::{Driver, Pooled, Session, SqlFuture};
use crate::sql::pool::PoolStatus;

impl Driver for Pool {
    type Pooled = Taken;
    type Lending = super::Raw;

    fn take(&self) -> SqlFuture<'_, Taken> {
        Box::pin(async {
            match self.get().await {
                Ok(client) => Ok(Taken(client)),
                Err(PoolError::Backend(error)) => Err(error.into()),
                Err(error) => Err(SqlError::lost(error)),
            }
        })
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
#[derive(Debug)]
pub struct Taken(Client);

impl Deref for Taken {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.0
    }
}

impl DerefMut for Taken {
    fn deref_mut(&mut self) -> &mut Client {
        &mut self.0
    }
}

impl Pooled for Taken {
    fn sends_at_once(&self) -> bool {
        true
    }

    fn execute_shared<'a>(&'a self, commands: &'a str) -> Option<SqlFuture<'a, ()>> {
        Some(Box::pin(async { Ok(self.0.batch_execute(commands).await?) }))
    }

    fn close(self: Box<Self>) {
        drop(Client::take(self.0));
    }
}

impl Session for Taken {
    fn execute<'a>(&'a mut self, commands: &'a str) -> SqlFuture<'a, ()> {
        Box::pin(async { Ok(self.0.batch_execute(commands).await?) })
    }

    fn count<'a>(&'a mut self, command: &'a str) -> SqlFuture<'a, u64> {
        Box::pin(async { Ok(self.0.execute_typed(command, &[]).await?) })
    }

    /// The query does not stay prepared, since a pool may run `DISCARD ALL` without clearing its cache of statements.
    fn query<'a>(&'a mut self, query: &'a str, values: &'a [Option<&'a str>]) -> SqlFuture<'a, Vec<Row>> {
        Box::pin(async {
            let values: Vec<(&(dyn ToSql + Sync), Type)> =
                values.iter().map(|value| (value as _, Type::TEXT)).collect();
            let rows = self.0.query_typed(query, &values).await?;
            Ok(rows.iter().map(|row| (0..row.len()).map(|at| row.try_get(at).ok()).collect()).collect())
        })
    }

    fn run<'a>(&'a mut self, message: Message<'a>) -> SqlFuture<'a, Answer> {
        Box::pin(async move {
            let mut answer = Answer::default();
            let mut parts = pin!(self.0.simple_query_raw(message.text()).await?);
            while let Some(part) = parts.try_next().await? {
                if let SimpleQueryMessage::CommandComplete(rows) = part {
                    answer.add_count(rows);
                } else if let SimpleQueryMessage::Row(row) = part {
                    answer
                        .add_row((0..row.len()).map(|at| row.try_get(at).ok()?.map(str::to_owned)).collect());
                }
            }
            Ok(answer)
        })
    }
}

pub(super) fn refusal(error: &DbError) -> SqlError {
    SqlError::refused(error.code().code(), error.message(), error.hint(), error.constraint())
}

impl From<Error> for SqlError {
    fn from(error: Error) -> Self {
        // The error's own text does not name its cause.
        match (error.as_db_error(), std::error::Error::source(&error)) {
            (Some(refused), _) => refusal(refused),
            (None, Some(cause)) => Self::lost(format!("{error}: {cause}")),
            (None, None) => Self::lost(error),
        }
    }
}
