//! Required values for commits.

use pactum_bench::benches::commit::{Case, REFERENCE, SINGLE_ROW, measure_sizes};
use pactum_bench::options::{Common, LogKind};
use pactum_bench::report::sample::{Sample, Spread, ratios};
use pactum_terminal::{Failure, Output};

use super::floor::{Bound, Floor};
use super::{Judged, sound};
use crate::options::Floors;

/// The participants of the reference run, and larger numbers.
const PARTICIPANTS: [u16; 3] = [REFERENCE.0, 4, 8];

/// The default options of a measurement, except for what the command line sets.
pub(super) fn common(options: &Floors) -> Common {
    Common { log_delay: None, rounds: options.rounds, measure: options.measure, chart: None }
}

/// `bench commit`, with the sizes that have required values.
pub(super) async fn commit(options: &Floors, output: &Output) -> Result<Judged, Failure> {
    let mut sizes = vec![(REFERENCE.0, 1)];
    sizes.extend(PARTICIPANTS.map(|participants| (participants, REFERENCE.1)));
    let taken = measure_sizes(LogKind::Postgres, &common(options), &sizes, output).await?;
    let submit = |participants, in_flight| taken.of(Case::Submit { participants, in_flight });
    let (single, reference) = (submit(REFERENCE.0, 1), submit(REFERENCE.0, REFERENCE.1));

    let latency = ratios(single, taken.of(SINGLE_ROW), |sample| sample.measured.p50_ms);
    let mut floors = vec![
        Floor::new("commit: forced log writes each, 1 in flight", forced(single), Bound::Between(0.98, 1.05)),
        Floor::new("commit: forced log writes each, 2048 in flight", forced(reference), Bound::Below(0.02)),
        Floor::new("commit: p50, 1 in flight, against the commit of one row", latency, Bound::AtMost(4.0))
            .goal(Bound::AtMost(2.0)),
    ];
    for more in &PARTICIPANTS[1..] {
        let ratio = ratios(submit(*more, REFERENCE.1), reference, Sample::rate);
        let name = format!("commit: rate x participants, with {more} against 2, 2048 in flight");
        let times = f64::from(*more) / f64::from(REFERENCE.0);
        floors.push(Floor::new(name, scaled(ratio, times), Bound::AtLeast(0.9)));
    }
    let name = "commit: rate, 2 participants, 2048 in flight, against the ceiling";
    let to_ceiling = ratios(reference, taken.ceiling(), Sample::rate);
    floors.push(Floor::new(name, to_ceiling, Bound::NONE).goal(Bound::AtLeast(0.8)));
    let name = "commit: unary Submit, 256 in flight, against a call of nothing";
    let unary = ratios(taken.of(Case::Unary), taken.of(Case::Nothing), Sample::rate);
    floors.push(Floor::new(name, unary, Bound::NONE).goal(Bound::AtLeast(0.5)));
    let report = taken.end().await?;
    sound(&report)?;
    Judged::new(floors, &report)
}

/// Forced writes of the log per transaction. NaN if they are not known.
fn forced(samples: &[Sample]) -> Spread {
    if samples.is_empty() {
        return Spread::of([f64::NAN]);
    }
    Spread::of(samples.iter().map(|sample| sample.log_syncs_per_tx.unwrap_or(f64::NAN)))
}

fn scaled(spread: Spread, by: f64) -> Spread {
    Spread { median: spread.median * by, min: spread.min * by, max: spread.max * by }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forced_writes_that_were_not_counted_hold_no_floor() {
        let counted = |log_syncs_per_tx| Sample { log_syncs_per_tx, ..Sample::default() };
        let held = |samples: &[Sample]| Floor::new("", forced(samples), Bound::Below(0.02)).held();
        assert!(held(&[counted(Some(0.01)), counted(Some(0.01))]));
        assert!(!held(&[counted(Some(0.01)), counted(None)]));
        assert!(!held(&[]));
    }
}
