//! One measurement, and the combination of several of the same kind.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use crate::harness::proxy::Traffic;
use crate::harness::wire::{Measured, per_second};

/// The result of one run.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// The results of the load.
    pub measured: Measured,
    /// How long the load ran, with its start and warm-up.
    pub lasted: Duration,
    /// Forced writes of the log per transaction.
    pub log_syncs_per_tx: Option<f64>,
    /// The traffic during the measurement, if it was counted.
    pub traffic: Option<Traffic>,
    /// Processor time during the measurement, in seconds, by process.
    pub cpu: BTreeMap<String, f64>,
    /// Peak memory in bytes, by process.
    pub memory: BTreeMap<String, u64>,
    /// Resident memory in MiB at equal steps of the measured time, by process. Empty unless it was asked for.
    pub resident: BTreeMap<String, Vec<f64>>,
}

impl Sample {
    /// Transactions, calls or rows per second.
    pub fn rate(&self) -> f64 {
        per_second(self.measured.done, self.measured.seconds)
    }

    /// Divides the log's forced writes of the whole run by its transactions.
    pub fn set_log_syncs(&mut self, forces: i64) {
        let done = self.measured.done_in_all;
        self.log_syncs_per_tx = (done > 0).then(|| forces as f64 / done as f64);
    }
}

/// The median of several values, with the minimum and maximum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Spread {
    pub median: f64,
    pub min: f64,
    pub max: f64,
}

impl Spread {
    /// Of these values. All zero if there are none.
    pub fn of(values: impl IntoIterator<Item = f64>) -> Self {
        let mut values: Vec<f64> = values.into_iter().collect();
        values.sort_by(f64::total_cmp);
        let (Some(&min), Some(&max)) = (values.first(), values.last()) else { return Self::default() };
        let (upper, half) = (values.len() / 2, values.len().is_multiple_of(2));
        let median = if half { f64::midpoint(values[upper - 1], values[upper]) } else { values[upper] };
        Self { median, min, max }
    }
}

/// The ratio of a figure of one kind to that of another, round by round, because a disturbance of the machine affects
/// both runs of a round. NaN without rounds.
pub fn ratios(own: &[Sample], other: &[Sample], figure: fn(&Sample) -> f64) -> Spread {
    let pairs = own.iter().zip(other).map(|(own, other)| figure(own) / figure(other));
    let pairs: Vec<f64> = pairs.collect();
    if pairs.is_empty() { Spread::of([f64::NAN]) } else { Spread::of(pairs) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_middle_one_or_between_the_two() {
        assert_eq!(Spread::of([3.0, 1.0, 2.0]), Spread { median: 2.0, min: 1.0, max: 3.0 });
        assert_eq!(Spread::of([4.0, 1.0, 2.0, 3.0]), Spread { median: 2.5, min: 1.0, max: 4.0 });
        assert_eq!(Spread::of([]), Spread::default());
    }

    #[test]
    fn ratios_are_of_the_same_round_and_of_no_rounds_there_are_none() {
        let sample =
            |p50_ms| Sample { measured: Measured { p50_ms, ..Measured::default() }, ..Sample::default() };
        let (own, other) = ([sample(1.0), sample(6.0)], [sample(2.0), sample(3.0)]);
        let p50 = |sample: &Sample| sample.measured.p50_ms;
        assert_eq!(ratios(&own, &other, p50), Spread { median: 1.25, min: 0.5, max: 2.0 });
        assert!(ratios(&own, &[], p50).median.is_nan());
    }
}
