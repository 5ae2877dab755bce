//! The log's clock, and the gids that it allows for new transactions (law 6).
//!
//! Transactions are ordered by gid, and the floor rises in this order. A gid from the far future would raise the floor
//! so far that no transaction could begin. One from the far past would hold it back. So the time in a *new* gid must be
//! near the log's clock, which all coordinators share. Existing transactions are answered whatever their gids.
//!
//! The clocks of applications may be wrong. So the range is wide, and a Welcome has a floor and the time, from which
//! the SDK makes its gids.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use pactum_core::id::Gid;
use pactum_proto::error::ErrorCode;

use crate::error::ServiceError;

/// How far the time in a new gid may differ from the log's clock. With a longer range, a wrong clock can delay
/// forgetting for longer. With a shorter one, a machine with the wrong time zone is refused.
const NEW_WITHIN: Duration = Duration::from_hours(24);

/// A Welcome's floor is this far behind the log's clock, in whole steps. Applications with a slower clock make gids
/// just above it. A transaction lasts at most an hour, and must stay within the range meanwhile.
const SLOW_STEP_MILLIS: u64 = 3_600_000;
const SLOW_STEPS: u64 = 2;

/// The last reading of the log's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogClock {
    read_at: Instant,
    millis: u64,
}

impl LogClock {
    /// Stores a reading that was made just now.
    pub(crate) fn shows(time: SystemTime) -> Self {
        let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        Self { read_at: Instant::now(), millis: millis(since_epoch) }
    }

    /// The log's present time, in milliseconds since 1970.
    pub(crate) fn now_millis(self) -> u64 {
        self.millis.saturating_add(millis(self.read_at.elapsed()))
    }

    /// The floor for applications with a slow clock. It changes once an hour.
    pub(crate) fn slow_floor(self) -> Gid {
        Gid::last_of((self.now_millis() / SLOW_STEP_MILLIS).saturating_sub(SLOW_STEPS) * SLOW_STEP_MILLIS)
    }

    /// The range of gids for new transactions, above this floor.
    pub(crate) fn new_gids(self, floor: Gid) -> NewGids {
        let (now, within) = (self.now_millis(), millis(NEW_WITHIN));
        // If the floor is in the future, new gids are just above it, so that service continues.
        NewGids {
            now,
            first: now.saturating_sub(within),
            last: now.max(floor.millis()).saturating_add(within),
        }
    }

    /// Makes a new gid above the floor.
    ///
    /// # Errors
    /// The floor is at the end of time. A gid from the far future raised it before such gids were refused.
    pub(crate) fn draw(self, floor: Gid) -> Result<Gid, ServiceError> {
        let above = if floor.is_nil() { 0 } else { floor.millis() + 1 };
        if above >> 48 > 0 {
            let message = format!(
                "the log's floor is {floor}, above which no transaction id can be created; docs/operations/operations.md, \"A \
                 floor in the future\", says how to set it right"
            );
            return Err(ServiceError::Act { code: ErrorCode::LogCorrupt, message });
        }
        let millis = self.now_millis().max(above);
        Ok(Gid::from_uuid(uuid::Builder::from_unix_timestamp_millis(millis, &rand::random()).into_uuid()))
    }
}

/// The range of gids for new transactions at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewGids {
    now: u64,
    first: u64,
    last: u64,
}

impl NewGids {
    /// Checks the gid of a new transaction.
    ///
    /// # Errors
    /// It is not a UUID of version 7 or 8, or its time is too far from the log's clock.
    pub(crate) fn check(&self, gid: Gid) -> Result<(), ServiceError> {
        let version = gid.as_uuid().get_version_num();
        if version != 7 && !gid.names_heartbeat() {
            let problem =
                format!("a new transaction needs a UUID of version 7, and {gid} has version {version}");
            return Err(ServiceError::malformed("id.gid", problem));
        }
        let (time, now) = (gid.millis(), self.now);
        if (self.first..=self.last).contains(&time) {
            return Ok(());
        }
        let side = if time < now { "behind" } else { "ahead of" };
        let hours = time.abs_diff(now) / 3_600_000;
        let problem = format!(
            "a new transaction needs a gid that was made about now: the time in {gid} is {hours} h {side} the log's \
             clock, and {} h are allowed; check the clock of the machine that made it",
            NEW_WITHIN.as_secs() / 3600
        );
        Err(ServiceError::malformed("id.gid", problem))
    }

    /// Checks a gid that would be stored as ended without having begun. One from the past is harmless.
    ///
    /// # Errors
    /// As for [`check`](Self::check), if it lies ahead of all new gids.
    pub(crate) fn check_not_ahead(&self, gid: Gid) -> Result<(), ServiceError> {
        if gid.millis() > self.last { self.check(gid) } else { Ok(()) }
    }
}

fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn at(time: SystemTime) -> Gid {
        Gid::last_of(millis(time.duration_since(UNIX_EPOCH).unwrap()))
    }

    fn v7(gid: Gid) -> Gid {
        Gid::from_uuid(uuid::Builder::from_unix_timestamp_millis(gid.millis(), &[0; 10]).into_uuid())
    }

    #[test]
    fn a_new_gid_is_a_v7_near_the_logs_clock() {
        let now = SystemTime::now();
        let new = LogClock::shows(now).new_gids(Gid::NIL);
        let hour = Duration::from_hours(1);
        for good in [now, now - 23 * hour, now + 23 * hour] {
            assert_eq!(new.check(v7(at(good))), Ok(()));
        }
        for (bad, why) in [
            (v7(at(now - 25 * hour)), "25 h behind"),
            (v7(at(now + 26 * hour)), "h ahead of"),
            (Gid::from_uuid(Uuid::max()), "version 15"),
            (Gid::from_uuid(Uuid::from_u128(0x1234_5678_9abc_4def_8123_4567_89ab_cdef)), "version 4"),
        ] {
            let error = new.check(bad).unwrap_err().to_string();
            assert!(error.starts_with("id.gid: ") && error.contains(why), "{error}");
        }
    }

    #[test]
    fn a_drawn_gid_is_new_also_over_a_floor_in_the_future() {
        let clock = LogClock::shows(SystemTime::now());
        for floor in [Gid::NIL, at(SystemTime::now()), at(SystemTime::now() + Duration::from_hours(24 * 365))]
        {
            let drawn = clock.draw(floor).unwrap();
            assert!(drawn > floor, "{drawn} {floor}");
            assert_eq!(clock.new_gids(floor).check(drawn), Ok(()));
        }
        let error = clock.draw(Gid::from_uuid(Uuid::max())).unwrap_err().to_string();
        assert!(error.contains("operations.md"), "{error}");
    }

    #[test]
    fn an_application_with_a_slow_clock_makes_gids_that_are_taken() {
        let clock = LogClock::shows(SystemTime::now());
        let floor = clock.slow_floor();
        let next = v7(Gid::last_of(floor.millis() + 1));
        assert_eq!(clock.new_gids(Gid::NIL).check(next), Ok(()));
        assert!(clock.now_millis() - floor.millis() <= 3 * SLOW_STEP_MILLIS);
    }
}
