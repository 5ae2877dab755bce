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
//! databases of two services. The log has a third server, which the safe variant also uses.

use std::time::Duration;

use pactum_terminal::{Exit, Failure, Output};

use super::bank::{Bank, CONNECTIONS_MAX, audit};
use super::chart;
use super::hand_written::{DECISIONS, FORGET};
use super::options::{LogKind, Transfer};
use super::place::{Place, execute};
use super::process::Process;
use super::relay::Wires;
use super::report::{Report, Row};
use super::run::{System, Watched, measure, warm_up};
use super::sample::{Sample, Spread, ratios};
use super::wire::{
    CoordinatorOrders, DatabaseOrders, HandWrittenWork, OneDatabaseWork, OneProcessWork, Orders, Run,
    TransferWork, Way, Work,
};

/// Transfers in flight in the run that the required values refer to.
const REFERENCE: u32 = 64;
const ROUNDS: u32 = 9;
const MEASURE: Duration = Duration::from_secs(2);
/// The names of the resources.
const BANKS: [&str; 2] = ["bank-1", "bank-2"];

/// What makes the transfers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Pactum, with a process for each part.
    Pactum,
    /// Pactum in one process, with statements that run at the commit.
    OneProcess,
    /// Pactum in one process, with work on sqlx connections.
    OneProcessSqlx,
    /// Hand-written, with a durable decision before phase 2.
    Safe,
    /// The same, with decisions in groups.
    SafeGrouped,
    /// Hand-written, without a durable decision.
    Unsafe,
    /// One local transaction in one database.
    OneDatabase,
}

impl Kind {
    const ALL: [Self; 7] = [
        Self::Pactum,
        Self::OneProcess,
        Self::OneProcessSqlx,
        Self::Safe,
        Self::SafeGrouped,
        Self::Unsafe,
        Self::OneDatabase,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Pactum => "transfer",
            Self::OneProcess => "one-process",
            Self::OneProcessSqlx => "one-process-sqlx",
            Self::Safe => "hand-written-safe",
            Self::SafeGrouped => "hand-written-grouped",
            Self::Unsafe => "hand-written-unsafe",
            Self::OneDatabase => "one-database",
        }
    }

    /// Whether Pactum makes the transfers.
    fn is_pactum(self) -> bool {
        matches!(self, Self::Pactum | Self::OneProcess | Self::OneProcessSqlx)
    }

    /// Databases in each transfer.
    fn participants(self) -> u16 {
        if self == Self::OneDatabase { 1 } else { 2 }
    }
}

/// Runs the command.
pub(super) async fn run(options: &Transfer, output: &Output) -> Result<Exit, Failure> {
    chart::check(&options.common)?;
    let Compared { report, .. } = measure_all(options, output).await?;
    // Printed first, so that an error of the chart does not lose the result of minutes.
    report.show(output)?;
    chart::save(&report, &options.common)?;
    Ok(report.exit())
}

/// The report, and the samples that it is made of.
#[derive(Debug)]
pub(super) struct Compared {
    pub(super) report: Report,
    all: Vec<(u32, Taken)>,
}

impl Compared {
    /// The ratio of a figure of one kind to that of another, with this many in flight. NaN if that was not measured.
    pub(super) fn ratio(&self, in_flight: u32, kinds: [Kind; 2], figure: fn(&Sample) -> f64) -> Spread {
        let taken = self.all.iter().find(|(of, _)| *of == in_flight);
        let [own, other] = kinds.map(|kind| taken.map_or(&[][..], |(_, taken)| taken.of(kind)));
        ratios(own, other, figure)
    }

    /// SQL round trips of a transfer, the log's included. NaN if they were not counted.
    pub(super) fn round_trips(&self, in_flight: u32, kind: Kind) -> f64 {
        let mut rows = self.report.runs.iter();
        let row = rows.find(|row| row.in_flight == in_flight && row.kind == kind.name());
        row.and_then(|row| row.sql_round_trips_per_tx).unwrap_or(f64::NAN)
    }
}

/// Transfers per second.
pub(super) fn rate(sample: &Sample) -> f64 {
    sample.measured.per_second()
}

/// Measures everything, and returns the report. The money is counted after each measurement.
pub(super) async fn measure_all(options: &Transfer, output: &Output) -> Result<Compared, Failure> {
    let rounds = options.common.rounds.unwrap_or(ROUNDS);
    let time = options.common.measure.unwrap_or(MEASURE);
    let mut bench = Bench::open(options, time).await?;
    output.note("warming up");
    for kind in Kind::ALL {
        bench.take(kind, options.in_flight[0], &mut Wires::direct()).await?;
    }
    let mut all: Vec<(u32, Taken)> =
        options.in_flight.iter().map(|&in_flight| (in_flight, Taken::default())).collect();
    for round in 1..=rounds {
        output.note(format_args!("round {round} of {rounds}"));
        for (in_flight, taken) in &mut all {
            for place in 0..Kind::ALL.len() {
                // The order alternates, so that a drift of the machine affects all alike.
                let place = if round % 2 == 0 { Kind::ALL.len() - 1 - place } else { place };
                taken.timed[place]
                    .push(bench.take(Kind::ALL[place], *in_flight, &mut Wires::direct()).await?);
            }
        }
    }
    output.note("counting messages and bytes");
    for (in_flight, taken) in &mut all {
        for kind in Kind::ALL {
            taken.counted.push(bench.take(kind, *in_flight, &mut Wires::counting()).await?);
        }
    }
    bench.close().await?;
    let mut report = Report::new("transfer", LogKind::Postgres, options.common.log_delay, rounds);
    for (in_flight, taken) in &all {
        taken.tell(*in_flight, &mut report);
    }
    let reference = all.iter().map(|(in_flight, _)| *in_flight).find(|in_flight| *in_flight == REFERENCE);
    let reference = reference.unwrap_or(all[0].0);
    let mut compared = Compared { report, all };
    let to = |own, other| Some(compared.ratio(reference, [own, other], rate).median);
    let ratios =
        [to(Kind::Pactum, Kind::Safe), to(Kind::OneProcess, Kind::Safe), to(Kind::Pactum, Kind::Unsafe)];
    let report = &mut compared.report;
    [report.ratio_to_safe, report.ratio_one_process_to_safe, report.ratio_to_unsafe] = ratios;
    Ok(compared)
}

/// The samples for one number of transfers in flight, in the order of [`Kind::ALL`].
#[derive(Debug, Default)]
struct Taken {
    timed: [Vec<Sample>; Kind::ALL.len()],
    /// A sample of each kind from a run through relays. Its times are meaningless.
    counted: Vec<Sample>,
}

impl Taken {
    fn of(&self, kind: Kind) -> &[Sample] {
        Kind::ALL.iter().position(|other| *other == kind).map_or(&[], |place| &self.timed[place])
    }

    fn tell(&self, in_flight: u32, report: &mut Report) {
        for (place, (kind, samples)) in Kind::ALL.into_iter().zip(&self.timed).enumerate() {
            let row = Row::new(kind.name(), kind.participants(), in_flight, samples);
            let row = row.counted(self.counted.get(place));
            if kind.is_pactum() { report.runs.push(row) } else { report.beside.push(row) }
        }
    }
}

/// What all measurements share.
struct Bench {
    place: Place,
    banks: [Bank; 2],
    load: Process,
    time: Duration,
}

impl Bench {
    async fn open(options: &Transfer, time: Duration) -> Result<Self, Failure> {
        let most = options.in_flight.iter().copied().max().unwrap_or(REFERENCE);
        let place = Place::make(LogKind::Postgres, options.common.log_delay).await?;
        let banks = [Bank::open(most).await?, Bank::open(most).await?];
        let bench = Self { place, banks, load: Process::start("load", &Orders::Load).await?, time };
        execute(&bench.place.url(), DECISIONS).await?;
        Ok(bench)
    }

    /// Takes one sample with an empty log, and counts the money.
    async fn take(&mut self, kind: Kind, in_flight: u32, wires: &mut Wires) -> Result<Sample, Failure> {
        self.place.empty().await?;
        execute(&self.place.url(), FORGET).await?;
        let before = self.place.forces().await?;
        let connections = in_flight.min(CONNECTIONS_MAX);
        let mut watched = Watched::default()
            .process("load", self.load.pid())
            .family("bank_postgres", self.banks[0].pid())
            .family("bank_postgres", self.banks[1].pid());
        let log = wires.sql(self.place.url()).await?;
        let banks = [wires.sql(self.banks[0].url()).await?, wires.sql(self.banks[1].url()).await?];
        let mut system = None;
        let work = match kind {
            Kind::Pactum => {
                let started = start(log, &banks, connections, wires).await?;
                watched = watched.system(&started, &self.place);
                let coordinator = started.url.clone();
                system = Some(started);
                Work::Transfer(TransferWork { coordinator, banks: BANKS.map(str::to_owned) })
            }
            Kind::OneProcess | Kind::OneProcessSqlx => {
                watched = watched.family("log_postgres", self.place.pids());
                let way = if kind == Kind::OneProcess { Way::Statements } else { Way::Sqlx };
                Work::OneProcess(OneProcessWork { banks, log, connections, way })
            }
            Kind::Safe | Kind::SafeGrouped => {
                watched = watched.family("log_postgres", self.place.pids());
                let grouped = kind == Kind::SafeGrouped;
                Work::HandWritten(HandWrittenWork { banks, decisions: Some(log), grouped, connections })
            }
            Kind::Unsafe => {
                Work::HandWritten(HandWrittenWork { banks, decisions: None, grouped: false, connections })
            }
            Kind::OneDatabase => {
                let [bank, _] = banks;
                Work::OneDatabase(OneDatabaseWork { bank, connections })
            }
        };
        let in_flight = usize::try_from(in_flight).unwrap_or(usize::MAX);
        let run = Run {
            work,
            in_flight,
            warm_up: warm_up(self.time),
            measure: self.time,
            done_min: wires.done_min(),
        };
        let mut sample = measure(&mut self.load, &run, &watched, wires).await?;
        audit(&self.banks).await?;
        if let Some(system) = system {
            system.stop().await?;
        }
        if let (Some(before), Some(after)) = (before, self.place.forces().await?) {
            sample.set_log_syncs(after - before);
        }
        Ok(sample)
    }

    async fn close(self) -> Result<(), Failure> {
        let Self { place, banks, load, .. } = self;
        load.stop().await?;
        for bank in banks {
            bank.close().await;
        }
        place.remove().await;
        Ok(())
    }
}

/// Starts a coordinator, and a participant for each bank.
async fn start(
    log: String,
    banks: &[String; 2],
    connections: u32,
    wires: &mut Wires,
) -> Result<System, Failure> {
    let orders = CoordinatorOrders { log, prepare_record_after: None, identity: None };
    let coordinator = Process::start("coordinator", &Orders::Coordinator(orders)).await?;
    let url = wires.grpc(coordinator.url()?).await?;
    let mut participants = Vec::new();
    for (resource, bank) in BANKS.into_iter().zip(banks) {
        let orders = DatabaseOrders {
            resource: resource.to_owned(),
            coordinator: url.clone(),
            database: bank.clone(),
            connections,
        };
        participants.push(Process::start(resource, &Orders::Bank(orders)).await?);
    }
    Ok(System { coordinator, url, participants })
}
