//! Transfers in two nested local transactions: with the calls that the gateway's packages send, or as two plain commits.

use pactum::BoxError;
use pactum_terminal::Failure;
use sqlx::{Connection as _, PgConnection, PgPool};

use super::script::Script;
use super::worker::Worker;
use crate::harness::wire::NestedWork;
use crate::participant::bank::{Transfers, pool};

/// A service that makes such transfers. Its clones share the pools.
#[derive(Clone)]
pub(crate) struct Nested {
    banks: [PgPool; 2],
    through_gateway: bool,
    offers_commit: bool,
    script: Script,
}

impl Nested {
    pub(crate) async fn open(work: &NestedWork, script: Script) -> Result<Self, Failure> {
        let banks =
            [pool(&work.banks[0], work.connections).await?, pool(&work.banks[1], work.connections).await?];
        Ok(Self { banks, through_gateway: work.through_gateway, offers_commit: work.offers_commit, script })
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
        const ENTER: &str = "SELECT pactum.enter($1)";
        const FINISH: &str = "SELECT pactum.finish($1)";
        let rule = if self.script.declines_wait { "waiting_rule=off&" } else { "" };
        let offer = if self.offers_commit { "commit=with_root&" } else { "" };
        // A package keeps all connections until the root has committed.
        let mut connections = [self.banks[0].acquire().await?, self.banks[1].acquire().await?];
        let mut unused = connections.iter_mut();
        let (mut open, mut options, mut last) = (Vec::new(), Some(rule.to_owned()), 0);
        for step in self.script.draw(transfers.draw()) {
            let (bank, query) = match step {
                [Some(query), None] => (0, query),
                [None, Some(query)] if !open.is_empty() => (1, query),
                _ => {
                    return Err(
                        "nested transactions begin in the first bank, and use one bank at a time".into()
                    );
                }
            };
            if bank == open.len()
                && let Some(connection) = unused.next()
            {
                open.push(connection.begin().await?);
                let answer = self.call(&mut open[bank], ENTER, options).await?;
                options = answer.map(|context| format!("{rule}{offer}context={context}"));
            } else if bank != last {
                self.call(&mut open[bank], "SELECT pactum.turn()", None).await?;
            }
            last = bank;
            query.run(&mut *open[bank]).await?;
        }

        let mut finished = Some(String::new());
        while let Some(mut innermost) = open.pop() {
            finished = self.call(&mut innermost, FINISH, finished).await?;
            innermost.commit().await?;
        }
        Ok(1)
    }
}
