//! `pactum demo transfer` as a program of its own, which is built much sooner than the whole command.

use std::path::Path;
use std::process::ExitCode;

use clap::Parser;
use futures::future::LocalBoxFuture;
use pactum_coordinator::config::LogUrl;
use pactum_coordinator::{Config, Coordinator, Listeners, open_log_with};
use pactum_demo::{Demo, Host, Party, Transfer};
use pactum_documents::TransactionView;
use pactum_terminal::output::{Color, Format};
use pactum_terminal::panics::until_panic;
use pactum_terminal::{Context as _, Exit, Failure, Output, streams};
use tokio::net::TcpListener;

/// Moves money between two databases, all or nothing. This is the same as `pactum demo transfer`.
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    transfer: Transfer,
}

struct SmallHost;

impl Host for SmallHost {
    fn serve(&self, config: Config) -> LocalBoxFuture<'_, Result<Coordinator, Failure>> {
        const FAILED: &str = "the coordinator could not start";
        Box::pin(async {
            let public = TcpListener::bind(config.listen).await.context(FAILED)?;
            let admin = TcpListener::bind(config.admin_listen).await.context(FAILED)?;
            let url = config.log.as_ref().map_or("", LogUrl::reveal);
            let log = open_log_with(url, &config).await.context(FAILED)?;
            let coordinator = Coordinator::start(Listeners { public, admin }, log, config).context(FAILED)?;
            tokio::select! {
                () = coordinator.ready() => Ok(coordinator),
                error = coordinator.failed() => Err(error).context(FAILED),
            }
        })
    }

    fn certify(&self, _: &Path, _: &[Party], _: &Path) -> Result<(), Failure> {
        Err(Failure::usage("--secure needs the whole command").next("cargo run -- demo transfer --secure"))
    }

    fn describe(&self, transaction: &TransactionView) -> String {
        format!("{} {}", transaction.gid(), transaction.state)
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let output =
        Output { format: Format::Table, quiet: false, no_input: true, time: None, color: Color::Auto };
    let command = match std::env::args_os().nth(1).unwrap_or_default().to_str() {
        Some("demo-coordinator") => pactum_demo::run_coordinator(&SmallHost),
        Some("demo-bank") => pactum_demo::run_bank(),
        _ => pactum_demo::run(Demo::Transfer(Arguments::parse().transfer), &SmallHost, &output),
    };
    let result = until_panic(command)
        .await
        .unwrap_or_else(|panic| Err(Failure::new(Exit::Failed, format!("a task {panic}"))));
    streams::flush();
    result.inspect_err(|failure| output.failure(failure)).unwrap_or_else(|failure| failure.exit()).into()
}
