//! `pactum-benches overload`: what happens at twice the sustainable rate.
//!
//! 1. **Sustainable.** A closed loop with increasing numbers in flight. The smallest number that nearly reaches the
//!    best rate counts. With more, transactions only wait longer.
//! 2. **Overload.** That rate times a factor, sent at fixed times, whatever the answers are. Each call is accepted and
//!    committed, or shed with a time to wait. No call is repeated.
//!
//! Afterwards the commits in the log are counted: it must have every commit that was answered.

use pactum_bench::driver::{Figures, Order, table, turns};
use pactum_bench::harness::place::{Place, remove};
use pactum_bench::harness::proxy::Wires;
use pactum_bench::harness::run::System;
use pactum_bench::harness::usage;
use pactum_bench::harness::wire::per_second;
use pactum_bench::options::LogKind;
use pactum_bench::report::Head;
use pactum_bench::report::sample::Spread;
use pactum_terminal::{Failure, Output};
use serde::Serialize;

use crate::children;
use crate::children::orders::{Amount, Flood, FloodMeasured, FloodOrders, Role};
use crate::options::Overload;

/// A rate counts as sustainable if it is at least this fraction of the best rate.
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
    /// How many transactions are in flight at the sustainable rate.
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
    /// The coordinator's peak memory before the overload. The next field is its peak after the overload.
    peak_memory_mib_before: f64,
    peak_memory_mib: f64,
    /// How many commits were answered in the whole round. The next field counts the commits in the log.
    committed: u64,
    committed_in_log: u64,
    unanswered: u64,
    errors: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_error: Option<String>,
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
    let orders =
        Role::Flood(FloodOrders { work: system.work(), applications: options.applications as usize });
    let mut load = children::start("load", &orders).await?;

    let mut closed = Vec::new();
    for &in_flight in &options.in_flight {
        let amount = Amount::InFlight(in_flight as usize);
        let mut time = options.measure;
        loop {
            load.tell(&Flood::new(amount, time))?;
            let measured = load.results::<FloodMeasured>().await?;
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

    load.tell(&Flood::new(Amount::PerSecond(sustainable * options.factor), options.measure))?;
    let open = load.results::<FloodMeasured>().await?;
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
        committed_in_log: place.count("SELECT count(*) FROM pactum.decisions WHERE number > 0").await?,
        unanswered: all().map(|measured| measured.unanswered).sum(),
        errors: all().map(|measured| measured.errors).sum(),
        first_error: all().find_map(|measured| measured.first_error.clone()),
    })
}

fn rate(count: u64, measured: &FloodMeasured) -> f64 {
    per_second(count, measured.seconds)
}

/// The coordinator's peak memory, in MiB.
fn peak(system: &System) -> Result<f64, Failure> {
    usage::known(usage::peak_memory(system.coordinator.pid(), false)).map(usage::mib)
}

impl Row {
    /// See [`Report::lost`].
    fn lost(&self) -> u64 {
        self.committed.saturating_sub(self.committed_in_log) + self.unanswered
    }
}

impl Figures for Report {
    fn text(&self) -> String {
        let rows = table((1..).zip(&self.runs).map(|(round, row)| {
            [
                ("ROUND", format!("{round}")),
                ("IN FLIGHT", row.in_flight.to_string()),
                ("SUSTAINED/S", format!("{:.0}", row.sustainable_per_second)),
                ("P99 MS", format!("{:.1}", row.sustainable_p99_ms)),
                ("OFFERED/S", format!("{:.0}", row.offered_per_second)),
                ("ACCEPTED/S", format!("{:.0}", row.accepted_per_second)),
                ("SHED/S", format!("{:.0}", row.shed_per_second)),
                ("P99 MS", format!("{:.1}", row.accepted_p99_ms)),
                ("RATIO", format!("{:.2}", row.p99_ratio)),
                ("PEAK MIB", format!("{:.1}", row.peak_memory_mib)),
                ("LOST", row.lost().to_string()),
                ("ERRORS", row.errors.to_string()),
            ]
        }));
        let (accepted, p99) = (self.accepted_ratio.median, self.p99_ratio.median);
        format!(
            "{rows}\n\naccepted: {accepted:.2} of the sustainable rate; p99 latency: {p99:.2} times as long\n{}",
            self.head.machine
        )
    }

    fn errors(&self) -> u64 {
        self.errors + self.lost
    }
}
