//! The speed of recovery: many unfinished commits must not starve new transactions, and an unavailable resource must
//! not delay the recovery of others (F5, F6).

use std::collections::VecDeque;

use pactum_timers::coordinator::RECOVERY_MOVING;
use tokio::time::Instant;

/// The most recovered commits that the shards hold and that may finish soon. At this number thousands wait at each
/// database, so more would not keep them busier, but would wait beyond the first retry delay and be sent again. With
/// fewer, databases would idle between pages, and a resource that hangs would delay the others for longer.
const IN_FLIGHT_MAX: usize = 4_000;

/// The commits that were recently handed to the shards.
#[derive(Debug, Default)]
pub(super) struct Pace {
    told: VecDeque<(Instant, usize)>,
}

impl Pace {
    /// Notes that `count` commits were handed over.
    pub(super) fn told(&mut self, count: usize, now: Instant) {
        self.told.push_back((now, count));
    }

    /// Whether another page may follow. `unfinished`: recovered commits that the shards hold.
    pub(super) fn has_room(&mut self, unfinished: usize, now: Instant) -> bool {
        while self.told.front().is_some_and(|(at, _)| now.duration_since(*at) >= RECOVERY_MOVING.get()) {
            self.told.pop_front();
        }
        let lately: usize = self.told.iter().map(|(_, count)| count).sum();
        unfinished.min(lately) < IN_FLIGHT_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f5_what_has_not_finished_holds_up_what_follows() {
        let (mut pace, now) = (Pace::default(), Instant::now());
        assert!(pace.has_room(0, now));
        pace.told(IN_FLIGHT_MAX, now);
        assert!(!pace.has_room(IN_FLIGHT_MAX, now));
        assert!(pace.has_room(IN_FLIGHT_MAX - 1, now), "one has finished");
    }

    #[test]
    fn f6_what_is_stuck_holds_up_nobody_for_long() {
        let (mut pace, now) = (Pace::default(), Instant::now());
        pace.told(IN_FLIGHT_MAX, now);
        assert!(!pace.has_room(IN_FLIGHT_MAX, now + RECOVERY_MOVING.get() / 2));
        assert!(pace.has_room(IN_FLIGHT_MAX, now + RECOVERY_MOVING.get()), "all of them are stuck");
    }
}
