//! `pactum-benches overload --neighbour`: what an application notices while another one asks for too much.
//!
//! A quiet application sends a few transactions per second. First it is alone. Then it is beside another one that keeps
//! the coordinator busy, and then beside the same one that sends a multiple of what the coordinator can do. Both have an
//! identity of their own, so that the coordinator can tell them apart.

use pactum_bench::driver::{Figures, Order, table, turns};
use pactum_bench::harness::identity::{self, Identity};
use pactum_bench::harness::place::{Place, remove};
use pactum_bench::harness::proxy::Wires;
use pactum_bench::harness::run::System;
use pactum_bench::harness::wire::{SubmitWork, per_second};
use pactum_bench::options::LogKind;
use pactum_bench::report::Head;
use pactum_bench::report::sample::Spread;
use pactum_terminal::{Failure, Output};
use serde::Serialize;

use crate::children;
use crate::children::orders::{Amount, Flood, FloodMeasured, FloodOrders, Role};
use crate::options::Overload;

/// How many transactions the quiet application sends per second.
const QUIET: f64 = 100.0;

const PARTICIPANTS: u16 = 2;

/// The report.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    #[serde(flatten)]
    head: Head,
    factor: f64,
    runs: Vec<Row>,
    /// The p99 latency beside an overload, divided by that beside an ordinary load.
    p99_ratio: Spread,
}

/// The figures of one round. They describe the quiet application, unless a field's name says otherwise.
#[derive(Clone, Debug, Serialize)]
struct Row {
    alone_p99_ms: f64,
    beside_load_p99_ms: f64,
    beside_overload_p99_ms: f64,
    committed: u64,
    shed: u64,
    errors: u64,
    flood_offered_per_second: f64,
    flood_committed_per_second: f64,
    flood_shed_per_second: f64,
}

/// Measures everything, and returns the report.
pub(crate) async fn measure_all(options: &Overload, output: &Output) -> Result<Report, Failure> {
    let place = Place::make(LogKind::Postgres, options.repeated.log_delay).await?;
    let mut runs = Vec::new();
    for _ in turns(options.repeated.rounds, 1, Order::Fixed, "", output) {
        place.empty().await?;
        runs.push(measure(options, &place).await?);
    }
    remove(place).await;
    Ok(Report {
        head: Head::new("neighbour", LogKind::Postgres, options.repeated.log_delay, options.repeated.rounds),
        factor: options.factor,
        p99_ratio: Spread::of(
            runs.iter().map(|row| row.beside_overload_p99_ms / row.beside_load_p99_ms.max(f64::MIN_POSITIVE)),
        ),
        runs,
    })
}

async fn measure(options: &Overload, place: &Place) -> Result<Row, Failure> {
    let certificates = identity::create(&[
        ("flood", &["--application"]),
        ("quiet", &["--application"]),
        ("idle-1", &["--resource", "idle-1"]),
        ("idle-2", &["--resource", "idle-2"]),
    ])?;
    let system =
        System::start_with(place, PARTICIPANTS, &mut Wires::direct(), Some(certificates.path())).await?;
    let load = async |name: &str, applications: usize| {
        let work = SubmitWork { identity: Some(Identity::new(certificates.path(), name)), ..system.work() };
        children::start(name, &Role::Flood(FloodOrders { work, applications })).await
    };
    let mut quiet = load("quiet", 1).await?;
    let mut flood = load("flood", options.applications as usize).await?;

    let in_flight = options.in_flight.iter().copied().max().unwrap_or(1);
    let most = Amount::InFlight(in_flight as usize);
    quiet.tell(&Flood::new(Amount::PerSecond(QUIET), options.measure))?;
    let alone = quiet.results::<FloodMeasured>().await?;
    flood.tell(&Flood::new(most, options.measure))?;
    quiet.tell(&Flood::new(Amount::PerSecond(QUIET), options.measure))?;
    let (beside_load, most) =
        (quiet.results::<FloodMeasured>().await?, flood.results::<FloodMeasured>().await?);
    let too_much = per_second(most.committed, most.seconds) * options.factor;
    flood.tell(&Flood::new(Amount::PerSecond(too_much), options.measure))?;
    quiet.tell(&Flood::new(Amount::PerSecond(QUIET), options.measure))?;
    let (beside, flooded) =
        (quiet.results::<FloodMeasured>().await?, flood.results::<FloodMeasured>().await?);
    quiet.stop().await?;
    flood.stop().await?;
    system.stop().await?;
    let rate = |count| per_second(count, flooded.seconds);
    Ok(Row {
        alone_p99_ms: alone.p99_ms,
        beside_load_p99_ms: beside_load.p99_ms,
        beside_overload_p99_ms: beside.p99_ms,
        committed: beside.committed,
        shed: beside.shed,
        errors: [&alone, &beside_load, &beside].iter().map(|quiet| quiet.errors + quiet.unanswered).sum(),
        flood_offered_per_second: rate(flooded.offered),
        flood_committed_per_second: rate(flooded.committed),
        flood_shed_per_second: rate(flooded.shed),
    })
}

impl Figures for Report {
    fn text(&self) -> String {
        let rows = table((1..).zip(&self.runs).map(|(round, row)| {
            [
                ("ROUND", format!("{round}")),
                ("ALONE P99 MS", format!("{:.1}", row.alone_p99_ms)),
                ("BESIDE LOAD", format!("{:.1}", row.beside_load_p99_ms)),
                ("BESIDE OVERLOAD", format!("{:.1}", row.beside_overload_p99_ms)),
                ("COMMITTED", row.committed.to_string()),
                ("SHED", row.shed.to_string()),
                ("ERRORS", row.errors.to_string()),
                ("OTHER OFFERED/S", format!("{:.0}", row.flood_offered_per_second)),
                ("OTHER COMMITTED/S", format!("{:.0}", row.flood_committed_per_second)),
                ("OTHER SHED/S", format!("{:.0}", row.flood_shed_per_second)),
            ]
        }));
        let ratio = self.p99_ratio.median;
        format!(
            "{rows}\n\np99 latency beside an overload: {ratio:.2} times as long as beside an ordinary load\n{}",
            self.head.machine
        )
    }

    fn errors(&self) -> u64 {
        self.runs.iter().map(|row| row.errors).sum()
    }
}
