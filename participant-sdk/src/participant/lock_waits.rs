//! Reports to all coordinators which branches wait for locks.
//!
//! A look can cost the database a query. So looks are rare, unless deadlocks are frequent: the pause between them is a
//! small part of the time since the last one. It also grows while the same waits last.

pub(crate) mod reported;

use std::sync::Arc;
use std::time::Duration;

use pactum_core::deadlock::LockWait;
use pactum_timers::sdk::LOCK_WAITS_ANSWER;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::erased::DynResource;
use super::hooks::caught;
use super::state::{Input, ParticipantState};
use crate::context::victims;

/// How often to look if nothing changes. Most locks are released sooner.
const INTERVAL: Duration = Duration::from_millis(500);

/// How soon to look again after a change. A deadlock is recognised at the second report.
const INTERVAL_AFTER_CHANGE: Duration = Duration::from_millis(50);

/// The shortest pause, just after a deadlock.
const INTERVAL_MIN: Duration = Duration::from_millis(2);

/// The time since the last deadlock is this many times as long as the pause.
const CALM_PER_INTERVAL: u32 = 32;

/// Asks the resource regularly, until the participant stops.
pub(crate) async fn run(resource: Arc<dyn DynResource>, shared: Arc<ParticipantState>) {
    shared.stop.run_until_cancelled(report(&*resource, &shared)).await;
}

async fn report(resource: &dyn DynResource, shared: &ParticipantState) {
    let (mut known, mut pace, mut deadlocks) = (Vec::new(), Pace::new(), shared.reported.deadlocks());
    let for_applications = victims::Waits::new();
    loop {
        tokio::select! {
            () = sleep(pace.interval) => {}
            Ok(()) = deadlocks.changed() => {
                pace.deadlock();
                sleep(pace.interval).await;
            }
        }
        let asked = Instant::now();
        let waits = ask(resource).await;
        let is_new = waits != known;
        pace.looked(asked.elapsed(), !waits.is_empty(), is_new);
        if is_new {
            shared.reported.set(resource.name(), &waits);
            for_applications.set(&waits);
            known.clone_from(&waits);
        }
        // The last waits must be taken back.
        if is_new || !waits.is_empty() {
            let input = Input::LockWaits { resource: resource.name().clone(), waits };
            if shared.inputs.send(input).await.is_err() {
                return;
            }
        }
    }
}

/// When to look next.
#[derive(Debug)]
struct Pace {
    interval: Duration,
    last_deadlock: Option<Instant>,
}

impl Pace {
    fn new() -> Self {
        Self { interval: INTERVAL, last_deadlock: None }
    }

    fn deadlock(&mut self) {
        *self = Self { interval: INTERVAL_MIN, last_deadlock: Some(Instant::now()) };
    }

    fn looked(&mut self, took: Duration, has_waits: bool, is_new: bool) {
        let usual = self.last_deadlock.map_or(INTERVAL, |last| last.elapsed() / CALM_PER_INTERVAL);
        // A slow database is not kept busy.
        let usual = usual.max(INTERVAL_AFTER_CHANGE.min(took * 2));
        let interval = match (has_waits, is_new) {
            (true, true) => usual.min(INTERVAL_AFTER_CHANGE),
            // It grows slowly, since a circle that closes at another resource needs one more report from here.
            (true, false) => self.interval * 5 / 4,
            (false, _) => usual.min(self.interval * 2),
        };
        self.interval = interval.clamp(INTERVAL_MIN, INTERVAL);
    }
}

async fn ask(resource: &dyn DynResource) -> Vec<LockWait> {
    let problem = match timeout(LOCK_WAITS_ANSWER.get(), caught(resource.lock_waits())).await {
        Ok(Ok(Ok(waits))) => return waits,
        Ok(Ok(Err(error))) => error.to_string(),
        Ok(Err(panic)) => format!("the hook panicked: {panic}"),
        Err(_elapsed) => String::from("it did not answer in time"),
    };
    // Without this, deadlocks end only by their timeouts.
    debug!(resource = %resource.name(), problem, "lock waits are not known");
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many looks there are in this time, if each finds the same.
    async fn looks(pace: &mut Pace, seconds: u64, has_waits: bool) -> usize {
        let (until, mut looks) = (Instant::now() + Duration::from_secs(seconds), 0);
        while Instant::now() < until {
            sleep(pace.interval).await;
            pace.looked(Duration::ZERO, has_waits, has_waits && looks == 0);
            looks += 1;
        }
        looks
    }

    #[tokio::test(start_paused = true)]
    async fn looks_are_frequent_only_after_a_deadlock() {
        let mut pace = Pace::new();
        assert_eq!(looks(&mut pace, 10, false).await, 20);
        pace.deadlock();
        assert!((100..150).contains(&looks(&mut pace, 1, false).await));
        looks(&mut pace, 20, false).await;
        assert_eq!(looks(&mut pace, 10, false).await, 20);
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_wait_costs_few_looks_even_after_a_deadlock() {
        let mut pace = Pace::new();
        pace.deadlock();
        assert!(looks(&mut pace, 10, true).await < 50);
    }
}
