//! Writes a batch of decisions in one statement, which SQLite commits and forces.
//!
//! There is only one connection, so no other statement runs at the same time. The fence and the floor are plain
//! conditions, and existing records can be read afterwards.

use std::collections::BTreeSet;
use std::error::Error as _;
use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use pactum_core::id::{Gid, Incarnation};
use pactum_core::outcome::ProposalResult;
use pactum_timers::log::TRY_WRITE_PERIOD;
use sqlx::sqlite::SqliteConnection;

use super::rows;
use super::values::{database, gids_text, json, now};
use super::{Inner, sql};
use crate::batch::{Found, rounds};
use crate::codec::{DecisionColumns, FORMAT};
use crate::row::Row as _;
use crate::{DecisionLogError, DecisionWriter, Proposal, WriterProblem};

/// The writer of one lane. Lanes share the log's connection.
#[derive(Debug)]
pub(super) struct SqliteWriter {
    inner: Arc<Inner>,
    spent: bool,
    /// When a write was last answered.
    written: Instant,
    problem: Option<WriterProblem>,
}

impl SqliteWriter {
    pub(super) fn new(inner: Arc<Inner>) -> Self {
        Self { inner, spent: false, written: Instant::now(), problem: None }
    }

    /// Stores the error that has made this writer unusable. All writers use the same file, so the others will fail too.
    fn failed(&mut self, error: &DecisionLogError) {
        let text = error.source().map_or_else(|| error.to_string(), ToString::to_string);
        self.problem = Some(WriterProblem { text, refuses_writes: true });
    }
}

/// Tests whether decisions can be written. A file that can be read may be on a full disk.
pub(super) async fn try_write(connection: &mut SqliteConnection) -> Result<(), DecisionLogError> {
    sqlx::raw_sql(sql::TRY_WRITE).execute(connection).await.map_err(database)?;
    Ok(())
}

/// A row as an element of the JSON array.
type Row<'a> = (String, String, i64, &'a str, Option<&'a str>, Option<&'a str>, Option<&'a str>, &'a str);

fn row<'a>((proposal, columns): &'a (&Proposal, DecisionColumns)) -> Row<'a> {
    let id = proposal.record.id;
    (
        id.gid.to_string(),
        id.incarnation.to_string(),
        columns.number,
        &columns.decision,
        columns.reason_kind.as_deref(),
        columns.reason_message.as_deref(),
        columns.branches.as_deref(),
        &columns.details,
    )
}

async fn insert(
    connection: &mut SqliteConnection,
    incarnation: Incarnation,
    rows: String,
) -> Result<BTreeSet<Gid>, DecisionLogError> {
    let statement = sqlx::query_scalar::<_, String>(sql::INSERT)
        .bind(rows)
        .bind(incarnation.to_string())
        .bind(FORMAT)
        .bind(now());
    let won = statement.fetch_all(connection).await.map_err(database)?;
    won.iter().map(|gid| gid.parse().map_err(rows::unreadable)).collect()
}

async fn read(
    connection: &mut SqliteConnection,
    incarnation: Incarnation,
    gids: String,
    owners: String,
) -> Result<Found, DecisionLogError> {
    let statement = sqlx::query(sql::READ).bind(gids).bind(incarnation.to_string()).bind(owners);
    let found = statement.fetch_all(connection).await.map_err(database)?;
    let first = found.first().ok_or_else(rows::no_state)?;
    let doubted: Vec<String> = serde_json::from_str(&first.value::<String>("doubted")?)
        .map_err(|error| DecisionLogError::Database(Box::new(error)))?;
    Ok(Found {
        floor: first.gid("floor")?,
        live: first.value("live")?,
        doubted: doubted.iter().map(|id| id.parse().map_err(rows::unreadable)).collect::<Result<_, _>>()?,
        records: crate::row::records(&found)?,
    })
}

#[async_trait]
impl DecisionWriter for SqliteWriter {
    async fn write(&mut self, incarnation: Incarnation, proposals: &[Proposal]) -> Vec<ProposalResult> {
        let mut results = vec![ProposalResult::Unknown; proposals.len()];
        if self.spent {
            return results;
        }
        self.spent = true;
        for round in rounds(incarnation, proposals) {
            let (places, written): (Vec<usize>, Vec<_>) = round.into_iter().unzip();
            let rows = json(&written.iter().map(row).collect::<Vec<_>>());
            let open = self.inner.gate.read().await;
            let won = self.inner.run(move |connection| Box::pin(insert(connection, incarnation, rows))).await;
            drop(open);
            let won = match won {
                Ok(won) => won,
                Err(error) => {
                    tracing::warn!(%error, rows = written.len(), "the decision log's answer to a batch is unknown");
                    self.failed(&error);
                    return results;
                }
            };
            let gids = written.iter().map(|(proposal, _)| &proposal.record.id.gid);
            let open: Vec<&Gid> = gids.filter(|gid| !won.contains(gid)).collect();
            let found = if open.is_empty() {
                None
            } else {
                let gids = gids_text(open);
                let owners = written.iter().map(|(proposal, _)| proposal.record.id.incarnation.to_string());
                let owners = json(&owners.collect::<BTreeSet<String>>());
                let found = self
                    .inner
                    .run(move |connection| Box::pin(read(connection, incarnation, gids, owners)))
                    .await;
                found.inspect_err(|error| tracing::warn!(%error, "existing records could not be read")).ok()
            };
            for (place, (proposal, _)) in places.into_iter().zip(&written) {
                results[place] = match &found {
                    _ if won.contains(&proposal.record.id.gid) => ProposalResult::Won,
                    Some(found) => found.result(proposal),
                    None => ProposalResult::Unknown,
                };
            }
        }
        self.spent = results.contains(&ProposalResult::Unknown);
        self.written = Instant::now();
        results
    }

    async fn check(&mut self) -> Result<(), DecisionLogError> {
        if self.written.elapsed() < TRY_WRITE_PERIOD.get() {
            return Ok(());
        }
        let tried = self.inner.run(|connection| Box::pin(try_write(connection))).await;
        if let Err(error) = &tried {
            self.spent = true;
            self.failed(error);
        }
        self.written = Instant::now();
        tried
    }

    fn problem(&self) -> Option<WriterProblem> {
        self.problem.clone()
    }
}
