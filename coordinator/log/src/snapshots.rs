//! Leads a reader to one view of several databases, by the steps in [`pactum_core::snapshot`].
//!
//! The SDKs and the gateway reach this through a coordinator. `pactum backup` calls it directly.

mod error;
mod holder;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use pactum_core::id::{PreparedName, ResourceName, TransactionId};
use pactum_core::outcome::{Decision, HeuristicOutcome, LookUpResult};
use pactum_core::snapshot::Standing;
use pactum_timers::log::{SNAPSHOT_PATIENCE, SNAPSHOT_TIME_MAX};
use tokio::time::{Instant, sleep, timeout};

pub use self::error::SnapshotError;
use self::holder::Holder;
use crate::DecisionLog;

/// How many heuristic outcomes are read at once.
const PAGE: u32 = 1000;

/// Prepared branches, with the names of their databases.
pub type Prepared = BTreeSet<(ResourceName, PreparedName)>;

/// Has a session on the primary of each database. Both calls may come several times.
#[async_trait]
pub trait Reader: Send {
    /// The branches that are prepared now, those of other clusters too.
    ///
    /// # Errors
    /// A database has failed: [`SnapshotError::Reader`].
    async fn list(&mut self) -> Result<Prepared, SnapshotError>;

    /// Takes a snapshot in each database, in the place of an earlier one.
    ///
    /// # Errors
    /// As above.
    async fn take(&mut self) -> Result<(), SnapshotError>;

    /// Whether a heuristic outcome in this resource would make its view wrong.
    fn reads(&self, resource: &ResourceName) -> bool;
}

/// Takes snapshots with one log. Clones share their holds.
#[derive(Clone)]
pub struct Snapshots(Arc<Holder>);

impl fmt::Debug for Snapshots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Snapshots(..)")
    }
}

impl Snapshots {
    /// `measure` gets the length of each hold.
    pub fn new(log: Arc<dyn DecisionLog>, measure: impl Fn(Duration) + Send + Sync + 'static) -> Self {
        Self(Arc::new(Holder::new(log, Box::new(measure))))
    }

    /// After success, each transaction is in all of the reader's last snapshots or in none. No commit is held any more.
    ///
    /// # Errors
    /// Names the cause. It comes within 15 s.
    pub async fn take(&self, reader: &mut dyn Reader) -> Result<(), SnapshotError> {
        let began = Instant::now();
        let attempts = async {
            loop {
                match self.attempt(reader, began).await {
                    Err(error) if began.elapsed() >= SNAPSHOT_PATIENCE.get() => return Err(error),
                    // Servers disagree for a moment about each commit that is under way.
                    Err(error) if error.is_temporary() || matches!(error, SnapshotError::Unclear(..)) => {
                        pause(began).await;
                    }
                    ended => return ended,
                }
            }
        };
        timeout(SNAPSHOT_TIME_MAX.get(), attempts).await.unwrap_or(Err(SnapshotError::TimedOut))
    }

    /// Waits until another process may hold the log. A process that ends sooner lets the next holder in at once.
    pub async fn rested(&self) {
        self.0.rested().await;
    }

    async fn attempt(&self, reader: &mut dyn Reader, began: Instant) -> Result<(), SnapshotError> {
        self.wait_for_older(reader, began).await?;
        let share = self.0.share().await?;
        let (held, mut awaited) = (Instant::now(), self.list(reader).await?);
        let standings = share.standings(ids(&awaited)).await?;
        if let Some(unclear) = keep_awaited(&mut awaited, standings) {
            return Err(unclear);
        }
        while let Some(stuck) = stuck(&awaited) {
            if share.has_lapsed() {
                return Err(stuck);
            }
            awaited = &awaited & &self.list(reader).await?;
            if !awaited.is_empty() {
                pause(held).await;
            }
        }
        reader.take().await?;
        share.prove().await?;
        self.check_heuristics(reader).await
    }

    /// Drains the branches that are prepared now, without a hold. So one that is stuck delays no commit.
    async fn wait_for_older(&self, reader: &mut dyn Reader, began: Instant) -> Result<(), SnapshotError> {
        let mut awaited = self.list(reader).await?;
        while !awaited.is_empty() {
            let standings = self.0.log.standings(&ids(&awaited)).await?;
            match keep_awaited(&mut awaited, standings).or_else(|| stuck(&awaited)) {
                None => break,
                Some(cause @ SnapshotError::Stuck(..)) if began.elapsed() >= SNAPSHOT_PATIENCE.get() => {
                    return Err(self.innermost_stuck(&awaited).await.unwrap_or(cause));
                }
                Some(cause) if began.elapsed() >= SNAPSHOT_PATIENCE.get() => return Err(cause),
                Some(_) => pause(began).await,
            }
            awaited = &awaited & &self.list(reader).await?;
        }
        Ok(())
    }

    /// Names the branch whose turn it is. The others of its transaction only wait for it, in healthy databases.
    async fn innermost_stuck(&self, awaited: &Prepared) -> Option<SnapshotError> {
        let id = awaited.first()?.1.id;
        let LookUpResult::Stands(record) = self.0.log.look_up_owned(&[id]).await.ok()?.pop()? else {
            return None;
        };
        let branches = awaited.iter().filter(|(_, name)| name.id == id);
        let (resource, _) = branches.min_by_key(|(_, name)| record.inside(name.branch).count())?;
        Some(SnapshotError::Stuck(id.gid, resource.clone()))
    }

    async fn list(&self, reader: &mut dyn Reader) -> Result<Prepared, SnapshotError> {
        let prepared = reader.list().await?;
        match prepared.iter().find(|(_, name)| name.cluster != *self.0.log.cluster()) {
            Some((resource, name)) => Err(SnapshotError::OtherLog(name.cluster.clone(), resource.clone())),
            None => Ok(prepared),
        }
    }

    async fn check_heuristics(&self, reader: &mut dyn Reader) -> Result<(), SnapshotError> {
        let mut page = self.0.log.list_heuristics(None, PAGE).await?;
        while let Some(before) = page.last().map(|stored| stored.record.id.gid) {
            for stored in page {
                let (gid, resource) = (stored.record.id.gid, stored.record.branch.resource);
                let agrees = matches!(
                    (stored.record.outcome, stored.decision),
                    (HeuristicOutcome::Committed, Some(Decision::Commit))
                        | (HeuristicOutcome::Aborted, Some(Decision::Abort))
                );
                if !agrees && reader.reads(&resource) {
                    return Err(SnapshotError::Heuristic(gid, resource));
                }
            }
            page = self.0.log.list_heuristics(Some(before), PAGE).await?;
        }
        Ok(())
    }
}

fn ids(prepared: &Prepared) -> Vec<TransactionId> {
    prepared.iter().map(|(_, name)| name.id).collect()
}

/// Removes the branches that have no commit. Names one that is unclear.
fn keep_awaited(prepared: &mut Prepared, standings: Vec<Standing>) -> Option<SnapshotError> {
    let (mut standings, mut unclear) = (standings.into_iter(), None);
    prepared.retain(|(resource, name)| {
        let standing = standings.next().unwrap_or(Standing::Unclear);
        if standing == Standing::Unclear {
            unclear = Some(SnapshotError::Unclear(name.id.gid, resource.clone()));
        }
        standing != Standing::NotCommitted
    });
    unclear
}

fn stuck(awaited: &Prepared) -> Option<SnapshotError> {
    awaited.first().map(|(resource, name)| SnapshotError::Stuck(name.id.gid, resource.clone()))
}

/// The longer a wait has lasted, the less often it looks.
async fn pause(since: Instant) {
    sleep((since.elapsed() / 8).clamp(Duration::from_micros(500), Duration::from_millis(200))).await;
}
