//! A program has the effect of nested local transactions, or an error and no effect.

mod handlers;
mod late;
mod lessons;
mod notify;
mod order;
mod owner;
mod refusals;
mod runs;
mod tasks;
mod usual;

use pactum::{BoxError, Context, ContextLayer, Pactum};
use pactum_test_kit::Sql as _;
use sqlx::Executor as _;
use tower::{Layer as _, ServiceExt as _};

use crate::postgres_resource::bank::{Bank, pool};
use crate::postgres_resource::shop::Shop;

const INSERT: &str = "INSERT INTO ledger VALUES (1, 0)";
const ADD: &str = "UPDATE ledger SET amount = amount + 1";

/// The places of the two databases.
const OUTER: usize = 0;
const INNER: usize = 1;

/// The error of a `begin` that has waited for a branch of its own caller.
const HELD: &str = "has held its branch of orders";

/// Makes a `begin` that must wait for its turn act as if the deadline had come.
fn end_waits_for_turns() {
    pactum_timers::sdk::TURN_MARGIN.set(pactum_timers::NEVER);
}

type Done = Result<(), BoxError>;

impl Shop {
    async fn start() -> Self {
        Self::open(INNER).await
    }

    async fn send(&self, place: usize, tx: &Context, sql: &'static str) -> Done {
        let mut branch = self.resources[place].begin(tx).await?;
        branch.execute(sql).await?;
        Ok(branch.enlist().await?)
    }

    /// A helper that works in the outer database.
    async fn joined(&self, sql: &'static str) -> Done {
        self.pactum.participate(async |tx| self.send(OUTER, &tx, sql).await).await
    }

    /// Calls a handler through both layers. Its error becomes this status, and nothing else of it is sent.
    async fn call(&self, if_failed: u16, handler: impl Future<Output = Done>) -> Done {
        let mut handler = Some(Box::pin(handler));
        let service = tower::service_fn(|_: http::Request<()>| {
            let handler = handler.take().unwrap();
            async move { http::Response::builder().status(handler.await.map_or(if_failed, |()| 200)).body(()) }
        });
        let service = ContextLayer::client().layer(ContextLayer::server().layer(service));
        let status = service.oneshot(http::Request::new(())).await?.status();
        if status.is_success() { Ok(()) } else { Err(status.to_string().into()) }
    }

    /// A helper that knows nothing of `enlist`.
    async fn helper(&self, place: usize, tx: &Context, sql: &'static str) -> Done {
        self.resources[place].begin(tx).await?.execute(sql).await?;
        Ok(())
    }

    /// The same in a called service.
    async fn called(&self, place: usize, sql: &'static str) -> Done {
        self.call(500, self.pactum.participate(async |tx| self.helper(place, &tx, sql).await)).await
    }

    async fn amounts(&self, place: usize) -> Vec<i64> {
        self.banks[place].outside.column("SELECT amount FROM ledger ORDER BY key").await
    }

    /// Checks that the transaction has committed, and that the outer database has these amounts.
    async fn assert_committed(&self, done: Done, amounts: &[i64]) {
        done.unwrap();
        assert_eq!(self.amounts(OUTER).await, amounts);
    }

    async fn assert_refused(&self, done: Done, words: &str) {
        let error = done.expect_err(words).to_string();
        assert!(error.contains(words), "{error}");
        assert!(self.amounts(OUTER).await.is_empty() && self.amounts(INNER).await.is_empty(), "{words}");
    }
}
