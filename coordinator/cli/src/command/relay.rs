//! `pactum relay`: runs the crate `pactum-relay` for one destination of one database.

mod files;
mod monitor;
mod nats;
mod sink;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use clap::{ArgGroup, Args};
use futures::future::BoxFuture;
use pactum::{BoxError, Cluster, TransactionId};
use pactum_coordinator::config::LogUrl;
use pactum_coordinator::decision_log::causes::chain;
use pactum_coordinator::decision_log::{Access, DecisionLog, unfinished_of};
use pactum_coordinator::read_log_with_credentials;
use pactum_relay::{Outbox, Progress, Relay};
use serde_json::json;

use self::sink::SinkOptions;
use super::gateway::{bind_tcp, connect};
use super::log::Opened;
use super::outbox::{DatabaseOptions, not_usable};
use crate::address;
use crate::config::Sources;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::Global;
use crate::output::Output;
use crate::server::open_failure;
use crate::service::{Signals, write_ready_file};

/// Arguments of `pactum relay`.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("when").required(true),
    after_help = "A message is sent when all branches of its transaction have ended. The relay learns this from \
                  --coordinator or --log.\n\
                  Several relays may run for one destination: one sends, and another takes over when it ends.\n\
                  Files with passwords and secrets are read again when they change.\n\
                  The first interrupt waits for the messages in flight; the second one stops at once."
)]
pub(crate) struct RelayCommand {
    #[command(flatten)]
    database: DatabaseOptions,
    /// Send the messages that were published with this destination
    #[arg(long, value_name = "NAME")]
    destination: String,
    #[command(flatten)]
    target: SinkOptions,
    /// A coordinator of the transactions: `http://host:7600`. May be repeated
    #[arg(long, value_name = "URL", group = "when")]
    coordinator: Vec<String>,
    /// Their decision log in PostgreSQL, if the coordinators are embedded. It is only read
    #[arg(long, value_name = "URL", group = "when")]
    log: Vec<String>,
    /// File that contains the log's URL
    #[arg(long, value_name = "FILE", group = "when")]
    log_file: Option<PathBuf>,
    /// Do not wait for the other branches. A consumer may then miss their changes
    #[arg(long, group = "when")]
    at_once: bool,
    /// Address for health checks and metrics, such as 127.0.0.1:7604
    #[arg(long, value_name = "ADDRESS")]
    monitor_listen: Option<SocketAddr>,
    /// File to which the bound address is written as JSON, once ready
    #[arg(long, env = "PACTUM_READY_FILE", value_name = "FILE")]
    ready_file: Option<PathBuf>,
}

impl RelayCommand {
    /// Sends until it is asked to stop.
    pub(crate) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let mut signals = Signals::listen_as_server()?;
        let (sink, destination) = (self.target.open().await?, &self.destination);
        let login = self.database.database_file.clone().map(|file| (files::follow(vec![file.clone()]), file));
        let pool = self.database.connect(global).await?;
        if let Some((changes, file)) = login {
            let pool = pool.clone();
            changes.spawn(move || std::future::ready(files::set_login(&pool, &file)));
        }
        let monitor = match self.monitor_listen {
            Some(address) => Some(bind_tcp("--monitor-listen", address).await?),
            None => None,
        };
        let (relay, progress): (_, Option<Arc<dyn Progress>>) = match address::of_log(
            &self.log,
            self.log_file.as_deref(),
        )? {
            Some(url) if url.reveal().starts_with("sqlite:") => {
                return Err(Failure::usage("only one process can use a log in SQLite")
                        .next("give --coordinator; a gateway needs --peer-listen 127.0.0.1:7600 for that. Or give --at-once, or run \
                         the relay inside a Rust service"));
            }
            Some(url) => {
                let log = RelayLog::open(url, self.log_file).await?;
                (Relay::start(&log, &pool, destination, sink).await, Some(Arc::new(log)))
            }
            None if self.at_once => (Relay::start_at_once(&pool, destination, sink).await, None),
            None => {
                let pactum = connect(global, &self.coordinator)?;
                (Relay::start(&pactum, &pool, destination, sink).await, Some(Arc::new(pactum)))
            }
        };
        let relay = relay.map_err(|error| not_usable(&error))?;
        let monitor =
            monitor.map(|listener| monitor::serve(listener, Outbox::new(pool), progress)).transpose()?;
        let addresses = json!({ "monitor": monitor });
        if output.for_people() {
            output.text(format_args!("relaying the destination {destination}"))?;
            monitor.iter().try_for_each(|url| output.text(format_args!("health, metrics  {url}")))?;
        } else {
            output.line(&addresses)?;
        }
        write_ready_file(self.ready_file.as_deref(), &addresses).await?;
        signals.serve(async || String::from("relaying")).await;
        let stopping = async {
            relay.stop().await;
            Ok(())
        };
        signals.stop(output, stopping).await
    }
}

#[derive(Clone)]
struct RelayLog(Arc<dyn DecisionLog>);

impl RelayLog {
    async fn open(url: LogUrl, log_file: Option<PathBuf>) -> Result<Self, Failure> {
        let credentials = Sources { log_file, ..Sources::default() }.log_credentials();
        Ok(Self(match credentials.filter(|_| url.reveal().starts_with("postgres")) {
            Some(it) => read_log_with_credentials(url.reveal(), it)
                .await
                .map_err(|error| open_failure(&url, &error))?,
            None => Opened::at(url, Access::Read).await?.log,
        }))
    }
}

impl Progress for RelayLog {
    fn cluster(&self) -> Option<Cluster> {
        Some(self.0.cluster().clone())
    }

    fn unfinished<'a>(
        &'a self,
        ids: &'a BTreeSet<TransactionId>,
    ) -> BoxFuture<'a, Result<BTreeSet<TransactionId>, BoxError>> {
        Box::pin(async move { unfinished_of(&*self.0, ids).await.map_err(|error| chain(&error).into()) })
    }
}
