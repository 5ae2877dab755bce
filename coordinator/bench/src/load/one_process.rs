//! Transfers by a service that has both databases and an embedded coordinator.

use std::sync::atomic::{AtomicU64, Ordering};

use pactum::resource::{PostgresResource, SessionOptions, Statement};
use pactum::{BoxError, Certainty, CommitOrder, Context, Pactum};
use pactum_terminal::{Context as _, Failure};

use super::worker::Worker;
use crate::harness::wire::{OneProcessWork, Way};
use crate::participant::NOT_STARTED;
use crate::participant::bank::{Change, Script, Transfers, UPDATE, pool};
use crate::report::conflicts::Conflicts;

/// The service.
pub(crate) struct Service {
    pactum: Pactum,
    banks: [PostgresResource; 2],
    way: Way,
    accounts: Option<u32>,
}

impl Service {
    /// Starts the coordinator, and connects to the banks.
    pub(crate) async fn open(work: &OneProcessWork) -> Result<Self, Failure> {
        let order = if work.is_unordered { CommitOrder::None } else { CommitOrder::default() };
        let pactum = Pactum::embedded_strict_with(work.log.as_str())
            .commit_order(order)
            .start()
            .await
            .context("the service could not be started")?;
        let mut banks = Vec::new();
        for (name, url) in ["bank-1", "bank-2"].into_iter().zip(&work.banks) {
            // Statements have connections of their own.
            let connections = if work.way == Way::Statements { 1 } else { work.connections };
            let bank = if work.owns_sessions {
                with_owned_sessions(&pactum, name, url, connections).await?
            } else {
                pactum.postgres(name, pool(url, connections).await?).await.context(NOT_STARTED)?
            };
            banks.push(bank);
        }
        let Ok(banks) = banks.try_into() else { return Err(Failure::failed("there must be two banks")) };
        Ok(Self { pactum, banks, way: work.way, accounts: work.accounts })
    }

    /// The concurrent tasks of the service.
    pub(crate) fn workers(&self, in_flight: usize, scripts: &[Script; 2]) -> Vec<Transferring> {
        let worker = |place| Transferring {
            pactum: self.pactum.clone(),
            banks: self.banks.clone(),
            way: self.way,
            transfers: Transfers::new(place, in_flight).hot(self.accounts),
            scripts: scripts.clone(),
            conflicts: self.accounts.map(|_| Conflicts::default()),
        };
        (0..in_flight).map(worker).collect()
    }

    /// Stops the coordinator and the participants.
    pub(crate) async fn close(self) {
        self.pactum.shutdown().await;
    }
}

/// One task of the service.
pub(crate) struct Transferring {
    pactum: Pactum,
    banks: [PostgresResource; 2],
    way: Way,
    transfers: Transfers,
    scripts: [Script; 2],
    /// Only on hot rows. Elsewhere a transfer that fails is an error.
    conflicts: Option<Conflicts>,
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
        tx.commit().or_fail().await.context(NOT_STARTED)?;
    }
    Ok(bank)
}

/// Makes a change on an sqlx connection.
async fn change(
    bank: &PostgresResource,
    tx: &Context,
    script: &Script,
    change: Change,
) -> Result<(), BoxError> {
    let mut branch = bank.begin(tx).await?;
    Ok(script.run(change, &mut branch).await?)
}

impl Worker for Transferring {
    async fn once(&mut self) -> Result<u64, String> {
        let [(one, from), (other, to)] = self.transfers.draw_in_order();
        let (debit, credit) = (&self.scripts[one], &self.scripts[other]);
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
                    tokio::try_join!(change(one, &tx, debit, from), change(other, &tx, credit, to))?;
                }
                Way::SqlxInTurn => {
                    let mut first = one.begin(&tx).await?;
                    debit.run(from, &mut first).await?;
                    let mut second = other.begin(&tx).await?;
                    credit.run(to, &mut second).await?;
                }
            }
            Ok(())
        };
        let done: Result<(), BoxError> = self.pactum.atomic(moving).await;
        if let Some(conflicts) = &mut self.conflicts {
            conflicts.repeated_runs += runs.into_inner().saturating_sub(1);
            if let Err(error) = &done
                && error
                    .downcast_ref::<pactum::TransactionError>()
                    .is_none_or(|error| error.certainty() == Certainty::DidNotHappen)
            {
                conflicts.failed += 1;
                conflicts.first_failure.get_or_insert_with(|| error.to_string());
                return Ok(0);
            }
        }
        done.map(|()| 1).map_err(|error| error.to_string())
    }

    fn conflicts(&self) -> Conflicts {
        self.conflicts.clone().unwrap_or_default()
    }
}

impl Change {
    /// The change as a statement.
    pub(crate) fn statement(self) -> Statement {
        Statement::new(UPDATE).bind(self.amount).bind(self.account).rows(1)
    }
}
