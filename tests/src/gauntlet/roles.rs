//! What the processes of all roles have in common.
//!
//! A process reads orders from its standard input, one per line, and ends when the input ends:
//!
//! * `kill STEP`, `stop STEP`: kill or stop itself when it next reaches this step;
//! * `disarm`: cancel that;
//! * `go`: continue after a stop;
//! * `end`: finish the current work and exit.
//!
//! It writes reports to standard output, one per line: `ready ADDRESS`, `incarnation ID`, `sprung STEP`. Its
//! [status](super::status) shows what was in flight when it died.

mod application;
mod bank;
mod client;
mod coordinator;
mod service;
mod teller;
mod throttle;

use std::fmt::Display;
use std::io::{BufRead, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::bail;
use pactum_process::{Signal, go_on, halt};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::arguments::RoleArguments;
use super::status::Reporter;

/// A trap waits this long for a moment with a transaction in flight. After that it springs at any time.
const PATIENCE: Duration = Duration::from_secs(2);

/// State that all parts of a process share.
#[derive(Debug)]
struct Shared {
    reporter: Reporter,
    trap: Mutex<Option<Trap>>,
    end: CancellationToken,
}

/// The step at which the process kills or stops itself.
#[derive(Debug)]
struct Trap {
    step: String,
    signal: Signal,
    /// From this time on it also springs without a transaction in flight.
    takes_any: Instant,
}

impl Shared {
    fn arm(&self, step: &str, signal: Signal, patience: Duration) {
        let trap = Trap { step: step.to_owned(), signal, takes_any: Instant::now() + patience };
        *self.trap.lock() = Some(trap);
    }

    fn disarm(&self) {
        *self.trap.lock() = None;
    }

    /// Must be called at each step, after the reporter was updated. Does not return if the process kills itself here.
    fn passed(&self, step: &str) {
        let signal = {
            let mut trap = self.trap.lock();
            let due = trap.as_ref().is_some_and(|trap| {
                trap.step == step && (self.reporter.in_flight() > 0 || Instant::now() >= trap.takes_any)
            });
            if !due {
                return;
            }
            let Some(trap) = trap.take() else { return };
            trap.signal
        };
        tell(&format!("sprung {step}"));
        halt(signal);
    }

    /// The same as [`passed`](Self::passed), for a scan that has found unfinished transactions. A scan without any does
    /// not spring the trap.
    fn passed_having_found(&self, count: u64, step: &str) {
        self.reporter.found(count);
        self.passed(step);
        self.reporter.found(0);
    }

    fn obey(&self, order: &str) {
        match order.split_once(' ').unwrap_or((order, "")) {
            ("kill", step) => self.arm(step, Signal::KILL, PATIENCE),
            ("stop", step) => self.arm(step, Signal::STOP, PATIENCE),
            ("disarm", _) => self.disarm(),
            ("go", _) => go_on(),
            ("end", _) => self.end.cancel(),
            _ => tracing::error!(order, "unknown order"),
        }
    }
}

/// Reports to the parent. Standard output is for nothing else. Errors are ignored: if the parent is gone, this process
/// is about to end.
fn tell(line: &str) {
    drop(std::io::stdout().lock().write_all(format!("{line}\n").as_bytes()));
}

fn ready(address: SocketAddr) {
    tell(&format!("ready {address}"));
}

/// Repeats `attempt` until it succeeds, and logs each error with this warning.
async fn retried<T, E: Display, F: Future<Output = Result<T, E>>>(
    warning: &str,
    attempt: impl Fn() -> F,
) -> T {
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => tracing::warn!(%error, "{warning}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Runs the role until standard input ends or the order to end comes.
///
/// # Errors
/// The arguments are invalid, or the role fails.
pub(super) fn run(arguments: RoleArguments) -> anyhow::Result<()> {
    die_with_the_parent();
    let filter = tracing_subscriber::EnvFilter::new("info,sqlx=warn");
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(false).init();
    let shared = Arc::new(Shared {
        reporter: Reporter::create(Path::new(&arguments.directory))?,
        trap: Mutex::default(),
        end: CancellationToken::new(),
    });
    if let Some(step) = &arguments.trap {
        // At the start no transaction is in flight yet.
        shared.arm(step, Signal::KILL, Duration::ZERO);
    }
    let obedient = Arc::clone(&shared);
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines() {
            let Ok(line) = line else { break };
            obedient.obey(&line);
        }
        std::process::exit(0); // the parent is gone
    });
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        match arguments.role.as_str() {
            "coordinator" => coordinator::run(arguments, shared).await,
            "bank" => bank::run(arguments, shared).await,
            "application" => application::run(arguments, shared).await,
            "service" => service::run(arguments, shared).await,
            other => bail!("unknown role {other:?}"),
        }
    })
}

/// Asks the kernel to kill this process when its parent dies. A stopped process would not notice the end of its input.
fn die_with_the_parent() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::set_parent_process_death_signal(Some(Signal::KILL)) {
        tracing::warn!(%error, "this process may outlive a killed parent");
    }
}
