//! `pactum dev`: a coordinator for development that needs no setup.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use pactum_coordinator::Config;
use pactum_coordinator::config::LogUrl;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::Global;
use crate::otlp::Otlp;
use crate::output::Output;
use crate::server::{Running, Started};
use crate::service::Signals;

/// Arguments of `pactum dev`.
#[derive(Debug, Args)]
#[command(after_help = "For development: loopback only, one coordinator. For more, see `pactum serve`.")]
pub(crate) struct Dev {
    /// Directory of the log
    #[arg(
        long,
        env = "PACTUM_DATA",
        value_name = "DIRECTORY",
        default_value = "./pactum-data",
        conflicts_with = "ephemeral"
    )]
    data: PathBuf,
    /// Keep the log in memory only; it is lost at the end
    #[arg(long)]
    ephemeral: bool,
    /// Use free ports instead of 7600 and 7601
    #[arg(long)]
    random_ports: bool,
    /// File to which the bound addresses are written as JSON, once ready
    #[arg(long, env = "PACTUM_READY_FILE", value_name = "FILE")]
    ready_file: Option<PathBuf>,
    #[command(flatten)]
    otlp: Otlp,
}

impl Dev {
    /// Serves until it is asked to stop.
    pub(crate) async fn run(self, _global: &Global, output: &Output) -> Result<Exit, Failure> {
        let started = Started::now();
        let log = if self.ephemeral {
            LogUrl::new("memory:")
        } else {
            tokio::fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.data).await.map_err(
                |error| {
                    Failure::new(Exit::Failed, format!("cannot create the directory {}", self.data.display()))
                        .because(&error)
                        .next("choose another one with --data, or use --ephemeral")
                },
            )?;
            LogUrl::new(format!("sqlite:{}", self.data.join("log.db").display()))
        };
        let spans = self.otlp.start()?;
        let mut config = Config { log: Some(log), tracer: spans.tracer(), ..Config::default() };
        if self.random_ports {
            let free = SocketAddr::from(([127, 0, 0, 1], 0));
            (config.listen, config.admin_listen) = (free, free);
        }

        let mut signals = Signals::listen()?;
        let starting = Box::pin(Running::start(config));
        let Some(running) = signals.unless_stopped(starting).await.transpose()? else { return Ok(Exit::Ok) };

        if output.for_people() {
            output.text(page(&running, self.ephemeral))?;
            output.text(format_args!("ready in {}", started.elapsed()))?;
        } else {
            output.line(&running.addresses())?;
        }
        running.write_ready_file(self.ready_file.as_deref()).await?;
        let stopped = running.until_stopped(signals, output).await;
        spans.stop().await;
        stopped
    }
}

/// The start page.
fn page(running: &Running, ephemeral: bool) -> String {
    let admin = running.admin_url();
    // If the address is not the default, the suggested commands need `--server`.
    let server = if admin == DEFAULT_SERVER { String::new() } else { format!(" --server {admin}") };
    let demo = if cfg!(feature = "demo") {
        "\n  pactum demo transfer              a transfer across two databases, start to end"
    } else {
        ""
    };
    format!(
        "\
Pactum {version}, for development: loopback only

  applications and participants  {public}
  operators                      {admin}
  console                        {console}
  decision log                   {log}

Next, in another terminal:{demo}
  pactum tx list --finished{server}
  pactum participant list{server}
",
        version = env!("CARGO_PKG_VERSION"),
        public = running.public_url(),
        console = running.console_link(),
        log = if ephemeral { "in memory, lost at the end".to_owned() } else { running.log().to_string() },
    )
}

const DEFAULT_SERVER: &str = "http://127.0.0.1:7601";
