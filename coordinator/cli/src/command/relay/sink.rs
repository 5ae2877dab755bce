//! The sink of `pactum relay`, from its URL. That may contain a secret, so no message repeats it.

use std::path::{Path, PathBuf};

use clap::Args;
use pactum_coordinator::config::read_text;
use pactum_relay::async_nats::{ConnectOptions, ServerAddr};
use pactum_relay::{Delivery, Nats, Outgoing, Sink, Webhook};
use percent_encoding::percent_decode_str;

use crate::failure::Failure;
use crate::typed::unquoted;

/// Options that say where the messages go.
#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct Target {
    /// Where to send them: `nats://host:4222` (`tls://` for TLS), `kafka://host:9092`, or a webhook's `https://host/path`.
    /// Separate several brokers by commas
    #[arg(long, value_name = "URL", required_unless_present = "to_file")]
    to: Option<String>,
    /// File that contains this URL
    #[arg(long, value_name = "FILE", conflicts_with = "to")]
    to_file: Option<PathBuf>,
    /// File with a webhook's secret, NATS credentials (`.creds`), or settings of librdkafka as lines of NAME=VALUE
    #[arg(long, value_name = "FILE")]
    credentials: Option<PathBuf>,
}

pub(super) enum AnySink {
    #[cfg(feature = "kafka")]
    Kafka(pactum_relay::Kafka),
    Nats(Nats),
    Webhook(Box<Webhook>),
}

impl Target {
    /// Does not wait for a broker.
    pub(super) async fn open(self) -> Result<AnySink, Failure> {
        let url = self.to_file.as_deref().map(read).transpose()?.or(self.to).unwrap_or_default();
        let (url, credentials) = (unquoted(&url), self.credentials.as_deref().map(read).transpose()?);
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        match scheme.to_ascii_lowercase().as_str() {
            "nats" | "tls" => nats(url, credentials.as_deref()).await,
            "kafka" => kafka(rest, credentials.as_deref()),
            "http" | "https" => {
                let sign = |webhook: Webhook| {
                    credentials.iter().try_fold(webhook, |it, secret| it.signed(unquoted(secret)))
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
    let mut options = ConnectOptions::new().name("pactum-relay").retry_on_initial_connect();
    // Also at the other servers of the cluster, whose addresses the client learns without a scheme.
    options = options.require_tls(servers.iter().all(ServerAddr::tls_required));
    let plain = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    options = match servers.first().map(|server| (server.username(), server.password())).unwrap_or_default() {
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
    let client = options.connect(servers).await.map_err(|error| refused(&error))?;
    Ok(AnySink::Nats(Nats::new(client)))
}

#[cfg(feature = "kafka")]
fn kafka(brokers: &str, settings: Option<&str>) -> Result<AnySink, Failure> {
    use rdkafka::{ClientConfig, error::KafkaError};
    let (mut config, brokers) = (ClientConfig::new(), brokers.replace("kafka://", ""));
    if brokers.is_empty() || brokers.contains('@') {
        return Err(
            unusable().next("write its URL like kafka://host:9092, and put a login into --credentials")
        );
    }
    config.set("bootstrap.servers", brokers.trim_end_matches('/'));
    let lines = (1..).zip(settings.unwrap_or_default().lines().map(str::trim));
    for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        let malformed = || unusable().cause(format!("line {number} of its settings is not NAME=VALUE"));
        let (name, value) = line.split_once('=').ok_or_else(malformed)?;
        config.set(name.trim(), value.trim());
    }
    pactum_relay::Kafka::new(config).map(AnySink::Kafka).map_err(|error| {
        // This error would show the value.
        if let KafkaError::ClientConfig(_, problem, ..) = error {
            unusable().cause(problem)
        } else {
            refused(&error)
        }
    })
}

#[cfg(not(feature = "kafka"))]
fn kafka(_: &str, _: Option<&str>) -> Result<AnySink, Failure> {
    Err(Failure::usage("this program was built without Kafka").next("build it with --features kafka"))
}

impl Sink for AnySink {
    async fn send(&self, batch: &[Outgoing]) -> Vec<Delivery> {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(sink) => sink.send(batch).await,
            Self::Nats(sink) => sink.send(batch).await,
            Self::Webhook(sink) => sink.send(batch).await,
        }
    }

    fn batch_max(&self) -> usize {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(sink) => sink.batch_max(),
            Self::Nats(sink) => sink.batch_max(),
            Self::Webhook(sink) => sink.batch_max(),
        }
    }
}
