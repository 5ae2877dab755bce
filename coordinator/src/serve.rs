//! Runs one coordinator: starts its parts, opens its ports, and stops it.
//!
//! A coordinator stops in this order. It tells applications to begin elsewhere. It serves the transactions that have begun,
//! up to a time limit. It ends the streams.
//! It ends its incarnation in the log, so that no other one has to wait for the lease. At a hard deadline
//! it closes all connections, because one silent peer would keep tonic's graceful shutdown waiting for ever.

use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pactum_access::identities::Identities;
use pactum_access::own_token::{self, OwnToken};
use pactum_timers::coordinator::LAST_ANSWERS;
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout_at};

use crate::admin::actions::takeover::complete_for_ever;

#[cfg(feature = "bench")]
pub mod bench;
pub(crate) mod connection;
mod in_process;
mod parts;
mod ports;
mod tls;

use self::connection::{Listener, Socket};
use crate::admin::{Admin, Latest};
use crate::config::{Config, ConfigError};
use crate::decision_log::DecisionLog;
use crate::decision_log::causes::chain;
use crate::decision_log::finisher::{Finisher, FinisherConfig};
use crate::decision_log::writer::{LogWriter, WriterConfig};
use crate::error::ServiceError;
use crate::examiner::Examiner;
use crate::lifecycle::Lifecycle;
use crate::metrics::{History, Metrics, not_ready};
use crate::outages::OutageDetector;
use crate::recovery::{Keeper, Takeover, forget_for_ever};
use crate::registry::Registry;
use crate::service::snapshots::Readers;
use crate::shard::log_client::LogClient;
use crate::shard::{Inspect, Phases, Selection};
use crate::tasks::Tasks;
pub use in_process::InProcess;
use parts::{Parts, advertised, report_health, start_shards};
use ports::{Ports, Server};
pub use tls::follow_certificate;

/// Open sockets. The caller chooses the addresses, and knows them before the coordinator starts. Other transports than
/// TCP are possible: see [`Listener`].
#[derive(Debug)]
pub struct Listeners<L = TcpListener> {
    /// For applications and participants.
    pub public: L,
    /// For operators.
    pub admin: L,
}

impl Listeners {
    /// Binds the addresses of a configuration; port 0 takes a free one.
    ///
    /// # Errors
    /// An address cannot be bound.
    pub async fn bind(config: &Config) -> std::io::Result<Self> {
        Ok(Self {
            public: TcpListener::bind(config.listen).await?,
            admin: TcpListener::bind(config.admin_listen).await?,
        })
    }
}

/// Why a coordinator did not start, or stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// A setting is invalid. Nothing happened.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A TLS file cannot be read, or has the wrong content. Nothing happened.
    #[error("the TLS file {path} cannot be used")]
    Tls {
        /// The file.
        path: String,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// The file of `admin_tokens` or `identities` cannot be used. Nothing happened.
    #[error("the tokens and identities that may use the coordinator cannot be read")]
    AdminTokens(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A listener failed, or the content of the TLS files is invalid.
    #[error("the ports cannot be served")]
    Listen(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A necessary task has ended. Open transactions are in the same state as after a crash.
    #[error("{task} has ended unexpectedly")]
    Failed {
        /// The task.
        task: &'static str,
    },
}

/// Serves until `shutdown`. Then it finishes open transactions within [`Config::drain`], and stops within
/// [`Config::stop_within`].
///
/// # Errors
/// It could not start, or a part of it failed.
pub async fn serve<L: Listener>(
    listeners: Listeners<L>,
    log: Arc<dyn DecisionLog>,
    config: Config,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let coordinator = Coordinator::start(listeners, log, config)?;
    let failed = tokio::select! {
        () = shutdown => None,
        error = coordinator.failed() => Some(error),
    };
    match failed {
        None => coordinator.stop().await,
        Some(error) => Err(error),
    }
}

/// One running coordinator. Dropping it stops it as a crash would.
pub struct Coordinator {
    parts: Parts,
    operators: Admin,
    ports: Ports,
    own_token: Option<Arc<OwnToken>>,
    config: Config,
}

impl fmt::Debug for Coordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Coordinator({}, {})", self.ports.public, self.ports.admin)
    }
}

/// What the files hold that the settings name.
struct FileContents {
    tls: Option<tls::Files>,
    /// Who may use the admin address, and with `identities` also the other one.
    identities: Option<Arc<Identities>>,
}

fn check_addresses(
    config: &Config,
    public: Option<SocketAddr>,
    admin: Option<SocketAddr>,
) -> Result<(), ServeError> {
    if let Some(address) = public {
        config.check_address(address)?;
    }
    Ok(admin.map_or(Ok(()), |address| config.check_admin_address(address))?)
}

/// Checks every setting, and reads the files that they name. A start does this before it uses the log.
fn usable(config: &Config) -> Result<FileContents, ServeError> {
    config.check()?;
    let tls = tls::Files::read(config)?;
    let identities = config.identities.as_deref().or(config.admin_tokens.as_deref()).map(Identities::open);
    let identities = identities.transpose().map_err(|error| ServeError::AdminTokens(error.into()))?;
    let asks_certificates = config.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some());
    if !asks_certificates && identities.as_ref().is_some_and(|identities| identities.has_certificates()) {
        let remedy = "the file of identities lists certificates, and this authority must have signed them";
        return Err(
            ConfigError::OutOfRange { key: "tls.client_ca", found: "not set".to_owned(), remedy }.into()
        );
    }
    Ok(FileContents { tls, identities })
}

/// Keeps the TLS files up to date, and lets the metrics report on all files that are read again.
fn follow_files(
    config: &Config,
    tls: Option<tls::Files>,
    identities: Option<&Arc<Identities>>,
    metrics: &Metrics,
    tasks: &Tasks,
) -> Option<tls::Current> {
    if let Some(identities) = identities {
        metrics.reloads().follow(identities);
    }
    let tls = tls::Current::new(config, tls)?;
    tasks.spawn(tls.clone().follow(metrics.clone()));
    Some(tls)
}

impl Coordinator {
    /// Checks whether a coordinator could start with these settings, without using its log or binding its addresses.
    /// [`start`](Self::start) makes the same checks.
    ///
    /// # Errors
    /// As of [`start`](Self::start).
    pub fn check(config: &Config) -> Result<(), ServeError> {
        usable(config).map(drop)
    }

    /// Starts a coordinator. Once it has an incarnation in the log, it accepts calls, and [`ready`](Self::ready)
    /// returns. Until then callers get an error and retry.
    ///
    /// # Errors
    /// A setting or a TLS file is invalid. Must be called within a tokio runtime.
    pub fn start<L: Listener>(
        listeners: Listeners<L>,
        log: Arc<dyn DecisionLog>,
        config: Config,
    ) -> Result<Self, ServeError> {
        Self::start_on(Some(socket(listeners.public)?), Some(socket(listeners.admin)?), log, config)
    }

    /// Starts a coordinator inside a service, for this process alone. It has no address for applications and
    /// participants, and serves operators only if there is a listener for them.
    ///
    /// Any number of services can use one log in this way. Each coordinator finishes what others have left behind, if
    /// all resources of the transaction are attached to it. A coordinator with an address finishes everything.
    ///
    /// # Errors
    /// As of [`start`](Self::start).
    pub fn embed(
        admin: Option<TcpListener>,
        log: Arc<dyn DecisionLog>,
        config: Config,
    ) -> Result<Self, ServeError> {
        Self::start_on(None, admin.map(socket).transpose()?, log, config)
    }

    /// The services for applications and participants, for calls within this process.
    #[doc(hidden)]
    pub fn in_process(&self) -> InProcess {
        InProcess {
            routes: self.parts.routes(&self.config).prepare(),
            transactions: self.parts.transactions(&self.config),
            participants: self.parts.participants(&self.config),
        }
    }

    fn start_on(
        public: Option<Socket>,
        admin: Option<Socket>,
        log: Arc<dyn DecisionLog>,
        config: Config,
    ) -> Result<Self, ServeError> {
        let FileContents { tls, identities } = usable(&config)?;
        let addresses = Ports::new(public.as_ref(), admin.as_ref());
        check_addresses(
            &config,
            public.as_ref().map(|_| addresses.public),
            admin.as_ref().map(|_| addresses.admin),
        )?;

        let lifecycle =
            Arc::new(Lifecycle::new(log.cluster().clone(), OutageDetector::new(config.unknown_bound)));
        let tasks = Tasks::new(Arc::clone(&lifecycle));
        let registry = Arc::new(Registry::new(config.participants_max));
        let undecided_always = config.prepare_record_after.is_zero();
        let writer_config = WriterConfig { undecided_always, ..WriterConfig::default() };
        let metrics = Metrics::default();
        let tls = follow_files(&config, tls, identities.as_ref(), &metrics, &tasks);
        let writer = LogWriter::start_measured(Arc::clone(&log), writer_config, metrics.log_meter());
        let finisher = Finisher::start(Arc::clone(&log), FinisherConfig::default());
        let log_client = LogClient::start(Arc::clone(&log), writer, finisher, &tasks);
        let has_admin = admin.is_some();
        let shards = start_shards(&config, &log_client, &registry, &lifecycle, &tasks, &metrics, has_admin);
        let examiner = Examiner::new(Arc::clone(&registry), config.examine_timeout);
        let (latest, history) = (Latest::default(), History::default());
        tasks.spawn(history.clone().follow(metrics.clone()));
        let readers = Readers::new(&log_client.log, &lifecycle, &metrics, &tasks);
        let parts = Parts {
            log_client,
            shards,
            registry,
            lifecycle,
            examiner,
            tasks,
            metrics,
            history,
            latest,
            readers,
        };

        let (health, health_service) = tonic_health::server::health_reporter();
        let (membership, members) = tokio::sync::watch::channel(None);
        let address = public.as_ref().map(|_| advertised(&config, addresses.public));
        let keeper = Keeper {
            log_client: parts.log_client.clone(),
            shards: Arc::clone(&parts.shards),
            lifecycle: Arc::clone(&parts.lifecycle),
            observer: config.observer.clone(),
            metrics: parts.metrics.clone(),
            address: address.clone().unwrap_or_default(),
            serves: public.is_some(),
            heartbeat: config.heartbeat,
            lease: config.lease,
            membership,
        };
        let takeover = Takeover {
            log_client: parts.log_client.clone(),
            shards: Arc::clone(&parts.shards),
            registry: Arc::clone(&parts.registry),
            lifecycle: Arc::clone(&parts.lifecycle),
            metrics: parts.metrics.clone(),
            health: health.clone(),
            observer: config.observer.clone(),
            period: config.heartbeat,
            look_again: config.lease,
            open_max: config.transactions_open_max,
        };
        parts.spawn_until_drain("the keeper of the incarnation", keeper.run());
        parts.detect_outages();
        parts.spawn_until_drain("recovery", takeover.run(members.clone()));
        parts.tasks.spawn(forget_for_ever(log, config.retention, parts.metrics.clone()));
        let reporting = parts.tasks.outlasting_failure();
        reporting.spawn(report_health(Arc::clone(&parts.lifecycle), health));

        let operators = parts.admin(&config, address);
        parts.tasks.spawn(operators.clone().keep_notes());
        parts.tasks.spawn(complete_for_ever(operators.clone(), members, config.lease));
        let known = identities.as_ref().filter(|_| config.identities.is_some());
        let server = Server {
            config: &config,
            tls: tls.as_ref(),
            identities: known,
            health: &health_service,
            tasks: &parts.tasks,
        };
        if let Some(socket) = public {
            let (routes, http) = (parts.routes(&config), parts.http(&config, tls.as_ref()));
            addresses.serve_calls(&server, socket, routes, http)?;
        }
        let own_token = admin.as_ref().and_then(|_| ports::own_token(&config, addresses.admin, &parts.tasks));
        if let Some(socket) = admin {
            let gate = ports::gate(&config, addresses.admin, identities.clone(), own_token.clone());
            let others = crate::admin::scrape::routes(parts.monitoring(), operators.clone());
            let server = Server { tasks: &reporting, ..server };
            addresses.serve_operators(&server, socket, gate, operators.clone(), others)?;
        }
        let log = parts.log_client.log.kind();
        let shown = |address: SocketAddr| (address.port() != 0).then(|| tracing::field::display(address));
        tracing::info!(
            public = shown(addresses.public),
            admin = shown(addresses.admin),
            log,
            "coordinator started"
        );
        Ok(Self { parts, operators, ports: addresses, own_token, config })
    }

    /// The address for applications and participants. `0.0.0.0:0` if there is [none](Self::embed).
    pub fn public_addr(&self) -> SocketAddr {
        self.ports.public
    }

    /// The address for operators. `0.0.0.0:0` if there is none.
    pub fn admin_addr(&self) -> SocketAddr {
        self.ports.admin
    }

    /// [`public_addr`](Self::public_addr) as a URL.
    pub fn public_url(&self) -> String {
        self.url(self.ports.public)
    }

    /// [`admin_addr`](Self::admin_addr) as a URL.
    pub fn admin_url(&self) -> String {
        self.url(self.ports.admin)
    }

    /// The token with which a program acts on the admin address; `None` if there are identities, or anyone may act.
    pub fn admin_token(&self) -> Option<&str> {
        self.own_token.as_deref().map(OwnToken::reveal)
    }

    /// The console's URL. With an [`admin_token`](Self::admin_token) it logs in, so keep it out of log files.
    pub fn console_link(&self) -> String {
        self.admin_token()
            .map_or_else(|| self.admin_url(), |token| own_token::login_link(&self.admin_url(), token))
    }

    fn url(&self, address: SocketAddr) -> String {
        let scheme = if self.config.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{address}")
    }

    /// The approximate number of unfinished transactions.
    pub fn transactions_open(&self) -> usize {
        self.parts.shards.open()
    }

    /// The metrics in the Prometheus text format 0.0.4, for a process that serves its own. The problems
    /// and `pactum_branches_prepared` are as last looked up for `/metrics`, a command or the console.
    pub fn metrics(&self) -> String {
        let monitoring = self.parts.monitoring();
        monitoring.text().unwrap_or_default()
    }

    /// How many violations of the protocol were seen, by a peer, the log, or this coordinator: 0 in a healthy system.
    /// Each one is logged too.
    pub fn violations(&self) -> u64 {
        self.parts.shards.violations()
    }

    /// Returns once the coordinator has an incarnation and accepts calls.
    pub async fn ready(&self) {
        let mut standing = self.parts.lifecycle.subscribe();
        // This cannot fail, because `self` holds the sender.
        drop(standing.wait_for(|standing| standing.incarnation.is_some()).await);
    }

    /// Why no new transactions are accepted; empty if they are. `/health/ready` says the same.
    pub fn not_ready(&self) -> Vec<String> {
        not_ready(&self.parts.lifecycle)
    }

    /// Returns once every shard has answered a question, for a watchdog. Does not return if one of them has ended or
    /// hangs: then only a restart helps.
    pub async fn responds(&self) {
        let none = || Selection::Page { before: None, limit: 0, phases: Phases::None };
        if self.parts.shards.inspect(|reply| Inspect::Transactions(none(), reply)).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns only if a task has panicked, or a necessary one has ended. The coordinator has then stopped working as in a crash,
    /// and its health checks fail. Drop it, and start another one.
    pub async fn failed(&self) -> ServeError {
        ServeError::Failed { task: self.parts.lifecycle.failed().await }
    }

    /// Stops in the order described at the top of this file.
    ///
    /// # Errors
    /// It has [failed](Self::failed), before or meanwhile. If stopping takes too long, it is cut short, and this is only logged.
    pub async fn stop(self) -> Result<(), ServeError> {
        let lifecycle = Arc::clone(&self.parts.lifecycle);
        tokio::select! {
            biased;
            task = lifecycle.failed() => Err(ServeError::Failed { task }),
            () = self.stop_boxed() => Ok(()),
        }
    }

    /// Not `async`, so that the future is compiled here and not in each crate that awaits it.
    fn stop_boxed(self) -> BoxFuture<'static, ()> {
        Box::pin(self.stop_in_order())
    }

    async fn stop_in_order(self) {
        /// A longer wait is as good as endless, and may not fit into an `Instant`.
        const CENTURY: Duration = Duration::from_hours(100 * 365 * 24);
        let begun = Instant::now();
        let hard = begun + self.config.stop_within.min(CENTURY);
        tracing::info!(open = self.parts.shards.open(), "draining");
        self.parts.lifecycle.drain();
        self.drained(begun + self.config.drain.min(CENTURY)).await;

        for session in self.parts.registry.sessions().iter() {
            session.end(ServiceError::Draining);
        }
        self.ports.let_go();
        let Parts { log_client, .. } = &self.parts;
        let left = hard.saturating_duration_since(Instant::now());
        log_client.writer.shut_down(left / 2).await;
        let farewell = async {
            if let Err(error) = log_client.finisher.shut_down().await {
                tracing::warn!(error = %chain(&error), "the last end records were not written");
            }
            self.operators.remove_own_note().await;
            let Some(incarnation) = self.parts.lifecycle.own() else { return };
            if let Err(error) = log_client.log.end_incarnation(incarnation).await {
                tracing::warn!(error = %chain(&error), "other coordinators must wait until our lease expires");
            }
        };
        if timeout_at(hard, farewell).await.is_err() {
            tracing::warn!(
                "our end could not be written to the log in time: other coordinators must wait until our lease expires"
            );
        }
        // Give peers a moment to read their last answers, but do not wait for silent ones.
        let patience = hard.min(Instant::now() + LAST_ANSWERS.get());
        if timeout_at(patience, self.ports.ended()).await.is_err() {
            tracing::debug!("closing connections that are still in use");
        }
        self.parts.tasks.kill();
        self.parts.tasks.ended().await;
        // The task of a hold keeps the log open, and the next coordinator may need its file.
        timeout_at(hard, self.parts.readers.snapshots.rested()).await.ok();
        tracing::info!("stopped");
    }

    /// Waits until all our own transactions have finished, up to the limit. Transactions that we recovered pass to
    /// other coordinators when our incarnation ends.
    async fn drained(&self, limit: Instant) {
        let shards = &self.parts.shards;
        let own = || shards.open().saturating_sub(shards.recovering());
        while !self.parts.lifecycle.applications.is_empty() || own() > 0 {
            if Instant::now() >= limit {
                let open = own();
                tracing::warn!(
                    open,
                    "unfinished transactions remain; another coordinator finishes those that are decided"
                );
                return;
            }
            tokio::time::sleep(DRAIN_LOOK).await;
        }
    }

    /// Stops as a crash would: tasks are aborted, connections are closed, and nothing is written. Dropping does the
    /// same.
    pub fn kill(self) {
        drop(self);
    }
}

impl Drop for Coordinator {
    fn drop(&mut self) {
        self.parts.tasks.kill();
    }
}

fn socket<L: Listener>(listener: L) -> Result<Socket, ServeError> {
    Socket::new(listener).map_err(|error| ServeError::Listen(error.into()))
}

/// Interval of the checks for open transactions while draining.
const DRAIN_LOOK: Duration = Duration::from_millis(10);
