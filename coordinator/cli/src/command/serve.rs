//! `pactum serve`: runs a coordinator.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use pactum_coordinator::Config;

use crate::address;
use crate::config::Sources;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::global::Global;
use crate::otlp::Otlp;
use crate::output::Output;
use crate::server::{Running, Started};
use crate::service::Signals;

/// Arguments of `pactum serve`.
#[derive(Debug, Args)]
#[command(after_help = "Settings come from defaults < --config FILE < PACTUM_* variables < flags. \
                  Each setting can be given in each way: retry_cap = \"3s\" in the file, PACTUM_RETRY_CAP=3s, \
                  --set retry_cap=3s; tls.key is PACTUM_TLS__KEY.\n\
                  The first interrupt drains and stops; the second one stops at once.")]
pub(crate) struct Serve {
    /// A TOML file with settings
    #[arg(long, env = "PACTUM_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    settings: SettingOptions,
    /// File to which the bound addresses are written as JSON, once ready
    #[arg(long, env = "PACTUM_READY_FILE", value_name = "FILE")]
    ready_file: Option<PathBuf>,
    #[command(flatten)]
    otlp: Otlp,
}

/// Settings as options.
#[derive(Debug, Args)]
pub(crate) struct SettingOptions {
    #[arg(
        long,
        value_name = "URL",
        help = "The decision log: postgres://user@host/database or sqlite:path/to/log.db. Given three times: one log on \
                three independent servers [env: PACTUM_LOG]"
    )]
    log: Vec<String>,
    /// File that contains the log's URL; this keeps its password out of the command line, and lets it change
    #[arg(long, env = "PACTUM_LOG_FILE", value_name = "FILE", conflicts_with = "log")]
    log_file: Option<PathBuf>,
    #[arg(
        long,
        value_name = "ADDRESS",
        help = "Address for applications and participants [env: PACTUM_LISTEN] [default: 127.0.0.1:7600]"
    )]
    listen: Option<String>,
    #[arg(
        long,
        value_name = "ADDRESS",
        help = "Address for operators [env: PACTUM_ADMIN_LISTEN] [default: 127.0.0.1:7601]"
    )]
    admin_listen: Option<String>,
    #[arg(
        long,
        value_name = "URL",
        help = "Address at which others can reach this coordinator [env: PACTUM_ADVERTISE] [default: the bound one]"
    )]
    advertise: Option<String>,
    #[arg(long, help = "Allow addresses other than loopback without TLS [env: PACTUM_UNSAFE_PLAINTEXT]")]
    unsafe_plaintext: bool,
    /// Any other setting
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = key_value)]
    others: Vec<(String, String)>,
}

impl Serve {
    /// Serves until it is asked to stop.
    pub(crate) async fn run(self, global: &Global, output: &Output) -> Result<Exit, Failure> {
        let started = Started::now();
        let ready_file = self.ready_file.clone();
        let spans = self.otlp.start()?;
        let sources = self.settings.sources(self.config, global)?;
        let credentials = sources.log_credentials();
        let config = Config { tracer: spans.tracer(), ..sources.read()? };

        let mut signals = Signals::listen_as_server()?;
        let starting = Box::pin(Running::start_with(config, credentials));
        let Some(running) = signals.unless_stopped(starting).await.transpose()? else { return Ok(Exit::Ok) };

        if output.for_people() {
            output.text(format_args!("applications and participants  {}", running.public_url()))?;
            output.text(format_args!("operators                      {}", running.admin_url()))?;
            output.text(format_args!("decision log                   {}", running.log()))?;
            output.text(format_args!("ready in {}", started.elapsed()))?;
        } else {
            output.line(&running.addresses())?;
        }
        running.write_ready_file(ready_file.as_deref()).await?;
        let stopped = running.until_stopped(signals, output).await;
        spans.stop().await;
        stopped
    }
}

impl SettingOptions {
    /// The sources of settings: these options, `file`, and the environment.
    pub(crate) fn sources(self, file: Option<PathBuf>, global: &Global) -> Result<Sources, Failure> {
        let (mut flags, mut options) = (self.others, BTreeMap::new());
        let mut flag = |key: &str, value: Option<String>| {
            if let Some(value) = value {
                options.insert(key.to_owned(), origin_of(key, &value));
                flags.push((key.to_owned(), value));
            }
        };
        flag("log", address::one_text(&self.log));
        flag("listen", self.listen);
        flag("admin_listen", self.admin_listen);
        flag("advertise", self.advertise);
        flag("unsafe_plaintext", self.unsafe_plaintext.then(|| "true".to_owned()));
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        if global.tls_ca.is_some() && global.tls_cert.is_none() {
            return Err(Failure::usage("--tls-ca requires client certificates, which need TLS")
                .next("give --tls-cert and --tls-key too"));
        }
        flag("tls.certificate", path(&global.tls_cert));
        flag("tls.key", path(&global.tls_key));
        flag("tls.client_ca", path(&global.tls_ca));
        Ok(Sources { file, environment: Sources::environment(), log_file: self.log_file, flags, options })
    }
}

/// The origin of an option's value. The TLS files are options of every subcommand and have their own variables, which
/// the parser reads. The command line takes precedence, so if both values are equal, either may be the origin.
fn origin_of(key: &str, value: &str) -> String {
    let (option, variable) = option_of(key);
    match variable.filter(|name| std::env::var(name).is_ok_and(|set| set == value)) {
        Some(variable) => format!("environment {variable}"),
        None => format!("option --{option}"),
    }
}

/// The name of a setting's option, if it has one, and the option's own variable.
pub(crate) fn option_of(key: &str) -> (String, Option<&'static str>) {
    match key {
        "tls.certificate" => ("tls-cert".to_owned(), Some("PACTUM_TLS_CERT")),
        "tls.key" => ("tls-key".to_owned(), Some("PACTUM_TLS_KEY")),
        "tls.client_ca" => ("tls-ca".to_owned(), Some("PACTUM_TLS_CA")),
        key => (key.replace('_', "-"), None),
    }
}

pub(crate) fn key_value(text: &str) -> Result<(String, String), String> {
    text.split_once('=')
        .map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned()))
        .ok_or_else(|| "write it like retry_cap=3s".to_owned())
}
