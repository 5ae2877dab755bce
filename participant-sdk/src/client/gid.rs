//! Makes gids without a request, as `UUIDv7`s above the coordinator's floor.
//!
//! A coordinator refuses a gid at or below the floor, which may have ended already (laws 7 and 10), and one
//! far from the log's clock (law 6). So gids take their time from the log's clock, which the coordinator
//! sends. Until it has, this machine's clock is used. The time is never
//! behind the floor or an earlier gid.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use pactum_core::id::Gid;
use parking_lot::Mutex;
use uuid::Uuid;

/// The last bytes of the gids of one application. A coordinator that tells applications apart refuses others.
pub(super) type Mark = [u8; 3];

const MILLIS_MAX: u64 = (1 << 48) - 1;
const COUNTER_MAX: u16 = (1 << 12) - 1;

/// How far gids may run ahead of the log's clock. Coordinators may report it a little differently, and many gids
/// in one millisecond use the time of the next ones.
const AHEAD_MILLIS_MAX: u64 = 60_000;

/// The log's clock, as a coordinator reported it.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogClock {
    told_at: Instant,
    since_epoch: Duration,
}

impl LogClock {
    /// Starts from the time that a coordinator reports now. `None` if that is before 1970.
    pub(super) fn told(time: impl TryInto<SystemTime>) -> Option<Self> {
        let since_epoch = time.try_into().ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(Self { told_at: Instant::now(), since_epoch })
    }

    fn now(self) -> Duration {
        self.since_epoch.saturating_add(self.told_at.elapsed())
    }
}

/// Makes the gids of one process, each greater than the one before.
#[derive(Debug, Default)]
pub(super) struct GidMaker {
    last: Mutex<(u64, u16)>,
}

impl GidMaker {
    /// Makes a gid above the floor. Returns `None` if there is none left.
    pub(super) fn make(&self, floor: Gid, log_clock: Option<LogClock>, mark: Option<Mark>) -> Option<Gid> {
        let own = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let since_epoch = log_clock.map_or_else(own, LogClock::now);
        let now = u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX).min(MILLIS_MAX);
        if log_clock.is_some() {
            self.let_go_of_the_future(now);
        }
        let mut random = rand::random();
        if let Some([first, second, third]) = mark {
            random = random >> 24 << 24 | u128::from(u32::from_be_bytes([0, first, second, third]));
        }
        self.make_at(now, floor, random)
    }

    /// Resets the time of the last gid if this machine's clock had put it too far into the future. The next
    /// gids would be refused otherwise.
    fn let_go_of_the_future(&self, now: u64) {
        let mut last = self.last.lock();
        if last.0 > now.saturating_add(AHEAD_MILLIS_MAX) {
            *last = (0, 0);
        }
    }

    /// 48 bits of time, a 12-bit counter that starts at a random number in each millisecond (RFC 9562,
    /// section 6.2, method 1), and 62 random bits.
    fn make_at(&self, now: u64, floor: Gid, random: u128) -> Option<Gid> {
        let floor_millis = u64::try_from(floor.as_uuid().as_u128() >> 80).ok()?;
        // Later than the floor in the first 48 bits, so that the other bits do not matter.
        let earliest = if floor.is_nil() { 0 } else { floor_millis + 1 };
        let now = now.max(earliest);
        let mut last = self.last.lock();
        let next = match *last {
            (millis, counter) if now <= millis && counter < COUNTER_MAX => (millis, counter + 1),
            // The random start is in the lower half, so that the counter has room.
            (millis, _) => (now.max(millis + 1), drawn_counter(random)),
        };
        let (millis, counter) = next;
        if millis > MILLIS_MAX {
            return None;
        }
        *last = next;
        let bits = (u128::from(millis) << 80)
            | (0x7 << 76)
            | (u128::from(counter) << 64)
            | (0b10 << 62)
            | (random & ((1 << 62) - 1));
        Some(Gid::from_uuid(Uuid::from_u128(bits)))
    }
}

/// The `new` gid with the time of an `earlier` one, so that it is as old when a deadlock is resolved. The floor may rise
/// before it is used, so it goes back by at most half of the way to that.
pub(super) fn as_old_as(earlier: Gid, new: Gid, floor: Gid) -> Gid {
    let halfway = ((floor.millis() + new.millis()).div_ceil(2) << 16) | 0x7000;
    let ((then, _), (now, random)) = (earlier.as_uuid().as_u64_pair(), new.as_uuid().as_u64_pair());
    Gid::from_uuid(Uuid::from_u64_pair(then.max(halfway).min(now), random))
}

fn drawn_counter(random: u128) -> u16 {
    u16::try_from((random >> 100) & 0x7ff).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn floor(millis: u64) -> Gid {
        Gid::from_uuid(Uuid::from_u128((u128::from(millis) << 80) | (u128::MAX >> 48)))
    }

    #[test]
    fn gids_are_uuids_of_version_7_and_grow() {
        let maker = GidMaker::default();
        let mut before = Gid::NIL;
        for _ in 0..20_000 {
            let gid = maker.make(Gid::NIL, None, None).unwrap();
            assert!(gid > before);
            assert_eq!(gid.as_uuid().get_version_num(), 7);
            assert_eq!(gid.as_uuid().get_variant(), uuid::Variant::RFC4122);
            before = gid;
        }
    }

    #[test]
    fn a_gid_ends_with_the_mark_and_is_random_before_it() {
        let (maker, mark) = (GidMaker::default(), [0xab, 0xcd, 0xef]);
        let drawn = || *maker.make(Gid::NIL, None, Some(mark)).unwrap().as_uuid().as_bytes();
        let (one, other) = (drawn(), drawn());
        assert_eq!((&one[13..], &other[13..]), (&mark[..], &mark[..]));
        assert_ne!(one[8..13], other[8..13]);
    }

    #[test]
    fn the_time_is_that_of_the_log_where_it_is_told() {
        let year = Duration::from_hours(24 * 365);
        for log in [SystemTime::now() - year, SystemTime::now() + year] {
            let clock = LogClock::told(log).unwrap();
            let gid = GidMaker::default().make(Gid::NIL, Some(clock), None).unwrap();
            let millis = u128::from(gid.millis());
            let (first, last) =
                (log.duration_since(UNIX_EPOCH).unwrap().as_millis(), clock.now().as_millis());
            assert!((first..=last).contains(&millis), "{first} {millis} {last}");
        }
    }

    #[test]
    fn gids_come_back_from_the_future_once_the_logs_clock_is_told() {
        let (maker, now) = (GidMaker::default(), SystemTime::now());
        let millis = u64::try_from(now.duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap();
        let year = 365 * 86_400_000;
        maker.make_at(millis + year, Gid::NIL, 0).unwrap();
        let next = maker.make(Gid::NIL, LogClock::told(now), None).unwrap();
        assert!(next.millis() < millis + year / 2, "{next}");
    }

    #[test]
    fn a_clock_behind_the_floor_or_set_back_does_not_matter() {
        let maker = GidMaker::default();
        let high = floor(5_000);
        let first = maker.make_at(10, high, u128::MAX).unwrap();
        assert!(first > high);
        let second = maker.make_at(9, high, 0).unwrap();
        assert!(second > first);
        let higher = floor(5_001);
        let third = maker.make_at(0, higher, 0).unwrap();
        assert!(third > higher && third > second);
        let fourth = maker.make_at(9_000, Gid::NIL, 0).unwrap();
        assert_eq!(fourth.as_uuid().as_u128() >> 80, 9_000);
    }

    #[test]
    fn a_repeated_run_keeps_its_age_well_above_the_floor() {
        let maker = GidMaker::default();
        let [first, second, new] = [(5_000, 1), (5_000, 2), (9_000, 3)]
            .map(|(now, random)| maker.make_at(now, Gid::NIL, random).unwrap());
        let again = as_old_as(first, new, floor(500));
        assert!(again != first && again < second);
        for (floor_millis, millis) in [(4_000, 6_500), (7_000, 8_000), (8_999, 9_000)] {
            let again = as_old_as(first, new, floor(floor_millis));
            assert_eq!((again.millis(), again.as_uuid().get_version_num()), (millis, 7));
        }
    }

    #[test]
    fn above_the_highest_floor_there_is_no_gid() {
        let maker = GidMaker::default();
        assert_eq!(maker.make_at(0, floor(MILLIS_MAX), 0), None);
        assert!(maker.make_at(0, floor(MILLIS_MAX - 1), 0).is_some());
    }

    #[test]
    fn a_full_counter_moves_on_to_the_next_millisecond() {
        let maker = GidMaker::default();
        let mut before = Gid::NIL;
        for _ in 0..10_000 {
            let gid = maker.make_at(1, Gid::NIL, u128::MAX).unwrap();
            assert!(gid > before);
            before = gid;
        }
        assert!(before.as_uuid().as_u128() >> 80 > 1);
    }
}
