//! `pactum-benches contention`: many transfers between few accounts in two databases, in any order. So they constantly wait
//! for each other across the databases.
//!
//! The load runs twice: once with deadlock detection, and once with timeouts alone. For the second run each session
//! hides which branch it belongs to, so that no deadlock can be detected.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pactum::{Context, Outcome, Pactum, PostgresResource};
use pactum_bench::driver::{Figures, table};
use pactum_bench::harness::place::{Place, remove};
use pactum_bench::options::LogKind;
use pactum_bench::participant::NOT_STARTED;
use pactum_bench::participant::bank::{Bank, CONNECTIONS_MAX, Change, Transfers, UPDATE, audit, pool};
use pactum_bench::report::Head;
use pactum_bench::report::latencies::Latencies;
use pactum_terminal::{Context as _, Failure, Output};
use parking_lot::Mutex;
use serde::Serialize;
use sqlx::error::DatabaseError;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout_at};

use crate::options::Contention;

/// The longest pause before a failed transfer is repeated. Each pause is random.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The SQLSTATE of a lock timeout.
const LOCK_TIMEOUT: &str = "55P03";

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    #[serde(flatten)]
    head: Head,
    in_flight: u32,
    accounts: u32,
    runs: Vec<Row>,
}

/// The figures of one run. The times are those from the first attempt to the commit.
#[derive(Clone, Debug, Default, Serialize)]
struct Row {
    kind: &'static str,
    committed: u64,
    per_second: f64,
    /// Attempts that were aborted because of a deadlock.
    deadlocks: u64,
    /// Attempts that ended with a lock timeout.
    lock_timeouts: u64,
    p50_ms: f64,
    p99_ms: f64,
    /// Attempts that failed in another way.
    errors: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_error: Option<String>,
}

/// Measures everything, and returns the report.
pub(crate) async fn measure_all(options: &Contention, output: &Output) -> Result<Report, Failure> {
    let (log, banks) = tokio::try_join!(Place::make(LogKind::Postgres, None), async {
        Ok([Bank::open(options.in_flight).await?, Bank::open(options.in_flight).await?])
    })?;
    let mut runs = Vec::new();
    for (kind, hidden) in [("recognised", false), ("timeouts-only", true)] {
        output.note(kind);
        log.empty().await?;
        runs.push(measure(kind, hidden, options, &log, &banks).await?);
        audit(&banks).await?;
    }
    let [one, other] = banks;
    tokio::join!(remove(one), remove(other), remove(log));
    Ok(Report {
        head: Head::new("contention", LogKind::Postgres, None, None),
        in_flight: options.in_flight,
        accounts: options.accounts,
        runs,
    })
}

async fn measure(
    kind: &'static str,
    hidden: bool,
    options: &Contention,
    log: &Place,
    banks: &[Bank; 2],
) -> Result<Row, Failure> {
    let pactum = Pactum::embedded_strict(log.url()).await.context("the coordinator could not be started")?;
    let connections = options.in_flight.min(CONNECTIONS_MAX);
    let mut resources = Vec::new();
    for (name, bank) in ["bank-1", "bank-2"].into_iter().zip(banks) {
        let resource =
            PostgresResource::new(name, pool(&bank.url(), connections).await?).context(NOT_STARTED)?;
        pactum.attach(resource.clone()).await.context(NOT_STARTED)?;
        resources.push(resource);
    }
    let transfers = Transfers::new(0, 1).hot(Some(options.accounts));
    let tally = Mutex::new((Row { kind, ..Row::default() }, Latencies::default()));
    let client = Arc::new(Client { pactum: pactum.clone(), resources, transfers, hidden, tally });
    let began = Instant::now();
    let until = began + options.measure;
    let mut clients = JoinSet::new();
    for _ in 0..options.in_flight {
        clients.spawn(Arc::clone(&client).work(until));
    }
    while let Some(done) = clients.join_next().await {
        done.context("a client panicked")?;
    }
    let (mut total, latencies) = std::mem::take(&mut *client.tally.lock());
    total.per_second = total.committed as f64 / began.elapsed().as_secs_f64();
    (total.p50_ms, total.p99_ms) = (latencies.quantile_ms(0.5), latencies.quantile_ms(0.99));
    drop(client);
    pactum.shutdown().await;
    Ok(total)
}

/// What all clients share.
struct Client {
    pactum: Pactum,
    resources: Vec<PostgresResource>,
    transfers: Transfers,
    /// Whether each session hides which branch it belongs to. That turns off deadlock detection.
    hidden: bool,
    /// The counts of all clients, and the latencies of their commits.
    tally: Mutex<(Row, Latencies)>,
}

/// How an attempt ended.
enum Attempt {
    Committed,
    Deadlock,
    LockTimeout,
    Failed(String),
}

impl Client {
    /// Makes one transfer after the other, and repeats each until it commits.
    async fn work(self: Arc<Self>, until: Instant) {
        while Instant::now() < until {
            let (changes, began) = (self.transfers.draw_in_order(), Instant::now());
            // An attempt that is under way at the end does not count. Its transaction is aborted.
            while let Ok(attempt) = timeout_at(until.into(), self.transfer(changes)).await
                && !self.count(attempt, began)
            {
                sleep(PAUSE_MAX.mul_f64(rand::random())).await;
            }
        }
    }

    /// Counts an attempt of the transfer that began at `began`. Returns whether the attempt has committed.
    fn count(&self, attempt: Attempt, began: Instant) -> bool {
        let (row, latencies) = &mut *self.tally.lock();
        match attempt {
            Attempt::Committed => {
                row.committed += 1;
                latencies.record(began.elapsed());
                return true;
            }
            Attempt::Deadlock => row.deadlocks += 1,
            Attempt::LockTimeout => row.lock_timeouts += 1,
            Attempt::Failed(error) => {
                row.errors += 1;
                row.first_error.get_or_insert(error);
            }
        }
        false
    }

    async fn transfer(&self, changes: [(usize, Change); 2]) -> Attempt {
        let transaction = match self.pactum.begin().await {
            Ok(transaction) => transaction,
            Err(error) => return Attempt::Failed(error.to_string()),
        };
        let mut problem = None;
        for change in changes {
            if let Err(error) = self.change(transaction.context(), change).await {
                problem = Some(error);
                break;
            }
        }
        let outcome = match problem {
            None => transaction.commit().outcome().await.map_err(|error| error.to_string()),
            Some(_) => transaction.abort().await.map_err(|error| error.to_string()),
        };
        match outcome {
            Ok(Outcome::Committed { .. }) => Attempt::Committed,
            Ok(Outcome::Aborted { reason, .. }) if reason.is_deadlock() => Attempt::Deadlock,
            _ if problem.as_ref().is_some_and(|problem| problem.contains(LOCK_TIMEOUT)) => {
                Attempt::LockTimeout
            }
            other => Attempt::Failed(problem.unwrap_or_else(|| format!("{other:?}"))),
        }
    }

    async fn change(
        &self,
        tx: &Context,
        (bank, Change { account, amount }): (usize, Change),
    ) -> Result<(), String> {
        let mut branch = self.resources[bank].begin(tx).await.map_err(|error| error.to_string())?;
        let describe = |error: sqlx::Error| match error.as_database_error().and_then(DatabaseError::code) {
            Some(code) => format!("{error} ({code})"),
            None => error.to_string(),
        };
        if self.hidden {
            let hide =
                sqlx::query("SELECT pg_advisory_unlock_all(), set_config('lock_timeout', '27s', true)");
            hide.execute(&mut *branch).await.map_err(describe)?;
        }
        let update = sqlx::query(UPDATE).bind(amount).bind(account);
        update.execute(&mut *branch).await.map_err(describe)?;
        branch.enlist().await.map_err(|error| error.to_string())
    }
}

impl Figures for Report {
    fn text(&self) -> String {
        let rows = table(self.runs.iter().map(|row| {
            [
                ("KIND", row.kind.to_owned()),
                ("COMMITTED", row.committed.to_string()),
                ("PER SECOND", format!("{:.1}", row.per_second)),
                ("P50 MS", format!("{:.1}", row.p50_ms)),
                ("P99 MS", format!("{:.1}", row.p99_ms)),
                ("DEADLOCKS", row.deadlocks.to_string()),
                ("LOCK TIMEOUTS", row.lock_timeouts.to_string()),
                ("ERRORS", row.errors.to_string()),
            ]
        }));

        format!("{rows}\n\n{}", self.head.machine)
    }

    fn errors(&self) -> u64 {
        self.runs.iter().map(|row| row.errors).sum()
    }
}
