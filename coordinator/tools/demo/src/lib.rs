//! `pactum demo`: starts a complete system. This is the system of `demo transfer`:
//!
//! ```text
//!  pactum demo transfer (the application)        child processes, which run this program as well
//!   run ── workload ── HTTP with context ──────▶ bank-a ─┐ attach   each with its own database
//!     │                └────────────────────────▶ bank-b ─┤
//!     └─ SDK: begin, commit, outcome ──── gRPC ──▶ coordinator        with the decision log
//! ```
//!
//! * `options`: the command line. `run`: the sequence of events. `place`: the files or databases, and the final
//!   count of the money.
//! * `process`: starts children, reads their reports, and restarts killed ones. `wire`: the messages between parent
//!   and children. `child`: the main functions of the children. `reporter`: their reports. `bank`: the banks.
//! * `workload`: the transfers. `steps`: the log of each transaction's steps. `summary`: the results.
//! * `secure`: certificates and identities for `--secure`. [`Host`]: what the command does for a demo.
//! * `outage`: `demo outage`, in which operators can practise on transactions in trouble.
//!
//! A child ends when its stdin is closed. So no child outlives the command, even if the command is killed.

// The futures of the SDK and of sqlx are nested deeply.
#![recursion_limit = "256"]

mod bank;
mod child;
mod host;
mod options;
mod outage;
mod place;
mod process;
mod reporter;
mod run;
mod secure;
mod steps;
mod summary;
mod wire;
mod workload;

use futures::future::LocalBoxFuture;
use pactum_terminal::{Exit, Failure, Output};

pub use host::{Host, Party};
pub use options::{Demo, Outage, Transfer};

/// A running command. It is in a box, so that it is compiled here and not again in the program.
pub type Command<'a> = LocalBoxFuture<'a, Result<Exit, Failure>>;

/// Runs a demo.
pub fn run<'a>(demo: Demo, host: &'a dyn Host, output: &'a Output) -> Command<'a> {
    match demo {
        Demo::Transfer(transfer) => Box::pin(run::run(transfer, host, output)),
        Demo::Outage(outage) => Box::pin(outage::run(outage, output)),
    }
}

/// Runs a demo's coordinator. A demo starts its own program with the subcommand `demo-coordinator` for this.
pub fn run_coordinator(host: &dyn Host) -> Command<'_> {
    Box::pin(child::coordinator(host))
}

/// Runs one of a demo's banks. The subcommand for this is `demo-bank`.
pub fn run_bank() -> Command<'static> {
    Box::pin(child::bank())
}
