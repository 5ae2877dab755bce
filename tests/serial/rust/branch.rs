//! Runs a program's statements on a branch of any driver. Each branch is borrowed only once, as by a helper function that gets the
//! connections of several databases.

use anyhow::Context as _;
use diesel::pg::Pg;
use diesel_async::AsyncConnection;
use futures::future::BoxFuture;
use pactum::{MysqlBranch, PostgresBranch, PostgresHandle};
use sea_orm::{ConnectionTrait, DatabaseConnection, DbBackend, TransactionTrait as _};
use serde::{Deserialize, Serialize};
use sqlx::AssertSqlSafe;
use tokio::sync::{mpsc, oneshot};

use crate::databases::DieselPool;

/// What the helper gets.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Access {
    Branch,
    /// A nested transaction of the driver.
    Nested,
    /// The driver's own connection.
    Raw,
}

pub(crate) struct Request {
    sql: String,
    reads: bool,
    answer: oneshot::Sender<Option<i64>>,
}

type Queue = mpsc::UnboundedReceiver<Request>;

pub(crate) struct Branch {
    requests: mpsc::UnboundedSender<Request>,
    /// It owns the branch, and keeps the borrow between the requests.
    helper: BoxFuture<'static, anyhow::Result<()>>,
}

impl Branch {
    pub(crate) fn new<F>(helper: impl FnOnce(Queue) -> F) -> Self
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        let (requests, queue) = mpsc::unbounded_channel();
        Self { requests, helper: Box::pin(helper(queue)) }
    }

    /// Returns the number that the statement has read, if it `reads`.
    pub(crate) async fn run(&mut self, sql: String, reads: bool) -> anyhow::Result<Option<i64>> {
        let (answer, value) = oneshot::channel();
        self.requests.send(Request { sql, reads, answer }).ok();
        tokio::select! {
            Ok(value) = value => Ok(value),
            ended = &mut self.helper => Err(ended.expect_err("its queue is open")),
        }
    }

    pub(crate) async fn end(self) -> anyhow::Result<()> {
        drop(self.requests);
        self.helper.await
    }
}

/// Answers the requests until the branch ends.
macro_rules! serve {
    ($queue:ident, $sql:ident => $read:expr, $execute:expr) => {
        while let Some(Request { sql: $sql, reads, answer }) = $queue.recv().await {
            answer.send(if reads { Some($read) } else { $execute.await.map(|_| None)? }).ok();
        }
    };
    ($queue:ident, sqlx $executor:expr) => {
        serve!($queue, sql =>
            sqlx::query_scalar(AssertSqlSafe(sql)).fetch_one($executor).await?,
            sqlx::query(AssertSqlSafe(sql)).execute($executor)
        )
    };
}

macro_rules! with_sqlx {
    ($name:ident, $branch:ty) => {
        pub(crate) async fn $name(mut branch: $branch, access: Access, mut queue: Queue) -> anyhow::Result<()> {
            let seen = &mut *branch;
            match access {
                Access::Branch => serve!(queue, sqlx &mut *seen),
                Access::Nested => {
                    let mut nested = sqlx::Acquire::begin(seen).await?;
                    serve!(queue, sqlx &mut *nested);
                    nested.commit().await?;
                }
                Access::Raw => {
                    let raw = seen.raw();
                    serve!(queue, sqlx &mut *raw);
                }
            }
            Ok(())
        }
    };
}

with_sqlx!(with_postgres, PostgresBranch);
with_sqlx!(with_mysql, MysqlBranch);

pub(crate) async fn with_handle(
    mut handle: PostgresHandle,
    access: Access,
    mut queue: Queue,
) -> anyhow::Result<()> {
    match access {
        Access::Branch => serve!(queue, sqlx & handle),
        Access::Nested => {
            let mut nested = sqlx::Acquire::begin(&mut handle).await?;
            serve!(queue, sqlx &mut *nested);
            nested.commit().await?;
        }
        Access::Raw => {
            let mut raw = handle.acquire().await?;
            serve!(queue, sqlx &mut *raw);
        }
    }
    Ok(())
}

/// This driver cannot nest, so its raw client stands for that too.
pub(crate) async fn with_tokio_postgres(
    branch: PostgresBranch<deadpool_postgres::Pool>,
    access: Access,
    mut queue: Queue,
) -> anyhow::Result<()> {
    if access == Access::Branch {
        serve!(queue, sql => branch.query_one(&sql, &[]).await?.try_get(0)?, branch.batch_execute(&sql));
    } else {
        let raw: &deadpool_postgres::Client = &branch;
        serve!(queue, sql => raw.query_one(&sql, &[]).await?.try_get(0)?, raw.batch_execute(&sql));
    }
    Ok(())
}

pub(crate) async fn with_sea_orm(
    branch: PostgresBranch<DatabaseConnection>,
    access: Access,
    queue: Queue,
) -> anyhow::Result<()> {
    async fn helper(connection: &impl ConnectionTrait, mut queue: Queue) -> anyhow::Result<()> {
        let query = |sql| connection.query_one_raw(sea_orm::Statement::from_string(DbBackend::Postgres, sql));
        serve!(queue, sql => query(sql).await?.context("no row")?.try_get_by_index(0)?, connection.execute_unprepared(&sql));
        Ok(())
    }
    match access {
        Access::Branch => helper(&*branch, queue).await,
        Access::Nested => {
            let nested = branch.begin().await?;
            helper(&nested, queue).await?;
            Ok(nested.commit().await?)
        }
        Access::Raw => helper(&**branch, queue).await,
    }
}

pub(crate) async fn with_diesel(
    mut branch: PostgresBranch<DieselPool>,
    access: Access,
    queue: Queue,
) -> anyhow::Result<()> {
    async fn helper(
        connection: &mut impl AsyncConnection<Backend = Pg>,
        mut queue: Queue,
    ) -> anyhow::Result<()> {
        let query = diesel::dsl::sql::<diesel::sql_types::BigInt>;
        serve!(queue, sql =>
            diesel_async::RunQueryDsl::get_result(query(&sql), connection).await?,
            connection.batch_execute(&sql)
        );
        Ok(())
    }
    match access {
        Access::Branch => helper(&mut *branch, queue).await,
        Access::Nested => branch.transaction(async move |nested| helper(nested, queue).await).await,
        Access::Raw => helper(branch.raw(), queue).await,
    }
}
