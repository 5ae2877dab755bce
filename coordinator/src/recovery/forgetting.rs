//! Forgetting: raises the floor over old, finished transactions and deletes the records below it (law 7).
//!
//! Records are deleted only after the raise has committed. Their age decides how far the floor is raised; the log
//! itself checks that nothing unfinished is passed. Heuristic outcomes that agree with the decision are cleared first,
//! since they need no operator and would keep their records.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

use crate::decision_log::causes::chain;
use crate::decision_log::{DecisionLog, DecisionLogError, HeuristicRecord};
use crate::metrics::Metrics;

/// The most rows that one statement deletes. More would hold locks and keep the log's disk busy for longer.
const DELETE_ROWS: u32 = 5000;

/// The pause between two statements, in which decisions can be written.
const DELETE_PAUSE: Duration = Duration::from_millis(20);

/// The limits of the time between two raises.
const PERIOD: std::ops::RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_mins(1);

/// Raises the floor and deletes below it, as long as the coordinator runs.
pub(crate) async fn forget_for_ever(log: Arc<dyn DecisionLog>, retention: Duration, metrics: Metrics) {
    let mut ticks = interval((retention / 100).clamp(*PERIOD.start(), *PERIOD.end()));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if let Err(error) = clear_agreeing(log.as_ref()).await {
            tracing::warn!(error = %chain(&error), "heuristic outcomes could not be compared with the decisions yet");
        }
        if let Err(error) = forget(log.as_ref(), retention, &metrics).await {
            tracing::warn!(error = %chain(&error), "old decisions could not be forgotten yet");
        }
    }
}

async fn forget(
    log: &dyn DecisionLog,
    retention: Duration,
    metrics: &Metrics,
) -> Result<(), DecisionLogError> {
    if let Some(to) = log.newest_older_than(retention).await? {
        let floor = log.raise_floor(to).await?;
        tracing::debug!(%floor, "the floor of the log");
    }
    // Even if nothing new is old enough: another coordinator may have raised the floor and died before it deleted the
    // records, or an operator may have forgotten heuristic outcomes since.
    let mut deleted = 0;
    loop {
        let rows = log.delete_below_floor(DELETE_ROWS).await?;
        deleted += rows;
        metrics.forgot(rows);
        if rows < u64::from(DELETE_ROWS) {
            break;
        }
        tokio::time::sleep(DELETE_PAUSE).await;
    }
    if deleted > 0 {
        tracing::info!(deleted, "old decisions forgotten");
    }
    Ok(())
}

/// Deletes heuristic outcomes that agree with the decision, and logs each.
async fn clear_agreeing(log: &dyn DecisionLog) -> Result<(), DecisionLogError> {
    loop {
        let cleared = log.clear_agreeing_heuristics().await?;
        for HeuristicRecord { id, branch, outcome } in &cleared {
            tracing::info!(%id, branch = %branch.id, resource = %branch.resource, ?outcome,
                "a branch that was ended by hand ended as was decided: its heuristic outcome is dropped");
        }
        if cleared.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(DELETE_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use pactum_core::outcome::HeuristicOutcome;

    use super::*;
    use crate::decision_log::memory::MemoryLog;
    use crate::decision_log::{FinishUpdate, ListPage};
    use pactum_log_contract::{branch, commit, gid};

    #[tokio::test]
    async fn a_round_drops_what_agrees_and_keeps_what_an_operator_has_to_see() {
        let log = MemoryLog::new();
        let own = log.start_incarnation("here").await.unwrap();
        let commits = [commit(own, gid(1), 1), commit(own, gid(2), 2)];
        log.open_writer().await.unwrap().write(own, &commits).await;
        let heuristic =
            |n: usize, outcome| HeuristicRecord { id: commits[n].record.id, branch: branch(1), outcome };
        let (agreeing, other) =
            (heuristic(0, HeuristicOutcome::Committed), heuristic(1, HeuristicOutcome::Aborted));
        log.record_heuristics(&[agreeing, other.clone()]).await.unwrap();
        let update = FinishUpdate { mark: Some((own, 2)), ..FinishUpdate::default() };
        log.record_finished(&update).await.unwrap();
        clear_agreeing(&log).await.unwrap();
        forget(&log, Duration::ZERO, &Metrics::default()).await.unwrap();
        assert_eq!(log.heuristics(&[gid(1), gid(2)]).await.unwrap(), [other]);
        let page = ListPage { limit: 10, ..ListPage::default() };
        let left: Vec<_> = log.list(&page).await.unwrap().into_iter().map(|stored| stored.id.gid).collect();
        assert_eq!(left, [gid(2)], "the first is forgotten in the same round");
    }
}
