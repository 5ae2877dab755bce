//! Reports to all coordinators which branches wait for locks.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tracing::debug;

use super::hooks::caught;
use super::{Input, Shared};
use crate::resource::DynResource;
use crate::resource::LockWait;

/// How often to look if nothing changes. Most locks are released sooner.
const INTERVAL: Duration = Duration::from_millis(500);

/// How soon to look again after a change. A deadlock is recognised at the second report, and if there is one, others
/// usually follow. The interval then doubles up to the usual one, so that a long wait costs the database little.
const INTERVAL_MIN: Duration = Duration::from_millis(50);

/// How long the resource may take to answer.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

/// Asks the resource regularly, until the participant stops.
pub(crate) async fn run(resource: Arc<dyn DynResource>, shared: Arc<Shared>) {
    let (mut known, mut interval) = (Vec::new(), INTERVAL);
    loop {
        let waits = tokio::select! {
            () = shared.stop.cancelled() => return,
            waits = async { sleep(interval).await; ask(&*resource).await } => waits,
        };
        let is_new = waits != known;
        interval = if is_new && !waits.is_empty() { INTERVAL_MIN } else { INTERVAL.min(interval * 2) };
        // The last waits must be taken back.
        if is_new || !waits.is_empty() {
            known.clone_from(&waits);
            let input = Input::LockWaits { resource: resource.name().clone(), waits };
            if shared.inputs.send(input).await.is_err() {
                return;
            }
        }
    }
}

async fn ask(resource: &dyn DynResource) -> Vec<LockWait> {
    let problem = match timeout(ANSWER_TIME_MAX, caught(resource.lock_waits())).await {
        Ok(Ok(Ok(waits))) => return waits,
        Ok(Ok(Err(error))) => error.to_string(),
        Ok(Err(panic)) => format!("the hook panicked: {panic}"),
        Err(_elapsed) => String::from("it did not answer in time"),
    };
    // Without this, deadlocks end only by their timeouts.
    debug!(resource = %resource.name(), problem, "lock waits are not known");
    Vec::new()
}
