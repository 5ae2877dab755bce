//! The commit rate with a slow disk, compared with the rate without. Two logs are measured in turn, one with slower
//! forced writes.

use std::time::Duration;

use pactum_bench::benches::commit::REFERENCE;
use pactum_bench::driver::{Order, turns};
use pactum_bench::harness::place::{Place, remove};
use pactum_bench::harness::process::Process;
use pactum_bench::harness::proxy::Wires;
use pactum_bench::harness::run::{Size, measure_life};
use pactum_bench::harness::wire::{Orders, Work};
use pactum_bench::options::LogKind;
use pactum_bench::report::sample::{Sample, ratios};
use pactum_bench::report::{Report, Row};
use pactum_terminal::{Failure, Output};

use super::floor::{Bound, Floor};
use super::{Judged, sound};
use crate::options::Floors;

const DELAY: Duration = Duration::from_millis(1);
const ROUNDS: u32 = 5;
const MEASURE: Duration = Duration::from_secs(2);

/// Measures and judges it.
pub(super) async fn log_delay(options: &Floors, output: &Output) -> Result<Judged, Failure> {
    let rounds = options.rounds.unwrap_or(ROUNDS);
    let time = options.measure.unwrap_or(MEASURE);
    let places =
        [Place::make(LogKind::Postgres, None).await?, Place::make(LogKind::Postgres, Some(DELAY)).await?];
    let mut load = Process::start("load", &Orders::Load).await?;
    output.note("warming up");
    for place in &places {
        take(place, &mut load, time / 4).await?;
    }
    let mut samples: [Vec<Sample>; 2] = Default::default();
    for case in turns(rounds, places.len(), Order::Alternating, "", output) {
        samples[case].push(take(&places[case], &mut load, time).await?);
    }
    load.stop().await?;
    remove(places).await;

    let [without, with] = &samples;
    let mut report = Report::new("log-delay", LogKind::Postgres, Some(DELAY), rounds);
    report.runs.push(Row::new("submit", REFERENCE.0, REFERENCE.1, with));
    report.beside.push(Row::new("without-delay", REFERENCE.0, REFERENCE.1, without));
    sound(&report)?;
    let ratio = ratios(with, without, Sample::rate);
    let name = "commit: rate with --log-delay 1ms, 2048 in flight, against without";
    Judged::new(vec![Floor::new(name, ratio, Bound::AtLeast(0.8))], &report)
}

async fn take(place: &Place, load: &mut Process, measure: Duration) -> Result<Sample, Failure> {
    place.empty().await?;
    let size = Size { participants: REFERENCE.0, in_flight: REFERENCE.1, measure, done_min: 1 };
    measure_life(place, load, size, &mut Wires::direct(), Work::Submit).await
}
