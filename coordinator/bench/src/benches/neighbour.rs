//! `pactum bench overload --neighbour`: what an application notices while another one asks for too much.
//!
//! A quiet application sends a few transactions per second. First it is alone. Then it is beside another one that keeps
//! the coordinator busy, and then beside the same one that sends a multiple of what the coordinator can do. Both have an
//! identity of their own, so that the coordinator can tell them apart.

use std::time::Duration;

use pactum_terminal::table::{render, table};
use pactum_terminal::{Exit, Failure, Output};
use serde::Serialize;

use crate::harness::identity::{self, Identity};
use crate::harness::place::Place;
use crate::harness::process::Process;
use crate::harness::proxy::Wires;
use crate::harness::run::{System, warm_up};
use crate::harness::wire::{
    Amount, Flood, FloodMeasured, FloodOrders, Orders, Report as Said, SubmitWork, per_second,
};
use crate::options::{LogKind, Overload};
use crate::participant::NOTHING;
use crate::report::Head;
use crate::report::sample::Spread;

/// What the quiet application sends per second.
const QUIET: f64 = 100.0;

const PARTICIPANTS: u16 = 2;

/// The report.
#[derive(Clone, Debug, Serialize)]
struct Report {
    #[serde(flatten)]
    head: Head,
    factor: f64,
    runs: Vec<Row>,
    /// The p99 latency beside an overload, divided by that beside an ordinary load.
    p99_ratio: Spread,
}

/// Figures of one round. Those without a prefix are the quiet application's.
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

/// Runs the command.
pub(crate) async fn run(options: &Overload, output: &Output) -> Result<Exit, Failure> {
    let place = Place::make(LogKind::Postgres, options.repeated.log_delay).await?;
    let mut runs = Vec::new();
    for round in 1..=options.repeated.rounds {
        output.note(format_args!("round {round} of {}", options.repeated.rounds));
        place.empty().await?;
        runs.push(measure(options, &place).await?);
    }
    place.remove().await;
    let report = Report {
        head: Head::new("neighbour", LogKind::Postgres, options.repeated.log_delay, options.repeated.rounds),
        factor: options.factor,
        p99_ratio: Spread::of(
            runs.iter().map(|row| row.beside_overload_p99_ms / row.beside_load_p99_ms.max(f64::MIN_POSITIVE)),
        ),
        runs,
    };
    report.show(output)?;
    Ok(if report.runs.iter().all(|row| row.errors == 0) { Exit::Ok } else { Exit::Failed })
}

async fn measure(options: &Overload, place: &Place) -> Result<Row, Failure> {
    let application = || vec!["--application".to_owned()];
    let of = |number| vec!["--resource".to_owned(), format!("idle-{number}")];
    let clients = [("flood", application()), ("quiet", application()), ("idle-1", of(1)), ("idle-2", of(2))];
    let certificates = identity::create(&clients)?;
    let system =
        System::start_with(place, PARTICIPANTS, &mut Wires::direct(), Some(certificates.path())).await?;
    let load = async |name: &str, applications: usize| {
        let work = SubmitWork {
            coordinator: system.url.clone(),
            identity: Some(Identity::new(certificates.path(), name)),
            resources: system.resources(),
            operation: NOTHING.to_owned(),
        };
        Process::start(name, &Orders::Flood(FloodOrders { work, applications })).await
    };
    let mut quiet = load("quiet", 1).await?;
    let mut flood = load("flood", usize::try_from(options.applications).unwrap_or(usize::MAX)).await?;

    let in_flight = options.in_flight.iter().copied().max().unwrap_or(1);
    let most = Amount::InFlight(usize::try_from(in_flight).unwrap_or(usize::MAX));
    order(&quiet, Amount::PerSecond(QUIET), options.measure)?;
    let alone = heard(&mut quiet).await?;
    order(&flood, most, options.measure)?;
    order(&quiet, Amount::PerSecond(QUIET), options.measure)?;
    let (beside_load, most) = (heard(&mut quiet).await?, heard(&mut flood).await?);
    let too_much = per_second(most.committed, most.seconds) * options.factor;
    order(&flood, Amount::PerSecond(too_much), options.measure)?;
    order(&quiet, Amount::PerSecond(QUIET), options.measure)?;
    let (beside, flooded) = (heard(&mut quiet).await?, heard(&mut flood).await?);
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

fn order(load: &Process, amount: Amount, measure: Duration) -> Result<(), Failure> {
    load.tell(&Flood { amount, warm_up: warm_up(measure), measure })
}

async fn heard(load: &mut Process) -> Result<FloodMeasured, Failure> {
    let said = load.hear().await?;
    if let Said::Flooded(measured) = said { Ok(measured) } else { Err(load.unexpected(&said)) }
}

impl Report {
    fn show(&self, output: &Output) -> Result<(), Failure> {
        if !output.for_people() {
            return output.document(self);
        }
        let mut rows = table([
            "ROUND",
            "ALONE P99 MS",
            "BESIDE LOAD",
            "BESIDE OVERLOAD",
            "COMMITTED",
            "SHED",
            "ERRORS",
            "OTHER OFFERED/S",
            "OTHER COMMITTED/S",
            "OTHER SHED/S",
        ]);
        for (round, row) in (1..).zip(&self.runs) {
            rows.add_row([
                format!("{round}"),
                format!("{:.1}", row.alone_p99_ms),
                format!("{:.1}", row.beside_load_p99_ms),
                format!("{:.1}", row.beside_overload_p99_ms),
                row.committed.to_string(),
                row.shed.to_string(),
                row.errors.to_string(),
                format!("{:.0}", row.flood_offered_per_second),
                format!("{:.0}", row.flood_committed_per_second),
                format!("{:.0}", row.flood_shed_per_second),
            ]);
        }
        let ratio = format!(
            "p99 latency beside an overload: {:.2} times as long as beside an ordinary load",
            self.p99_ratio.median
        );
        output.text(format_args!("{}\n\n{ratio}\n{}", render(&rows), self.head.machine))
    }
}
