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
//!
//! The hidden modules are public only for the measurements in `tests/benches`.

#![allow(clippy::cast_precision_loss, reason = "all that is counted here is far below 2^52")]
#![allow(
    missing_debug_implementations,
    clippy::return_self_not_must_use,
    reason = "only the measurements use the hidden modules"
)]

#[doc(hidden)]
pub mod benches;
mod child;
#[doc(hidden)]
pub mod driver;
#[doc(hidden)]
pub mod harness;
#[doc(hidden)]
pub mod load;
#[doc(hidden)]
pub mod options;
#[doc(hidden)]
pub mod participant;
#[doc(hidden)]
pub mod report;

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
            Bench::Commit(options) => benches::commit::run(&options, output).await,
            Bench::Transfer(options) => benches::transfer::run(&options, output).await,
        }
    })
}

fn obey() -> BoxFuture<'static, Result<Exit, Failure>> {
    Box::pin(child::run())
}
