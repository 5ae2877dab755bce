//! Keeps strangers from filling the log: a kind of warning is written only a few times in each period.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The length of a period.
const PERIOD: Duration = Duration::from_secs(10);

/// Warnings in each period.
const WARNINGS: u32 = 20;

/// Counts one kind of warning.
#[derive(Debug, Default)]
pub(crate) struct RateLimit(Mutex<WarningCount>);

#[derive(Debug, Default)]
struct WarningCount {
    since: Option<Instant>,
    warnings: u32,
    left_out: u64,
}

impl RateLimit {
    /// Whether to write the next warning. If so, returns how many were left out since the last one.
    pub(crate) fn next(&self) -> Option<u64> {
        self.at(Instant::now())
    }

    fn at(&self, now: Instant) -> Option<u64> {
        let mut counted = self.0.lock();
        if counted.since.is_none_or(|since| now.duration_since(since) >= PERIOD) {
            (counted.since, counted.warnings) = (Some(now), 0);
        }
        counted.warnings += 1;
        if counted.warnings > WARNINGS {
            counted.left_out += 1;
            return None;
        }
        Some(std::mem::take(&mut counted.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_cut_and_its_length_is_told_later() {
        let (seldom, begun) = (RateLimit::default(), Instant::now());
        let written = (0..1000).filter(|_| seldom.at(begun).is_some()).count();
        assert_eq!(written, 20);
        assert_eq!(seldom.at(begun + PERIOD), Some(980));
        assert_eq!(seldom.at(begun + PERIOD), Some(0));
    }
}
