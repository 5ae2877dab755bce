//! The gauntlet: kills, stops and disconnects real processes, PostgreSQL and MariaDB servers while applications make transfers,
//! and then compares the books. Some transfers have a flaw (`work`), and must be refused.
//!
//! ```text
//! cargo run -p pactum-tests --bin gauntlet -- --seed 7 -o json
//! ```
//!
//! A run goes on until it has reached its `targets`, so that a slow machine checks as much as a fast one.
//!
//! `stage` starts the servers and processes; `attack` injects faults, drawn from a seed; `reader` takes snapshots;
//! `audit` and `checker` check the
//! result; `recovery` measures how long the transactions of killed coordinators take. The program starts itself again
//! for each of its `roles` (`child`). When it ends, the kernel kills its processes, and watchdogs stop the servers.
//!
//! The seed determines the faults and the transfers, but not the scheduling of the machine. So a second run with the
//! same seed is similar, not identical.

mod arguments;
mod attack;
mod audit;
mod checker;
mod child;
mod guard;
mod journal;
mod ledger;
mod link;
mod outages;
mod outcome;
mod pauses;
mod rate;
mod reader;
mod recovery;
mod register;
mod report;
mod roles;
mod rolling;
mod stage;
mod status;
mod tally;
mod targets;
mod traps;
mod work;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Parser as _;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

pub use self::outcome::Outcome;

use self::arguments::{Arguments, Format, Hosted, Mode, Run};
use self::journal::Follower;
use self::recovery::{Clock, Recoveries};
use self::report::{Report, say, tell_evidence};
use self::stage::{IN_BANK, ONE, Stage, THREE};
use self::targets::Targets;

/// The mode in which the banks are reached only through gateways.
const WITH_GATEWAYS: &str = "gateway-gauntlet";
/// How often the counters are compared with their targets.
const LOOK: Duration = Duration::from_millis(250);
/// How often the last branches are counted, which takes a new connection to the log.
const LOOK_AT_LOG: Duration = Duration::from_secs(1);
/// Between two lines of progress.
const PROGRESS: Duration = Duration::from_secs(5);
/// Violations that are printed in full. One fault can cause very many.
const VIOLATIONS_TOLD_MAX: usize = 20;

/// The program. Exits with 0 only if there was no violation and nothing is left in doubt.
pub fn main() -> ExitCode {
    let Arguments { run, mode } = Arguments::parse();
    if let Some(Mode::Role(role)) = mode {
        return done(roles::run(role).map(|()| true));
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return done(Err(error.into())),
    };
    let result = runtime.block_on(async {
        let work = async {
            match mode {
                None => gauntlet("gauntlet", ONE, &run).await,
                Some(Mode::Majority(run)) => gauntlet("majority-gauntlet", THREE, &run).await,
                Some(Mode::LastBranch(run)) => gauntlet("last-branch-gauntlet", IN_BANK, &run).await,
                Some(Mode::Gateway(run)) => gauntlet(WITH_GATEWAYS, ONE, &run).await,
                Some(Mode::Hosted { run, hosted }) => on_hosted(&run, hosted).await,
                Some(Mode::RollingKill(run)) => rolling::run(&run).await,
                Some(Mode::RecoveryRate { transactions, output }) => rate::run(transactions, output).await,
                Some(Mode::Role(_)) => Ok(true),
            }
        };
        // Dropping `work` ends everything that it has started.
        tokio::select! {
            biased;
            () = interrupted() => Err(anyhow::anyhow!("interrupted")),
            result = work => result,
        }
    });
    // Spawned tasks hold processes too.
    drop(runtime);
    done(result)
}

fn done(result: anyhow::Result<bool>) -> ExitCode {
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            say(&format!("gauntlet: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Waits for SIGINT or SIGTERM.
async fn interrupted() {
    use tokio::signal::unix::{SignalKind, signal};
    let Ok(mut terminate) = signal(SignalKind::terminate()) else { return std::future::pending().await };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
    }
}

fn draw_seed() -> u64 {
    // 32 bits: easy to type, and exact in JSON readers that use floating point.
    u64::from(uuid::Uuid::new_v4().as_fields().0)
}

/// A run with all faults.
async fn gauntlet(mode: &'static str, logs: &[&'static str], run: &Run) -> anyhow::Result<bool> {
    let running = Running::start(mode, logs, None, run).await?;
    attack::run(&running.stage, running.seed, running.enough.clone()).await;
    running.finish(run).await
}

/// A run whose faults the caller makes.
async fn on_hosted(run: &Run, hosted: Hosted) -> anyhow::Result<bool> {
    let mut running = Running::start("hosted", &[], Some(hosted), run).await?;
    running.enough.wait_for(|enough| *enough).await?;
    running.finish(run).await
}

/// When a run has done enough.
enum End {
    /// When this thread has read the standard input to its end.
    WithInput(std::thread::JoinHandle<usize>),
    After(Duration),
    At(Targets),
}

/// A run: the stage with its load, and the tasks that watch it.
struct Running {
    mode: &'static str,
    seed: u64,
    stage: Arc<Stage>,
    began: Instant,
    /// Set when the faults are to stop.
    enough: watch::Receiver<bool>,
    /// This task and the clock hold the stage, so both must end with the run.
    progress: AbortOnDropHandle<anyhow::Result<()>>,
    clock: AbortOnDropHandle<Recoveries>,
    stop_clock: watch::Sender<bool>,
}

impl Running {
    async fn start(
        mode: &'static str,
        logs: &[&'static str],
        hosted: Option<Hosted>,
        run: &Run,
    ) -> anyhow::Result<Self> {
        let seed = run.seed.unwrap_or_else(draw_seed);
        say(&format!("{mode}: seed {seed}; repeat with --seed {seed}"));
        let end = match run.seconds {
            Some(seconds) => End::After(Duration::from_secs(seconds)),
            None if hosted.is_some() => {
                End::WithInput(std::thread::spawn(|| std::io::stdin().lines().map_while(Result::ok).count()))
            }
            None => End::At(Targets::read(mode)?),
        };
        // The caller's failovers may lose commits.
        let has_readers = hosted.is_none();
        let stage =
            Arc::new(Stage::start(logs, hosted, mode == WITH_GATEWAYS, seed, run.keep.as_deref()).await?);
        let (stop, enough) = watch::channel(false);
        if has_readers {
            tokio::spawn(reader::run(Arc::clone(&stage), enough.clone()));
        }
        let (began, followed) = (Instant::now(), Arc::clone(&stage));
        let progress = AbortOnDropHandle::new(tokio::spawn(async move {
            let result = follow(&followed, end).await;
            stop.send_replace(true);
            result
        }));
        let (stop_clock, stopped) = watch::channel(false);
        let clock = AbortOnDropHandle::new(tokio::spawn(Clock::new(Arc::clone(&stage)).run(stopped)));
        Ok(Self { mode, seed, stage, began, enough, progress, clock, stop_clock })
    }

    /// Repairs everything, stops the load, checks, and prints the report.
    async fn finish(mut self, run: &Run) -> anyhow::Result<bool> {
        let report = self.conclude(run).await;
        self.stage.keep_server_logs();
        let report = report?;
        let counters = self.stage.tally.lock().counters(report.transactions as u64, report.committed as u64);
        tell_evidence(self.mode, &counters)?;
        report.print(Format::or_default(run.output))?;
        // A run that has missed its targets is checked too, since that may show the cause.
        (&mut self.progress).await??;
        Ok(report.is_good())
    }

    async fn conclude(&mut self, run: &Run) -> anyhow::Result<Report> {
        let stage = Arc::clone(&self.stage);
        let seconds = self.began.elapsed().as_secs();
        attack::heal(&stage).await?;
        say("gauntlet: all faults have ended; the applications finish their work");
        let left = audit::quiet(&stage).await;
        self.stop_clock.send_replace(true);
        let recoveries = (&mut self.clock).await?;
        let audit = audit::audit(&stage, left).await?;
        let counts = stage.tally.lock().clone();
        let errors = stage.log_lines(" ERROR ");
        let report = Report::new(self.mode, (self.seed, seconds), &audit, &counts, &recoveries, errors.len());
        for violation in audit.violations.iter().take(VIOLATIONS_TOLD_MAX) {
            say(&format!("VIOLATION: {violation}"));
        }
        for error in &audit.errors {
            say(&format!("an application got an error: {error}"));
        }
        if !audit.pauses.longest_was.is_empty() {
            say(&format!("the longest pause was {}", audit.pauses.longest_was));
        }
        for note in &counts.notes {
            say(&format!("note: {note}"));
        }
        for line in errors.iter().take(VIOLATIONS_TOLD_MAX) {
            say(&format!("an error in a log: {line}"));
        }
        if recoveries.measured > 0 {
            say(&format!("the slowest recovery took {:?}: {}", recoveries.worst, recoveries.worst_was));
        }
        if run.keep.is_some() {
            say(&format!("logs and journals are in {}", stage.directory.display()));
        }
        Ok(report)
    }
}

/// Prints the progress, and returns when the run has done enough.
async fn follow(stage: &Stage, mut end: End) -> anyhow::Result<()> {
    let (start, mut told) = (Instant::now(), Instant::now());
    let mut log_read = start;
    let mut journals = Follower::default();
    loop {
        tokio::time::sleep(LOOK).await;
        for application in &stage.applications {
            journals.read_on(&application.directory)?;
        }
        if log_read.elapsed() >= LOOK_AT_LOG {
            audit::count_last_branches(stage).await;
            log_read = Instant::now();
        }
        stage.tally.lock().committed = journals.committed;
        stage.tally.lock().refusals.clone_from(&journals.refusals);
        let counters = stage.tally.lock().counters(journals.begun, journals.committed);
        if told.elapsed() >= PROGRESS {
            told = Instant::now();
            let counted = counters.iter().filter(|(_, count)| **count > 0);
            let mut parts: Vec<String> = counted.map(|(name, count)| format!("{name} {count}")).collect();
            parts.push(format!("violations {}", stage.tally.lock().violations.len()));
            say(&format!("{:>5} s: {}", start.elapsed().as_secs(), parts.join(", ")));
        }
        let is_enough = match &mut end {
            End::WithInput(reader) => reader.is_finished(),
            End::After(time) => start.elapsed() >= *time,
            End::At(targets) => targets.are_reached(&counters, Instant::now())?,
        };
        if is_enough {
            return Ok(());
        }
    }
}
