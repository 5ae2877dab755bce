//! Cancels statements at PostgreSQL that wait for a lock of a *stalled* transaction, which cannot end until a database or the log is
//! back.
//!
//! If a branch waits for such a lock, the coordinators end its wait. But most statements of a gateway's clients belong
//! to no branch, and their waits would still tie up all of the clients' workers.

use std::sync::Arc;

use futures::future::join_all;
use pactum::Resource as _;
use pactum_timers::gateway::{STALLED_LOCKS_EVERY, STALLED_LOCKS_WITHIN};
use tokio::time::{sleep, timeout};

use crate::database::postgres::Postgres;
use crate::refusals;
use crate::shared::{Served, Shared};

/// After a statement had to be cancelled, the databases are checked this many times more often.
const HASTE: u32 = 10;

/// For how many checks the higher rate lasts after the latest cancelled statement.
const HASTY_LOOKS: u32 = 100;

/// Checks the databases periodically, for as long as the gateway runs. The databases are queried only while the
/// coordinators know of an outage.
pub(crate) async fn watch(shared: Arc<Shared>) {
    let mut hasty_looks: u32 = 0;
    loop {
        sleep(STALLED_LOCKS_EVERY.get() / if hasty_looks > 0 { HASTE } else { 1 }).await;
        hasty_looks = hasty_looks.saturating_sub(1);
        if shared.pactum.stalled(Vec::new()).await.is_none() {
            continue;
        }

        let databases = shared.databases();
        let mut looks = Vec::new();
        for served in &databases {
            looks.push(timeout(STALLED_LOCKS_WITHIN.get(), end_waits(&shared, served)));
        }
        if join_all(looks).await.contains(&Ok(true)) {
            hasty_looks = HASTY_LOOKS;
        }
    }
}

/// Cancels the statements in one database that wait for a stalled transaction. Returns whether any belonged to a client
/// of this gateway.
async fn end_waits(shared: &Shared, served: &Served) -> bool {
    let Some(resource) = served.database.postgres().map(Postgres::resource) else { return false };
    let waits = resource.waiting_for_prepared().await;
    if waits.is_empty() {
        return false;
    }

    let holders = waits.iter().map(|(_, holder)| *holder).collect();
    let stalled = shared.pactum.stalled(holders).await.unwrap_or_default();
    if stalled.is_empty() {
        return false;
    }

    // List the waits again, because the coordinator's answer may have taken a while, and a session may be running
    // another statement by now.
    let mut has_found = false;
    for (process, holder) in resource.waiting_for_prepared().await {
        let Some(outage) = stalled.get(&holder) else { continue };
        // Find the client's session. Its cancel key begins with the pid of its server process.
        let keys = shared.keys();
        let session =
            keys.iter().find(|(key, it)| key.starts_with(&process.to_be_bytes()) && it.is_at(served.name()));
        if let Some((_, session)) = session {
            session.signals.stalled.send_replace(Some(refusals::stalled_lock(
                resource.name(),
                holder,
                outage,
            )));
            has_found = true;
        }
    }
    has_found
}
