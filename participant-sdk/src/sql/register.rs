//! A transaction with a single branch, whose marker is the decision.
//!
//! A marker says *committed* or *aborted*. It is written once (law 1). The branch inserts *committed* as its last
//! statement before it commits. Whoever wants to know the outcome later inserts *aborted*, unless there is a marker. The
//! two inserts conflict on the primary key, and the later one waits. A plain SELECT would miss a commit that is still
//! running (`docs/evidence/failures.md`, H5).
//!
//! Markers up to a *floor* in gid order are deleted (law 7). Nothing is written there, and nothing can be known.

use std::future::Future;
use std::time::Duration;

use pactum_core::coordinator::{Operation, RegisterAnswer};
use pactum_core::id::{Gid, PreparedName};
use pactum_core::vote::{AbortKind, AbortReason};

use super::database::{Local as _, Open, Ready, SqlDatabase, ready};
use crate::participant::resource::BranchContext;

/// The markers of a database.
pub(crate) trait Register: SqlDatabase {
    /// Inserts the marker and commits the work.
    ///
    /// An error says nothing about the outcome.
    fn commit_open(
        &self,
        name: &PreparedName,
        open: Open<Self>,
    ) -> impl Future<Output = Result<(), AbortReason>> + Send;

    /// Writes *committed* in its own transaction, for a branch that changed nothing. Returns false if it may not have
    /// been written.
    fn record_committed(&self, name: &PreparedName) -> impl Future<Output = bool> + Send;

    /// Returns the marker, and writes *aborted* if there is none. The answer is durable.
    fn settle(&self, name: &PreparedName) -> impl Future<Output = RegisterAnswer> + Send;
}

/// The hook `commit_one_phase`.
pub(crate) async fn commit<D: Register>(
    database: &D,
    branch: &BranchContext,
    operation: Option<&Operation>,
) -> RegisterAnswer {
    let name = &branch.name;
    match ready(database, branch, operation).await {
        Err(reason) => aborted_for(database, name, reason).await,
        Ok(Ready::Left) => recorded(database, name).await,
        // A read-only branch can write no marker, and has no changes that need one.
        Ok(Ready::Open(open)) if open.local.is_read_only() => {
            open.local.roll_back().await;
            recorded(database, name).await
        }
        Ok(Ready::Open(open)) => match database.commit_open(name, open).await {
            Ok(()) => RegisterAnswer::Committed,
            // Read the marker. This waits for a commit that may still be running, and prevents a later one.
            Err(reason) => aborted_for(database, name, reason).await,
        },
        // The branch has ended or was never here. Return its marker, or write *aborted* now.
        Ok(Ready::Nothing) => database.settle(name).await,
    }
}

async fn recorded<D: Register>(database: &D, name: &PreparedName) -> RegisterAnswer {
    if database.record_committed(name).await {
        RegisterAnswer::Committed
    } else {
        database.settle(name).await
    }
}

/// Finds out the outcome after a failure. If it is *aborted*, the failure is the reason.
pub(crate) async fn aborted_for<D: Register>(
    database: &D,
    name: &PreparedName,
    reason: AbortReason,
) -> RegisterAnswer {
    match database.settle(name).await {
        RegisterAnswer::Aborted(_) => RegisterAnswer::Aborted(reason),
        answer @ (RegisterAnswer::Committed | RegisterAnswer::Unknown | RegisterAnswer::Forgotten) => answer,
    }
}

/// The answer if a marker says *aborted*.
pub(crate) fn aborted() -> RegisterAnswer {
    RegisterAnswer::Aborted(AbortReason::new(
        AbortKind::OwnerEnded,
        "it had not committed when its outcome was requested",
    ))
}

/// The last gid of the transactions that began more than `retention` ago, by this machine's clock.
pub(crate) fn oldest_kept(retention: Duration) -> Gid {
    let since_epoch = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let millis = u64::try_from(since_epoch.saturating_sub(retention).as_millis()).unwrap_or(0);
    Gid::from_uuid(uuid::Builder::from_unix_timestamp_millis(millis, &[0; 10]).into_uuid())
}
