//! `pactum bench transfer`: moves money from one PostgreSQL database to another, with Pactum: as separate processes, and
//! in one process with an embedded coordinator. For comparison, the same rounds also measure hand-written two-phase
//! commit with and without a decision record, and transfers within one database.
//!
//! ```text
//!  load ──▶ coordinator ──▶ log's server            load ──▶ hand-written ──▶ log's server (if safe)
//!               │ ▲                                              │    │
//!               ▼ │                                              ▼    ▼
//!     participant  participant                               bank 1   bank 2
//!          ▼            ▼
//!       bank 1       bank 2
//! ```
//! Each bank has its own server. On a shared server the branches would share forced writes, which is not so for the
//! databases of two services. The decisions are on a third server or, as in the README, in the first bank's database.

mod kind;
mod plan;
mod stand;

use pactum_terminal::{Exit, Failure, Output};

pub use self::kind::Kind;
pub use self::plan::{Case, Plan};
use self::stand::Stand;
use crate::driver::{Figures as _, Order, turns};
use crate::harness::proxy::Wires;
use crate::options::{LogKind, Transfer};
use crate::report::chart;
use crate::report::sample::{Sample, Spread, ratios};
use crate::report::{Report, Row};

/// Transfers in flight in the run that the ratios at the top of the report refer to.
const REFERENCE: u32 = 64;

/// Runs the command.
pub async fn run(options: &Transfer, output: &Output) -> Result<Exit, Failure> {
    let plan = Plan::of(options)?;
    chart::check(&options.common)?;
    let Compared { report, .. } = measure_all(&plan, output).await?;
    // Printed first, so that an error of the chart does not lose the result of minutes.
    let exit = report.show(output)?;
    chart::save(&report, &options.common)?;
    Ok(exit)
}

/// The report, and the samples that it is made of.
#[derive(Debug)]
pub struct Compared {
    pub report: Report,
    all: Vec<Taken>,
}

/// The samples of one row.
#[derive(Debug)]
struct Taken {
    case: Case,
    timed: Vec<Sample>,
    /// From a run through forwarders. Its times are meaningless.
    counted: Option<Sample>,
}

impl Compared {
    /// The ratio of a figure of one kind to that of another, with this many in flight. NaN if that was not measured.
    pub fn ratio(&self, in_flight: u32, kinds: [Kind; 2], figure: fn(&Sample) -> f64) -> Spread {
        let [own, other] = kinds.map(|kind| {
            let taken =
                self.all.iter().find(|Taken { case, .. }| (case.in_flight, case.kind) == (in_flight, kind));
            taken.map_or(&[][..], |taken| &taken.timed)
        });
        ratios(own, other, figure)
    }

    /// A row in which Pactum makes the transfers.
    pub fn row(&self, in_flight: u32, kind: Kind) -> Option<&Row> {
        self.report.runs.iter().find(|row| row.in_flight == in_flight && row.kind == kind.name())
    }

    /// Puts the rows and their ratios into the report.
    fn tell(&mut self, hot: bool) {
        for Taken { case: Case { kind, in_flight, .. }, timed, counted } in &self.all {
            let row = Row::new(kind.name(), kind.participants(), *in_flight, timed).counted(counted.as_ref());
            let row = if hot { row.with_conflicts(timed) } else { row };
            match kind.baseline(hot) {
                Some(baseline) => {
                    let ratio = self.ratio(*in_flight, [*kind, baseline], Sample::rate);
                    self.report.runs.push(row.compared(baseline.name(), ratio));
                }
                None => self.report.beside.push(row),
            }
        }
        let sizes = || self.all.iter().map(|taken| taken.case.in_flight);
        let reference = sizes().find(|size| *size == REFERENCE).or(sizes().next()).unwrap_or(REFERENCE);
        let pairs =
            [[Kind::Pactum, Kind::Safe], [Kind::OneProcess, Kind::Safe], [Kind::Pactum, Kind::Unsafe]];
        let ratios = pairs.map(|kinds| {
            Some(self.ratio(reference, kinds, Sample::rate).median).filter(|ratio| !ratio.is_nan())
        });
        let report = &mut self.report;
        [report.ratio_to_safe, report.ratio_one_process_to_safe, report.ratio_to_unsafe] = ratios;
    }
}

/// Measures everything, and returns the report. The money is counted after each measurement.
pub async fn measure_all(plan: &Plan, output: &Output) -> Result<Compared, Failure> {
    let Plan { rounds, time, .. } = *plan;
    let mut stand = Stand::open(plan).await?;
    let mut all: Vec<Taken> =
        plan.cases.iter().map(|&case| Taken { case, timed: Vec::new(), counted: None }).collect();
    if !plan.memory {
        output.note("warming up");
        // The first change of each page of accounts costs more.
        let case = Case { kind: Kind::ReadmeByHand, in_flight: 16, counted: false };
        stand.take(case, time, Wires::direct()).await?;
    }
    for turn in turns(rounds, all.len(), Order::Alternating, "", output) {
        let sample = stand.take(all[turn].case, time, Wires::direct()).await?;
        all[turn].timed.push(sample);
    }
    if plan.cases.iter().any(|case| case.counted) {
        output.note("counting messages and bytes");
    }
    for taken in all.iter_mut().filter(|taken| taken.case.counted) {
        taken.counted = Some(stand.take(taken.case, time, Wires::counting()).await?);
    }
    let mut report = Report::new("transfer", LogKind::Postgres, plan.log_delay, rounds);
    (report.accounts, report.round_trip) = (plan.accounts, stand.round_trip());
    stand.close().await?;
    let mut compared = Compared { report, all };
    compared.tell(plan.accounts.is_some());
    Ok(compared)
}
