//! `pactum.catch_up`: waits for the rest of what a client may have seen. The SDK has the [rule](pactum::catch_up).

use std::collections::BTreeSet;
use std::time::Duration;

use pactum::catch_up::CatchUp;
use pactum::{Context, Resource as _, TransactionId};
use pactum_timers::sdk::CATCH_UP;
use tokio::time::{Instant, sleep};

use crate::metrics::Wait;
use crate::outcome::{LOOK_AGAIN, read_receipt};
use crate::shared::{STRICT, Served, Shared};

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
    count(served, began, waited)
}

/// Waits for the commits that this transaction may have seen in any of its databases.
pub(crate) async fn catch_up_in(shared: &Shared, served: &Served, id: TransactionId) -> Result<(), String> {
    let began = Instant::now();
    let waited = shared.pactum.catch_up(served.database.resource()).after_services(id).await;
    count(served, began, waited.map_err(|error| error.to_string()))
}

fn count(served: &Served, began: Instant, waited: Result<Duration, String>) -> Result<(), String> {
    let wait = match waited {
        Ok(Duration::ZERO) => Wait::None,
        Ok(_) => Wait::Ended,
        Err(_) => Wait::Failed,
    };
    served.metrics.caught_up(wait, began.elapsed());
    waited.map(drop)
}

async fn after_databases(shared: &Shared, served: &Served, names: &str) -> Result<Duration, String> {
    let for_all = || shared.pactum.catch_up(served.database.resource());
    let names: BTreeSet<&str> = names.split(',').map(str::trim).collect();
    let waiting = names.into_iter().try_fold(for_all(), |waiting, name| after(shared, waiting, name));
    let waiting = waiting.unwrap_or_else(for_all);
    waiting.await.map_err(|error| error.to_string())
}

/// Adds one name to a wait. A name with a question mark comes from another service: it is a database that this gateway need not
/// serve, or the context of a transaction. Returns `None` for any other unknown name, which may stand for any database, as behind
/// a pooler.
fn after<'a>(shared: &Shared, waiting: CatchUp<'a>, name: &str) -> Option<CatchUp<'a>> {
    if let Ok(used) = shared.database(name.trim_end_matches('?').as_bytes()) {
        return Some(waiting.after_resource(used.database.resource().name().clone()));
    }
    let name = name.strip_suffix('?')?;
    if let Ok(context) = Context::parse(name) {
        return Some(waiting.after_services(context.id()));
    }

    // Only the other gateway knows whether this ending is a part of the database's name.
    let short_name = name.strip_suffix(STRICT).unwrap_or(name);
    Some(waiting.after_resource(name.parse().ok()?).after_resource(short_name.parse().ok()?))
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
