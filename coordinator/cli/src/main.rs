//! The `pactum` command: runs coordinators, shows and resolves transactions, and demonstrates a
//! transfer across two databases.
//!
//! * [`args`]: the command line. [`global`]: options of every subcommand. [`order`]: a tip if the verb comes before the
//!   noun. [`help`]: the pages of `--help`. [`command`]: one file per subcommand.
//! * [`server`]: runs a coordinator for `dev`, `serve` and the demo. [`service`]: its signals and ready file, and
//!   a gateway's. [`systemd`]: reports its state to the service manager. [`admin`]: calls to a running coordinator.
//! * [`act`]: plans, confirms and performs an operator's act. [`ids`]: arguments that name several transactions.
//! * [`identities`]: the file that says who may use a coordinator. [`authority`]: certificates for trying out TLS.
//! * [`output`]: tables and JSON. [`pages`]: explanations of the error codes.
//! * [`config`]: settings from defaults, file, environment and flags. [`address`]: URLs of databases. [`typed`]: quotes
//!   and `~/` in values. [`logging`]: the log on stderr. [`otlp`]: traces for OpenTelemetry.
//!
//! The crate `pactum-terminal` has the output formats, errors and exit codes. The subcommands `bench`,
//! `conformance`, `demo`, `gateway` and `relay` have crates of their own.

mod act;
mod address;
mod admin;
mod args;
mod authority;
mod command;
mod config;
mod global;
mod help;
mod identities;
mod ids;
mod logging;
mod order;
mod otlp;
mod output;
mod pages;
mod server;
mod service;
mod systemd;
mod typed;

use std::io::Write as _;
use std::process::ExitCode;

use clap::Parser;
use pactum_coordinator::Config;
use pactum_terminal::panics::until_panic;
use pactum_terminal::{exit, failure, streams};

use crate::args::Cli;
use crate::exit::Exit;
use crate::failure::{Context as _, Failure};

/// A transaction needs dozens of small allocations, and most are freed by another thread. With the system's allocator
/// this takes a third of a coordinator's time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(told) => {
            let told = help::arranged(order::with_tip(told), std::env::args_os());
            // If printing fails, the error cannot be reported either.
            drop(print(&told));
            // For a monitoring system, 2 means critical. Wrong usage of `check` must not look like that.
            let of_check = std::env::args_os().nth(1).is_some_and(|first| first == "check");
            return match (told.use_stderr(), of_check) {
                (false, _) => Exit::Ok.into(),
                (true, true) => ExitCode::from(command::check::WRONG_USAGE),
                (true, false) => Exit::Usage.into(),
            };
        }
    };
    let output = cli.global.output();
    output.set_global_color();
    // Several crates use TLS. If two providers are linked, rustls panics unless one is chosen here. An error means that
    // a provider is installed already.
    #[expect(deprecated, reason = "the other provider of rustls needs more build tools than ring")]
    drop(rustls::crypto::ring::default_provider().install_default());
    if cli.command.serves() {
        streams::become_service();
    }
    let result = logging::start(&cli.global, cli.command.log_filter()).and_then(|()| {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        runtime.worker_threads(worker_threads()?).enable_all();
        let runtime = runtime.build().context("the asynchronous runtime could not be started")?;
        let result = runtime.block_on(until_panic(Box::pin(cli.run(&output))));
        // Does not wait for blocking reads of stdin, which cannot be cancelled.
        runtime.shutdown_background();
        result.unwrap_or_else(|panic| Err(defect(panic)))
    });
    streams::flush();
    match result {
        Ok(exit) => exit.into(),
        Err(failure) => {
            output.failure(&failure);
            failure.exit().into()
        }
    }
}

fn defect(panic: &str) -> Failure {
    let exit = if act::is_under_way() { Exit::Unknown } else { Exit::Failed };
    Failure::new(exit, "the command has stopped because of a defect in Pactum")
        .cause(format!("a task {panic}"))
        .next("please report this; open transactions are finished as after a crash")
}

/// Prints the usage error or the help. Hides arguments that may contain a password, such as a database's URL in the
/// wrong place.
fn print(told: &clap::Error) -> std::io::Result<()> {
    let text = told.render().ansi().to_string();
    // Converted like in clap's message, also if they are not UTF-8.
    let typed = std::env::args_os().skip(1).map(|typed| typed.to_string_lossy().into_owned());
    let text = typed.filter(|typed| may_be_secret(typed)).fold(text, |text, typed| {
        // The message may contain the option without its value, or the value without its option.
        let value = typed.split_once('=').map_or("", |(_, value)| value);
        let text = text.replace(&typed, HIDDEN);
        if may_be_secret(value) { text.replace(value, HIDDEN) } else { text }
    });
    if told.use_stderr() {
        write!(anstream::stderr().lock(), "{text}")
    } else {
        write!(anstream::stdout().lock(), "{text}")
    }
}

const HIDDEN: &str = "(not shown)";

fn may_be_secret(typed: &str) -> bool {
    typed.contains('@') && typed.contains(':') || typed.to_lowercase().contains("password")
}

/// The number of threads that run tasks. Tokio itself would panic if it could not read the variable.
fn worker_threads() -> Result<usize, Failure> {
    const NAME: &str = "TOKIO_WORKER_THREADS";
    let Some(text) = std::env::var_os(NAME) else { return Ok(Config::worker_threads()) };
    let threads = text.to_str().and_then(|text| text.parse().ok()).filter(|threads| *threads > 0);
    let text = text.to_string_lossy();
    threads.ok_or_else(|| Failure::usage(format!("{NAME} is {text:?}, and must be a number of at least 1")))
}
