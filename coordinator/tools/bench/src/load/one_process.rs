//! Transfers by a service that has both databases and an embedded coordinator.

use std::sync::atomic::{AtomicU64, Ordering};

use pactum::{
    BoxError, Certainty, CommitOrder, Context, Pactum, PostgresBranch, PostgresHandle, PostgresResource,
    SessionOptions, Statement,
};
use pactum_terminal::{Context as _, Failure};

use super::script::{Query, Script, Session};
use super::worker::Worker;
use crate::harness::wire::{OneProcessWork, Way};
use crate::participant::NOT_STARTED;
use crate::participant::bank::{Change, Transfers, UPDATE, pool};
use crate::report::conflicts::Conflicts;

/// The service. Its clones share the coordinator and the databases, and count their conflicts separately.
#[derive(Clone)]
pub(crate) struct Service {
    pub(crate) pactum: Pactum,
    banks: [PostgresResource; 2],
    way: Way,
    /// If this is set, all transfers share this many accounts of each bank, and a failed transfer is counted in
    /// `conflicts`. Otherwise a failed transfer is an error.
    accounts: Option<u32>,
    script: Script,
    conflicts: Conflicts,
}

impl Service {
    /// Starts the coordinator, and connects to the banks.
    pub(crate) async fn open(work: &OneProcessWork, script: Script) -> Result<Self, Failure> {
        let order = if work.is_unordered { CommitOrder::None } else { CommitOrder::default() };
        let pactum = Pactum::embedded_strict_with(work.log.as_str())
            .commit_order(order)
            .start()
            .await
            .context("the service could not be started")?;
        let mut banks = Vec::new();
        for (name, url) in ["bank-1", "bank-2"].into_iter().zip(&work.banks) {
            // Submitted statements use separate connections, so the pool needs only one.
            let connections = if work.way == Way::Statements { 1 } else { work.connections };
            let bank = if work.owns_sessions {
                with_owned_sessions(&pactum, name, url, connections).await?
            } else {
                pactum.postgres(name, pool(url, connections).await?).await.context(NOT_STARTED)?
            };
            banks.push(bank);
        }
        let Ok(banks) = banks.try_into() else { return Err(Failure::failed("there must be two banks")) };
        let (way, accounts) = (work.way, work.accounts);
        Ok(Self { pactum, banks, way, accounts, script, conflicts: Conflicts::default() })
    }
}

/// Adds a bank, and opens all of its sessions now, as [`pool`] does.
async fn with_owned_sessions(
    pactum: &Pactum,
    name: &str,
    url: &str,
    sessions: u32,
) -> Result<PostgresResource, Failure> {
    let options = SessionOptions::new().max_connections(sessions);
    let bank = pactum.connect_postgres_with(name, url, options).await.context(NOT_STARTED)?;

    let mut open = Vec::new();
    for _ in 0..sessions {
        let tx = pactum.begin().await.context(NOT_STARTED)?;
        open.push((bank.begin(tx.context()).await.context(NOT_STARTED)?, tx));
    }
    for (branch, tx) in open {
        branch.leave().await;
        tx.commit().await.context(NOT_STARTED)?;
    }
    Ok(bank)
}

/// Makes a change on an sqlx connection.
async fn change(bank: &PostgresResource, tx: &Context, change: Change) -> Result<(), BoxError> {
    Query::update(change).run(&mut *bank.begin(tx).await?).await
}

/// A bank that is begun at its first statement, and whose connection is borrowed for each one.
struct Begun<'a> {
    bank: &'a PostgresResource,
    tx: &'a Context,
    branch: Option<PostgresBranch>,
}

impl Session for Begun<'_> {
    async fn run(&mut self, query: Query) -> Result<(), BoxError> {
        let branch = match &mut self.branch {
            Some(branch) => branch,
            none => none.insert(self.bank.begin(self.tx).await?),
        };
        query.run(&mut **branch).await
    }
}

impl Session for PostgresHandle {
    async fn run(&mut self, query: Query) -> Result<(), BoxError> {
        query.run(&*self).await
    }
}

impl Worker for Service {
    async fn once(&mut self, transfers: Transfers) -> Result<u64, BoxError> {
        let [(one, from), (other, to)] = transfers.hot(self.accounts).draw_in_order();
        let (one, other, way) = (&self.banks[one], &self.banks[other], self.way);
        let runs = AtomicU64::new(0);
        let moving = async |tx: Context| {
            runs.fetch_add(1, Ordering::Relaxed);
            match way {
                Way::Statements => {
                    one.at_commit(&tx, from.statement()).await?;
                    other.at_commit(&tx, to.statement()).await?;
                }
                Way::Sqlx => {
                    tokio::try_join!(change(one, &tx, from), change(other, &tx, to))?;
                }
                Way::SqlxInTurn => {
                    let mut banks = [one, other].map(|bank| Begun { bank, tx: &tx, branch: None });
                    self.script.run([from, to], &mut banks).await?;
                }
                Way::Handles => self.script.run([from, to], &mut [one.on(&tx), other.on(&tx)]).await?,
            }
            Ok(())
        };
        let begin = self.pactum.begin();
        let begin = if self.script.declines_wait { begin.without_waiting_rule() } else { begin };
        let done: Result<(), BoxError> = begin.atomic(moving).await;
        if self.accounts.is_some() {
            self.conflicts.repeated_runs += runs.into_inner().saturating_sub(1);
            if let Err(error) = &done
                && error
                    .downcast_ref::<pactum::TransactionError>()
                    .is_none_or(|error| error.certainty() == Certainty::DidNotHappen)
            {
                self.conflicts.failed += 1;
                self.conflicts.first_failure.get_or_insert_with(|| error.to_string());
                return Ok(0);
            }
        }
        done.map(|()| 1)
    }

    fn conflicts(&self) -> Conflicts {
        self.conflicts.clone()
    }
}

impl Change {
    /// The change as a statement.
    pub(crate) fn statement(self) -> Statement {
        Statement::new(UPDATE).bind(self.amount).bind(self.account).rows(1)
    }
}
