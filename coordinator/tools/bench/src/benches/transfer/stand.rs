//! The servers and processes of a comparison of transfers, and one measurement with them.

use std::time::Duration;

use pactum_terminal::Failure;

use super::kind::Kind;
use super::plan::{Case, Plan};
use crate::harness::place::{Place, execute, forget, remove};
use crate::harness::process::Process;
use crate::harness::proxy::Wires;
use crate::harness::run::{System, Watched, measure};
use crate::harness::wire::{
    DatabaseOrders, DelayOrders, HandWrittenWork, OneProcessWork, Orders, Report, RoundTrip, Run,
    TransferWork, Way, Work,
};
use crate::load::hand_written::{DECISIONS, FORGET};
use crate::options::LogKind;
use crate::participant::bank::{Bank, audit, pool_size};
use crate::report::sample::Sample;

/// The names of the resources.
const BANKS: [&str; 2] = ["bank-1", "bank-2"];

/// What all measurements share.
pub(super) struct Stand<'a> {
    plan: &'a Plan,
    place: Place,
    banks: [Bank; 2],
    load: Process,
    /// The URLs at which the measured processes reach the two banks and the log's server.
    urls: Vec<String>,
    /// The process that delays, and the round trip through it.
    delay: Option<(Process, RoundTrip)>,
}

impl<'a> Stand<'a> {
    /// Starts everything.
    pub(super) async fn open(plan: &'a Plan) -> Result<Self, Failure> {
        let most = plan.cases.iter().map(|case| case.in_flight).max().unwrap_or(1);
        let place = Place::make(LogKind::Postgres, plan.log_delay);
        let (place, one, other) = tokio::try_join!(place, Bank::open(most), Bank::open(most))?;
        execute(&place.url(), DECISIONS).await?;
        execute(&other.url(), DECISIONS).await?;
        let urls = vec![one.url(), other.url(), place.url()];
        let load = Process::start("load", &Orders::Load).await?;
        let mut stand = Self { plan, place, banks: [one, other], load, urls, delay: None };
        if let Some(delay) = plan.database_delay {
            let orders = Orders::Delay(DelayOrders { databases: stand.urls, delay });
            let mut process = Process::start("delay", &orders).await?;
            let said = process.hear().await?;
            let Report::Delaying { databases, round_trip } = said else {
                return Err(process.unexpected(&said));
            };
            (stand.urls, stand.delay) = (databases, Some((process, round_trip)));
        }
        Ok(stand)
    }

    /// The measured round trip to a database, if it is delayed.
    pub(super) fn round_trip(&self) -> Option<RoundTrip> {
        self.delay.as_ref().map(|(_, round_trip)| *round_trip)
    }

    /// Takes one sample with an empty log, and counts the money.
    pub(super) async fn take(
        &mut self,
        case: Case,
        time: Duration,
        mut wires: Wires,
    ) -> Result<Sample, Failure> {
        let before = self.empty(case.kind).await?;
        let (work, system) = self.work(case, &mut wires).await?;
        // On hot rows it is a result if little is done.
        let done_min = if self.plan.accounts.is_some() { 0 } else { wires.done_min() };
        let run = Run::new(work, case.in_flight as usize, time, done_min);
        let watched = self.watched(case.kind, system.as_ref());
        let mut sample = measure(&mut self.load, &run, &watched, &wires).await?;
        audit(&self.banks).await?;
        if let Some(system) = system {
            system.stop().await?;
        }
        if let Some(before) = before
            && let Some(after) = self.place.forces().await?
        {
            sample.set_log_syncs(after - before);
        }
        Ok(sample)
    }

    /// Deletes the decisions. Returns the forced writes of the log so far, unless a bank has the log: there they cannot
    /// be told from those of the branches.
    async fn empty(&self, kind: Kind) -> Result<Option<i64>, Failure> {
        if kind.decides_in_bank() {
            // No checkpoint: after one, the first change of each page of accounts would write the whole page.
            forget(&self.banks[1].url()).await?;
            execute(&self.banks[1].url(), FORGET).await?;
            return Ok(None);
        }
        self.place.empty().await?;
        execute(&self.place.url(), FORGET).await?;
        self.place.forces().await
    }

    /// The work of the load, and the further processes that it needs.
    async fn work(&self, case: Case, wires: &mut Wires) -> Result<(Work, Option<System>), Failure> {
        let (kind, connections, accounts) = (case.kind, pool_size(case.in_flight), self.plan.accounts);
        let banks = [wires.sql(self.urls[0].clone()).await?, wires.sql(self.urls[1].clone()).await?];
        let log =
            if kind.decides_in_bank() { banks[1].clone() } else { wires.sql(self.urls[2].clone()).await? };
        let in_one_process = |way| {
            Work::OneProcess(OneProcessWork {
                banks: banks.clone(),
                log: log.clone(),
                connections,
                way,
                owns_sessions: kind == Kind::Readme,
                is_unordered: kind == Kind::Unordered,
                accounts,
            })
        };
        let work = match kind {
            Kind::Pactum => {
                let system = start(log, &banks, connections, wires).await?;
                let work = TransferWork { coordinator: system.url.clone(), banks: BANKS.map(str::to_owned) };
                return Ok((Work::Transfer(work), Some(system)));
            }
            Kind::OneProcess | Kind::ReadmeAtCommit => in_one_process(Way::Statements),
            Kind::OneProcessSqlx | Kind::Unordered => in_one_process(Way::Sqlx),
            Kind::Readme | Kind::ReadmeBorrowed => in_one_process(Way::Handles),
            Kind::Safe | Kind::SafeGrouped | Kind::Unsafe | Kind::ReadmeByHand | Kind::InBankByHand => {
                Work::HandWritten(HandWrittenWork {
                    banks,
                    decisions: (kind != Kind::Unsafe).then_some(log),
                    grouped: kind == Kind::SafeGrouped,
                    in_turn: kind == Kind::ReadmeByHand,
                    connections,
                    accounts,
                })
            }
            Kind::OneDatabase => Work::OneDatabase { bank: banks[0].clone(), connections },
        };
        Ok((work, None))
    }

    /// The processes whose cost belongs to the transfers.
    fn watched(&self, kind: Kind, system: Option<&System>) -> Watched {
        let mut watched = Watched::default()
            .over_time(self.plan.memory)
            .process("load", self.load.pid())
            .family("bank_postgres", self.banks.iter().filter_map(Bank::pid));
        if let Some((process, _)) = &self.delay {
            watched = watched.process("delay", process.pid());
        }
        match system {
            Some(system) => watched.system(system, &self.place),
            None if kind.decides_in_bank() || matches!(kind, Kind::Unsafe | Kind::OneDatabase) => watched,
            None => watched.family("log_postgres", self.place.pids()),
        }
    }

    /// Stops and removes everything.
    pub(super) async fn close(self) -> Result<(), Failure> {
        let Self { place, banks: [one, other], load, delay, .. } = self;
        load.stop().await?;
        if let Some((process, _)) = delay {
            process.stop().await?;
        }
        tokio::join!(remove(one), remove(other), remove(place));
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
    let coordinator = Process::coordinator(log).await?;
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
