//! `pactum.catch_up`: waits for the rest of what a client may have seen. The SDK has the [rule](pactum::catch_up).

use std::collections::BTreeSet;
use std::time::Duration;

use pactum::TransactionId;
use pactum_timers::sdk::CATCH_UP;
use tokio::time::{Instant, sleep};

use crate::metrics::Wait;
use crate::outcome::{LOOK_AGAIN, read_receipt};
use crate::shared::{Served, Shared};

/// `seen` is the databases that the client has used, or the receipt of a commit of which it was told.
pub(crate) async fn catch_up(shared: &Shared, served: &Served, seen: Option<&str>) -> Result<(), String> {
    if seen == Some("") {
        return Ok(());
    }
    let began = Instant::now();
    let waited = match seen.and_then(read_receipt) {
        Some((id, _)) => after_commit(shared, id).await,
        None => after_databases(shared, served, seen.unwrap_or_default()).await,
    };
    let wait = match waited {
        Ok(Duration::ZERO) => Wait::None,
        Ok(_) => Wait::Ended,
        Err(_) => Wait::Failed,
    };
    served.metrics.caught_up(wait, began.elapsed());
    waited.map(drop)
}

async fn after_databases(shared: &Shared, served: &Served, names: &str) -> Result<Duration, String> {
    let mut names: BTreeSet<&str> = names.split(',').map(str::trim).collect();
    // Of another service's database we could not tell whether it still hides a branch, and an outage would spread.
    names.retain(|name| name.strip_suffix('?').is_none_or(|name| shared.database(name.as_bytes()).is_ok()));
    if names.is_empty() {
        return Ok(Duration::ZERO);
    }
    let used: Result<Vec<_>, _> =
        names.into_iter().map(|name| shared.database(name.trim_end_matches('?').as_bytes())).collect();
    // Any other name that we do not know may stand for any database, as behind a pooler. Naming none then waits for all commits.
    let used = used.unwrap_or_default();
    let mut waiting = shared.pactum.catch_up(served.database.resource());
    for used in &used {
        waiting = waiting.after(used.database.resource());
    }
    waiting.await.map_err(|error| error.to_string())
}

/// Waits for all branches, also for those of other gateways and services.
async fn after_commit(shared: &Shared, id: TransactionId) -> Result<Duration, String> {
    let (began, mut waited) = (Instant::now(), Duration::ZERO);
    loop {
        if let Some(outage) = shared.pactum.stalled_by(id).await {
            return Err(format!("the transaction is not visible in all databases yet, and {outage}"));
        }
        let problem = match shared.pactum.unfinished(&[id].into()).await {
            Ok(unfinished) if unfinished.is_empty() => return Ok(waited),
            Ok(_) => format!(
                "the transaction is not visible in all databases yet. See `pactum tx show {}`",
                id.gid
            ),
            Err(error) => error.to_string(),
        };
        if began.elapsed() >= CATCH_UP.get().max(shared.pactum.patience()) {
            return Err(problem);
        }
        sleep(LOOK_AGAIN).await;
        waited = began.elapsed();
    }
}
