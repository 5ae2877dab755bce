//! Implements the [waiting rule](pactum_core::catch_up) for every kind of database. Before a program turns to another
//! database, it waits there for the prepared branches of transactions that it may already have seen elsewhere. This is
//! called *catching up*.
//!
//! | Question | Where |
//! |---|---|
//! | When must a transaction wait? | `context/visibility.rs` |
//! | For which branches, and how long? | this file, with `backlog.rs` and `waiting/coordinators.rs` |
//! | What does a failed wait mean for a transaction? | `waiting/in_transaction.rs` |
//! | How does a connection wait whose statements the SDK does not see? | `context/borrows.rs` |

pub(crate) mod coordinators;
pub(crate) mod in_transaction;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pactum_core::catch_up::{Sight, must_wait};
use pactum_core::id::{Branch, BranchId, InstanceId, PreparedName, ResourceName, TransactionId};
use pactum_core::snapshot::Standing;
use pactum_timers::sdk::{CATCH_UP, CATCH_UP_ANSWER, CATCH_UP_LINGERS};
use tokio::sync::broadcast;
use tokio::time::{Instant, sleep};

use self::coordinators::{Coordinators, decided, enlisted, hidden};
use super::backlog::{BacklogEntry, Branches, Decided, Entries, Listing};
use crate::context::visibility::Used;
use crate::participant::hook_error::HookError;

/// Catching up has failed. The database may still lack rows of a transaction that the program has seen in another
/// database, so do not write anything that depends on those rows.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CatchUpError {
    /// A prepared branch cannot end because a database or the log is down, or it has not ended in time. The time limit
    /// is 10 s, or the coordinators' `patience` if that is longer.
    #[error("{resource} is behind: the branch {branch} is still prepared, and {problem}. See `pactum tx show {}`", branch.id.gid)]
    Behind {
        /// The name of the database that has the prepared branch.
        resource: ResourceName,
        /// The name under which the branch is prepared.
        branch: Box<PreparedName>,
        /// A message that says why the branch's transaction has not finished.
        problem: String,
    },
    /// The database is down, or did not list its prepared branches within the time limit of the wait.
    #[error("{resource} may be behind, and does not list its prepared branches: {problem}")]
    Database {
        /// The database's name.
        resource: ResourceName,
        /// A message that describes the cause.
        problem: String,
    },
}

type Awaited = BTreeMap<PreparedName, BacklogEntry>;

/// One attempt of a program to catch up in one database.
pub(crate) struct CatchUpWait<'a> {
    pub(crate) coordinators: &'a dyn Coordinators,
    pub(crate) database: &'a dyn Listing,
    /// The other databases and services that the program has used. With `None`, the program waits for all decided
    /// branches.
    pub(crate) used: Option<Used>,
}

impl CatchUpWait<'_> {
    /// Waits until the awaited branches have ended. Returns how long that took, which is zero in the usual case that
    /// there were none.
    pub(crate) async fn run(self) -> Result<Duration, CatchUpError> {
        let resource = self.database.resource().clone();
        let waited = self.run_while_listed().await;
        waited.map_err(|error| CatchUpError::Database { resource, problem: error.to_string() })?
    }

    /// The same, but the outer error is the database's own, if it does not list its prepared branches.
    async fn run_while_listed(self) -> Result<Result<Duration, CatchUpError>, HookError> {
        let (began, mut commits) = (Instant::now(), self.database.backlog().commits());
        let mut awaited = Awaited::clone(&*self.look(began).await?);
        let (mut waited, mut next_review) = (Duration::ZERO, began);

        loop {
            // A review asks the coordinators whether the program really must wait for each branch. Do that only once a
            // branch has been prepared for a while, because most commits finish faster than a review.
            if Instant::now() >= next_review && awaited.values().any(lingers) {
                if let Err(behind) = Box::pin(self.review(&mut awaited, began)).await {
                    return Ok(Err(behind));
                }
                next_review = Instant::now() + CATCH_UP_LINGERS.get();
            }
            if awaited.is_empty() {
                return Ok(Ok(waited));
            }

            tokio::select! {
                biased;
                () = forget_committed(&mut awaited, &mut commits) => return Ok(Ok(began.elapsed())),
                () = pause(began) => {}
            }

            // List the prepared branches again, and keep only the awaited ones that are still there. Branches that were
            // prepared after the wait began do not concern this program.
            let entries = self.look(began).await?;
            awaited = awaited
                .into_keys()
                .filter_map(|name| entries.get(&name).cloned().map(|entry| (name, entry)))
                .collect();
            waited = began.elapsed();
        }
    }

    /// Removes from `awaited` the branches whose transactions the program cannot have seen. Fails if the oldest
    /// remaining branch has exceeded the time limit, or is held up by an outage.
    async fn review(&self, awaited: &mut Awaited, began: Instant) -> Result<(), CatchUpError> {
        if let Some(used) = &self.used {
            self.forget_unseen(awaited, self.databases_of(used).await).await;
        }

        let oldest = awaited.iter().filter(|(_, entry)| lingers(entry)).min_by_key(|(_, entry)| entry.since);
        let Some((name, entry)) = oldest else { return Ok(()) };

        // The time limit counts from when this process first saw the branch, if that was before this wait began.
        // Otherwise each new request would wait for the whole limit again, and occupy one of the service's workers.
        let problem = if entry.since.min(began).elapsed() >= self.limit() {
            Some(entry.decided.describe())
        } else {
            self.coordinators.stalled_by(name.id).await
        };
        let Some(problem) = problem else { return Ok(()) };
        Err(CatchUpError::Behind {
            resource: self.database.resource().clone(),
            branch: Box::new(name.clone()),
            problem,
        })
    }

    /// Returns the other databases that the program has used, directly or through services. `None` if the coordinator
    /// does not name the databases of those services, in which case the program may have used any database.
    async fn databases_of(&self, used: &Used) -> Option<BTreeSet<ResourceName>> {
        let mut databases = used.databases.clone();
        if let Some(id) = used.services {
            let of_services = enlisted(self.coordinators, id).await?;
            databases.extend(of_services.into_iter().filter(|name| name != self.database.resource()));
        }
        Some(databases)
    }

    async fn forget_unseen(&self, awaited: &mut Awaited, used: Option<BTreeSet<ResourceName>>) {
        // The program has used no other database, not even through a service, so it cannot have seen any of these
        // transactions.
        if used.as_ref().is_some_and(BTreeSet::is_empty) {
            return awaited.clear();
        }

        let is_used = |branch: &Branch| used.as_ref().is_none_or(|used| used.contains(&branch.resource));
        let mut asked = Branches::new();
        for (name, entry) in &*awaited {
            let branches = branches_of(entry, used.as_ref()).into_iter().flatten().filter(is_used);
            asked.extend(branches.map(|branch| (name.id, branch)));
        }
        let hidden =
            self.database.backlog().hidden(&asked, |branches| hidden(self.coordinators, branches)).await;

        awaited.retain(|name, entry| {
            let sight = |branch: &Branch| match branch {
                _ if !is_used(branch) => Sight::NotUsed,
                _ if hidden.contains(&(name.id, branch.clone())) => Sight::Hidden,
                _ => Sight::Possible,
            };
            let sights: Option<Vec<Sight>> =
                branches_of(entry, used.as_ref()).map(|all| all.iter().map(sight).collect());
            let standing = match entry.decided {
                // Treat an unclear decision as a commit. That is safe, because it can only make the program wait
                // longer.
                Decided::Commit(_) | Decided::Unclear => Standing::Committed,
                Decided::Perhaps(_) => Standing::Unclear,
            };
            must_wait(standing, sights.as_deref())
        });
    }

    async fn look(&self, began: Instant) -> Result<Entries, HookError> {
        let ask = |ids: Vec<TransactionId>, with_branches| async move {
            decided(self.coordinators, &ids, with_branches).await
        };
        let availability = self.database.reachability();
        loop {
            let looking = Box::pin(self.database.backlog().look(|| self.prepared(), ask));
            match availability.unless_down(looking).await? {
                Err(_) if began.elapsed() < self.limit() => pause(began).await,
                listed => return listed,
            }
        }
    }

    /// How long to wait before failing, unless a known outage ends the wait earlier.
    fn limit(&self) -> Duration {
        CATCH_UP.get().max(self.coordinators.patience())
    }

    /// Lists the database's prepared branches. Branches of other Pactum clusters are left out, because their decisions
    /// are not in our log.
    async fn prepared(&self) -> Result<Vec<PreparedName>, HookError> {
        let mut prepared = self.database.prepared().await?;
        if let Some(cluster) = self.coordinators.cluster() {
            prepared.retain(|name| name.cluster == cluster);
        }
        Ok(prepared)
    }
}

/// Removes each branch that this process commits from `awaited`, until none is left.
async fn forget_committed(awaited: &mut Awaited, commits: &mut broadcast::Receiver<PreparedName>) {
    while !awaited.is_empty() {
        if let Ok(name) = commits.recv().await {
            awaited.remove(&name);
        }
    }
}

/// Returns the branches of a committed transaction, or `None` if they are unknown. If the log's record is lost or
/// unreadable, we assume a branch in each database that the program has used. These stand-ins have the id 0, which a
/// coordinator reads as "whichever branch of the transaction is prepared there".
fn branches_of(entry: &BacklogEntry, used: Option<&BTreeSet<ResourceName>>) -> Option<Vec<Branch>> {
    if !matches!(entry.decided, Decided::Commit(None) | Decided::Unclear) || !lingers(entry) {
        return entry.decided.branches().map(<[Branch]>::to_vec);
    }
    let any = |resource: &ResourceName| Branch {
        id: BranchId::new(0),
        resource: resource.clone(),
        instance: InstanceId::NIL,
        marker: false,
    };
    Some(used?.iter().map(any).collect())
}

/// Whether a branch has been prepared for so long that the coordinators should be asked about it. A committed
/// transaction whose list of branches is not known yet gets more time, because that list may show that the program need
/// not wait for it.
fn lingers(entry: &BacklogEntry) -> bool {
    match entry.decided {
        Decided::Commit(None) => entry.since.elapsed() >= CATCH_UP_ANSWER.get().min(CATCH_UP.get()),
        Decided::Unclear => entry.since.elapsed() >= CATCH_UP_LINGERS.get(),
        Decided::Commit(Some(_)) | Decided::Perhaps(_) => true,
    }
}

/// Sleeps between two polls for a quarter of the time waited so far, but for 1 to 100 ms.
async fn pause(began: Instant) {
    sleep((began.elapsed() / 4).clamp(Duration::from_millis(1), Duration::from_millis(100))).await;
}
