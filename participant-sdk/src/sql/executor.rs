//! Makes the connection of a held branch an `Executor` of sqlx, so that the SDK sees each statement of `&mut *branch`.

/// `$type` has the branch as its first field, and the methods `raw` and `for_statement`. Whatever else sqlx can do with a connection
/// needs the raw one.
macro_rules! branch_executor {
    ($type:ty, $database:ty) => {
        const _: () = {
            use futures::future::BoxFuture;
            use futures::stream::BoxStream;
            use sqlx::{Database, Either, Error, Execute, Executor, SqlStr};
            use $crate::sql::handle::executor::Owned;

            type Db = $database;
            type Raw = <Db as Database>::Connection;
            type Row = <Db as Database>::Row;

            impl<'c> Executor<'c> for &'c mut $type {
                type Database = Db;

                fn fetch_many<'e, 'q: 'e, E: 'q + Execute<'q, Db>>(
                    self,
                    query: E,
                ) -> BoxStream<'e, Result<Either<<Db as Database>::QueryResult, Row>, Error>>
                where
                    'c: 'e,
                {
                    let query = Owned::new(query);
                    self.0.note_statement(query.sql.as_str());
                    let (raw, watch) = self.for_statement();
                    Box::pin(watch.of_text(|| query.sql.as_str()).stream(raw.fetch_many(query), false))
                }

                fn fetch_optional<'e, 'q: 'e, E: 'q + Execute<'q, Db>>(
                    self,
                    query: E,
                ) -> BoxFuture<'e, Result<Option<Row>, Error>>
                where
                    'c: 'e,
                {
                    let query = Owned::new(query);
                    self.0.note_statement(query.sql.as_str());
                    let (raw, watch) = self.for_statement();
                    Box::pin(watch.of_text(|| query.sql.as_str()).run(raw.fetch_optional(query)))
                }

                fn prepare_with<'e>(
                    self,
                    sql: SqlStr,
                    parameters: &'e [<Db as Database>::TypeInfo],
                ) -> BoxFuture<'e, Result<<Db as Database>::Statement, Error>>
                where
                    'c: 'e,
                {
                    let (raw, watch) = self.for_statement();
                    Box::pin(watch.run(raw.prepare_with(sql, parameters)))
                }

                fn describe<'e>(self, sql: SqlStr) -> BoxFuture<'e, Result<sqlx::Describe<Db>, Error>>
                where
                    'c: 'e,
                {
                    let (raw, watch) = self.for_statement();
                    Box::pin(watch.run(raw.describe(sql)))
                }
            }

            impl<'c> sqlx::Acquire<'c> for &'c mut $type {
                type Database = Db;
                type Connection = &'c mut Raw;

                fn acquire(self) -> BoxFuture<'c, Result<&'c mut Raw, Error>> {
                    self.raw().acquire()
                }

                fn begin(self) -> BoxFuture<'c, Result<sqlx::Transaction<'c, Db>, Error>> {
                    sqlx::Acquire::begin(self.raw())
                }
            }

            impl AsMut<Raw> for $type {
                fn as_mut(&mut self) -> &mut Raw {
                    self.raw()
                }
            }

            /// A shared reference can run no statement.
            impl std::ops::Deref for $type {
                type Target = Raw;

                fn deref(&self) -> &Raw {
                    self.0.sqlx_ref()
                }
            }

            impl std::ops::DerefMut for $type {
                fn deref_mut(&mut self) -> &mut Raw {
                    self.raw()
                }
            }
        };
    };
}
pub(crate) use branch_executor;
