//! The settings of a pool's sessions that decide how a branch begins, such as the default isolation level.
//!
//! They are read before a branch begins, until two connections in a row have the same. If a hook of the pool sets something
//! for each user, they are read every time.

use std::time::{Duration, Instant};

use pactum_guards::statistics::Tracking;
use pactum_timers::sdk::SETTINGS_TRUSTED;
use parking_lot::Mutex;

use super::guard::writes_by_default;
use crate::postgres::driver::Row;
use crate::postgres::sessions::sql::Sql;
use crate::sql::options::Isolation;

/// The columns of [`Limits`].
macro_rules! session_limits {
    () => {
        "(extract(epoch FROM current_setting('lock_timeout')::interval) * 1000)::int::text, \
         (extract(epoch FROM current_setting('statement_timeout')::interval) * 1000)::int::text, \
         (extract(epoch FROM current_setting('idle_in_transaction_session_timeout')::interval) * 1000)::int::text"
    };
}
pub(crate) use session_limits;

/// A session's time limits in milliseconds. 0 is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) lock: u32,
    pub(crate) statement: u32,
    pub(crate) idle: u32,
}

impl Limits {
    /// Reads the columns of [`session_limits`], which begin at `first`.
    pub(crate) fn read(row: &Row, first: usize) -> Result<Self, sqlx::Error> {
        let read = |place| row.get(first + place);
        Ok(Self { lock: read(0)?, statement: read(1)?, idle: read(2)? })
    }
}

/// The limit that holds in a branch: the session's, unless it has none or that of the branch is shorter.
pub(crate) fn shorter(of_session: u32, of_branch: u32) -> u32 {
    if of_session == 0 { of_branch } else { of_session.min(of_branch) }
}

/// A time setting for PostgreSQL: never 0, which means unlimited, and at most 31 bits.
pub(crate) fn milliseconds(length: Duration) -> u32 {
    let longest = i32::MAX.unsigned_abs();
    u32::try_from(length.as_millis()).map_or(longest, |length| length.clamp(1, longest))
}

/// Rounds down by at most a sixteenth. So sessions mostly keep their time limits from one branch to the next.
pub(crate) fn rounded(millis: u32) -> u32 {
    let low_bits = (32 - millis.leading_zeros()).saturating_sub(5);
    (millis >> low_bits) << low_bits
}

/// The columns of [`Before`], except for the last.
pub(crate) const ASK: &str = concat!(
    "SELECT ",
    session_limits!(),
    ", current_setting('default_transaction_isolation'), ",
    writes_by_default!()
);

/// A session before its branch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Before {
    pub(crate) limits: Limits,
    /// Its default isolation level, if that is above READ COMMITTED.
    pub(crate) isolation: Option<Isolation>,
    /// See `guard.rs`.
    pub(crate) writes_by_default: bool,
    /// See [`Tracking::may_pause`].
    pub(crate) may_pause_tracking: bool,
}

impl Before {
    /// Reads the answer to [`Usual::question`].
    pub(crate) fn read(row: &Row) -> Result<Self, sqlx::Error> {
        Ok(Self {
            limits: Limits::read(row, 0)?,
            isolation: [
                ("repeatable read", Isolation::RepeatableRead),
                ("serializable", Isolation::Serializable),
            ]
            .into_iter()
            .find_map(|(name, level)| row.is(3, name).then_some(level)),
            writes_by_default: row.get(4)?,
            may_pause_tracking: row.is(5, "true"),
        })
    }
}

/// The usual settings of the pool's connections.
#[derive(Debug, Default)]
pub(crate) struct Usual(Mutex<UsualState>);

#[derive(Debug, Default)]
struct UsualState {
    /// What was read last, and when.
    last: Option<(Before, Instant)>,
    /// Whether two connections in a row had these settings.
    settled: bool,
    /// Whether connections have had different time limits.
    limits_vary: bool,
    /// What the last check of the database has found.
    tracking: Option<Tracking>,
}

impl Usual {
    /// The query for [`Before`].
    pub(crate) fn question(&self) -> String {
        format!("{ASK}, {}::text", self.tracking().map_or("false", Tracking::may_pause))
    }

    pub(crate) fn tracking(&self) -> Option<Tracking> {
        self.0.lock().tracking
    }

    pub(crate) fn set_tracking(&self, tracking: Option<Tracking>) {
        self.0.lock().tracking = tracking;
    }

    /// Keeps the rest of a transaction out of `pg_stat_statements`, if its present role may. This returns no row.
    pub(crate) fn untracked(&self, sql: Sql) -> Sql {
        let Some(tracking) = self.tracking() else { return sql };
        sql.text("SELECT 1 WHERE CASE WHEN ")
            .text(tracking.may_pause())
            .text(" THEN set_config('pg_stat_statements.track_utility', 'off', true) IS NULL END; ")
    }

    /// How a connection is before its branch. `None` if that must be read.
    pub(crate) fn known(&self) -> Option<Before> {
        let state = self.0.lock();
        let (before, read) = state.last?;
        (state.settled && !state.limits_vary && read.elapsed() < SETTINGS_TRUSTED.get()).then_some(before)
    }

    /// Notes the settings of a connection before its branch.
    pub(crate) fn seen(&self, now: Before) {
        let mut state = self.0.lock();
        let last = state.last.replace((now, Instant::now()));
        state.settled = last.is_some_and(|(last, _)| last == now);
        state.limits_vary |= last.is_some_and(|(last, _)| last.limits != now.limits);
    }

    /// Call this if a session had other settings than expected. They are then read again.
    pub(crate) fn doubt(&self) {
        self.0.lock().settled = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_limits_are_rounded_down_and_never_to_nothing() {
        assert_eq!(rounded(1), 1);
        assert_eq!(rounded(31), 31);
        assert_eq!(rounded(29_990), rounded(29_800));
        for millis in [33, 999, 30_000, u32::MAX] {
            let rounded = rounded(millis);
            assert!(rounded <= millis && rounded >= millis - millis / 16, "{millis}: {rounded}");
        }
    }

    /// H12: every wait has a limit. PostgreSQL takes zero for unlimited.
    #[test]
    fn a_time_setting_is_never_zero_and_never_too_wide() {
        assert_eq!(milliseconds(Duration::ZERO), 1);
        assert_eq!(milliseconds(Duration::from_micros(10)), 1);
        assert_eq!(milliseconds(Duration::from_secs(2)), 2000);
        assert_eq!(milliseconds(Duration::MAX), i32::MAX.unsigned_abs());
    }

    #[test]
    fn connections_are_asked_until_two_in_a_row_agree_and_again_after_a_difference() {
        let usual = Usual::default();
        let [one, two] =
            [false, true].map(|writes_by_default| Before { writes_by_default, ..Before::default() });
        assert_eq!(usual.known(), None);
        usual.seen(one);
        assert_eq!(usual.known(), None);
        usual.seen(one);
        assert_eq!(usual.known(), Some(one));
        usual.doubt();
        assert_eq!(usual.known(), None);
        usual.seen(two);
        assert_eq!(usual.known(), None);
        usual.seen(two);
        assert_eq!(usual.known(), Some(two));
        for _ in 0..2 {
            usual.seen(Before { limits: Limits { statement: 500, ..two.limits }, ..two });
            assert_eq!(usual.known(), None);
        }
    }
}
