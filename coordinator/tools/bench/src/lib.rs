//! `pactum bench`: measures Pactum on this machine, compared with what the log and the databases can do without it.
//!
//! [`run`] is the command. Everything that it measures runs in separate processes: the same program with the hidden
//! subcommand `bench-child`, which is [`child()`].
//!
//! * `options` has the arguments, and `benches` what each subcommand measures.
//! * `driver` runs the rounds of each bench, and prints its result.
//! * `harness` starts a coordinator and children, and finds out what they cost.
//! * A `child` is a `load` or a `participant`.
//! * `report` has the figures.

#![allow(clippy::cast_precision_loss, reason = "all that is counted here is far below 2^52")]

mod benches;
mod child;
mod driver;
mod harness;
mod load;
mod options;
mod participant;
mod report;

use futures::future::BoxFuture;
use pactum_terminal::{Exit, Failure, Output};

use driver::Figures as _;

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
            Bench::Commit(options) => benches::commit::run(&options, output).await,
            Bench::Transfer(options) => benches::transfer::run(&options, output).await,
            Bench::Open(options) => benches::open::measure_all(&options, output).await?.show(output),
            Bench::Overload(options) if options.neighbour => {
                benches::neighbour::measure_all(&options, output).await?.show(output)
            }
            Bench::Overload(options) => benches::overload::measure_all(&options, output).await?.show(output),
            Bench::Contention(options) => {
                benches::contention::measure_all(&options, output).await?.show(output)
            }
            Bench::Blip(options) => benches::blip::measure_all(&options, output).await?.show(output),
            Bench::Recover(options) => benches::recover::measure_all(&options, output).await?.show(output),
            Bench::Floors(options) => benches::floors::run(&options, output).await,
        }
    })
}

fn obey() -> BoxFuture<'static, Result<Exit, Failure>> {
    Box::pin(child::run())
}
