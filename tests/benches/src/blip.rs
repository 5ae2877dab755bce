//! `pactum-benches blip`: a participant is gone for a second under load. Measures how this affects transactions that have
//! a branch there, and those that have none.
//!
//! ```text
//!  warm-up │ before            │ during                               │ after
//!          │                   ▲ gone            ▲ back               │
//!          │                   └── absent ───────┴─ catching up ──────┘
//! ```
//!
//! Two loads run at the same time. One has transactions over `idle-1`, which is gone for a while, and `idle-2`. The
//! other uses `idle-2` and `idle-3`, so that both loads share one participant. A transaction belongs to the phase in
//! which it began. Its latency counts whether it committed or aborted.

use std::collections::BTreeMap;
use std::time::Duration;

use pactum_bench::driver::{Figures, table};
use pactum_bench::harness::place::{Place, remove};
use pactum_bench::harness::process::Process;
use pactum_bench::harness::proxy::Wires;
use pactum_bench::harness::run::System;
use pactum_bench::harness::wire::{IdleOrders, Orders, Report as Said, SubmitWork, per_second, warm_up};
use pactum_bench::options::{LogKind, typed};
use pactum_bench::report::Head;
use pactum_bench::report::sample::Spread;
use pactum_process::Signal;
use pactum_terminal::{Failure, Output};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::children;
use crate::children::orders::{Phase, PhaseMeasured, PhasedOrders, Role, Turn};
use crate::options::{Absence, Blip};

/// Resources of the load that is affected. The first one is gone for a while.
const TOUCHING: [&str; 2] = ["idle-1", "idle-2"];
const OTHERS: [&str; 2] = ["idle-2", "idle-3"];
/// How long the backlog may take to drain after the participant is back. This time belongs to the phase *during*.
const CATCH_UP: Duration = Duration::from_millis(500);

/// The report.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    #[serde(flatten)]
    head: Head,
    gone_ms: f64,
    pub(crate) runs: Vec<Row>,
}

/// Figures for one kind of absence.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    /// `pause` or `restart`.
    pub(crate) absence: String,
    in_flight: u32,
    /// From the start of the absence until the participant attached again or continued.
    absent_ms: Spread,
    /// The longest time that an affected transaction waited for its answer, minus the median before the absence.
    pub(crate) touching_delay_ms: Spread,
    touching_longest_commit_ms: Spread,
    touching_longest_abort_ms: Spread,
    pub(crate) touching_p50_before_ms: Spread,
    /// How many affected transactions aborted in all rounds, by the kind of abort. A participant that is killed loses
    /// the work that it had not prepared.
    touching_aborted: BTreeMap<String, u64>,
    pub(crate) others_per_second_before: Spread,
    pub(crate) others_per_second_during: Spread,
    others_p99_before_ms: Spread,
    others_p99_during_ms: Spread,
    /// The p99 latency of the other load during the absence, divided by its p99 latency before.
    pub(crate) others_p99_ratio: Spread,
    pub(crate) others_throughput_ratio: Spread,
    others_aborted: BTreeMap<String, u64>,
    /// Transactions without an outcome, in both loads.
    pub(crate) errors: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) first_error: Option<String>,
}

/// One round.
#[derive(Debug)]
struct Sample {
    absent: Duration,
    touching: Vec<PhaseMeasured>,
    others: Vec<PhaseMeasured>,
}

/// Measures everything, and returns the report.
pub(crate) async fn measure_all(options: &Blip, output: &Output) -> Result<Report, Failure> {
    let place = Place::make(LogKind::Postgres, options.repeated.log_delay).await?;
    let mut samples: Vec<Vec<Sample>> = options.absence.iter().map(|_| Vec::new()).collect();
    for round in 1..=options.repeated.rounds {
        for (absence, samples) in options.absence.iter().zip(&mut samples) {
            output.note(format_args!("{}, round {round} of {}", typed(absence), options.repeated.rounds));
            place.empty().await?;
            samples.push(measure(options, *absence, &place).await?);
        }
    }
    remove(place).await;
    let rows = options.absence.iter().zip(&samples);
    Ok(Report {
        head: Head::new("blip", LogKind::Postgres, options.repeated.log_delay, options.repeated.rounds),
        gone_ms: options.gone.as_secs_f64() * 1000.0,
        runs: rows.map(|(absence, samples)| Row::new(*absence, options.in_flight, samples)).collect(),
    })
}

async fn measure(options: &Blip, absence: Absence, place: &Place) -> Result<Sample, Failure> {
    let mut system = System::start(place, 3, &mut Wires::direct()).await?;
    let [touching, others] = [TOUCHING, OTHERS].map(|resources| {
        let work = SubmitWork { resources: resources.map(str::to_owned).to_vec(), ..system.work() };
        Role::Phased(PhasedOrders { work, in_flight: options.in_flight as usize })
    });
    let mut touching = children::start("the load that uses the absent participant", &touching).await?;
    let mut others = children::start("the other load", &others).await?;
    sleep(warm_up(options.measure)).await;
    begin([&mut touching, &mut others], Phase::Before).await?;
    sleep(options.measure).await;
    begin([&mut touching, &mut others], Phase::During).await?;
    let left = Instant::now();
    be_gone(&mut system, absence, options.gone).await?;
    let absent = left.elapsed();
    sleep(CATCH_UP).await;
    begin([&mut touching, &mut others], Phase::After).await?;
    sleep(options.measure).await;
    tell(&[&touching, &others], Turn::End)?;
    let sample =
        Sample { absent, touching: phases(&mut touching).await?, others: phases(&mut others).await? };
    touching.stop().await?;
    others.stop().await?;
    system.stop().await?;
    Ok(sample)
}

/// Pauses or kills the first participant for the time `gone`. Returns when it runs again and is attached.
async fn be_gone(system: &mut System, absence: Absence, gone: Duration) -> Result<(), Failure> {
    let until = Instant::now() + gone;
    match absence {
        Absence::Pause => {
            system.participants[0].signal(Signal::STOP)?;
            tokio::time::sleep_until(until).await;
            system.participants[0].signal(Signal::CONT)
        }
        Absence::Restart => {
            let participant = system.participants.remove(0);
            let resource = participant.name().to_owned();
            participant.kill().await?;
            tokio::time::sleep_until(until).await;
            let orders =
                IdleOrders { resource: resource.clone(), identity: None, coordinator: system.url.clone() };
            system.participants.insert(0, Process::start(resource, &Orders::Idle(orders)).await?);
            Ok(())
        }
    }
}

/// Returns when both loads are in this phase.
async fn begin([one, other]: [&mut Process; 2], phase: Phase) -> Result<(), Failure> {
    tell(&[one, other], Turn::Phase(phase))?;
    one.expect(Said::Began).await?;
    other.expect(Said::Began).await
}

fn tell(loads: &[&Process], turn: Turn) -> Result<(), Failure> {
    loads.iter().try_for_each(|load| load.tell(&turn))
}

async fn phases(load: &mut Process) -> Result<Vec<PhaseMeasured>, Failure> {
    load.results::<[PhaseMeasured; Phase::ALL.len()]>().await.map(Vec::from)
}

/// The figures of one phase.
fn figure(phases: &[PhaseMeasured], phase: Phase) -> &PhaseMeasured {
    &phases[phase as usize]
}

/// Commits per second.
fn rate(phase: &PhaseMeasured) -> f64 {
    per_second(phase.committed, phase.seconds)
}

fn aborted<'a>(phases: impl Iterator<Item = &'a PhaseMeasured>) -> BTreeMap<String, u64> {
    let mut all = BTreeMap::new();
    for phase in phases {
        for (kind, count) in &phase.aborted {
            *all.entry(kind.clone()).or_insert(0) += count;
        }
    }
    all
}

impl Sample {
    fn longest(&self, of: fn(&PhaseMeasured) -> f64) -> f64 {
        // The warm-up is skipped, because opening connections makes it slow.
        self.touching.iter().skip(1).map(of).fold(0.0, f64::max)
    }

    fn delay(&self) -> f64 {
        let longest = self.longest(|phase| phase.longest_commit_ms.max(phase.longest_abort_ms));
        (longest - figure(&self.touching, Phase::Before).p50_ms).max(0.0)
    }

    fn others_ratio(&self, of: fn(&PhaseMeasured) -> f64) -> f64 {
        let before = of(figure(&self.others, Phase::Before)).max(f64::MIN_POSITIVE);
        of(figure(&self.others, Phase::During)) / before
    }
}

impl Row {
    fn new(absence: Absence, in_flight: u32, samples: &[Sample]) -> Self {
        let of = |figure: &dyn Fn(&Sample) -> f64| Spread::of(samples.iter().map(figure));
        let all = || samples.iter().flat_map(|sample| sample.touching.iter().chain(&sample.others));
        Self {
            absence: typed(&absence),
            in_flight,
            absent_ms: of(&|one| one.absent.as_secs_f64() * 1000.0),
            touching_delay_ms: of(&Sample::delay),
            touching_longest_commit_ms: of(&|one| one.longest(|phase| phase.longest_commit_ms)),
            touching_longest_abort_ms: of(&|one| one.longest(|phase| phase.longest_abort_ms)),
            touching_p50_before_ms: of(&|one| figure(&one.touching, Phase::Before).p50_ms),
            touching_aborted: aborted(samples.iter().flat_map(|one| &one.touching)),
            others_per_second_before: of(&|one| rate(figure(&one.others, Phase::Before))),
            others_per_second_during: of(&|one| rate(figure(&one.others, Phase::During))),
            others_p99_before_ms: of(&|one| figure(&one.others, Phase::Before).p99_ms),
            others_p99_during_ms: of(&|one| figure(&one.others, Phase::During).p99_ms),
            others_p99_ratio: of(&|one| one.others_ratio(|phase| phase.p99_ms)),
            others_throughput_ratio: of(&|one| one.others_ratio(rate)),
            others_aborted: aborted(samples.iter().flat_map(|one| &one.others)),
            errors: all().map(|phase| phase.errors).sum(),
            first_error: all().find_map(|phase| phase.first_error.clone()),
        }
    }
}

impl Figures for Report {
    fn text(&self) -> String {
        let rows = table(self.runs.iter().map(|row| {
            [
                ("ABSENCE", row.absence.clone()),
                ("ABSENT MS", format!("{:.0}", row.absent_ms.median)),
                (
                    "DELAY MS",
                    format!(
                        "{:.0} ({:.0}-{:.0})",
                        row.touching_delay_ms.median, row.touching_delay_ms.min, row.touching_delay_ms.max
                    ),
                ),
                ("ABORTED", row.touching_aborted.values().sum::<u64>().to_string()),
                ("OTHERS P99 BEFORE", format!("{:.2}", row.others_p99_before_ms.median)),
                ("DURING", format!("{:.2}", row.others_p99_during_ms.median)),
                ("RATIO", format!("{:.2}", row.others_p99_ratio.median)),
                ("OTHERS/S BEFORE", format!("{:.0}", row.others_per_second_before.median)),
                ("DURING", format!("{:.0}", row.others_per_second_during.median)),
                ("ERRORS", row.errors.to_string()),
            ]
        }));

        format!("{rows}\n\n{}", self.head.machine)
    }

    fn errors(&self) -> u64 {
        self.runs.iter().map(|row| row.errors).sum()
    }
}
