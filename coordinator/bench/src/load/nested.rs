//! Transfers in two nested local transactions: with the calls of the gateway, or as two plain commits.

use pactum_terminal::Failure;
use sqlx::{PgConnection, PgPool};

use super::worker::Worker;
use crate::harness::wire::NestedWork;
use crate::participant::bank::{Script, Transfers, pool};

/// One task of the service.
pub(crate) struct Nested {
    banks: [PgPool; 2],
    through_gateway: bool,
    transfers: Transfers,
    scripts: [Script; 2],
}

pub(crate) async fn workers(
    work: &NestedWork,
    in_flight: usize,
    scripts: &[Script; 2],
) -> Result<Vec<Nested>, Failure> {
    let banks =
        [pool(&work.banks[0], work.connections).await?, pool(&work.banks[1], work.connections).await?];
    let worker = |place| Nested {
        banks: banks.clone(),
        through_gateway: work.through_gateway,
        transfers: Transfers::new(place, in_flight),
        scripts: scripts.clone(),
    };
    Ok((0..in_flight).map(worker).collect())
}

impl Nested {
    async fn call(
        &self,
        bank: &mut PgConnection,
        sql: &'static str,
        argument: Option<String>,
    ) -> sqlx::Result<Option<String>> {
        if !self.through_gateway {
            return Ok(None);
        }
        argument
            .into_iter()
            .fold(sqlx::query_scalar(sql), sqlx::query::QueryScalar::bind)
            .fetch_one(bank)
            .await
    }

    async fn transfer(&mut self) -> sqlx::Result<()> {
        let [from, to] = self.transfers.draw();
        let mut outer = self.banks[0].begin().await?;
        let context = self.call(&mut outer, "SELECT pactum.begin()", None).await?;
        self.scripts[0].run(from, &mut outer).await?;
        let mut inner = self.banks[1].begin().await?;
        let branch = self.call(&mut inner, "SELECT pactum.join($1)", context).await?;
        self.scripts[1].run(to, &mut inner).await?;
        inner.commit().await?;
        self.call(&mut outer, "SELECT pactum.include($1)", branch).await?;
        outer.commit().await
    }
}

impl Worker for Nested {
    async fn once(&mut self) -> Result<u64, String> {
        self.transfer().await.map(|()| 1).map_err(|error| error.to_string())
    }
}
