//! The sink of `pactum relay`, from its URL. That may contain a secret, so no message repeats it.

#[cfg(feature = "kafka")]
mod kafka;
#[cfg(any(feature = "kafka", test))]
mod kafka_conflicts;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use pactum_coordinator::config::read_text;
use pactum_relay::async_nats::{ConnectOptions, ServerAddr};
use pactum_relay::{Delivery, Limits, Nats, Outgoing, Sink, Webhook};
use percent_encoding::percent_decode_str;
use tokio::sync::watch;

use super::files::follow;
use crate::failure::Failure;
use crate::typed::unquoted;

/// Options that say where the messages go.
#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct SinkOptions {
    /// Where to send them: `nats://host:4222` (`tls://` for TLS), `kafka://host:9092`, or a webhook's `https://host/path`.
    /// Separate several brokers by commas
    #[arg(long, value_name = "URL", required_unless_present = "to_file")]
    to: Option<String>,
    /// File that contains this URL
    #[arg(long, value_name = "FILE", conflicts_with = "to")]
    to_file: Option<PathBuf>,
    /// File with a webhook's secrets, NATS credentials (`.creds`), or settings of librdkafka as lines of NAME=VALUE
    #[arg(long, value_name = "FILE")]
    credentials: Option<PathBuf>,
    /// How long an answer may take. By default 15s for a webhook, 5s for NATS and 10s for Kafka
    #[arg(long, value_name = "DURATION", value_parser = send_timeout)]
    send_timeout: Option<Duration>,
    /// The most messages that wait for an answer. By default 64 for a webhook, and 2000 for a broker
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=4000))]
    in_flight_max: Option<u16>,
}

fn send_timeout(text: &str) -> Result<Duration, &'static str> {
    let time = humantime::parse_duration(text).ok();
    time.filter(|time| Limits::new(*time, 1).timeout() == *time)
        .ok_or("write a time from 10ms to 1h, such as 30s")
}

/// The sink that the files describe now. Messages in flight stay with the one that has sent them.
pub(super) struct Current(watch::Receiver<Arc<AnySink>>);

enum AnySink {
    #[cfg(feature = "kafka")]
    Kafka(pactum_relay::Kafka),
    Nats(Box<Nats>),
    Webhook(Box<Webhook>),
}

impl SinkOptions {
    /// Does not wait for a broker.
    pub(super) async fn open(self) -> Result<Current, Failure> {
        let files = self.to_file.iter().chain(&self.credentials).cloned().collect();
        let changes = follow(files);
        #[cfg(feature = "kafka")]
        let changes = changes.with_named_files(kafka::named_files);
        let target = Arc::new(self);
        let (sink, current) = watch::channel(Arc::new(target.limited().await?));
        changes.spawn(move || {
            let (target, sink) = (Arc::clone(&target), sink.clone());
            async move { target.limited().await.map(|new| drop(sink.send_replace(Arc::new(new)))) }
        });
        Ok(Current(current))
    }

    async fn limited(&self) -> Result<AnySink, Failure> {
        let sink = self.sink().await?;
        let usual = sink.limits();
        let limits = Limits::new(
            self.send_timeout.unwrap_or(usual.timeout()),
            self.in_flight_max.map_or(usual.in_flight(), usize::from),
        );
        Ok(match sink {
            #[cfg(feature = "kafka")]
            AnySink::Kafka(sink) => {
                AnySink::Kafka(sink.with_limits(limits).map_err(|error| refused(&error))?)
            }
            AnySink::Nats(sink) => AnySink::Nats(Box::new(sink.with_limits(limits))),
            AnySink::Webhook(sink) => AnySink::Webhook(Box::new(sink.with_limits(limits))),
        })
    }

    async fn sink(&self) -> Result<AnySink, Failure> {
        let url = self.to_file.as_deref().map(read).transpose()?.or(self.to.clone()).unwrap_or_default();
        let (url, credentials) = (unquoted(&url), self.credentials.as_deref().map(read).transpose()?);
        let (scheme, _) = url.split_once("://").unwrap_or_default();
        match scheme.to_ascii_lowercase().as_str() {
            "nats" | "tls" => nats(url, credentials.as_deref()).await,
            #[cfg(feature = "kafka")]
            "kafka" => kafka::open(url, credentials.as_deref().unwrap_or_default(), self.send_timeout)
                .map(AnySink::Kafka),
            #[cfg(not(feature = "kafka"))]
            "kafka" => Err(Failure::usage("this program was built without Kafka")
                .next("build it with --features kafka-tls")),
            "http" | "https" => {
                let sign = |webhook: Webhook| {
                    credentials
                        .iter()
                        .try_fold(webhook, |it, secret| it.signed(&secret.replace(['"', '\'', ','], " ")))
                };
                let webhook = Webhook::new(url).and_then(sign).map_err(|error| refused(&error))?;
                Ok(AnySink::Webhook(Box::new(webhook)))
            }
            _ => Err(unusable().next("begin its URL with nats://, tls://, kafka://, http:// or https://")),
        }
    }
}

fn unusable() -> Failure {
    Failure::usage("the sink cannot be used")
}

fn refused(error: &(dyn std::error::Error + 'static)) -> Failure {
    unusable().because(error).next("check --to and --credentials; a file must have nothing but its value")
}

fn read(path: &Path) -> Result<String, Failure> {
    read_text(path).map_err(|error| {
        Failure::usage(format!("the file {} cannot be read", path.display())).because(&error)
    })
}

async fn nats(urls: &str, credentials: Option<&str>) -> Result<AnySink, Failure> {
    let servers = urls.split(',').map(|url| url.trim().parse()).collect::<Result<Vec<ServerAddr>, _>>();
    let servers =
        servers.ok().ok_or_else(|| unusable().next("write its URL like nats://user:password@host:4222"))?;
    let mut options = ConnectOptions::new().name("pactum-relay");
    // Also at the other servers of the cluster, whose addresses the client learns without a scheme.
    options = options.require_tls(servers.iter().all(ServerAddr::tls_required));
    let plain = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    options = match servers.first().map_or_default(|server| (server.username(), server.password())) {
        (Some(user), Some(password)) => options.user_and_password(plain(user), plain(password)),
        (Some(token), None) => options.token(plain(token)),
        (None, _) => options,
    };
    if let Some(credentials) = credentials {
        options = options.credentials(credentials).map_err(|error| refused(&error))?;
    }
    // The client logs its addresses.
    let without_login = |server: ServerAddr| {
        let mut url = server.into_inner();
        url.set_username("").and(url.set_password(None)).ok();
        ServerAddr::from_url(url)
    };
    let servers = servers.into_iter().map(without_login).collect::<Result<Vec<_>, _>>();
    let servers = servers.map_err(|error| refused(&error))?;
    let client = super::nats::connect(options, servers).await.map_err(|error| refused(&error))?;
    Ok(AnySink::Nats(Box::new(Nats::new(client))))
}

impl AnySink {
    fn limits(&self) -> Limits {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(sink) => sink.limits(),
            Self::Nats(sink) => sink.limits(),
            Self::Webhook(sink) => sink.limits(),
        }
    }
}

impl Sink for Current {
    async fn send(&self, batch: &[Outgoing]) -> Vec<Delivery> {
        let sink = Arc::clone(&self.0.borrow());
        match &*sink {
            #[cfg(feature = "kafka")]
            AnySink::Kafka(sink) => sink.send(batch).await,
            AnySink::Nats(sink) => sink.send(batch).await,
            AnySink::Webhook(sink) => sink.send(batch).await,
        }
    }

    fn batch_max(&self) -> usize {
        1
    }

    fn limits(&self) -> Limits {
        self.0.borrow().limits()
    }
}
