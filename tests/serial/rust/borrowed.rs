//! A branch whose connection is borrowed only once, as by a helper that takes `&mut PgConnection` beside handles.

use futures::future::BoxFuture;
use pactum::PostgresBranch;
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, PgConnection};
use tokio::sync::{mpsc, oneshot};

type Request = (AssertSqlSafe<String>, oneshot::Sender<sqlx::Result<Vec<PgRow>>>);

pub(crate) struct Borrowed {
    requests: mpsc::UnboundedSender<Request>,
    /// It owns the branch, and keeps the borrow between the requests.
    helper: BoxFuture<'static, ()>,
}

impl Borrowed {
    pub(crate) fn new(mut branch: PostgresBranch) -> Self {
        let (requests, mut queue) = mpsc::unbounded_channel::<Request>();
        let helper = Box::pin(async move {
            let connection: &mut PgConnection = &mut branch;
            while let Some((sql, answer)) = queue.recv().await {
                answer.send(sqlx::query(sql).fetch_all(&mut *connection).await).ok();
            }
        });
        Self { requests, helper }
    }

    pub(crate) async fn run(&mut self, sql: AssertSqlSafe<String>) -> anyhow::Result<Vec<PgRow>> {
        let (answer, rows) = oneshot::channel();
        self.requests.send((sql, answer)).ok();
        tokio::select! {
            rows = rows => Ok(rows??),
            () = &mut self.helper => unreachable!("its queue is open"),
        }
    }
}
