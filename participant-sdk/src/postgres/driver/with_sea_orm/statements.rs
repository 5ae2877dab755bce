//! Gives the connection of a branch the traits of SeaORM, so that the SDK sees each statement, also in a nested transaction.

use std::fmt::{self, Debug, Display};
use std::ops::Deref;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use sea_orm::prelude::async_trait::async_trait;
use sea_orm::{
    AccessMode, ConnectionTrait, DatabaseConnection, DatabaseTransaction, DbBackend, DbErr, ExecResult,
    IsolationLevel, QueryResult, Statement, StreamTrait, TransactionError, TransactionOptions,
    TransactionSession, TransactionTrait,
};

use crate::context::borrows::Watch;
use crate::context::tasks::JoinedWork;
use crate::postgres::driver::BranchConnection;

/// A savepoint in a branch of SeaORM. Use it as a `DatabaseTransaction`, to which it derefs as its
/// [raw connection](BranchConnection::raw). The global transaction cannot commit while it is open.
pub struct NestedTransaction {
    transaction: DatabaseTransaction,
    watch: Watch,
    _open: Option<JoinedWork>,
}

impl NestedTransaction {
    /// Keeps its work, which commits with the global transaction.
    ///
    /// # Errors
    /// Those of SeaORM.
    pub async fn commit(self) -> Result<(), DbErr> {
        self.transaction.commit().await
    }

    /// Undoes its work.
    ///
    /// # Errors
    /// Those of SeaORM.
    pub async fn rollback(self) -> Result<(), DbErr> {
        self.transaction.rollback().await
    }

    async fn end<T, E>(self, result: Result<T, E>) -> Result<T, TransactionError<E>> {
        if result.is_ok() { self.commit().await } else { self.rollback().await }
            .map_err(TransactionError::Connection)?;
        result.map_err(TransactionError::Transaction)
    }

    fn for_shared_statement(&self) -> (&DatabaseTransaction, Watch) {
        self.watch.expect_statement();
        (&self.transaction, self.watch.clone())
    }

    fn raw_ref(&self) -> &DatabaseTransaction {
        self.watch.lend_raw();
        &self.transaction
    }
}

#[async_trait]
impl TransactionSession for NestedTransaction {
    async fn commit(self) -> Result<(), DbErr> {
        Self::commit(self).await
    }

    async fn rollback(self) -> Result<(), DbErr> {
        Self::rollback(self).await
    }
}

impl Debug for NestedTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NestedTransaction").finish_non_exhaustive()
    }
}

macro_rules! traits {
    ($type:ty) => {
        impl $type {
            /// As `transaction`, with an `async` closure.
            ///
            /// # Errors
            /// The closure's, or those of SeaORM.
            pub async fn transaction_async<T, E>(
                &self,
                work: impl AsyncFnOnce(&NestedTransaction) -> Result<T, E>,
            ) -> Result<T, TransactionError<E>> {
                let nested = self.begin().await.map_err(TransactionError::Connection)?;
                let result = work(&nested).await;
                nested.end(result).await
            }
        }

        impl Deref for $type {
            type Target = DatabaseTransaction;

            fn deref(&self) -> &DatabaseTransaction {
                self.raw_ref()
            }
        }

        #[async_trait]
        impl ConnectionTrait for $type {
            fn get_database_backend(&self) -> DbBackend {
                DbBackend::Postgres
            }

            async fn execute_raw(&self, statement: Statement) -> Result<ExecResult, DbErr> {
                let (raw, watch) = self.for_shared_statement();
                watch.of_text(|| &statement.sql).run(raw.execute_raw(statement)).await
            }

            async fn execute_unprepared(&self, sql: &str) -> Result<ExecResult, DbErr> {
                let (raw, watch) = self.for_shared_statement();
                watch.of_text(|| sql).run(raw.execute_unprepared(sql)).await
            }

            async fn query_one_raw(&self, statement: Statement) -> Result<Option<QueryResult>, DbErr> {
                let (raw, watch) = self.for_shared_statement();
                watch.run(raw.query_one_raw(statement)).await
            }

            async fn query_all_raw(&self, statement: Statement) -> Result<Vec<QueryResult>, DbErr> {
                let (raw, watch) = self.for_shared_statement();
                watch.run(raw.query_all_raw(statement)).await
            }
        }

        impl StreamTrait for $type {
            type Stream<'a> = BoxStream<'a, Result<QueryResult, DbErr>>;

            fn get_database_backend(&self) -> DbBackend {
                DbBackend::Postgres
            }

            fn stream_raw(&self, statement: Statement) -> BoxFuture<'_, Result<Self::Stream<'_>, DbErr>> {
                let (raw, watch) = self.for_shared_statement();
                Box::pin(async { Ok(watch.stream(raw.stream_raw(statement).await?.boxed(), false).boxed()) })
            }
        }

        #[async_trait]
        impl TransactionTrait for $type {
            type Transaction = NestedTransaction;

            async fn begin(&self) -> Result<NestedTransaction, DbErr> {
                self.begin_with_options(TransactionOptions::default()).await
            }

            async fn begin_with_config(
                &self,
                isolation_level: Option<IsolationLevel>,
                access_mode: Option<AccessMode>,
            ) -> Result<NestedTransaction, DbErr> {
                self.begin_with_options(TransactionOptions {
                    isolation_level,
                    access_mode,
                    ..Default::default()
                })
                .await
            }

            async fn begin_with_options(
                &self,
                options: TransactionOptions,
            ) -> Result<NestedTransaction, DbErr> {
                let (raw, watch) = self.for_shared_statement();
                let savepoint = watch.clone().of_text(|| "SAVEPOINT");
                let transaction = savepoint.run(raw.begin_with_options(options)).await?;
                Ok(NestedTransaction { transaction, _open: watch.hold_commit(), watch })
            }

            async fn transaction<F, T, E>(&self, work: F) -> Result<T, TransactionError<E>>
            where
                F: for<'c> FnOnce(&'c NestedTransaction) -> BoxFuture<'c, Result<T, E>> + Send,
                T: Send,
                E: Display + Debug + Send,
            {
                self.transaction_with_config(work, None, None).await
            }

            async fn transaction_with_config<F, T, E>(
                &self,
                work: F,
                isolation_level: Option<IsolationLevel>,
                access_mode: Option<AccessMode>,
            ) -> Result<T, TransactionError<E>>
            where
                F: for<'c> FnOnce(&'c NestedTransaction) -> BoxFuture<'c, Result<T, E>> + Send,
                T: Send,
                E: Display + Debug + Send,
            {
                let begun = self.begin_with_config(isolation_level, access_mode).await;
                let nested = begun.map_err(TransactionError::Connection)?;
                let result = work(&nested).await;
                nested.end(result).await
            }
        }
    };
}

traits!(BranchConnection<DatabaseConnection>);
traits!(NestedTransaction);
