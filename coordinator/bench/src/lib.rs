//! `pactum bench`: measures Pactum on this machine, compared with what the log and the databases can do without it.
//!
//! [`run`] is the command. Everything that it measures runs in separate processes: the same program with the hidden
//! subcommand `bench-child`, which is [`child()`].
//!
//! * One file for each measurement: `commit`, `transfer`, `contention`, `recover`, `blip`, `open`, `overload`,
//!   `neighbour`, and `floors`, which runs and judges most of them. `options` has the arguments.
//! * `run`: a coordinator, its participants and a load, and what they cost. `process`: the child processes; `wire`: the
//!   messages to and from them. `place`: the decision log. `relay` counts messages and bytes, and `delay`
//!   delays them.
//! * In the children `load`, `phased`, `flood` and `opener` generate load; `participant`, `bank` and `keeper` are
//!   participants.
//! * `report`, `sample`, `conflicts`, `chart`: the figures.

#![allow(clippy::cast_precision_loss, reason = "all that is counted here is far below 2^52")]

mod bank;
mod blip;
mod chart;
mod child;
mod commit;
mod conflicts;
mod contention;
mod delay;
mod flood;
mod floors;
mod hand_written;
mod identity;
mod keeper;
mod latencies;
mod load;
mod metrics;
mod neighbour;
mod one_branch;
mod one_process;
mod open;
mod opener;
mod options;
mod overload;
mod participant;
mod phased;
mod pipeline;
mod place;
mod process;
mod recover;
mod relay;
mod report;
mod rows;
mod run;
mod sample;
mod submit;
mod transfer;
mod usage;
mod wire;
mod worker;

use futures::future::BoxFuture;
use pactum_terminal::{Exit, Failure, Output};

pub use options::Bench;

/// Runs the requested measurement, and prints the figures.
///
/// # Errors
/// A measurement failed.
pub async fn run(bench: Bench, output: &Output) -> Result<Exit, Failure> {
    measure(bench, output).await
}

/// A child process of a measurement. Runs until stdin ends. This happens when the parent stops the child, and also when
/// the parent is killed.
///
/// # Errors
/// The orders are invalid or cannot be carried out.
pub async fn child() -> Result<Exit, Failure> {
    obey().await
}

// The futures are in boxes, so that they are compiled in this crate, with its optimisation, and not in the program.

fn measure(bench: Bench, output: &Output) -> BoxFuture<'_, Result<Exit, Failure>> {
    Box::pin(async move {
        match bench {
            Bench::Commit(options) => commit::run(&options, output).await,
            Bench::Transfer(options) => transfer::run(&options, output).await,
            Bench::Open(options) => open::run(&options, output).await,
            Bench::Overload(options) if options.neighbour => neighbour::run(&options, output).await,
            Bench::Overload(options) => overload::run(&options, output).await,
            Bench::Contention(options) => contention::run(&options, output).await,
            Bench::Blip(options) => blip::run(&options, output).await,
            Bench::Recover(options) => recover::run(&options, output).await,
            Bench::Floors(options) => floors::run(&options, output).await,
        }
    })
}

fn obey() -> BoxFuture<'static, Result<Exit, Failure>> {
    Box::pin(child::run())
}
