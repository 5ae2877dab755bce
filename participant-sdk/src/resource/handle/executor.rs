//! Makes a handle an [`Executor`] of sqlx.

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use sqlx::{Database, Describe, Either, Error, Execute, Executor, SqlStr};

use super::{CancelGuard, Handle};
use crate::resource::turn::Purpose;

type Step<DB> = Result<Either<<DB as Database>::QueryResult, <DB as Database>::Row>, Error>;

/// The future of one statement. `$call` gets the connection. A function would need a bound on an async closure's future.
macro_rules! statement {
    ($handle:expr, |$connection:ident| $call:expr) => {{
        let handle = $handle;
        Box::pin(async move {
            let mut guard = CancelGuard::new(&handle.context);
            let lent = handle.lend(Purpose::Statement).await;
            guard.arm(lent.is_ok());
            let mut lent = lent?;
            let $connection = lent.connection();
            let result = $call.await;
            guard.arm(false);
            lent.hand_back();
            result
        })
    }};
}

impl<DB: Database> Handle<DB>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    fn stream<'q>(self, query: impl Execute<'q, DB> + 'q) -> BoxStream<'q, Step<DB>> {
        Box::pin(async_stream::try_stream! {
            let mut guard = CancelGuard::new(&self.context);
            let lent = self.lend(Purpose::Statement).await;
            guard.arm(lent.is_ok());
            let mut lent = lent?;

            let pause = lent.pauses();
            let mut steps = lent.connection().fetch_many(query);
            let end = loop {
                let step = steps.next().await.transpose();
                // A program may stop reading after any row. That cancels nothing.
                guard.arm(false);
                let Ok(Some(step)) = step else { break step };
                pause(true);
                yield step;
                pause(false);
                guard.arm(true);
            };

            // Hand the branch back before an error is seen, because the program may keep the stream.
            drop((steps, pause));
            lent.hand_back();
            end?;
        })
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

            fn fetch_many<'e, 'q: 'e, E>(self, query: E) -> BoxStream<'e, Step<DB>>
            where
                E: 'q + Execute<'q, DB>,
            {
                $owned(self).stream(query)
            }

            fn fetch_optional<'e, 'q: 'e, E>(self, query: E) -> BoxFuture<'e, Result<Option<DB::Row>, Error>>
            where
                E: 'q + Execute<'q, DB>,
            {
                statement!($owned(self), |connection| connection.fetch_optional(query))
            }

            fn prepare_with<'e>(
                self,
                sql: SqlStr,
                parameters: &'e [DB::TypeInfo],
            ) -> BoxFuture<'e, Result<DB::Statement, Error>>
            where
                'c: 'e,
            {
                statement!($owned(self), |connection| connection.prepare_with(sql, parameters))
            }

            fn describe<'e>(self, sql: SqlStr) -> BoxFuture<'e, Result<Describe<DB>, Error>> {
                statement!($owned(self), |connection| connection.describe(sql))
            }
        }
    };
}

executor!(Handle<DB>, std::convert::identity);
executor!(&Handle<DB>, Handle::clone);
