//! Kills each coordinator in turn under load. There are no other faults.

use std::time::{Duration, Instant};

use super::Running;
use super::arguments::Run;
use super::child::Deed;
use super::stage::ONE;

/// The time before each kill: longer than a takeover.
const BETWEEN: Duration = Duration::from_secs(7);

/// Kills one after the other until the run has done enough, each as often as the others and at least once.
pub(super) async fn run(run: &Run) -> anyhow::Result<bool> {
    let mut running = Running::start("rolling-kill", ONE, None, run).await?;
    let coordinators = &running.stage.coordinators;
    for (kills, coordinator) in coordinators.iter().cycle().enumerate() {
        let may_end = kills > 0 && kills.is_multiple_of(coordinators.len());
        tokio::select! {
            _ = running.enough.wait_for(|enough| *enough), if may_end => break,
            () = tokio::time::sleep(BETWEEN) => {}
        }
        // Under a light load most moments have no commit in flight.
        let until = Instant::now() + BETWEEN;
        while coordinator.status().in_flight == 0 && Instant::now() < until {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        coordinator.order(Deed::Kill).await;
        coordinator.up().await;
    }
    running.finish(run).await
}
