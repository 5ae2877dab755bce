//! Kills each coordinator in turn under load. There are no other faults.

use std::time::{Duration, Instant};

use pactum_test_kit::wait::eventually;

use super::Running;
use super::arguments::Run;
use super::child::Deed;
use super::stage::ONE;
use crate::majority::Votes;

/// So many transfers commit before the first kill, and between a takeover and the next kill.
const COMMITS_BETWEEN: u64 = 40;
/// How long a kill waits for a commit in flight.
const AIM_MAX: Duration = Duration::from_secs(7);

/// Kills one after the other until the run has done enough, each as often as the others and at least once.
pub(super) async fn run(run: &Run) -> anyhow::Result<bool> {
    let running = Running::start("rolling-kill", ONE, None, run).await?;
    let coordinators = &running.stage.coordinators;
    let log = Votes::read_from(&running.stage.servers.log_urls);
    for (kills, coordinator) in coordinators.iter().cycle().enumerate() {
        more_commits(&running).await;
        let may_end = kills > 0 && kills.is_multiple_of(coordinators.len());
        if may_end && *running.enough.borrow() {
            break;
        }
        let before = eventually("the live incarnations", || log.live()).await;
        // Under a light load most moments have no commit in flight.
        let until = Instant::now() + AIM_MAX;
        while coordinator.status().in_flight == 0 && Instant::now() < until {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        coordinator.order(Deed::Kill).await;
        coordinator.up().await;
        eventually("the end of its incarnation", || async {
            let live = log.live().await?;
            before.iter().any(|incarnation| !live.contains(incarnation)).then_some(())
        })
        .await;
    }
    running.finish(run).await
}

/// Also returns when the run has done enough, because commits are no longer counted then.
async fn more_commits(running: &Running) {
    let committed = || running.stage.tally.lock().committed;
    let target = committed() + COMMITS_BETWEEN;
    eventually("more commits", || async {
        (committed() >= target || *running.enough.borrow()).then_some(())
    })
    .await;
}
