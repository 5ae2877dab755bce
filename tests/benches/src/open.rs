//! `pactum-benches open`: how much memory a coordinator needs for each open transaction.
//!
//! Each transaction is begun with a label and gets a branch at two participants. Then it stays open, as if its
//! application were still working. One percent of them is opened before memory is first measured, so that connections
//! and buffers do not count as growth.

use std::time::Duration;

use pactum_bench::driver::{Figures, table};
use pactum_bench::harness::place::{Place, remove};
use pactum_bench::harness::process::Process;
use pactum_bench::harness::usage;
use pactum_bench::harness::wire::{CoordinatorOrders, Orders};
use pactum_bench::options::{LogKind, typed};
use pactum_bench::report::Head;
use pactum_terminal::{Failure, Output};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::children;
use crate::children::orders::{Open as OpenMore, OpenerOrders, Role};
use crate::metrics::Metrics;
use crate::options::{Open, Records};

/// The resources of the branches.
const RESOURCES: [&str; 2] = ["idle-1", "idle-2"];
/// The metric that counts open transactions.
const OPEN: &str = "pactum_transactions_in_flight";
/// The time limit for the expected number of open transactions.
const WITHIN: Duration = Duration::from_mins(3);
/// The age at which transactions are recorded, for runs without records. No transaction gets that old.
const NEVER: Duration = Duration::from_hours(24);
/// A record is written a second after its transaction began. If no new one appears for this long, no more will come.
const NO_MORE_AFTER: Duration = Duration::from_secs(4);
/// How often memory is read. The minimum counts, because freed memory is returned with some delay.
const LOOKS: u32 = 10;
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// The report.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    #[serde(flatten)]
    head: Head,
    pub(crate) runs: Vec<Row>,
    /// The maximum of all runs.
    pub(crate) bytes_per_transaction: f64,
    errors: u64,
}

/// Figures of one run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    /// Whether the log got a record of each undecided transaction: `without` or `with`.
    pub(crate) records: String,
    pub(crate) transactions: u32,
    participants: usize,
    labels: u32,
    /// The growth of the resident memory, divided by the number of transactions opened meanwhile.
    pub(crate) bytes_per_transaction: f64,
    /// With one percent of the transactions open.
    resident_mib_before: f64,
    /// With all transactions open.
    resident_mib: f64,
    peak_mib: f64,
    opened_per_second: f64,
    /// How many records the log has. A busy coordinator leaves some out.
    pub(crate) recorded: u64,
}

/// Measures everything, and returns the report.
pub(crate) async fn measure_all(options: &Open, output: &Output) -> Result<Report, Failure> {
    let place = Place::make(LogKind::Postgres, None).await?;
    let mut runs = Vec::new();
    for records in &options.records {
        output.note(format_args!("{} open transactions, {} records", options.transactions, typed(records)));
        place.empty().await?;
        runs.push(measure(options.transactions, *records, &place).await?);
    }
    remove(place).await;
    Ok(Report {
        head: Head::new("open", LogKind::Postgres, None, None),
        bytes_per_transaction: runs.iter().map(|row| row.bytes_per_transaction).fold(0.0, f64::max),
        runs,
        // Any error ends the measurement.
        errors: 0,
    })
}

async fn measure(transactions: u32, records: Records, place: &Place) -> Result<Row, Failure> {
    let prepare_record_after = match records {
        Records::Without => Some(NEVER),
        Records::With => None,
    };
    let orders = CoordinatorOrders { log: place.url(), prepare_record_after, identity: None };
    let coordinator = Process::start("coordinator", &Orders::Coordinator(orders)).await?;
    let resources = RESOURCES.map(str::to_owned).to_vec();
    let orders = OpenerOrders { coordinator: coordinator.url()?, resources };
    let mut opener = children::start("the opener", &Role::Opener(orders)).await?;
    let metrics = Metrics::of(&coordinator)?;

    let first = transactions / 100;
    open(&mut opener, first).await?;
    let before = settled(&coordinator, &metrics, place, first, records).await?;
    let rest = transactions - first;
    let seconds = open(&mut opener, rest).await?;
    let after = settled(&coordinator, &metrics, place, transactions, records).await?;
    let recorded = undecided(place).await?;
    let peak = usage::known(usage::peak_memory(coordinator.pid(), false))?;
    // A clean stop would wait for the transactions, or abort them all once the opener is gone. Nothing is prepared.
    coordinator.kill().await?;
    opener.stop().await?;

    Ok(Row {
        records: typed(&records),
        transactions,
        participants: RESOURCES.len(),
        labels: 1,
        bytes_per_transaction: (after as f64 - before as f64) / f64::from(rest),
        resident_mib_before: usage::mib(before),
        resident_mib: usage::mib(after),
        peak_mib: usage::mib(peak),
        opened_per_second: f64::from(rest) / seconds.max(f64::MIN_POSITIVE),
        recorded,
    })
}

async fn open(opener: &mut Process, transactions: u32) -> Result<f64, Failure> {
    opener.tell(&OpenMore { transactions })?;
    opener.results().await
}

/// The coordinator's memory when this many transactions are open, and recorded if requested.
async fn settled(
    coordinator: &Process,
    metrics: &Metrics,
    place: &Place,
    transactions: u32,
    records: Records,
) -> Result<u64, Failure> {
    metrics.reach(OPEN, u64::from(transactions), WITHIN).await?;
    if records == Records::With {
        until_recorded(place, transactions).await?;
    }
    let mut least = u64::MAX;
    for _ in 0..LOOKS {
        sleep(LOOK_AGAIN_AFTER).await;
        least = least.min(usage::known(usage::resident_memory(coordinator.pid()))?);
    }
    Ok(least)
}

/// Waits until all are recorded, or until no more records appear. A busy coordinator leaves some out, since they are
/// only for operators.
async fn until_recorded(place: &Place, transactions: u32) -> Result<(), Failure> {
    let (mut recorded, mut since) = (undecided(place).await?, Instant::now());
    while recorded < u64::from(transactions) && since.elapsed() < NO_MORE_AFTER {
        sleep(LOOK_AGAIN_AFTER).await;
        let now = undecided(place).await?;
        if now != recorded {
            (recorded, since) = (now, Instant::now());
        }
    }
    Ok(())
}

/// The number of undecided transactions that are recorded in the log.
async fn undecided(place: &Place) -> Result<u64, Failure> {
    place.count("SELECT count(*) FROM pactum.undecided").await
}

impl Figures for Report {
    fn text(&self) -> String {
        let rows = table(self.runs.iter().map(|row| {
            [
                ("RECORDS", row.records.clone()),
                ("TRANSACTIONS", row.transactions.to_string()),
                ("BYTES EACH", format!("{:.0}", row.bytes_per_transaction)),
                ("MIB BEFORE", format!("{:.1}", row.resident_mib_before)),
                ("MIB", format!("{:.1}", row.resident_mib)),
                ("PEAK MIB", format!("{:.1}", row.peak_mib)),
                ("OPENED/S", format!("{:.0}", row.opened_per_second)),
                ("RECORDED", row.recorded.to_string()),
            ]
        }));

        format!("{rows}\n\n{}", self.head.machine)
    }

    fn errors(&self) -> u64 {
        self.errors
    }
}
