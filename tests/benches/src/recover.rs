//! `pactum-benches recover`: how fast a restarted coordinator finishes transactions that were decided before.
//!
//! ```text
//!  rows of an ended incarnation ─▶ coordinator starts ─▶ ready ─▶ participants start ─▶ all finished
//!                                                          └───────── measured ─────────────┘
//! ```
//!
//! The clock starts when the coordinator is ready, which is when it begins to look for unfinished commits. The
//! participants start after that, so the time includes their start and attachment. The clock stops when the
//! coordinator's counter of recovered transactions shows that every branch has ended. For comparison, a bare loop gets
//! all names of branches, and its clock starts when it connects.

mod prepared;
mod unfinished;

use std::time::Duration;

use pactum_bench::driver::{Figures, Order, decimal, table, turns};
use pactum_bench::harness::place::{Place, remove};
use pactum_bench::harness::process::Process;
use pactum_bench::harness::wire::{DatabaseOrders, IdleOrders, Orders};
use pactum_bench::options::LogKind;
use pactum_bench::report::Head;
use pactum_bench::report::sample::Spread;
use pactum_core::id::{Incarnation, InstanceId};
use pactum_terminal::{Failure, Output};
use serde::Serialize;
use tokio::time::Instant;
use uuid::Uuid;

use self::prepared::{BANKS, Banks};
use self::unfinished::{Commit, Voted, branches_text, gids};
use crate::children;
use crate::children::orders::Role;
use crate::metrics::Metrics;
use crate::options::Recover;

/// The time limit for a recovery.
const FINISH_WITHIN: Duration = Duration::from_mins(5);
/// The interval at which the log is read.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(20);
/// Counts the commits of ended incarnations whose last branch has ended.
const RECOVERED: &str = "pactum_recovered_transactions_total";
/// The resources of the commits whose branches do nothing.
const IDLE: [&str; 2] = ["idle-1", "idle-2"];

/// The report.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    #[serde(flatten)]
    head: Head,
    pub(crate) runs: Vec<Row>,
    /// Branches that did not end as decided. Must be 0.
    pub(crate) errors: u64,
}

/// The figures of one kind of recovery, over all rounds.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    /// `log`: commits whose branches do nothing. `prepared`: branches prepared with PREPARE TRANSACTION.
    pub(crate) kind: &'static str,
    pub(crate) participants: usize,
    pub(crate) transactions: u32,
    pub(crate) branches: u32,
    /// From when the coordinator is ready until every branch has ended.
    pub(crate) seconds: Spread,
    pub(crate) transactions_per_second: f64,
    pub(crate) branches_per_second: f64,
    /// The time from when the coordinator is ready until the log lists no commit as unfinished. It is longer than
    /// `seconds`, because end records are written lazily.
    recorded_seconds: Spread,
    /// The time that the coordinator's process takes to be ready.
    coordinator_start_seconds: Spread,
    #[serde(skip_serializing_if = "Option::is_none")]
    connections_per_database: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bare_loop_seconds: Option<Spread>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ratio_to_bare_loop: Option<Spread>,
}

/// One recovery.
#[derive(Clone, Copy, Debug)]
struct Recovered {
    start: Duration,
    finished: Duration,
    recorded: Duration,
}

/// Measures everything, and returns the report.
pub(crate) async fn measure_all(options: &Recover, output: &Output) -> Result<Report, Failure> {
    let place = Place::make(LogKind::Postgres, options.repeated.log_delay).await?;
    // The first start creates the log's tables and the cluster name, which is part of the names of prepared branches.
    Process::coordinator(place.url()).await?.stop().await?;
    let mut report = Report {
        head: Head::new("recover", LogKind::Postgres, options.repeated.log_delay, options.repeated.rounds),
        runs: Vec::new(),
        errors: 0,
    };
    if !options.prepared_only {
        report.runs.push(of_log(options, &place, output).await?);
    }
    if !options.log_only {
        report.runs.push(of_prepared(options, &place, output).await?);
    }
    report.errors = place.count("SELECT count(*) FROM pactum.heuristics").await?;
    remove(place).await;
    Ok(report)
}

/// Measures the recovery of commits whose branches do nothing.
async fn of_log(options: &Recover, place: &Place, output: &Output) -> Result<Row, Failure> {
    let mut all = Vec::new();
    let instance = InstanceId::from_uuid(Uuid::new_v4());
    // The evidence is as long as PostgreSQL's, so that the rows have a realistic size.
    let (execution, anchor) = ("18446744073", "7412345678901234567/00000001/0/1A2B3C4D");
    let voted = [(1, IDLE[0]), (2, IDLE[1])]
        .map(|(branch, name)| Voted::new(branch, name, instance, execution, anchor));
    let branches = branches_text(&voted)?;

    let what = format!("{} commits in the log, ", options.commits);
    for _ in turns(options.repeated.rounds, 1, Order::Fixed, &what, output) {
        place.empty().await?;
        let commit = |gid| Commit { gid, branches: branches.clone() };
        let commits: Vec<Commit> = gids(options.commits).into_iter().map(commit).collect();
        let incarnation = Incarnation::from_uuid(Uuid::now_v7());
        let participant = async |place: usize, coordinator: String| {
            let orders = IdleOrders { resource: IDLE[place].to_owned(), identity: None, coordinator };
            Process::start(IDLE[place], &Orders::Idle(orders)).await
        };
        all.push(recover(place, incarnation, &commits, participant).await?);
    }
    Ok(Row::new("log", options.commits, &all))
}

/// Measures the recovery of branches that are prepared in two databases. For comparison, a bare loop commits an equal
/// set of branches in each round.
async fn of_prepared(options: &Recover, place: &Place, output: &Output) -> Result<Row, Failure> {
    let banks = Banks::start(options.prepared, options.connections).await?;
    let cluster = unfinished::cluster(&place.url()).await?;
    let transactions = options.prepared / 2;
    let (mut all, mut bare) = (Vec::new(), Vec::new());
    let what = format!("{} prepared branches, ", options.prepared);
    // The second case of a round finds the server's caches warmer, so the order alternates.
    for case in turns(options.repeated.rounds, 2, Order::Alternating, &what, output) {
        banks.empty().await?;
        place.empty().await?;
        let set = banks.prepare(&cluster, transactions).await?;
        if case == 0 {
            bare.push(banks.bare_loop(&set).await?);
        } else {
            let participant = async |place: usize, coordinator: String| {
                let orders = DatabaseOrders {
                    resource: BANKS[place].0.to_owned(),
                    coordinator,
                    database: banks.urls[place].clone(),
                    connections: options.connections,
                };
                children::start(BANKS[place].0, &Role::Keeper(orders)).await
            };
            all.push(recover(place, set.id, &set.commits()?, participant).await?);
        }
        banks.check(transactions).await?;
    }
    remove(banks).await;
    let mut row = Row::new("prepared", transactions, &all);
    row.connections_per_database = Some(options.connections);
    row.bare_loop_seconds = Some(Spread::of(bare.iter().map(Duration::as_secs_f64)));
    let pairs = all.iter().zip(&bare);
    // Divided round by round, because a disturbance of the machine affects both runs of a round.
    row.ratio_to_bare_loop =
        Some(Spread::of(pairs.map(|(own, bare)| bare.as_secs_f64() / own.finished.as_secs_f64())));
    Ok(row)
}

/// Leaves these commits in the log, starts a coordinator and two participants, and waits until all have finished.
async fn recover(
    place: &Place,
    incarnation: Incarnation,
    commits: &[Commit],
    participant: impl AsyncFn(usize, String) -> Result<Process, Failure>,
) -> Result<Recovered, Failure> {
    unfinished::leave(&place.url(), incarnation, commits).await?;
    let began = Instant::now();
    let coordinator = Process::coordinator(place.url()).await?;
    let start = began.elapsed();
    let ready = Instant::now();
    let url = coordinator.url()?;
    let start_one = |number: usize| participant(number, url.clone());
    let participants = tokio::try_join!(start_one(0), start_one(1))?;
    let metrics = Metrics::of(&coordinator)?;
    metrics.reach(RECOVERED, commits.len() as u64, FINISH_WITHIN).await?;
    let finished = ready.elapsed();
    unfinished::until_none_is_left(&place.url(), incarnation).await?;
    let recorded = ready.elapsed();
    participants.0.stop().await?;
    participants.1.stop().await?;
    coordinator.stop().await?;
    Ok(Recovered { start, finished, recorded })
}

impl Row {
    fn new(kind: &'static str, transactions: u32, all: &[Recovered]) -> Self {
        let of = |part: fn(&Recovered) -> Duration| Spread::of(all.iter().map(|one| part(one).as_secs_f64()));
        let seconds = of(|one| one.finished);
        let per_second = |count: u32| f64::from(count) / seconds.median.max(f64::MIN_POSITIVE);
        let branches = transactions * 2;
        Self {
            kind,
            participants: 2,
            transactions,
            branches,
            seconds,
            transactions_per_second: per_second(transactions),
            branches_per_second: per_second(branches),
            recorded_seconds: of(|one| one.recorded),
            coordinator_start_seconds: of(|one| one.start),
            connections_per_database: None,
            bare_loop_seconds: None,
            ratio_to_bare_loop: None,
        }
    }
}

impl Figures for Report {
    fn text(&self) -> String {
        let rows = table(self.runs.iter().map(|row| {
            [
                ("WHAT", row.kind.to_owned()),
                ("TRANSACTIONS", row.transactions.to_string()),
                ("SECONDS", format!("{:.2}", row.seconds.median)),
                ("RANGE", format!("{:.2}-{:.2}", row.seconds.min, row.seconds.max)),
                ("BRANCHES/S", format!("{:.0}", row.branches_per_second)),
                ("RECORDED S", format!("{:.2}", row.recorded_seconds.median)),
                ("START S", format!("{:.2}", row.coordinator_start_seconds.median)),
                ("BARE LOOP S", decimal(row.bare_loop_seconds.map(|bare| bare.median), 2)),
                ("RATIO", decimal(row.ratio_to_bare_loop.map(|ratio| ratio.median), 2)),
            ]
        }));

        format!("{rows}\n\n{}", self.head.machine)
    }

    fn errors(&self) -> u64 {
        self.errors
    }
}
