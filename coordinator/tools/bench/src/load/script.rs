//! The statements of a transaction, and the order in which it turns between the two banks.

use std::sync::Arc;

use pactum::BoxError;
use sqlx::{AssertSqlSafe, PgExecutor, SqlSafeStr as _, SqlStr};

use crate::harness::wire::Shape;
use crate::participant::bank::{Change, UPDATE};

/// The steps of a transaction. Each has a statement for the first bank, for the second, or for both at once.
#[derive(Clone, Debug)]
pub(crate) struct Script {
    steps: Arc<[[Option<SqlStr>; 2]]>,
    is_mixed: bool,
    pub(super) declines_wait: bool,
}

/// A statement with its values. It gets the amount as `$1` and the account as `$2`, and must find one row.
pub(crate) struct Query(SqlStr, Change);

/// One bank in one transaction.
pub(crate) trait Session: Send {
    fn run(&mut self, query: Query) -> impl Future<Output = Result<(), BoxError>> + Send;
}

impl Script {
    /// Without a shape, the script runs [`UPDATE`] in one bank and then in the other.
    pub(crate) fn new(shape: Option<Shape>) -> Self {
        let update = || Some(UPDATE.to_owned());
        let Shape { steps, is_mixed, declines_wait } = shape.unwrap_or_else(|| Shape {
            steps: vec![[update(), None], [None, update()]],
            is_mixed: false,
            declines_wait: false,
        });
        let shared = |sql: String| AssertSqlSafe(Arc::<str>::from(sql)).into_sql_str();
        Self {
            steps: steps.into_iter().map(|step| step.map(|sql| sql.map(shared))).collect(),
            is_mixed,
            declines_wait,
        }
    }

    /// The steps of one transaction.
    pub(crate) fn draw(&self, changes: [Change; 2]) -> Vec<[Option<Query>; 2]> {
        let swap = usize::from(self.is_mixed && rand::random());
        let bind = |step: &[Option<SqlStr>; 2]| {
            [0, 1].map(|bank| Some(Query(step[bank ^ swap].clone()?, changes[bank])))
        };
        self.steps.iter().map(bind).collect()
    }

    pub(crate) async fn run(
        &self,
        changes: [Change; 2],
        [a, b]: &mut [impl Session; 2],
    ) -> Result<(), BoxError> {
        for step in self.draw(changes) {
            match step {
                [Some(first), Some(second)] => tokio::try_join!(a.run(first), b.run(second)).map(drop)?,
                [Some(query), None] => a.run(query).await?,
                [None, Some(query)] => b.run(query).await?,
                [None, None] => {}
            }
        }
        Ok(())
    }
}

impl Query {
    pub(crate) fn update(change: Change) -> Self {
        Self(SqlStr::from_static(UPDATE), change)
    }

    pub(crate) async fn run(self, bank: impl PgExecutor<'_>) -> Result<(), BoxError> {
        let Self(sql, Change { account, amount }) = self;
        let done = sqlx::query(sql).bind(amount).bind(account).execute(bank).await?;
        if done.rows_affected() == 1 { Ok(()) } else { Err(sqlx::Error::RowNotFound.into()) }
    }
}
