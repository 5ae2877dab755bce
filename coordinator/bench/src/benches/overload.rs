//! `pactum bench overload`: what happens at twice the sustainable rate.
//!
//! 1. **Sustainable.** A closed loop with increasing numbers in flight. The smallest number that nearly reaches the
//!    best rate counts. With more, transactions only wait longer.
//! 2. **Overload.** That rate times a factor, sent at fixed times, whatever the answers are. Each call is accepted and
//!    committed, or shed with a time to wait. No call is repeated.
//!
//! Afterwards the commits in the log are counted: it must have every commit that was answered.

use std::time::Duration;

use pactum_terminal::table::{render, table};
use pactum_terminal::{Exit, Failure, Output};
use serde::Serialize;

use crate::harness::place::Place;
use crate::harness::process::Process;
use crate::harness::proxy::Wires;
use crate::harness::run::{System, warm_up};
use crate::harness::usage;
use crate::harness::wire::{
    Amount, Flood, FloodMeasured, FloodOrders, Orders, Report as Said, SubmitWork, per_second,
};
use crate::options::{LogKind, Overload};
use crate::participant::NOTHING;
use crate::report::Head;
use crate::report::sample::Spread;

/// A rate counts as sustainable from this fraction of the best one.
const NEARLY: f64 = 0.95;
const PARTICIPANTS: u16 = 2;

/// The report.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    #[serde(flatten)]
    head: Head,
    factor: f64,
    applications: u32,
    participants: u16,
    /// Figures of each round.
    runs: Vec<Row>,
    sustainable_per_second: Spread,
    offered_per_second: Spread,
    pub(crate) accepted_per_second: Spread,
    shed_per_second: Spread,
    /// The accepted rate under overload, divided by the sustainable rate.
    pub(crate) accepted_ratio: Spread,
    /// The p99 latency of accepted transactions under overload, divided by that at the sustainable rate.
    pub(crate) p99_ratio: Spread,
    peak_memory_mib: Spread,
    /// Commits that were answered but are not in the log, and calls without an answer. Must be 0.
    pub(crate) lost: u64,
    pub(crate) errors: u64,
}

/// Figures of one round.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    /// In flight at the sustainable rate.
    in_flight: u32,
    sustainable_per_second: f64,
    sustainable_p50_ms: f64,
    sustainable_p99_ms: f64,
    offered_per_second: f64,
    accepted_per_second: f64,
    shed_per_second: f64,
    accepted_p50_ms: f64,
    accepted_p99_ms: f64,
    shed_p99_ms: f64,
    p99_ratio: f64,
    /// Of the coordinator, before the overload and after it.
    peak_memory_mib_before: f64,
    peak_memory_mib: f64,
    /// Commits answered in the whole round, and commits in the log.
    committed: u64,
    committed_in_log: u64,
    unanswered: u64,
    errors: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_error: Option<String>,
}

/// Runs the command.
pub(crate) async fn run(options: &Overload, output: &Output) -> Result<Exit, Failure> {
    let report = measure_all(options, output).await?;
    report.show(output)?;
    Ok(if report.errors == 0 && report.lost == 0 { Exit::Ok } else { Exit::Failed })
}

/// Measures everything, and returns the report.
pub(crate) async fn measure_all(options: &Overload, output: &Output) -> Result<Report, Failure> {
    let place = Place::make(LogKind::Postgres, options.repeated.log_delay).await?;
    let mut runs = Vec::new();
    for round in 1..=options.repeated.rounds {
        output.note(format_args!("round {round} of {}", options.repeated.rounds));
        place.empty().await?;
        runs.push(measure(options, &place).await?);
    }
    place.remove().await;
    let of = |figure: fn(&Row) -> f64| Spread::of(runs.iter().map(figure));
    Ok(Report {
        head: Head::new("overload", LogKind::Postgres, options.repeated.log_delay, options.repeated.rounds),
        factor: options.factor,
        applications: options.applications,
        participants: PARTICIPANTS,
        sustainable_per_second: of(|row| row.sustainable_per_second),
        offered_per_second: of(|row| row.offered_per_second),
        accepted_per_second: of(|row| row.accepted_per_second),
        shed_per_second: of(|row| row.shed_per_second),
        accepted_ratio: of(|row| row.accepted_per_second / row.sustainable_per_second),
        p99_ratio: of(|row| row.p99_ratio),
        peak_memory_mib: of(|row| row.peak_memory_mib),
        lost: runs.iter().map(Row::lost).sum(),
        errors: runs.iter().map(|row| row.errors).sum(),
        runs,
    })
}

async fn measure(options: &Overload, place: &Place) -> Result<Row, Failure> {
    let system = System::start(place, PARTICIPANTS, &mut Wires::direct()).await?;
    let work = SubmitWork {
        coordinator: system.coordinator.url()?,
        identity: None,
        resources: system.resources(),
        operation: NOTHING.to_owned(),
    };
    let applications = usize::try_from(options.applications).unwrap_or(usize::MAX);
    let orders = Orders::Flood(FloodOrders { work, applications });
    let mut load = Process::start("load", &orders).await?;

    let mut closed = Vec::new();
    for &in_flight in &options.in_flight {
        let amount = Amount::InFlight(usize::try_from(in_flight).unwrap_or(usize::MAX));
        let mut time = options.measure;
        loop {
            let measured = flood(&mut load, amount, time).await?;
            // On a slow machine all commits can fall outside the measured time.
            let is_too_short =
                measured.committed == 0 && measured.committed_in_all > 0 && measured.errors == 0;
            closed.push((in_flight, measured));
            if !is_too_short {
                break;
            }
            time *= 2;
        }
    }
    let before = peak(&system)?;
    let best = closed.iter().map(|(_, measured)| rate(measured.committed, measured)).fold(0.0, f64::max);
    let is_enough =
        |(_, measured): &&(u32, FloodMeasured)| rate(measured.committed, measured) >= best * NEARLY;
    let fewest = closed.iter().filter(is_enough).min_by_key(|(in_flight, _)| *in_flight);
    let nothing = || Failure::failed("no transaction committed, so there is no sustainable rate");
    let (in_flight, sustained) = fewest.filter(|_| best > 0.0).ok_or_else(nothing)?;
    let sustainable = rate(sustained.committed, sustained);

    let open = flood(&mut load, Amount::PerSecond(sustainable * options.factor), options.measure).await?;
    let after = peak(&system)?;
    load.stop().await?;
    system.stop().await?;
    let all = || closed.iter().map(|(_, measured)| measured).chain([&open]);
    Ok(Row {
        in_flight: *in_flight,
        sustainable_per_second: sustainable,
        sustainable_p50_ms: sustained.p50_ms,
        sustainable_p99_ms: sustained.p99_ms,
        offered_per_second: rate(open.offered, &open),
        accepted_per_second: rate(open.committed, &open),
        shed_per_second: rate(open.shed, &open),
        accepted_p50_ms: open.p50_ms,
        accepted_p99_ms: open.p99_ms,
        shed_p99_ms: open.shed_p99_ms,
        p99_ratio: open.p99_ms / sustained.p99_ms.max(f64::MIN_POSITIVE),
        peak_memory_mib_before: before,
        peak_memory_mib: after,
        committed: all().map(|measured| measured.committed_in_all).sum(),
        committed_in_log: commits(place).await?,
        unanswered: all().map(|measured| measured.unanswered).sum(),
        errors: all().map(|measured| measured.errors).sum(),
        first_error: all().find_map(|measured| measured.first_error.clone()),
    })
}

async fn flood(load: &mut Process, amount: Amount, measure: Duration) -> Result<FloodMeasured, Failure> {
    load.tell(&Flood { amount, warm_up: warm_up(measure), measure })?;
    let said = load.hear().await?;
    if let Said::Flooded(measured) = said { Ok(measured) } else { Err(load.unexpected(&said)) }
}

fn rate(count: u64, measured: &FloodMeasured) -> f64 {
    per_second(count, measured.seconds)
}

/// The coordinator's peak memory, in MiB.
fn peak(system: &System) -> Result<f64, Failure> {
    usage::known(usage::peak_memory(system.coordinator.pid(), false)).map(usage::mib)
}

/// The number of commits in the log.
async fn commits(place: &Place) -> Result<u64, Failure> {
    place.count("SELECT count(*) FROM pactum.decisions WHERE number > 0").await
}

impl Row {
    /// See [`Report::lost`].
    fn lost(&self) -> u64 {
        self.committed.saturating_sub(self.committed_in_log) + self.unanswered
    }
}

impl Report {
    fn show(&self, output: &Output) -> Result<(), Failure> {
        if !output.for_people() {
            return output.document(self);
        }
        let header = [
            "ROUND",
            "IN FLIGHT",
            "SUSTAINED/S",
            "P99 MS",
            "OFFERED/S",
            "ACCEPTED/S",
            "SHED/S",
            "P99 MS",
            "RATIO",
            "PEAK MIB",
            "LOST",
            "ERRORS",
        ];
        let mut rows = table(header);
        for (round, row) in (1..).zip(&self.runs) {
            rows.add_row([
                format!("{round}"),
                row.in_flight.to_string(),
                format!("{:.0}", row.sustainable_per_second),
                format!("{:.1}", row.sustainable_p99_ms),
                format!("{:.0}", row.offered_per_second),
                format!("{:.0}", row.accepted_per_second),
                format!("{:.0}", row.shed_per_second),
                format!("{:.1}", row.accepted_p99_ms),
                format!("{:.2}", row.p99_ratio),
                format!("{:.1}", row.peak_memory_mib),
                row.lost().to_string(),
                row.errors.to_string(),
            ]);
        }
        let ratios = format!(
            "accepted: {:.2} of the sustainable rate; p99 latency: {:.2} times as long",
            self.accepted_ratio.median, self.p99_ratio.median
        );
        output.text(format_args!("{}\n\n{ratios}\n{}", render(&rows), self.head.machine))
    }
}
