//! `pactum bench commit`: transactions whose branches do nothing, so that only Pactum and its log are measured. The
//! same rounds also measure for comparison: the best rate at which the same rows can be written to the same table, the
//! commit of a single row, and calls that do nothing.

use std::time::Duration;

use pactum_terminal::{Exit, Failure, Output};

use crate::driver::{Figures as _, Order, turns};
use crate::harness::place::{Place, remove};
use crate::harness::process::Process;
use crate::harness::proxy::Wires;
use crate::harness::run::{Size, Watched, measure, measure_life};
use crate::harness::wire::{Orders, RowsWork, Run, SubmitWork, Work};
use crate::options::{Commit, Common, LogKind};
use crate::report::chart;
use crate::report::sample::{Sample, Spread, ratios};
use crate::report::{Report, Row};

/// The run that the required values refer to.
pub const REFERENCE: (u16, u32) = (2, 2048);
/// Calls in flight when unary calls are compared.
const UNARY_IN_FLIGHT: u32 = 256;
const ROUNDS: u32 = 3;
const MEASURE: Duration = Duration::from_millis(1500);
/// Where the ceiling is searched: rows in a statement, and connections.
const BATCHES: [usize; 6] = [128, 256, 512, 1024, 2048, 4096];
const CONNECTIONS: [usize; 3] = [1, 2, 4];

/// One row at a time.
pub const SINGLE_ROW: Case = Case::Rows { batch: 1, connections: 1 };

/// What is measured in each round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Case {
    /// Transactions with the SDK.
    Submit { participants: u16, in_flight: u32 },
    /// Transactions with unary calls.
    Unary,
    /// The reference again, with the log on one server.
    OneServer,
    /// Calls that do nothing.
    Nothing,
    /// Rows: how many in each statement, over how many connections.
    Rows { batch: usize, connections: usize },
}

/// Runs the command.
pub async fn run(options: &Commit, output: &Output) -> Result<Exit, Failure> {
    chart::check(&options.common)?;
    let report = measure_all(options, output).await?;
    // Printed first, so that an error of the chart does not lose the result of minutes.
    let exit = report.show(output)?;
    chart::save(&report, &options.common)?;
    Ok(exit)
}

/// Measures everything, and returns the report.
pub async fn measure_all(options: &Commit, output: &Output) -> Result<Report, Failure> {
    let mut sizes = Vec::new();
    for &participants in &options.participants {
        sizes.extend(options.in_flight.iter().map(|&in_flight| (participants, in_flight)));
    }
    let mut taken = measure_sizes(options.log, &options.common, &sizes, output).await?;
    output.note("counting messages and bytes");
    taken.count().await?;
    taken.end().await
}

/// The samples, and the processes that took them.
pub struct Measurement {
    bench: Setup,
    log: LogKind,
    delay: Option<Duration>,
    rounds: u32,
    kinds: Vec<Case>,
    /// For each kind, one sample per round.
    samples: Vec<Vec<Sample>>,
    /// For each kind, the sample of a run through forwarders.
    counted: Vec<Option<Sample>>,
}

/// Measures transactions of these sizes (participants, and transactions in flight), and the runs for comparison.
pub async fn measure_sizes(
    log: LogKind,
    options: &Common,
    sizes: &[(u16, u32)],
    output: &Output,
) -> Result<Measurement, Failure> {
    let rounds = options.rounds.unwrap_or(ROUNDS);
    let time = options.measure.unwrap_or(MEASURE);
    let place = Place::make(log, options.log_delay).await?;
    let one = match log {
        LogKind::ThreePostgres => Some(Place::make(LogKind::Postgres, options.log_delay).await?),
        LogKind::Postgres | LogKind::Sqlite | LogKind::Memory => None,
    };
    let mut bench = Setup { place, one, time, load: Process::start("load", &Orders::Load).await?, row: None };

    let submit = |&(participants, in_flight): &(u16, u32)| Case::Submit { participants, in_flight };
    let mut kinds: Vec<Case> = sizes.iter().map(submit).collect();
    kinds.extend(bench.one.is_some().then_some(Case::OneServer));
    kinds.extend([Case::Unary, Case::Nothing]);
    // An unmeasured run, after which everything is in memory and the log has a row to copy.
    output.note("warming up");
    bench.take(Case::Submit { participants: REFERENCE.0, in_flight: 64 }, false).await?;
    if log == LogKind::Postgres {
        output.note("looking for the ceiling");
        let best = bench.best_ceiling().await?;
        kinds.extend([best, SINGLE_ROW]);
    }
    let mut samples: Vec<Vec<Sample>> = kinds.iter().map(|_| Vec::new()).collect();
    for case in turns(rounds, kinds.len(), Order::Fixed, "", output) {
        samples[case].push(bench.take(kinds[case], false).await?);
    }
    let counted = kinds.iter().map(|_| None).collect();
    Ok(Measurement { bench, log, delay: options.log_delay, rounds, kinds, samples, counted })
}

impl Measurement {
    /// The samples of a kind, one per round. Empty if it was not measured.
    pub fn of(&self, kind: Case) -> &[Sample] {
        let mut both = self.kinds.iter().zip(&self.samples);
        both.find(|(one, _)| **one == kind).map_or(&[], |(_, samples)| samples)
    }

    /// The samples of the best rate at which rows are written.
    pub fn ceiling(&self) -> &[Sample] {
        let best = self.kinds.iter().find(|kind| matches!(kind, Case::Rows { .. }) && **kind != SINGLE_ROW);
        best.map_or(&[], |kind| self.of(*kind))
    }

    /// Runs everything once through forwarders, except for rows, where it would show nothing.
    async fn count(&mut self) -> Result<(), Failure> {
        for (kind, counted) in self.kinds.iter().zip(&mut self.counted) {
            if !matches!(kind, Case::Rows { .. }) {
                *counted = Some(self.bench.take(*kind, true).await?);
            }
        }
        Ok(())
    }

    /// Ends the processes, and returns the report.
    pub async fn end(self) -> Result<Report, Failure> {
        let report = put_together(&self);
        let Setup { place, one, load, .. } = self.bench;
        load.stop().await?;
        remove((place, one)).await;
        Ok(report)
    }
}

struct Setup {
    place: Place,
    /// A log on one server, to compare with one on several.
    one: Option<Place>,
    load: Process,
    time: Duration,
    /// The columns `branches` and `details` of a commit, which the runs without a coordinator copy.
    row: Option<(String, String)>,
}

impl Setup {
    /// Takes one sample, with an empty log and new processes. If traffic is `counted`, the run goes through forwarders, and
    /// its times are meaningless.
    async fn take(&mut self, kind: Case, counted: bool) -> Result<Sample, Failure> {
        self.place.empty().await?;
        match kind {
            Case::Rows { batch, connections } => self.rows(batch, connections, self.time).await,
            Case::Submit { participants, in_flight } => {
                self.system(participants, in_flight, counted, Work::Submit).await
            }
            Case::OneServer => {
                let Some(one) = self.one.take() else {
                    return Err(Failure::failed("there is no log on one server"));
                };
                one.empty().await?;
                let several = std::mem::replace(&mut self.place, one);
                let sample = self.system(REFERENCE.0, REFERENCE.1, counted, Work::Submit).await;
                self.one = Some(std::mem::replace(&mut self.place, several));
                sample
            }
            Case::Unary => self.system(REFERENCE.0, UNARY_IN_FLIGHT, counted, Work::UnarySubmit).await,
            Case::Nothing => {
                let nothing = |work: SubmitWork| Work::Nothing { coordinator: work.coordinator };
                self.system(REFERENCE.0, UNARY_IN_FLIGHT, counted, nothing).await
            }
        }
    }

    async fn system(
        &mut self,
        participants: u16,
        in_flight: u32,
        counted: bool,
        work: impl FnOnce(SubmitWork) -> Work,
    ) -> Result<Sample, Failure> {
        let mut wires = if counted { Wires::counting() } else { Wires::direct() };
        let size = Size { participants, in_flight, measure: self.time, done_min: wires.done_min() };
        let sample = measure_life(&self.place, &mut self.load, size, &mut wires, work).await?;
        if self.row.is_none() {
            self.row = self.place.sample().await?;
        }
        Ok(sample)
    }

    async fn rows(&mut self, batch: usize, connections: usize, time: Duration) -> Result<Sample, Failure> {
        let (branches, details) = self.row.clone().ok_or_else(|| Failure::failed("the log has no row"))?;
        let work = Work::Rows(RowsWork { url: self.place.url(), batch, branches, details });
        let run = Run::new(work, connections, time, 1);
        let watched =
            Watched::default().process("load", self.load.pid()).family("log_postgres", self.place.pids());
        measure(&mut self.load, &run, &watched, &Wires::direct()).await
    }

    /// The batch size and number of connections with which most rows are written.
    async fn best_ceiling(&mut self) -> Result<Case, Failure> {
        let mut best = (0.0, Case::Rows { batch: BATCHES[0], connections: CONNECTIONS[0] });
        for connections in CONNECTIONS {
            for batch in BATCHES {
                self.place.empty().await?;
                let rate = self.rows(batch, connections, self.time / 4).await?.rate();
                if rate > best.0 {
                    best = (rate, Case::Rows { batch, connections });
                }
            }
        }
        Ok(best.1)
    }
}

fn put_together(taken: &Measurement) -> Report {
    let mut report = Report::new("commit", taken.log, taken.delay, taken.rounds);
    let reference = taken.of(Case::Submit { participants: REFERENCE.0, in_flight: REFERENCE.1 });
    for ((kind, samples), counted) in taken.kinds.iter().zip(&taken.samples).zip(&taken.counted) {
        let row = |name, participants, in_flight| {
            Row::new(name, participants, in_flight, samples).counted(counted.as_ref())
        };
        let ratio = (!reference.is_empty()).then(|| ratios(reference, samples, Sample::rate).median);
        match *kind {
            Case::Submit { participants, in_flight } => {
                report.runs.push(row("submit", participants, in_flight));
            }
            Case::Unary => report.runs.push(row("unary-submit", REFERENCE.0, UNARY_IN_FLIGHT)),
            Case::OneServer => {
                report.beside.push(row("one-server", REFERENCE.0, REFERENCE.1));
                report.ratio_to_one_server = ratio;
            }
            Case::Nothing => report.beside.push(row("unary-nothing", 0, UNARY_IN_FLIGHT)),
            Case::Rows { batch: 1, .. } => report.beside.push(row("single-row-commit", 0, 1)),
            Case::Rows { batch, connections } => {
                let ceiling = row("ceiling", 0, u32::try_from(connections).unwrap_or(u32::MAX));
                report.beside.push(Row { rows_per_statement: Some(batch), ..ceiling });
                report.ceiling_rows_per_second = Some(Spread::of(samples.iter().map(Sample::rate)).median);
                report.ratio_to_ceiling = ratio;
            }
        }
    }
    report
}
