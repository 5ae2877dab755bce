//! Makes a handle an [`Executor`] of sqlx.

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use pactum_guards::lexer::{Kind, Reading, Syntax, read};
use sqlx::error::BoxDynError;
use sqlx::{Database, Describe, Error, Execute, Executor, SqlStr};

use super::Handle;
use super::any_database::AnyBranch;
use super::stream::Step;
use crate::context::Context;
use crate::sql::turn::Purpose;

/// A query that borrows nothing, so that a task can run it.
pub(crate) struct Owned<DB: Database> {
    arguments: Result<Option<DB::Arguments>, BoxDynError>,
    statement: Option<DB::Statement>,
    is_persistent: bool,
    pub(crate) sql: SqlStr,
    /// What it does in PostgreSQL, with the default syntax. MySQL's texts are not read.
    reading: Reading,
}

impl<DB: Database> Owned<DB> {
    pub(crate) fn new<'q>(mut query: impl Execute<'q, DB>) -> Self {
        let (arguments, statement, is_persistent) =
            (query.take_arguments(), query.statement().cloned(), query.persistent());
        let sql = query.sql();
        let text = if DB::NAME == "PostgreSQL" { sql.as_str() } else { "" };
        Self { arguments, statement, is_persistent, reading: read(text.as_bytes(), Syntax::default()), sql }
    }

    /// The handle that runs it. A reader usually works inside a savepoint, where `SET TRANSACTION` would fail.
    fn on(&self, mut handle: Handle<DB>) -> Handle<DB> {
        handle.options.is_checked_later = handle.options.read_only && self.reading.first == Some(Kind::Mode);
        handle.options.begins_with_query = self.reading.first == Some(Kind::Query);
        handle
    }

    /// Refuses a query that would end the local transaction. The transaction then aborts, since the program may ignore the
    /// error, and believe that its work is undone.
    pub(super) async fn admit(self, lent: &mut dyn AnyBranch<DB>, context: &Context) -> Result<Self, Error> {
        let Some(statement) = lent.refusal(self.sql.as_str(), &self.reading).await? else { return Ok(self) };
        let problem = format!(
            "{statement} is refused: do not commit here or roll back, inside a global transaction; use a savepoint"
        );
        context.set_rollback_only(&problem);
        Err(Error::InvalidArgument(problem))
    }
}

impl<DB: Database> Execute<'_, DB> for Owned<DB> {
    fn sql(self) -> SqlStr {
        self.sql
    }

    fn statement(&self) -> Option<&DB::Statement> {
        self.statement.as_ref()
    }

    fn take_arguments(&mut self) -> Result<Option<DB::Arguments>, BoxDynError> {
        std::mem::replace(&mut self.arguments, Ok(None))
    }

    fn persistent(&self) -> bool {
        self.is_persistent
    }
}

/// `$owned` makes a handle of `self`. Futures own their handle, as those of a pool do, so that their lifetimes are free.
macro_rules! executor {
    ($handle:ty, $owned:expr) => {
        impl<'c, DB: Database> Executor<'c> for $handle
        where
            for<'any> &'any mut DB::Connection: Executor<'any, Database = DB>,
        {
            type Database = DB;

            fn fetch_many<'e, 'q: 'e, E>(self, query: E) -> BoxStream<'e, Result<Step<DB>, Error>>
            where
                E: 'q + Execute<'q, DB>,
            {
                let query = Owned::new(query);
                query.on($owned(self)).stream(query)
            }

            fn fetch_optional<'e, 'q: 'e, E>(self, query: E) -> BoxFuture<'e, Result<Option<DB::Row>, Error>>
            where
                E: 'q + Execute<'q, DB>,
            {
                let query = Owned::new(query);
                let handle = query.on($owned(self));
                let context = handle.context.clone();
                Box::pin(handle.run(Purpose::Statement, |lent| {
                    Box::pin(async move {
                        let query = query.admit(lent, &context).await?;
                        lent.connection().fetch_optional(query).await
                    })
                }))
            }

            fn prepare_with<'e>(
                self,
                sql: SqlStr,
                parameters: &'e [DB::TypeInfo],
            ) -> BoxFuture<'e, Result<DB::Statement, Error>>
            where
                'c: 'e,
            {
                let parameters = parameters.to_vec();
                Box::pin($owned(self).run(Purpose::Statement, |lent| {
                    Box::pin(async move { lent.connection().prepare_with(sql, &parameters).await })
                }))
            }

            fn describe<'e>(self, sql: SqlStr) -> BoxFuture<'e, Result<Describe<DB>, Error>> {
                Box::pin($owned(self).run(Purpose::Statement, |lent| lent.connection().describe(sql)))
            }
        }
    };
}

executor!(Handle<DB>, std::convert::identity);
executor!(&Handle<DB>, Handle::clone);
