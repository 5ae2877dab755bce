//! See all of a transaction, once you have seen a part of it.
//!
//! Branches commit one after the other. So a worker may find a job in one database before the job's rows are visible in
//! another, and the next holder of a lock may read old rows. [`Pactum::catch_up`] waits for them:
//!
//! ```no_run
//! # use pactum::{BoxError, Pactum, PostgresResource};
//! # async fn work(pactum: Pactum, orders: PostgresResource, stock: PostgresResource) -> Result<(), BoxError> {
//! // Take a lock or read a job in `orders`. Then, before the next statement in `stock`:
//! pactum.catch_up(&stock).after(&orders).await?;
//! # Ok(())
//! # }
//! ```
//!
//! It works in and outside of transactions, and with any [`CommitOrder`](crate::CommitOrder). Above READ COMMITTED, call it
//! before you begin in that database. `docs/order.md` has the guarantee and its bounds.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use pactum_core::catch_up::{Sight, must_wait};
use pactum_core::id::{Branch, PreparedName, ResourceName, TransactionId};
use pactum_core::snapshot::Standing;
use pactum_timers::sdk::{CATCH_UP, CATCH_UP_ANSWER};
use tokio::time::{Instant, sleep, timeout};

use crate::application::Pactum;
use crate::application::decided::decided;
use crate::resource::HookError;
use crate::resource::backlog::{Decided, Entries, Entry, Listing};

/// A resource for PostgreSQL or MySQL.
pub trait Database: Listing {}

impl<T: Listing> Database for T {}

/// A database may lack rows of a transaction that the program has seen elsewhere. Write nothing that depends on them.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CatchUpError {
    /// A branch waits for a part that is down, or has not ended within 10 s.
    #[error("{resource} is behind: the branch {branch} is still prepared, and {problem}. See `pactum tx show {}`", branch.id.gid)]
    Behind {
        /// The database.
        resource: ResourceName,
        /// The name under which it is prepared.
        branch: Box<PreparedName>,
        /// What is known of its transaction, for people.
        problem: String,
    },
    /// The database is down, or did not list its branches within that time.
    #[error("{resource} may be behind, and does not list its prepared branches: {problem}")]
    Database {
        /// Its name.
        resource: ResourceName,
        /// The cause, for people.
        problem: String,
    },
}

impl Pactum {
    /// When awaited, waits until `database` shows each transaction of which this program may have seen a part. Returns how
    /// long it has waited for them, which is usually zero. The [module](crate::catch_up) has an example.
    ///
    /// # Errors
    /// See [`CatchUpError`].
    pub fn catch_up<'a>(&'a self, database: &'a dyn Database) -> CatchUp<'a> {
        CatchUp { pactum: self, database, used: Vec::new() }
    }
}

/// Made by [`Pactum::catch_up`].
#[must_use = "it waits only when it is awaited"]
pub struct CatchUp<'a> {
    pactum: &'a Pactum,
    database: &'a dyn Database,
    used: Vec<&'a dyn Database>,
}

impl<'a> CatchUp<'a> {
    /// Names a database that the program has used since it last caught up here. Call it for each one. Without it, the program
    /// waits for all decided branches, also for those that wait for an unrelated database that is down.
    pub fn after(mut self, used: &'a dyn Database) -> Self {
        self.used.push(used);
        self
    }

    async fn wait(self) -> Result<Duration, CatchUpError> {
        let began = Instant::now();
        let mut awaited = BTreeMap::clone(&*self.look(began).await?);
        let mut waited = Duration::ZERO;
        loop {
            let hidden = self.hidden(&awaited).await;
            awaited.retain(|name, entry| self.must_wait_for(name, &entry.decided, &hidden));
            let Some((name, entry)) = awaited.iter().min_by_key(|(_, entry)| entry.since) else {
                return Ok(waited);
            };
            // The limit counts from the first program's wait. Otherwise each request would occupy a worker for that long.
            if entry.since.min(began).elapsed() >= self.limit() {
                return Err(self.behind(name, entry.decided.describe()));
            }
            // Until its branches are known, a commit may turn out to be of no concern to this program.
            if (!matches!(entry.decided, Decided::Commit(None))
                || entry.since.elapsed() >= CATCH_UP_ANSWER.get())
                && let Some(outage) = self.pactum.stalled_by(name.id).await
            {
                return Err(self.behind(name, outage));
            }
            pause(began).await;
            let entries = self.look(began).await?;
            awaited = awaited
                .into_keys()
                .filter_map(|name| entries.get(&name).cloned().map(|entry| (name, entry)))
                .collect();
            waited = began.elapsed();
        }
    }

    async fn look(&self, began: Instant) -> Result<Entries, CatchUpError> {
        let ask = |ids: Vec<TransactionId>, with_branches| async move {
            decided(self.pactum, &ids, with_branches).await
        };
        let availability = self.database.availability();
        let problem = loop {
            let looking = Box::pin(self.database.backlog().look(|| self.prepared(), ask));
            match availability.unless_down(looking).await {
                Ok(Ok(entries)) => return Ok(entries),
                Ok(Err(_)) if began.elapsed() < self.limit() => pause(began).await,
                Ok(Err(error)) => break error.to_string(),
                Err(outage) => break outage.to_string(),
            }
        };
        Err(CatchUpError::Database { resource: self.database.resource().clone(), problem })
    }

    /// How long to wait while no part is known to be down.
    fn limit(&self) -> Duration {
        CATCH_UP.get().max(self.pactum.patience())
    }

    /// Without the branches of other clusters, of which our log knows nothing.
    async fn prepared(&self) -> Result<Vec<PreparedName>, HookError> {
        let mut prepared = self.database.prepared().await?;
        if let Some(cluster) = self.pactum.cluster() {
            prepared.retain(|name| name.cluster == cluster);
        }
        Ok(prepared)
    }

    /// Asks only the used databases that have a branch of these transactions. One that does not answer hides nothing.
    async fn hidden(&self, awaited: &BTreeMap<PreparedName, Entry>) -> BTreeSet<PreparedName> {
        let mut asked = Vec::new();
        for used in &self.used {
            let mut branches = awaited.values().filter_map(|entry| entry.decided.branches()).flatten();
            if branches.any(|branch| branch.resource == *used.resource()) {
                let (availability, hidden) = (used.availability(), used.hidden());
                asked.push(timeout(
                    CATCH_UP_ANSWER.get(),
                    async move { availability.unless_down(hidden).await },
                ));
            }
        }
        join_all(asked).await.into_iter().filter_map(|answer| answer.ok()?.ok()?.ok()).flatten().collect()
    }

    fn must_wait_for(&self, name: &PreparedName, decided: &Decided, hidden: &BTreeSet<PreparedName>) -> bool {
        let sight = |branch: &Branch| {
            if !self.used.is_empty() && self.used.iter().all(|used| *used.resource() != branch.resource) {
                Sight::NotUsed
            } else if hidden.contains(&PreparedName { branch: branch.id, ..name.clone() }) {
                Sight::Hidden
            } else {
                Sight::Possible
            }
        };
        let sights: Option<Vec<Sight>> =
            decided.branches().map(|branches| branches.iter().map(sight).collect());
        let standing = match decided {
            Decided::Commit(_) => Standing::Committed,
            Decided::Perhaps(_) => Standing::Unclear,
        };
        must_wait(standing, sights.as_deref())
    }

    fn behind(&self, name: &PreparedName, problem: String) -> CatchUpError {
        CatchUpError::Behind {
            resource: self.database.resource().clone(),
            branch: Box::new(name.clone()),
            problem,
        }
    }
}

impl<'a> IntoFuture for CatchUp<'a> {
    type Output = Result<Duration, CatchUpError>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.wait())
    }
}

impl fmt::Debug for CatchUp<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CatchUp").field(self.database.resource()).finish()
    }
}

/// The longer a wait has lasted, the less often it looks.
async fn pause(began: Instant) {
    sleep((began.elapsed() / 4).clamp(Duration::from_millis(1), Duration::from_millis(100))).await;
}
