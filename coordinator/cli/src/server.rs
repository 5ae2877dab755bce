//! Runs a coordinator inside this process, for `dev`, `serve` and the demo: binds its addresses, opens its log, waits
//! until it is ready, and stops it on a signal.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use pactum_coordinator::config::{ConfigError, LogUrl};
use pactum_coordinator::decision_log::postgres::{self, Credentials, Migrated};
use pactum_coordinator::decision_log::{DecisionLogError, sqlite};
use pactum_coordinator::{
    Config, Coordinator, Listeners, OpenLogError, ServeError, open_log_with, open_log_with_credentials,
};
use pactum_proto::error::ErrorCode;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

use crate::config;
use crate::exit::Exit;
use crate::failure::{Context as _, Failure};
use crate::output::Output;
use crate::service::{self, Signals};

/// A running coordinator.
#[derive(Debug)]
pub(crate) struct Running {
    coordinator: Coordinator,
    log: LogUrl,
}

/// The URLs of a coordinator. A ready file contains them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Addresses {
    /// For applications and participants.
    pub(crate) public: String,
    /// For operators.
    pub(crate) admin: String,
}

/// The usual soft limit is 1024 open files. A gateway needs two for each client, and a coordinator one for each database of each
/// gateway.
pub(crate) fn allow_many_files() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::debug!(%error, "the limit of open files stays as it is");
    }
}

impl Running {
    /// Starts a coordinator. Returns when it has an incarnation and accepts transactions.
    pub(crate) async fn start(config: Config) -> Result<Self, Failure> {
        Self::start_with(config, None).await
    }

    /// As [`start`](Self::start), if the log's credentials may change.
    pub(crate) async fn start_with(
        config: Config,
        credentials: Option<Credentials>,
    ) -> Result<Self, Failure> {
        let url = check(&config)?.clone();
        allow_many_files();
        // Binds before it opens the log. If a port is in use, the log was not touched.
        let public = bind("listen", config.listen).await?;
        let admin = bind("admin_listen", config.admin_listen).await?;
        let log = match credentials {
            Some(credentials) => open_log_with_credentials(url.reveal(), &config, credentials).await,
            None => open_log_with(url.reveal(), &config).await,
        };
        let log = log.map_err(|error| open_failure(&url, &error))?;
        let coordinator = Coordinator::start(Listeners { public, admin }, log, config)
            .context("the coordinator could not start")?;
        tokio::select! {
            () = coordinator.ready() => {}
            error = coordinator.failed() => {
                return Err(Failure::new(Exit::Failed, "the coordinator failed").because(&error));
            }
        }
        Ok(Self { coordinator, log: url })
    }

    /// The URL for applications and participants.
    pub(crate) fn public_url(&self) -> String {
        self.coordinator.public_url()
    }

    /// The URL for operators.
    pub(crate) fn admin_url(&self) -> String {
        self.coordinator.admin_url()
    }

    /// The console's URL, with a token that logs in.
    pub(crate) fn console_link(&self) -> String {
        self.coordinator.console_link()
    }

    /// The log's URL. It is displayed without its password.
    pub(crate) fn log(&self) -> &LogUrl {
        &self.log
    }

    /// Both URLs.
    pub(crate) fn addresses(&self) -> Addresses {
        Addresses { public: self.public_url(), admin: self.admin_url() }
    }

    /// Writes the URLs for programs that wait for this coordinator. The file appears atomically.
    pub(crate) async fn write_ready_file(&self, path: Option<&Path>) -> Result<(), Failure> {
        service::write_ready_file(path, &self.addresses()).await
    }

    /// Serves until SIGINT or SIGTERM, then drains. A second signal stops it at once. This is safe, since every
    /// decision is in the log, but waiting callers get no answer.
    pub(crate) async fn until_stopped(self, mut signals: Signals, output: &Output) -> Result<Exit, Failure> {
        tokio::select! {
            () = signals.serve(async || self.status().await) => {}
            error = self.coordinator.failed() => {
                return Err(Failure::new(Exit::Failed, "the coordinator failed").because(&error));
            }
        }
        let stopping =
            async { self.coordinator.stop().await.context("the coordinator did not stop cleanly") };
        signals.stop(output, stopping).await
    }

    /// One line for the service manager. Does not return if the coordinator hangs.
    async fn status(&self) -> String {
        self.coordinator.responds().await;
        match self.coordinator.not_ready().as_slice() {
            [] => format!("ready, {} transactions open", self.coordinator.transactions_open()),
            reasons => format!("not ready: {}", reasons.join("; ").replace('\n', " ")),
        }
    }

    /// The coordinator itself. For a process that does not handle signals.
    pub(crate) fn into_coordinator(self) -> Coordinator {
        self.coordinator
    }
}

/// Checks whether a coordinator can be started with these settings, without opening its log or binding its addresses.
/// `serve` and `config check` use this. Returns the log's URL.
pub(crate) fn check(config: &Config) -> Result<&LogUrl, Failure> {
    let Some(log) = &config.log else {
        return Err(Failure::usage("no decision log is configured").next(
            "give --log postgres://user@host/database, PACTUM_LOG or log = \"…\" in the file, or run `pactum dev`",
        ));
    };
    Coordinator::check(config).map_err(|error| not_servable(config, &error))?;
    let file =
        log.reveal().strip_prefix("sqlite:").map(|path| Path::new(path.strip_prefix("//").unwrap_or(path)));
    if file.is_some_and(Path::is_dir) {
        return Err(Failure::usage(format!("the log {log} is a directory"))
            .next("name a file in it: sqlite:path/to/log.db"));
    }
    Ok(log)
}

fn not_servable(config: &Config, error: &ServeError) -> Failure {
    let failure = Failure::usage("a coordinator cannot be started with this configuration").because(error);
    let key = match error {
        ServeError::Config(ConfigError::Plaintext { .. }) => {
            return failure.code(ErrorCode::UnsafeAddress).next(
                "give --tls-cert and --tls-key, or --unsafe-plaintext on a network where everyone may commit and abort \
                 transactions",
            );
        }
        ServeError::Config(ConfigError::Strangers { .. }) => {
            return failure.code(ErrorCode::UnsafeAddress).next(
                "give each service an identity (`pactum token create` makes one), or require client certificates with --tls-ca",
            );
        }
        ServeError::Config(ConfigError::AdminOpen { .. }) => {
            return failure.code(ErrorCode::UnsafeAddress).next(
                "give TLS and identities (`pactum token create` makes one), or listen on loopback; with \
                 unsafe_admin = true everyone can act as an operator",
            );
        }
        ServeError::Config(ConfigError::OutOfRange { key, .. }) => key,
        ServeError::AdminTokens(_) if config.identities.is_some() => "identities",
        ServeError::AdminTokens(_) => "admin_tokens",
        ServeError::Tls { .. } | ServeError::Listen(_) | ServeError::Failed { .. } => return failure,
    };
    match config.origins.get(key) {
        Some(origin) => failure.cause(format!("{key} is set by {}", config::place(key, origin))),
        None => failure,
    }
}

/// Migrates a log's schema to this version.
pub(crate) async fn migrate(url: &LogUrl) -> Result<Migrated, Failure> {
    let text = url.reveal();
    if let Some(servers) = url.servers() {
        let mut all = Migrated { applied: Vec::new(), version: 0 };
        // A server that is down must not keep the others from their schema.
        let each = servers.iter().map(|server| postgres::migrate_as_member(server.reveal()));
        for (server, migrated) in servers.iter().zip(futures::future::join_all(each).await) {
            let migrated = migrated.map_err(|error| log_failure(server, &error))?;
            all.version = migrated.version;
            all.applied.extend(
                migrated.applied.into_iter().filter(|step| !all.applied.contains(step)).collect::<Vec<_>>(),
            );
        }
        return Ok(all);
    }
    let migrated = if text.starts_with("postgres://") || text.starts_with("postgresql://") {
        postgres::migrate(text).await
    } else if let Some(path) = text.strip_prefix("sqlite:") {
        sqlite::migrate(Path::new(path.strip_prefix("//").unwrap_or(path))).await
    } else {
        return Err(Failure::usage(format!("{url} is not the URL of a decision log"))
            .next("write it like postgres://user@host/database or sqlite:path/to/log.db"));
    };
    migrated.map_err(|error| log_failure(url, &error))
}

/// The error for a log that cannot be opened.
pub(crate) fn open_failure(url: &LogUrl, error: &OpenLogError) -> Failure {
    match error {
        OpenLogError::Log(error) => log_failure(url, error),
        OpenLogError::UnknownScheme { .. } => {
            Failure::usage(format!("the decision log {url} cannot be used")).because(error)
        }
    }
}

/// The error for a log that cannot be used.
pub(crate) fn log_failure(url: &LogUrl, error: &DecisionLogError) -> Failure {
    let (exit, code) = match error {
        DecisionLogError::InUse { .. } => (Exit::Refused, ErrorCode::LogInUse),
        DecisionLogError::Database(_) => (Exit::CannotConnect, ErrorCode::LogUnreachable),
        DecisionLogError::Refused { .. } => (Exit::Failed, ErrorCode::LogSettingRefused),
        DecisionLogError::SchemaNotReady { .. } => (Exit::Failed, ErrorCode::SchemaNotReady),
        DecisionLogError::Corrupt { .. } => (Exit::Failed, ErrorCode::LogCorrupt),
    };
    let failure =
        Failure::new(exit, format!("the decision log {url} cannot be used")).because(error).code(code);
    // The code's own remedy does not fit every cause.
    if let DecisionLogError::SchemaNotReady { problem } = error
        && let Some((_, remedy)) = problem.rsplit_once("; ")
    {
        return failure.next(remedy);
    }
    failure
}

pub(crate) async fn bind(key: &str, address: SocketAddr) -> Result<TcpListener, Failure> {
    TcpListener::bind(address).await.map_err(|error| {
        let failure =
            Failure::new(Exit::Failed, format!("{key}: cannot listen on {address}")).because(&error);
        if error.kind() == io::ErrorKind::AddrInUse {
            failure.code(ErrorCode::AddressInUse).next(
                "another coordinator may be running there (see `pactum participant list`); choose other ports with \
                 `pactum dev --random-ports` or --listen",
            )
        } else if error.kind() == io::ErrorKind::AddrNotAvailable {
            failure.next(
                "this machine does not have that address: use one that it has, or 0.0.0.0; the address for other \
                 machines belongs in advertise",
            )
        } else {
            failure
        }
    })
}

/// When a command was started, for its ready line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Started(Instant);

/// A short duration, displayed as `0.4 s`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Elapsed(Duration);

impl Started {
    /// Now.
    pub(crate) fn now() -> Self {
        Self(Instant::now())
    }

    /// The time since then.
    pub(crate) fn elapsed(self) -> Elapsed {
        Elapsed(self.0.elapsed())
    }
}

impl fmt::Display for Elapsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1} s", self.0.as_secs_f64())
    }
}
