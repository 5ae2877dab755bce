//! Transfers in two nested local transactions: with the calls of the gateway, or as two plain commits.

use pactum::BoxError;
use pactum_terminal::Failure;
use sqlx::{PgConnection, PgPool};

use super::worker::Worker;
use crate::harness::wire::NestedWork;
use crate::participant::bank::{Script, Transfers, pool};

/// A service that makes such transfers. Its clones share the pools.
#[derive(Clone)]
pub(crate) struct Nested {
    banks: [PgPool; 2],
    through_gateway: bool,
    scripts: [Script; 2],
}

impl Nested {
    pub(crate) async fn open(work: &NestedWork, scripts: [Script; 2]) -> Result<Self, Failure> {
        let banks =
            [pool(&work.banks[0], work.connections).await?, pool(&work.banks[1], work.connections).await?];
        Ok(Self { banks, through_gateway: work.through_gateway, scripts })
    }

    /// Calls a function of the gateway, and returns its result. Does nothing if there is no gateway.
    async fn call(
        &self,
        bank: &mut PgConnection,
        sql: &'static str,
        argument: Option<String>,
    ) -> sqlx::Result<Option<String>> {
        if !self.through_gateway {
            return Ok(None);
        }
        let call = argument.into_iter().fold(sqlx::query_scalar(sql), sqlx::query::QueryScalar::bind);
        call.fetch_one(bank).await
    }
}

impl Worker for Nested {
    async fn once(&mut self, transfers: Transfers) -> Result<u64, BoxError> {
        let [from, to] = transfers.draw();
        let mut outer = self.banks[0].begin().await?;
        let context = self.call(&mut outer, "SELECT pactum.begin()", None).await?;
        self.scripts[0].run(from, &mut outer).await?;
        let mut inner = self.banks[1].begin().await?;
        let branch = self.call(&mut inner, "SELECT pactum.join($1)", context).await?;
        self.scripts[1].run(to, &mut inner).await?;
        inner.commit().await?;
        self.call(&mut outer, "SELECT pactum.include($1)", branch).await?;
        outer.commit().await?;
        Ok(1)
    }
}
