//! A coordinator inside the service: no server to run, and no port. Needs the feature `embedded` or `embedded-lean`.
//!
//! ```no_run
//! use pactum::Pactum;
//!
//! # async fn example() -> Result<(), pactum::BoxError> {
//! let (orders, stock) = ("postgres://shop@localhost/orders", "postgres://shop@localhost/stock");
//! // Decisions are stored in a database that the service has anyway.
//! let pactum = Pactum::embedded_strict(stock).await?;
//! let orders = pactum.connect_postgres("orders", orders).await?;
//! let stock = pactum.connect_postgres("stock", stock).await?;
//! pactum
//!     .atomic(async |tx| -> Result<_, pactum::BoxError> {
//!         sqlx::query("INSERT INTO orders VALUES ('lamp')").execute(orders.on(&tx)).await?;
//!         sqlx::query("UPDATE items SET left = left - 1").execute(stock.on(&tx)).await?;
//!         Ok(())
//!     })
//!     .await?;
//! pactum.shutdown().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Features
//! `embedded-lean` stores decisions in PostgreSQL. It builds faster, and also beside rusqlite. `embedded` adds the log in
//! a SQLite file, the pages of the console, and gRPC reflection.
//!
//! # The log in one of the service's databases
//! This is the fastest choice. The branch in that database is not prepared: it writes the decision in its own commit, after
//! the others have voted. That saves two of five forced writes. It happens by itself if the branch is begun last, runs at READ
//! COMMITTED, and its role may write the log. `docs/reference/branches.md` has the details.
//!
//! # Several copies of a service
//! Each copy has its own coordinator on the same log. If one dies, the others finish its transactions after 4 to 5 s,
//! and a restarted copy does so as well. A log in a SQLite file can be used by one process at a time.
//!
//! # Operators
//! The commands `pactum branch` and `pactum log` work with the log and the databases. For the console, metrics and all
//! other commands, open an [admin address](Embedded::admin).
//!
//! # When several services change data together
//! Start `pactum serve` on the same log, and replace [`Pactum::embedded_strict`] with [`Pactum::connect_strict`]. This can be done one
//! copy at a time: embedded services also attach to that coordinator if they can reach its address.

use std::io;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
pub use pactum_coordinator::Config;
pub use pactum_coordinator::decision_log::postgres::Credentials;
use pactum_coordinator::{
    Coordinator, InProcess, OpenLogError, ServeError, open_log_with, open_log_with_credentials,
};
use pactum_core::commit_order::CommitOrder;
use pactum_guards::last_branch::LastBranches;
use pactum_guards::panics::caught;
use pactum_proto::v1;
use pactum_proto::values::{CoordinatorMessage, ParticipantMessage};
use pactum_timers::sdk::{EMBEDDED_READY, EMBEDDED_RESTART};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;

use crate::client::{Builder, Pactum};
use crate::error::ConnectError;
use crate::transport::endpoint::Tls;
use crate::transport::here::{Answer, Calls, HERE, Opened, Services};

impl Pactum {
    /// Starts a coordinator inside this process.
    ///
    /// `log` is where it stores its decisions: `postgres://…`, a database of
    /// this service or another one, or `sqlite:FILE`. In PostgreSQL it creates a schema named `pactum`.
    ///
    /// See the [module](self) for an example, and [`embedded_strict_with`](Self::embedded_strict_with) for settings.
    ///
    /// # Errors
    /// See [`EmbeddedError`]. Nothing is running.
    pub async fn embedded_strict(log: impl Into<String>) -> Result<Self, EmbeddedError> {
        Self::embedded_strict_with(log).start().await
    }

    /// Settings for a coordinator inside this process. `log` is as for
    /// [`embedded_strict`](Self::embedded_strict).
    pub fn embedded_strict_with(log: impl Into<String>) -> Embedded {
        Embedded::new(log)
    }
}

/// Settings for a coordinator inside this process, made by [`Pactum::embedded_strict_with`].
#[must_use = "nothing runs unless start is called"]
pub struct Embedded {
    /// It may contain a password, and is not shown.
    log: String,
    config: Config,
    admin: Option<SocketAddr>,
    tls: Option<Tls>,
    credentials: Option<AssertUnwindSafe<Credentials>>,
    commit_order: CommitOrder,
}

impl std::fmt::Debug for Embedded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Embedded").field("admin", &self.admin).finish_non_exhaustive()
    }
}

impl Embedded {
    fn new(log: impl Into<String>) -> Self {
        Self {
            log: log.into(),
            config: Config::default(),
            admin: None,
            tls: None,
            credentials: None,
            commit_order: CommitOrder::default(),
        }
    }

    /// The commit order of transactions that do not choose one.
    pub fn commit_order(mut self, order: CommitOrder) -> Self {
        self.commit_order = order;
        self
    }

    /// Serves operators at this address: the console, metrics, health checks, and the command `pactum`. Default: no
    /// address. Addresses other than loopback need TLS and tokens, which are in the [config](Self::config).
    pub fn admin(mut self, address: impl Into<SocketAddr>) -> Self {
        self.admin = Some(address.into());
        self
    }

    /// All settings of the coordinator. `log`, `listen` and `admin_listen` have no effect here.
    pub fn config(mut self, config: Config) -> Self {
        self.config = config;
        self
    }

    /// Connects with TLS to coordinators that have an address, if there are any on the same log.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Asks for the log's current user and password before each new connection, so that they can change.
    pub fn credentials(mut self, credentials: Credentials) -> Self {
        self.credentials = Some(AssertUnwindSafe(credentials));
        self
    }

    /// Opens the log, and starts the coordinator.
    ///
    /// # Errors
    /// See [`EmbeddedError`]. Nothing is running.
    pub async fn start(self) -> Result<Pactum, EmbeddedError> {
        self.start_boxed().await
    }

    /// Not `async`, so that the future is compiled here and not in each crate that awaits it.
    fn start_boxed(self) -> BoxFuture<'static, Result<Pactum, EmbeddedError>> {
        Box::pin(self.start_and_connect())
    }

    async fn start_and_connect(self) -> Result<Pactum, EmbeddedError> {
        let Self { log, config, admin, tls, credentials, commit_order } = self;
        #[cfg(feature = "opentelemetry")]
        let config = if config.tracer.is_on() { config } else { Config { tracer: tracer(), ..config } };
        let (credentials, last_branches) = (credentials.map(|given| given.0), LastBranches::default());
        let settings =
            CoordinatorSettings { log, config, admin, credentials, last_branches: last_branches.clone() };
        let coordinator = settings.start().await?;
        let running = Arc::new(RunningServices(Mutex::new(Some(coordinator.in_process()))));
        let calls = Calls::new(last_branches, Arc::<RunningServices>::clone(&running));
        let asked_to_stop = Arc::clone(&calls.stopping);
        let mut builder = Builder::new([HERE]).here(calls).commit_order(commit_order);
        if let Some(tls) = tls {
            builder = builder.tls(tls);
        }
        let pactum = builder.connect().await?;
        let (stop, stopping) = oneshot::channel();
        let task = tokio::spawn(settings.run(coordinator, running, stopping));
        pactum.keep(Box::pin(async move {
            asked_to_stop.store(true, Ordering::Release);
            // If this is dropped now, the coordinator stops all the same.
            stop.send(()).ok();
            task.await.ok();
        }));
        Ok(pactum)
    }
}

/// The tracer that an embedded coordinator has unless [`Config::tracer`] is set. It passes spans to the layer of
/// `tracing-opentelemetry`, or else to the global tracer provider. Needs the feature `opentelemetry`.
#[cfg(feature = "opentelemetry")]
pub fn tracer() -> pactum_coordinator::trace::Tracer {
    crate::client::spans::recorded::tracer()
}

/// The services of the coordinator that runs now. They are removed while none runs, so that nothing keeps the log open.
struct RunningServices(Mutex<Option<InProcess>>);

const STOPPED: &str = "the coordinator of this process has stopped";

impl std::panic::UnwindSafe for RunningServices {}
impl std::panic::RefUnwindSafe for RunningServices {}

impl RunningServices {
    fn with<T>(&self, call: impl FnOnce(&InProcess) -> T) -> Option<T> {
        self.0.lock().as_ref().map(call)
    }
}

impl Services for RunningServices {
    fn call(&self, request: http::Request<Body>) -> BoxFuture<'static, Answer> {
        let routes = self.with(InProcess::routes);
        Box::pin(async move { Ok(tower_service::Service::call(&mut routes.ok_or(STOPPED)?, request).await?) })
    }

    fn attach(&self, requests: mpsc::Receiver<Vec<ParticipantMessage>>) -> Opened<Vec<CoordinatorMessage>> {
        self.with(|services| services.attach(requests)).ok_or_else(|| Status::unavailable(STOPPED))?
    }

    fn pipeline(&self, requests: mpsc::Receiver<v1::PipelineRequest>) -> Opened<v1::PipelineResponse> {
        self.with(|services| services.pipeline(requests)).ok_or_else(|| Status::unavailable(STOPPED))?
    }
}

/// What a coordinator is started with.
struct CoordinatorSettings {
    log: String,
    config: Config,
    admin: Option<SocketAddr>,
    credentials: Option<Credentials>,
    last_branches: LastBranches,
}

impl CoordinatorSettings {
    async fn start(&self) -> Result<Coordinator, EmbeddedError> {
        // First, so that the log is not touched if this fails.
        let admin = match self.admin {
            Some(address) => {
                let bound = TcpListener::bind(address).await;
                Some(bound.map_err(|source| EmbeddedError::Admin { address, source })?)
            }
            None => None,
        };
        let log = match self.credentials.clone() {
            Some(credentials) => open_log_with_credentials(&self.log, &self.config, credentials).await?,
            None => open_log_with(&self.log, &self.config).await?,
        };
        log.use_last_branches(self.last_branches.clone());
        let coordinator = Coordinator::embed(admin, log, self.config.clone())?;
        tokio::select! {
            ready = timeout(EMBEDDED_READY.get(), coordinator.ready()) => {
                ready.map_err(|_elapsed| EmbeddedError::NotReady)?;
            }
            failure = coordinator.failed() => return Err(failure.into()),
        }
        Ok(coordinator)
    }

    /// Keeps a coordinator running until `stopping` is answered or closed. A separate one would be restarted by the system
    /// if it fails; here we do that.
    async fn run(
        self,
        mut coordinator: Coordinator,
        running: Arc<RunningServices>,
        mut stopping: oneshot::Receiver<()>,
    ) {
        let serve = |services| *running.0.lock() = services;
        let stopped = || {
            serve(None);
            self.last_branches.close();
        };
        loop {
            let failure = tokio::select! {
                stop = &mut stopping => {
                    // Closed if all clones of `Pactum` were dropped without a shutdown.
                    if stop.is_ok() && let Err(error) = coordinator.stop().await {
                        tracing::warn!(%error, "the embedded coordinator did not stop cleanly");
                    }
                    return stopped();
                }
                failure = coordinator.failed() => failure,
            };
            stopped();
            drop(coordinator);
            tracing::error!(error = %failure, "the embedded coordinator has failed and is started again");
            coordinator = loop {
                let starting = async {
                    tokio::time::sleep(EMBEDDED_RESTART.get()).await;
                    caught(self.start()).await?.map_err(|error| error.to_string())
                };
                let started = tokio::select! {
                    _ = &mut stopping => return,
                    started = starting => started,
                };
                match started {
                    Ok(started) => break started,
                    Err(error) => {
                        tracing::error!(%error, "the embedded coordinator cannot be started again yet");
                    }
                }
            };
            serve(Some(coordinator.in_process()));
        }
    }
}

/// An embedded coordinator could not start. Nothing is running.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EmbeddedError {
    /// The log cannot be opened: its address is wrong, it is unreachable or in use, or its settings could lose decisions.
    #[error(transparent)]
    Log(#[from] OpenLogError),
    /// The admin address cannot be used.
    #[error("the admin address {address} cannot be used")]
    Admin {
        /// The address.
        address: SocketAddr,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// A setting is invalid, or the coordinator failed at its start.
    #[error(transparent)]
    Coordinator(#[from] ServeError),
    /// The log did not take the coordinator's registration in time.
    #[error("the log did not answer in time")]
    NotReady,
    /// The SDK did not connect to the coordinator.
    #[error(transparent)]
    Connect(#[from] ConnectError),
}
