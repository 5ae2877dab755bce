//! Makes the connection of a branch a connection of Diesel, so that the SDK sees each statement, also in a nested transaction.
//!
//! Diesel implements its traits for all that derefs mutably to a connection. So this type cannot do that too, and has `raw` instead.

use std::ops::Deref;

use diesel::associations::HasTable;
use diesel::connection::{CacheSize, Instrumentation};
use diesel::pg::Pg;
use diesel::query_builder::{AsQuery, QueryFragment, QueryId};
use diesel::{ConnectionError, ConnectionResult, Identifiable, QueryResult};
use diesel_async::pooled_connection::deadpool::Pool;
use diesel_async::{
    AnsiTransactionManager, AsyncConnection, AsyncConnectionCore, AsyncPgConnection, SimpleAsyncConnection,
    UpdateAndFetchResults,
};
use futures::StreamExt as _;
use futures::future::BoxFuture;

use crate::postgres::driver::{BranchConnection, Driver as _};

type Connection = BranchConnection<Pool<AsyncPgConnection>>;

impl Connection {
    /// The connection, for its state. The program does not get it.
    fn inner(&mut self) -> &mut AsyncPgConnection {
        Pool::connection(self.0.local().pooled())
    }
}

/// This is the raw connection, since Diesel runs pipelines through a shared reference.
impl Deref for Connection {
    type Target = AsyncPgConnection;

    fn deref(&self) -> &AsyncPgConnection {
        self.raw_ref()
    }
}

impl SimpleAsyncConnection for Connection {
    async fn batch_execute(&mut self, query: &str) -> QueryResult<()> {
        let (raw, watch) = self.for_statement();
        watch.of_text(|| query).run(Box::pin(raw.batch_execute(query))).await
    }
}

impl AsyncConnectionCore for Connection {
    type ExecuteFuture<'conn, 'query> = BoxFuture<'conn, QueryResult<usize>>;
    type LoadFuture<'conn, 'query> = BoxFuture<'conn, QueryResult<Self::Stream<'conn, 'query>>>;
    type Stream<'conn, 'query> = <AsyncPgConnection as AsyncConnectionCore>::Stream<'conn, 'query>;
    type Row<'conn, 'query> = <AsyncPgConnection as AsyncConnectionCore>::Row<'conn, 'query>;
    type Backend = Pg;

    fn load<'conn, 'query, T>(&'conn mut self, source: T) -> Self::LoadFuture<'conn, 'query>
    where
        T: AsQuery + 'query,
        T::Query: QueryFragment<Pg> + QueryId + 'query,
    {
        let (raw, watch) = self.for_statement();
        let loading = watch.clone().run(raw.load(source));
        Box::pin(async { Ok(watch.stream(loading.await?, true).boxed()) })
    }

    fn execute_returning_count<'conn, 'query, T>(
        &'conn mut self,
        source: T,
    ) -> Self::ExecuteFuture<'conn, 'query>
    where
        T: QueryFragment<Pg> + QueryId + 'query,
    {
        let (raw, watch) = self.for_statement();
        let watch = watch.of_text(|| diesel::debug_query::<Pg, _>(&source).to_string());
        Box::pin(watch.run(raw.execute_returning_count(source)))
    }
}

impl AsyncConnection for Connection {
    type TransactionManager = AnsiTransactionManager;

    async fn establish(_url: &str) -> ConnectionResult<Self> {
        Err(ConnectionError::BadConnection(String::from("a branch is made by the `begin` of its resource")))
    }

    fn transaction_state(&mut self) -> &mut AnsiTransactionManager {
        self.inner().transaction_state()
    }

    fn instrumentation(&mut self) -> &mut dyn Instrumentation {
        self.inner().instrumentation()
    }

    fn set_instrumentation(&mut self, instrumentation: impl Instrumentation) {
        self.inner().set_instrumentation(instrumentation);
    }

    fn set_prepared_statement_cache_size(&mut self, size: CacheSize) {
        self.inner().set_prepared_statement_cache_size(size);
    }
}

impl<Changes, Output: Send + 'static> UpdateAndFetchResults<Changes, Output> for Connection
where
    Changes: Identifiable + HasTable,
    AsyncPgConnection: UpdateAndFetchResults<Changes, Output>,
{
    fn update_and_fetch<'conn, 'changes>(
        &'conn mut self,
        changes: Changes,
    ) -> BoxFuture<'changes, QueryResult<Output>>
    where
        Changes: 'changes,
        'conn: 'changes,
        Self: 'changes,
    {
        let (raw, watch) = self.for_statement();
        Box::pin(watch.run(raw.update_and_fetch(changes)))
    }
}
