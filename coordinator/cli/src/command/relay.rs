//! `pactum relay`: runs the crate `pactum-relay` for one destination of one database.

mod sink;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use clap::{ArgGroup, Args};
use futures::future::BoxFuture;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use pactum::{BoxError, Cluster, TransactionId};
use pactum_coordinator::decision_log::causes::chain;
use pactum_coordinator::decision_log::{Access, DecisionLog, unfinished_of};
use pactum_relay::{Outbox, Progress, Relay};
use serde_json::json;

use self::sink::Target;
use super::gateway::{bind_tcp, connect};
use super::log::Opened;
use super::outbox::{Database, not_usable};
use crate::address;
use crate::exit::Exit;
use crate::failure::{Context as _, Failure};
use crate::global::Global;
use crate::output::Output;
use crate::service::{Signals, write_ready_file};

/// Arguments of `pactum relay`.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("when").required(true),
    after_help = "A message is sent when all branches of its transaction have ended. The relay learns this from \
                  --coordinator or --log.\n\
                  Several relays may run for one destination: one sends, and another takes over when it ends.\n\
                  The first interrupt finishes the batch that is being sent; the second one stops at once."
)]
pub(crate) struct RelayCommand {
    #[command(flatten)]
    database: Database,
    /// Send the messages that were published with this destination
    #[arg(long, value_name = "NAME")]
    destination: String,
    #[command(flatten)]
    target: Target,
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
        let mut signals = Signals::listen()?;
        let (sink, destination) = (self.target.open().await?, &self.destination);
        let pool = self.database.connect(global).await?;
        let monitor = match self.monitor_listen {
            Some(address) => Some(serve(address, Outbox::new(pool.clone())).await?),
            None => None,
        };
        let relay = match address::of_log(&self.log, self.log_file.as_deref())? {
            Some(url) if url.reveal().starts_with("sqlite:") => {
                return Err(Failure::usage("only one process can use a log in SQLite")
                    .next("give --coordinator, or run the relay inside the service"));
            }
            Some(url) => {
                let log = Log(Opened::at(url, Access::Read).await?.log);
                Relay::start(&log, &pool, destination, sink).await
            }
            None if self.at_once => Relay::start_at_once(&pool, destination, sink).await,
            None => Relay::start(&connect(global, &self.coordinator)?, &pool, destination, sink).await,
        };
        let relay = relay.map_err(|error| not_usable(&error))?;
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

/// Serves health checks and metrics, and returns their URL.
async fn serve(address: SocketAddr, outbox: Outbox) -> Result<String, Failure> {
    let listener = bind_tcp("--monitor-listen", address).await?;
    let url = format!("http://{}", listener.local_addr().context("the address for metrics is not known")?);
    let metrics = async move || match outbox.metrics().await {
        Ok(page) => Ok(([(CONTENT_TYPE, Outbox::METRICS_FORMAT)], page)),
        Err(error) => Err((StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))),
    };
    let routes = Router::new().route("/health/live", get(async || "live\n")).route("/metrics", get(metrics));
    tokio::spawn(axum::serve(listener, routes).into_future());
    Ok(url)
}

#[derive(Clone)]
struct Log(Arc<dyn DecisionLog>);

impl Progress for Log {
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
