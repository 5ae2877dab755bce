//! Repeats the calls that no coordinator asks for: a cancel after a no vote or against a late reserve, and what an operator
//! has ordered. It also deletes old entries. Each instance of a service has a sweeper, which ends with its resource.

use std::sync::Weak;
use std::time::Duration;

use futures::future::join_all;
use pactum_core::id::{Cluster, PreparedName};
use pactum_guards::panics::keep_running;
use pactum_timers::sdk::SWEEP_PERIOD;
use tokio::time::{Instant, sleep};

use super::entries::Journal;
use super::rules::Fact;
use crate::participant::enlister::Enlister;
use crate::participant::hook_error::HookError;

/// The pause between two looks at a call that another process has claimed.
const LOOK_AGAIN: Duration = Duration::from_millis(200);

/// How many calls are repeated at once.
const CALLS_MAX: u32 = 32;

/// How often old entries are deleted, and how many in one statement.
const DELETE_EVERY: Duration = Duration::from_mins(1);
const DELETE_MAX: u32 = 5000;

pub(super) fn start(journal: Weak<Journal>, enlister: Enlister) {
    tokio::spawn(keep_running("the sweeper of a journal", move || run(journal.clone(), enlister.clone())));
}

async fn run(journal: Weak<Journal>, enlister: Enlister) {
    let (mut pause, mut delete_at) = (SWEEP_PERIOD.get(), Instant::now());
    loop {
        sleep(pause).await;
        let Some(journal) = journal.upgrade() else { return };
        let Some(cluster) = enlister.cluster() else { continue };
        let has_more = sweep(&journal, &cluster, &mut delete_at).await.unwrap_or_else(|error| {
            tracing::debug!(resource = %journal.store.name(), %error, "the journal was not swept");
            false
        });
        pause = if has_more { Duration::ZERO } else { SWEEP_PERIOD.get() };
    }
}

/// Returns whether more may be due.
async fn sweep(journal: &Journal, cluster: &Cluster, delete_at: &mut Instant) -> Result<bool, HookError> {
    let has_more = repeat_due(journal, cluster).await?;
    if Instant::now() >= *delete_at
        && journal.store.delete_older_than(journal.times.retention, DELETE_MAX).await? < DELETE_MAX.into()
    {
        *delete_at = Instant::now() + DELETE_EVERY;
    }
    Ok(has_more)
}

async fn repeat_due(journal: &Journal, cluster: &Cluster) -> Result<bool, HookError> {
    let due = journal.store.due(cluster, journal.times.late_for, CALLS_MAX).await?;
    let calls: Vec<_> = due.iter().map(|(name, is_late)| repeat(journal, name, *is_late)).collect();
    // After failures it pauses, since the journal itself may take no writes.
    Ok(join_all(calls).await.contains(&true) && due.len() == CALLS_MAX as usize)
}

async fn repeat(journal: &Journal, name: &PreparedName, is_late: bool) -> bool {
    let advanced = journal.advance(name, None, Fact::Swept { is_late }, false).await;
    if let Err(error) = &advanced {
        tracing::warn!(resource = %journal.store.name(), branch = %name, %error, "a reservation has not ended yet");
    }
    advanced.is_ok()
}

/// Tries each owed call once, for a process that may end before its sweeper would.
pub(super) async fn catch_up(journal: &Journal, cluster: &Cluster) -> Result<(), HookError> {
    let mut result = Ok(());
    for owed in journal.store.owed(cluster).await?.chunks(CALLS_MAX as usize) {
        let calls: Vec<_> =
            owed.iter().map(|owed| settle(journal, &owed.name, owed.error.is_some())).collect();
        result = join_all(calls).await.into_iter().fold(result, Result::and);
    }
    result?;
    repeat_due(journal, cluster).await.map(drop)
}

/// A call that has never failed may be running elsewhere, and is left alone until its claim is over.
async fn settle(journal: &Journal, name: &PreparedName, has_failed: bool) -> Result<(), HookError> {
    let fact = Fact::Swept { is_late: false };
    while journal
        .advance(name, None, fact, has_failed)
        .await?
        .is_some_and(|(_, state)| state.effect().is_none())
    {
        sleep(LOOK_AGAIN).await;
    }
    Ok(())
}
