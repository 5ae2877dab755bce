//! `pactum demo transfer` from start to end: creates the databases, starts the processes, transfers money, waits
//! until no transaction is open, compares the totals, and removes everything.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use pactum::Pactum;
use pactum_core::id::{Gid, PreparedName};
use pactum_documents::TransactionView;
use pactum_guards::restore::DEMO_PREFIX;
use pactum_proto::v1;
use pactum_proto::v1::admin_service_client::AdminServiceClient;
use pactum_terminal::{Context as _, Exit, Failure, Output};
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::task::TaskTracker;

use super::host::Host;
use super::options::{Role, Transfer as Options};
use super::place::{BANKS, Place, Survey};
use super::process::{Life, Process};
use super::secure;
use super::steps::{COORDINATOR, Steps};
use super::summary::{CrashSummary, Summary, Tally, round};
use super::wire::{BankOrders, CoordinatorOrders, KillAt, Orders, Reporting};
use super::workload::{ACCOUNTS_PER_WORKER, Application, Finished, PlannedTransfer};

/// The first transfers, which run one after the other and are shown step by step. Two commit and one is refused.
const SHOWN: u32 = 3;

/// The number of transactions whose steps are reported. It is low, since reports slow down what is measured.
const TOLD: usize = 16;

/// The same with a crash. It is high, since any transaction can be the one that the crash interrupts.
const TOLD_WITH_CRASH: usize = 20_000;

/// The longest wait until all transactions have ended. It is several times as long as a restart and the
/// coordinator's longest pause between attempts.
const QUIET_WITHIN: Duration = Duration::from_secs(30);

/// The pause between two checks for open transactions.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(50);

/// Runs the demo. Before this returns, it stops all processes and removes all files and databases, even after an
/// error or an interrupt.
pub(crate) async fn run(options: Options, host: &dyn Host, output: &Output) -> Result<Exit, Failure> {
    if options.coordinator.is_some()
        && options.crash.as_ref().is_some_and(|crash| crash.who == Role::Coordinator)
    {
        return Err(Failure::usage("the demo does not kill a coordinator that it has not started")
            .next("leave out --coordinator, or kill a participant"));
    }
    let accounts = options.in_flight * ACCOUNTS_PER_WORKER;
    let interrupted = interrupted()?;
    tokio::pin!(interrupted);
    let making = async {
        // Each branch uses a connection until it is prepared, and another one in phase 2.
        let connections = options.in_flight * 2 + 4;
        match (&options.postgres, &options.mysql) {
            (None, None) => Place::files(accounts).await,
            (Some(url), None) => Place::postgres(url, &BANKS, accounts, connections).await,
            (postgres, Some(mysql)) => {
                let postgres = postgres.as_deref().unwrap_or_default();
                Place::mixed(postgres, mysql, accounts, connections).await
            }
        }
    };
    let place = tokio::select! {
        place = making => place?,
        () = &mut interrupted => return Ok(Exit::Interrupted),
    };
    let secure = if options.secure { Some(secure::create(host)?) } else { None };
    let tasks = TaskTracker::new();
    let result = tokio::select! {
        result = system(&options, &place, secure.as_ref().map(TempDir::path), &tasks, host, output) => result,
        () = &mut interrupted => Ok(Exit::Interrupted),
    };
    // All processes were dropped and are stopping. Their tasks end after them.
    tasks.close();
    tasks.wait().await;
    let removed = place.remove().await;
    let exit = result?;
    removed.map(|()| exit)
}

/// Resolves at SIGINT or SIGTERM.
pub(super) fn interrupted() -> Result<impl Future<Output = ()>, Failure> {
    let failed = "signal handlers cannot be installed";
    let mut interrupt = signal(SignalKind::interrupt()).context(failed)?;
    let mut terminate = signal(SignalKind::terminate()).context(failed)?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}

/// The results of all transfers.
struct Gathered {
    tally: Tally,
    /// The first few transfers, or all of them with a crash.
    finished: Vec<Finished>,
    per_second: f64,
}

async fn system(
    options: &Options,
    place: &Place,
    secure: Option<&Path>,
    tasks: &TaskTracker,
    host: &dyn Host,
    output: &Output,
) -> Result<Exit, Failure> {
    let (seen, mut all_seen) = mpsc::unbounded_channel();
    let coordinator = match &options.coordinator {
        Some(url) => Served { process: None, public: url.clone(), admin: None },
        None => start_coordinator(options, place, secure, &seen, tasks).await?,
    };
    let mut banks = Vec::new();
    for bank in BANKS {
        banks.push(Process::start(
            bank,
            bank_orders(options, place, secure, bank, &coordinator.public),
            Life::AtOnce,
            &seen,
            tasks,
        ));
    }
    let mut addresses = Vec::new();
    for bank in &banks {
        addresses.push(format!("http://{}", bank.up().await?.0));
    }
    let addresses: [String; 2] = addresses.try_into().expect("there are two banks");
    drop(seen);
    if output.for_people() && !output.quiet {
        output.note(match coordinator.process {
            Some(_) => place.describe(),
            None => "the coordinator was running before; only the banks belong to this demo",
        });
        if secure.is_some() {
            output.note("mutual TLS: each process has a certificate, and may do only its own part");
        }
        output.note(format_args!(
            "{COORDINATOR} {}, {} {}, {} {}\n",
            coordinator.public, BANKS[0], addresses[0], BANKS[1], addresses[1]
        ));
    }
    let mut builder = Pactum::builder_strict([coordinator.public.clone()]);
    if let Some(directory) = secure {
        builder = builder.tls(secure::of_application(directory));
    }
    let pactum = builder.connect().await.cannot_connect("no connection to the coordinator")?;
    let states = banks.iter().chain(&coordinator.process).map(Process::state).collect();
    let application = Application::new(pactum, addresses, states);

    let before = place.survey().await?;
    let gathered = make_transfers(options, &application, output).await;
    let open = until_quiet(place, coordinator.admin.as_deref(), secure).await?;
    let after = place.survey().await?;
    drop((coordinator, banks));

    let mut steps = Steps::default();
    while let Ok(one) = all_seen.try_recv() {
        steps.saw(one);
    }
    let summary = summarize(options, place, &before, &after, &open, &gathered, &steps);
    show(options, &summary, &gathered, &steps, output)?;
    for name in &open.held {
        output.note(format_args!("still prepared: {name}"));
    }
    for transaction in &open.at_coordinator {
        output.note(format_args!("still open: {}", host.describe(transaction)));
    }
    summary.verdict()
}

/// The coordinator of the demo.
struct Served {
    /// `None` if it was running before.
    process: Option<Process>,
    /// Its URL for applications and participants.
    public: String,
    /// Its URL for operators, if it is the demo's own. The transactions of others do not matter here.
    admin: Option<String>,
}

fn url(address: SocketAddr, secure: Option<&Path>) -> String {
    format!("{}://{address}", if secure.is_some() { "https" } else { "http" })
}

async fn start_coordinator(
    options: &Options,
    place: &Place,
    secure: Option<&Path>,
    seen: &mpsc::UnboundedSender<super::process::Seen>,
    tasks: &TaskTracker,
) -> Result<Served, Failure> {
    let orders = Orders::Coordinator(CoordinatorOrders {
        log: place.log_url(),
        listen: pactum_process::free_address(),
        admin_listen: pactum_process::free_address(),
        scratch: place.scratch().into_iter().chain(secure.map(Path::to_owned)).collect(),
        secure: secure.map(Path::to_owned),
        participant_grace: None,
        reporting: reporting(options, Role::Coordinator),
    });
    let coordinator = Process::start(COORDINATOR, orders, Life::AtOnce, seen, tasks);
    match coordinator.up().await? {
        (public, Some(admin)) => Ok(Served {
            process: Some(coordinator),
            public: url(public, secure),
            admin: Some(url(admin, secure)),
        }),
        (_, None) => Err(Failure::failed("the coordinator did not report its admin address")),
    }
}

fn bank_orders(
    options: &Options,
    place: &Place,
    secure: Option<&Path>,
    bank: &str,
    coordinator: &str,
) -> Orders {
    // Only the second bank crashes.
    let mut reporting = reporting(options, Role::Participant);
    if bank != BANKS[1] {
        reporting.kill_at = None;
    }

    // A coordinator that was running before keeps these commits in its log, and may have real resources of the same names.
    let prefix = if options.coordinator.is_some() { DEMO_PREFIX } else { "" };
    Orders::Bank(BankOrders {
        name: format!("{prefix}{bank}"),
        coordinator: coordinator.to_owned(),
        secure: secure.map(Path::to_owned),
        listen: pactum_process::free_address(),
        store: place.store(bank),
        reporting,
    })
}

/// The crash happens about half way through, when 9 of 20 transactions have reached the step. Aborted ones may
/// never reach it.
fn reporting(options: &Options, role: Role) -> Reporting {
    let crash = options.crash.as_ref();
    let nth = (u64::from(options.transfers) * 9 / 20).max(1);
    Reporting {
        transactions: if crash.is_some() { TOLD_WITH_CRASH } else { TOLD },
        kill_at: crash
            .filter(|crash| crash.who == role)
            .map(|crash| KillAt { step: crash.step.clone(), nth: u32::try_from(nth).unwrap_or(u32::MAX) }),
    }
}

/// Makes all transfers.
async fn make_transfers(options: &Options, application: &Application, output: &Output) -> Gathered {
    let total = options.transfers;
    let bar = progress(total, output);
    let mut tally = Tally::new();
    let mut finished = Vec::new();
    let one_by_one = SHOWN.min(total);
    let keep_all = options.crash.is_some();
    let started = Instant::now();
    let mut first = application.clone();
    for index in 0..one_by_one {
        let one = first.make(PlannedTransfer::planned(index, 0)).await;
        // Their times count only if there are no other transfers, since they include warming up the connections.
        tally.count(&one, total <= SHOWN);
        finished.push(one);
        bar.inc(1);
    }
    let at_once = Instant::now();
    let next = Arc::new(AtomicU32::new(one_by_one));
    let (done, mut all_done) = mpsc::channel::<Finished>(1024);
    let mut workers = JoinSet::new();
    for worker in 0..options.in_flight {
        let (mut application, next, done) = (application.clone(), Arc::clone(&next), done.clone());
        workers.spawn(async move {
            loop {
                let index = next.fetch_add(1, Ordering::Relaxed);
                if index >= total {
                    return;
                }
                let one = application.make(PlannedTransfer::planned(index, worker)).await;
                if done.send(one).await.is_err() {
                    return;
                }
            }
        });
    }
    drop(done);
    while let Some(one) = all_done.recv().await {
        tally.count(&one, true);
        if keep_all && finished.len() < TOLD_WITH_CRASH {
            finished.push(one);
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    let (count, since) = if total > SHOWN { (total - one_by_one, at_once) } else { (total, started) };
    let per_second = round(f64::from(count) / since.elapsed().as_secs_f64().max(f64::MIN_POSITIVE));
    Gathered { tally, finished, per_second }
}

fn progress(total: u32, output: &Output) -> ProgressBar {
    if !output.for_people() || output.quiet || !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} transfers, {per_sec}, {eta} left")
        .unwrap_or_else(|_bad_template| ProgressStyle::default_bar());
    ProgressBar::new(u64::from(total)).with_style(style)
}

/// Waits until no bank has a prepared branch and the demo's own coordinator has no open transaction. Returns what is still
/// open after [`QUIET_WITHIN`].
async fn until_quiet(place: &Place, admin: Option<&str>, secure: Option<&Path>) -> Result<Open, Failure> {
    let until = Instant::now() + QUIET_WITHIN;
    loop {
        let held = place.survey().await?.held;
        let mut at_coordinator = match admin {
            Some(admin) => open_at(admin, secure).await,
            None => Ok(Vec::new()),
        };
        if let (true, Ok(open)) = (held.is_empty(), &mut at_coordinator) {
            // These belong to a coordinator that has ended. No bank has a branch of them, so they have aborted.
            open.retain(|transaction| transaction.state != "undecided");
        }
        let quiet = held.is_empty() && matches!(&at_coordinator, Ok(open) if open.is_empty());
        if quiet || Instant::now() >= until {
            let at_coordinator =
                at_coordinator.context("the coordinator cannot list its open transactions")?;
            return Ok(Open { held, at_coordinator });
        }
        tracing::debug!(?held, ?at_coordinator, "something is open");
        tokio::time::sleep(LOOK_AGAIN_AFTER).await;
    }
}

/// The coordinator's open transactions.
async fn open_at(admin: &str, secure: Option<&Path>) -> Result<Vec<TransactionView>, tonic::Status> {
    let mut client = AdminServiceClient::new(secure::operators(admin.to_owned(), secure).await?);
    let request = v1::ListTransactionsRequest { page_size: 1000, ..v1::ListTransactionsRequest::default() };
    let transactions = client.list_transactions(request).await?.into_inner().transactions;
    Ok(transactions.into_iter().map(TransactionView::from).collect())
}

/// Transactions and branches that have not ended.
#[derive(Debug)]
struct Open {
    /// Prepared branches in the banks' databases.
    held: Vec<PreparedName>,
    /// Open transactions that the coordinator reports.
    at_coordinator: Vec<TransactionView>,
}

impl Open {
    fn gids(&self) -> impl Iterator<Item = Gid> {
        let held = self.held.iter().map(|name| name.id.gid);
        held.chain(self.at_coordinator.iter().map(TransactionView::gid))
    }
}

fn summarize(
    options: &Options,
    place: &Place,
    before: &Survey,
    after: &Survey,
    open: &Open,
    gathered: &Gathered,
    steps: &Steps,
) -> Summary {
    let tally = &gathered.tally;
    let unknown = tally.unknown.iter().filter_map(|finished| Some(finished.id?.gid));
    let in_doubt: BTreeSet<Gid> = open.gids().chain(unknown).collect();
    let struck = struck(gathered, steps);
    let mut summary = Summary {
        demo: "transfer",
        database: place.kind(),
        transfers: options.transfers,
        in_flight: options.in_flight,
        committed: tally.committed,
        aborted: tally.refused + tally.aborted,
        refused: tally.refused,
        in_doubt: in_doubt.len(),
        sum_before: before.sum,
        sum_after: after.sum,
        transfers_per_second: gathered.per_second,
        p50_ms: tally.quantile_ms(0.5),
        p99_ms: tally.quantile_ms(0.99),
        crash: options
            .crash
            .as_ref()
            .map(|crash| CrashSummary::new(crash.to_string(), steps.crash(), struck)),
        ok: false,
    };
    summary.ok = summary.faults().is_empty();
    summary
}

/// The transfer that the crash interrupted.
fn struck<'a>(gathered: &'a Gathered, steps: &Steps) -> Option<&'a Finished> {
    let gid = steps.crash()?.gid?;
    gathered.finished.iter().find(|finished| finished.id.is_some_and(|id| id.gid == gid))
}

fn show(
    options: &Options,
    summary: &Summary,
    gathered: &Gathered,
    steps: &Steps,
    output: &Output,
) -> Result<(), Failure> {
    if !output.for_people() {
        return output.line(summary);
    }
    for finished in gathered.finished.iter().take(usize::try_from(SHOWN).unwrap_or_default()) {
        output.text(format_args!("{}\n", steps.table(finished)))?;
    }
    if let Some(finished) = struck(gathered, steps) {
        output
            .text(format_args!("The transfer that the crash interrupted:\n{}\n", steps.timeline(finished)))?;
    }
    output.text(summary.page())?;
    for why in &gathered.tally.why_aborted {
        output.note(format_args!("other abort: {why}"));
    }
    for finished in &gathered.tally.unknown {
        output.note(format_args!("outcome still unknown: {:?}", finished.ending));
    }
    if options.coordinator.is_some() {
        return Ok(());
    }
    output.hint(if summary.crash.is_some() {
        "Next: pactum demo transfer --postgres, or start your own coordinator: pactum dev"
    } else {
        "Next: pactum demo transfer --crash coordinator@decided, or start your own coordinator: pactum dev"
    });
    Ok(())
}
