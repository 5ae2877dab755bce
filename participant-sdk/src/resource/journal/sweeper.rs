//! Repeats the calls that no coordinator asks for: a cancel after a no vote or against a late reserve, and what an operator
//! has ordered. It also deletes old entries. Each instance of a service has a sweeper, which ends with its resource.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use pactum_core::id::PreparedName;
use tokio::time::{Instant, sleep};

use super::entries::Journal;
use super::rules::Fact;
use crate::resource::hooks::HookError;

const PERIOD: Duration = Duration::from_secs(1);

/// How many calls are repeated at once.
const CALLS_MAX: u32 = 32;

/// How often old entries are deleted, and how many in one statement.
const DELETE_EVERY: Duration = Duration::from_mins(1);
const DELETE_MAX: u32 = 5000;

pub(super) fn start(journal: Weak<Journal>) {
    tokio::spawn(async move {
        let (mut pause, mut delete_at) = (PERIOD, Instant::now());
        loop {
            sleep(pause).await;
            let Some(journal) = journal.upgrade() else { return };
            let has_more = sweep(&journal, &mut delete_at).await.unwrap_or_else(|error| {
                tracing::debug!(resource = %journal.store.name(), %error, "the journal was not swept");
                false
            });
            pause = if has_more { Duration::ZERO } else { PERIOD };
        }
    });
}

/// Returns whether more may be due.
async fn sweep(journal: &Arc<Journal>, delete_at: &mut Instant) -> Result<bool, HookError> {
    let due = journal.store.claim(journal.times.late_for, CALLS_MAX).await?;
    let calls: Vec<_> = due.iter().map(|(name, is_late)| repeat(journal, name, *is_late)).collect();
    join_all(calls).await;
    if Instant::now() >= *delete_at
        && journal.store.delete_older_than(journal.times.retention, DELETE_MAX).await? < DELETE_MAX.into()
    {
        *delete_at = Instant::now() + DELETE_EVERY;
    }
    Ok(due.len() == CALLS_MAX as usize)
}

async fn repeat(journal: &Journal, name: &PreparedName, is_late: bool) {
    if journal.memory().calling.contains_key(name) {
        return;
    }
    if let Err(error) = journal.advance(name, None, Fact::Swept { is_late }).await {
        tracing::warn!(resource = %journal.store.name(), branch = %name, %error, "a reservation has not ended yet");
    }
}
