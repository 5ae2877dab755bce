//! Measurements for Pactum's developers: faults, overload, memory, and the figures that have a required value.
//!
//! They use the processes and reports of `pactum bench`. README.md describes each.

#![allow(clippy::cast_precision_loss, reason = "all that is counted here is far below 2^52")]

mod blip;
mod children;
mod contention;
mod floors;
mod metrics;
mod neighbour;
mod open;
mod options;
mod overload;
mod recover;

use std::process::ExitCode;

use clap::Parser;
use futures::FutureExt as _;
use pactum_bench::driver::Figures as _;
use pactum_coordinator::Config;
use pactum_terminal::output::{Color, Format};
use pactum_terminal::{Context as _, Exit, Failure, Output, streams};

use self::options::Bench;

/// The same as in the command `pactum`, since this program is also the coordinator that it measures.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures Pactum under faults and overload, and judges the figures that have a required value
#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    bench: Bench,
    /// What to print
    #[arg(short, long, global = true, default_value = "table")]
    output: Format,
}

fn main() -> ExitCode {
    let mut output =
        Output { format: Format::Table, quiet: false, no_input: true, time: None, color: Color::Auto };
    let command = match std::env::args_os().nth(1).unwrap_or_default().to_str() {
        Some(pactum_bench::harness::process::SUBCOMMAND) => pactum_bench::child().boxed_local(),
        Some(children::SUBCOMMAND) => children::run().boxed_local(),
        _ => {
            let arguments = Arguments::parse();
            output.format = arguments.output;
            until_interrupted(measure(arguments.bench, &output)).boxed_local()
        }
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(Config::worker_threads())
        .enable_all()
        .build();
    let result = runtime.context("the asynchronous runtime could not be started").and_then(|runtime| {
        let result = runtime.block_on(command);
        // Does not wait for blocking reads of stdin, which cannot be cancelled.
        runtime.shutdown_background();
        result
    });
    streams::flush();
    result.inspect_err(|failure| output.failure(failure)).unwrap_or_else(|failure| failure.exit()).into()
}

async fn until_interrupted(work: impl Future<Output = Result<Exit, Failure>>) -> Result<Exit, Failure> {
    tokio::select! {
        // The handler must be installed before a process is started.
        biased;
        _ = tokio::signal::ctrl_c() => Ok(Exit::Interrupted),
        result = work => result,
    }
}

fn measure(bench: Bench, output: &Output) -> futures::future::LocalBoxFuture<'_, Result<Exit, Failure>> {
    Box::pin(async move {
        match bench {
            Bench::Open(options) => open::measure_all(&options, output).await?.show(output),
            Bench::Overload(options) if options.neighbour => {
                neighbour::measure_all(&options, output).await?.show(output)
            }
            Bench::Overload(options) => overload::measure_all(&options, output).await?.show(output),
            Bench::Contention(options) => contention::measure_all(&options, output).await?.show(output),
            Bench::Blip(options) => blip::measure_all(&options, output).await?.show(output),
            Bench::Recover(options) => recover::measure_all(&options, output).await?.show(output),
            Bench::Floors(options) => floors::run(&options, output).await,
        }
    })
}
