//! Starts a gateway, accepts its clients, and stops it in order.

use std::collections::BTreeSet;
use std::future::pending;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{OptionFuture, join_all, select};
use pactum::__private::Servers;
use pactum::participant::StartError;
use pactum::{Pactum, Participant};
use pactum_guards::panics::on_panic;
use pactum_timers::gateway::{ASK_EVERY, ATTACH_WITHIN, FIRST_LOOK_WITHIN, LOOK_EVERY, RECOVER_WITHIN};
use pactum_timers::sdk::{SCAN_INTERVAL, TIDY_PERIOD_MAX};
use parking_lot::Mutex;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::database::Database;
use crate::login::{self, ClientTls};
use crate::members::attached;
use crate::metrics::Metrics;
use crate::monitor::{self, Monitored};
use crate::neighbours::Neighbours;
use crate::shared::{Member, Options, Shared};
use crate::socket::{KEEPALIVE, Socket};

/// The most connections that have not sent their first message. They do not count as clients, so a statement can be
/// cancelled when the gateway is full.
const ARRIVING_MAX: usize = 1024;

/// Each opens a connection to each host, before any login.
const FOREIGN_CANCELS_MAX: usize = 4;

/// Each opens a connection.
const LAST_LOOKS_MAX: usize = 4;

/// The pause before the next look, or after a connection could not be accepted.
const MOMENT: Duration = Duration::from_millis(100);

/// Where clients connect.
#[derive(Debug)]
pub enum Listener {
    /// Without [TLS](Gateway::listen_with_tls) it should be on loopback.
    Tcp(TcpListener),
    /// A Unix socket.
    Unix(UnixListener),
}

impl Listener {
    async fn accept(&self) -> io::Result<Box<dyn Socket>> {
        match self {
            Self::Tcp(listener) => {
                let (socket, _) = listener.accept().await?;
                socket.set_nodelay(true)?;
                socket2::SockRef::from(&socket).set_tcp_keepalive(&KEEPALIVE)?;
                Ok(Box::new(socket))
            }
            Self::Unix(listener) => Ok(Box::new(listener.accept().await?.0)),
        }
    }
}

/// A running gateway. It should end with [`stop`](Self::stop). Dropping it ends it at once, like a crash: prepared branches
/// keep their locks until another gateway of their database ends them.
#[derive(Debug)]
pub struct Gateway {
    shared: Arc<Shared>,
    /// Whether anyone has asked for its readiness.
    is_watched: Arc<AtomicBool>,
    sessions: TaskTracker,
    ended: CancellationToken,
    _ends: DropGuard,
}

impl Gateway {
    /// Checks the databases, and makes them participants at the coordinators of `pactum`. One that is down takes part once
    /// it is back, and so does an [optional](Database::optional) one that fails its check.
    ///
    /// # Errors
    /// No database can take part, one that is not optional refuses the login or fails its check, or two have the same name.
    /// Nothing is running.
    pub async fn start(
        pactum: Pactum,
        databases: Vec<Database>,
        options: Options,
    ) -> Result<Self, StartError> {
        let shared = Arc::new(Shared {
            pactum,
            members: Mutex::default(),
            servers: Servers::default(),
            faults: tokio::sync::watch::Sender::default(),
            metrics: Metrics::new(),
            places: Semaphore::new(options.connections_max.min(Semaphore::MAX_PERMITS)),
            options,
            branches: TaskTracker::new(),
            coordinators_not_ready: tokio::sync::watch::Sender::default(),
            neighbours: Neighbours::default(),
            foreign_cancels: Semaphore::new(FOREIGN_CANCELS_MAX),
            last_looks: Semaphore::new(LAST_LOOKS_MAX),
            leaving: CancellationToken::new(),
            closing: CancellationToken::new(),
            keys: Mutex::default(),
            failure: OnceLock::new(),
        });
        let ended = CancellationToken::new();
        // From here on, an error drops this and so ends all that was started.
        let gateway = Self {
            shared: Arc::clone(&shared),
            is_watched: Arc::default(),
            sessions: TaskTracker::new(),
            _ends: ended.clone().drop_guard(),
            ended: ended.clone(),
        };
        shared.spawn(ended.clone().run_until_cancelled_owned(Arc::clone(&shared).scan()));
        shared.spawn(ended.clone().run_until_cancelled_owned(Arc::clone(&shared).tidy()));
        let passed = Box::pin(shared.start_all(&databases)).await?;
        timeout(ATTACH_WITHIN.get(), shared.attached(&passed)).await.ok();
        // This opens a connection before clients can take all that the server has.
        timeout(FIRST_LOOK_WITHIN.get(), shared.look()).await.ok();
        shared.spawn(ended.clone().run_until_cancelled_owned(Arc::clone(&shared).watch()));
        shared
            .spawn(ended.clone().run_until_cancelled_owned(crate::stalled_locks::watch(Arc::clone(&shared))));
        shared.spawn(ended.run_until_cancelled_owned(Arc::clone(&shared).watch_coordinators()));
        Ok(gateway)
    }

    /// Serves one more database. This does not wait for a connection: it takes part once it has passed its check.
    ///
    /// # Errors
    /// The gateway has a database of that name.
    pub async fn add(&self, database: Database) -> Result<(), StartError> {
        Box::pin(self.shared.add(&database)).await
    }

    /// Refuses new branches in a database. If it is known to have no open or prepared one, this also removes it and closes its
    /// clients' connections. Returns whether it is gone; call this again until it is. To serve it later, make a new [`Database`].
    pub async fn retire(&self, name: &str) -> bool {
        Box::pin(self.shared.retire(name)).await
    }

    /// Takes back a [`retire`](Self::retire) that has returned `false`.
    pub fn keep(&self, name: &str) {
        if let Some(member) = self.shared.members().get_mut(name).filter(|member| member.is_leaving) {
            member.is_leaving = false;
            member.participant.resume();
        }
    }

    /// Shows operators why databases could not be added, among the [problems](Self::problems). This replaces the earlier faults.
    pub fn set_faults(&self, faults: Vec<String>) {
        self.shared.faults.send_replace(faults);
    }

    /// Serves clients of PostgreSQL at this listener too, from now on.
    pub fn listen(&self, listener: Listener) {
        self.accept(listener, pending(), |shared, client, permit| {
            login::postgres::serve(shared, client, None, permit)
        });
    }

    /// The same for clients that use TLS.
    pub fn listen_with_tls(&self, listener: Listener, tls: ClientTls) {
        self.accept(listener, pending(), move |shared, client, permit| {
            login::postgres::serve(shared, client, Some(tls.clone()), permit)
        });
    }

    /// Serves the clients of one MySQL or MariaDB database at this listener, for as long as the gateway has that database.
    /// Without `tls`, it offers a certificate of its own. Its server needs TLS too. Returns `false` if the gateway has no such database.
    pub fn listen_for(&self, name: &str, listener: Listener, tls: Option<ClientTls>) -> bool {
        let Some(served) = self.shared.members().get(name).map(|it| Arc::clone(&it.served)) else {
            return false;
        };
        let Some(mysql) = served.database.mysql().cloned() else { return false };
        let tls = tls.or_else(ClientTls::self_signed);
        self.accept(listener, served.database.retired(), move |shared, client, permit| {
            login::mysql::serve(shared, (Arc::clone(&served), mysql.clone()), client, tls.clone(), permit)
        });
        true
    }

    /// `serve` gets each client, with a permit that it holds until the client's first message.
    fn accept<F: Future<Output = ()> + Send + 'static>(
        &self,
        listener: Listener,
        until: impl Future<Output = ()> + Send + 'static,
        serve: impl Fn(Arc<Shared>, Box<dyn Socket>, OwnedSemaphorePermit) -> F + Send + 'static,
    ) {
        let (shared, sessions, ended) = (Arc::clone(&self.shared), self.sessions.clone(), self.ended.clone());
        let leaving = shared.leaving.clone();
        let accepting = async move {
            let arriving = Arc::new(Semaphore::new(ARRIVING_MAX));
            while let Ok(permit) = Arc::clone(&arriving).acquire_owned().await {
                match listener.accept().await {
                    Ok(client) => {
                        // A task of its own is not polled for the end of the gateway at each message.
                        let session = sessions.spawn(serve(Arc::clone(&shared), client, permit));
                        let abort = session.abort_handle();
                        let ended = ended.clone();
                        tokio::spawn(async move {
                            ended.run_until_cancelled(session).await;
                            abort.abort();
                        });
                    }
                    Err(error) => {
                        tracing::warn!(%error, "a connection could not be accepted");
                        sleep(MOMENT).await;
                    }
                }
            }
        };
        let accepting = select(Box::pin(until), Box::pin(accepting)).map(drop);
        self.shared.spawn(
            self.ended.clone().run_until_cancelled_owned(leaving.run_until_cancelled_owned(accepting)),
        );
    }

    /// Serves `/health/live`, `/health/ready` and `/metrics` at this listener, in plain HTTP.
    pub fn monitor(&self, listener: TcpListener) {
        let serving = axum::serve(
            listener,
            monitor::routes(Arc::clone(&self.shared) as _, Arc::clone(&self.is_watched)),
        );
        self.shared.spawn(serving.with_graceful_shutdown(self.ended.clone().cancelled_owned()).into_future());
    }

    /// Why the gateway must be restarted: one of its tasks has panicked. `/health/live` says the same. A panic in a client's
    /// session does not count, since it only closes that connection.
    pub fn failure(&self) -> Option<String> {
        self.shared.failure()
    }

    /// Why a new transaction would fail now, for each database in which it would.
    pub fn problems(&self) -> Vec<String> {
        self.shared.problems()
    }

    /// Why a new transaction would fail now, apart from [optional](Database::optional) databases. Empty if the gateway is ready.
    pub fn not_ready(&self) -> Vec<String> {
        self.shared.not_ready()
    }

    /// All metrics, in the format of Prometheus.
    pub fn metrics(&self) -> String {
        self.shared.metrics()
    }

    /// How many protocol violations its participants have seen. It should be zero.
    pub fn violations(&self) -> u64 {
        self.shared.members().values().map(|member| member.participant.violations()).sum()
    }

    /// Drains, and stops the gateway and an embedded coordinator.
    ///
    /// No statement is refused meanwhile. The times are parts of [`Options::drain`]:
    ///
    /// 1. It is not ready, and still accepts connections: for a fifth if its readiness was ever asked over HTTP, and up to half
    ///    while earlier transactions are open.
    /// 2. It stops listening. For a fifth, it closes each session that a pool checks.
    /// 3. It closes each session when that is idle, and at the end all others.
    pub async fn stop(self) {
        let shared = &self.shared;
        let (began, drain) = (Instant::now(), shared.options.drain);
        let until = began + drain;
        shared.branches.close();
        if self.is_watched.load(Ordering::Relaxed) {
            sleep(drain / 5).await;
        }
        timeout_at(began + drain / 2, shared.branches.wait()).await.ok();
        shared.leaving.cancel();
        self.sessions.close();
        timeout(drain / 5, self.sessions.wait()).await.ok();
        shared.closing.cancel();
        // Idle sessions need a moment to tell their clients.
        if timeout_at(until.max(Instant::now() + MOMENT), self.sessions.wait()).await.is_err() {
            tracing::warn!(sessions = self.sessions.len(), "sessions with open transactions are closed");
        }
        // Branches that have committed may belong to a root elsewhere.
        let has_open =
            || shared.databases().iter().any(|served| served.database.resource().has_open_branches());
        while has_open() && Instant::now() < until {
            sleep(MOMENT).await;
        }
        self.ended.cancel();
        let members = std::mem::take(&mut *self.shared.members());
        let participants: Vec<_> = members.into_values().map(|member| member.participant).collect();
        for participant in &participants {
            // An embedded coordinator stops before the participants do, and must know that they leave on purpose.
            participant.drain();
            participant.scan_soon();
        }
        let within = until.saturating_duration_since(Instant::now()).max(RECOVER_WITHIN.get());
        // One that was never attached can end no branch.
        let recoveries: Vec<_> =
            participants.iter().filter(|it| it.cluster().is_some()).map(|it| it.recovered(within)).collect();
        for error in join_all(recoveries).await.into_iter().filter_map(Result::err) {
            tracing::warn!(%error, "branches may keep their locks until another gateway finishes them");
        }
        shared.pactum.clone().shutdown().await;
        join_all(participants.into_iter().map(Participant::stop)).await;
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.shared.members().clear();
        self.shared.neighbours.close();
    }
}

impl Shared {
    /// Starts a task that all clients need.
    fn spawn(self: &Arc<Self>, task: impl Future<Output: Send> + Send + 'static) {
        let shared = Arc::clone(self);
        tokio::spawn(on_panic(task, move |panic| {
            let failure = format!("a task of the gateway has panicked ({panic}): restart this process");
            shared.failure.get_or_init(|| failure.clone());
            tracing::error!("{failure}");
        }));
    }

    /// Waits until each of these databases has a coordinator.
    async fn attached(&self, names: &BTreeSet<String>) {
        let is_missing =
            |name: &String| self.members().get(name).is_some_and(|it| attached(&it.participant) == 0);
        while names.iter().any(is_missing) {
            sleep(MOMENT / 10).await;
        }
    }

    async fn scan(self: Arc<Self>) {
        loop {
            sleep(SCAN_INTERVAL.get()).await;
            for member in self.members().values() {
                member.participant.scan_soon();
            }
        }
    }

    async fn tidy(self: Arc<Self>) {
        loop {
            sleep(TIDY_PERIOD_MAX.get()).await;
            self.servers.tidy();
        }
    }

    async fn watch(self: Arc<Self>) {
        loop {
            sleep(LOOK_EVERY.get()).await;
            tokio::join!(self.look(), self.servers.query_next());
            if let Some(cluster) = self.cluster() {
                self.servers.find_orphans(&cluster).await;
            }
            self.report_escapes().await;
        }
    }

    async fn look(&self) {
        if let Some(cluster) = self.cluster() {
            join_all(self.databases().iter().map(|it| it.watch.look(&it.database, &cluster))).await;
        }
    }

    /// The name of the log, once a coordinator has said it.
    pub(crate) fn cluster(&self) -> Option<pactum::Cluster> {
        self.members().values().find_map(|member| member.participant.cluster())
    }

    async fn watch_coordinators(self: Arc<Self>) {
        loop {
            // All participants have the same coordinators, so the one that has reached most of them asks.
            let asked = self
                .members()
                .values()
                .map(|it| &it.participant)
                .max_by_key(|it| attached(it))
                .map(Participant::coordinators_not_ready);
            let reasons = OptionFuture::from(asked).await;
            self.coordinators_not_ready.send_replace(reasons.unwrap_or_default());
            sleep(ASK_EVERY.get()).await;
        }
    }
}

impl Monitored for Shared {
    fn failure(&self) -> Option<String> {
        self.failure
            .get()
            .cloned()
            .or_else(|| self.members().values().find_map(|member| member.participant.failure()))
    }

    fn start_probes(&self) {
        for member in self.members().values() {
            member.served.database.resource().start_probes();
        }
    }

    fn not_ready(&self) -> Vec<String> {
        if let Some(failure) = self.failure() {
            return vec![failure];
        }
        if self.branches.is_closed() {
            return vec![String::from("it is stopping")];
        }
        let reasons = self.coordinators_not_ready.borrow().clone();
        let reasons = reasons.into_iter().map(|why| format!("its coordinator is not ready: {why}"));
        let members = self.members();
        let can_use_any = members.values().any(|member| member.problem().is_none());
        let needed = members.values().filter(|member| !(can_use_any && member.served.database.is_optional));
        reasons.chain(needed.filter_map(Member::problem)).collect()
    }

    fn problems(&self) -> Vec<String> {
        let mut problems = self.faults.borrow().clone();
        problems.extend(self.servers.orphans());
        problems.extend(self.members().values().filter_map(Member::problem));
        problems
    }

    fn metrics(&self) -> String {
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        for member in self.members().values() {
            let metrics = &member.served.metrics;
            metrics.attached.set(number(attached(&member.participant)));
            metrics.quarantined.set(number(member.participant.quarantined().len()));
            metrics.usable.set(member.problem().is_none().into());
        }
        self.metrics.faults.set(number(self.faults.borrow().len()));
        self.metrics.text()
    }
}
