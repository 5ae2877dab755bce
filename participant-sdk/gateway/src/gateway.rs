//! Starts a gateway, accepts its clients, and stops it in order.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use pactum::participant::{SessionState, StartError};
use pactum::{Pactum, Participant};
use pactum_guards::panics::on_panic;
use pactum_timers::gateway::{ASK_EVERY, ATTACH_WITHIN, FIRST_LOOK_WITHIN, LOOK_EVERY, RECOVER_WITHIN};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::database::{Database, KEEPALIVE};
use crate::escapes::Escapes;
use crate::exporter::Exporters;
use crate::link::Socket;
use crate::login::{self, ClientTls};
use crate::metrics::Metrics;
use crate::monitor::{self, Monitored};
use crate::neighbours::Neighbours;
use crate::shared::{Options, Served, Shared};
use crate::watch::Watch;

/// The most connections that have not sent their first message. They do not count as clients, so a statement can be
/// cancelled when the gateway is full.
const ARRIVING_MAX: usize = 1024;

/// Each opens a connection to each database, before any login.
const FOREIGN_CANCELS_MAX: usize = 4;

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
    /// Checks the databases, and makes them participants at the coordinators of `pactum`. One that is down takes part
    /// once it is back.
    ///
    /// # Errors
    /// All databases are down, one refuses the login or cannot take part, or two have the same name. Nothing is running.
    pub async fn start(
        pactum: Pactum,
        databases: Vec<Database>,
        options: Options,
    ) -> Result<Self, StartError> {
        let (down, mut participants) = (join_all(databases.iter().map(Database::why_down)).await, Vec::new());
        if let [Some(problem), ..] = &down[..]
            && down.iter().all(Option::is_some)
        {
            let resource = pactum::Resource::name(databases[0].resource()).clone();
            return Err(StartError::Check {
                resource,
                problem: format!("no connection to the database: {problem}"),
            });
        }
        for (place, database) in databases.iter().enumerate() {
            let resource = database.resource().clone();
            if databases[..place].iter().any(|earlier| earlier.name() == database.name()) {
                return Err(StartError::ResourceTwice {
                    resource: pactum::Resource::name(&resource).clone(),
                });
            }
            let builder = pactum.participant().observer(options.observer.clone()).down(down[place].clone());
            participants.push(builder.resource(resource).start().await?);
        }
        let up = participants.iter().zip(&down).filter(|(_, down)| down.is_none());
        timeout(ATTACH_WITHIN.get(), join_all(up.map(|(it, _)| it.attached()).collect::<Vec<_>>()))
            .await
            .ok();
        let metrics = Metrics::new();
        let served = |database: Database| {
            Arc::new(Served {
                metrics: metrics.of(database.name()),
                database,
                watch: Watch::default(),
                escapes: Escapes::default(),
                exporters: Exporters::default(),
            })
        };
        let shared = Arc::new(Shared {
            pactum,
            databases: databases.into_iter().map(served).collect(),
            metrics,
            places: Semaphore::new(options.connections_max.min(Semaphore::MAX_PERMITS)),
            options,
            branches: TaskTracker::new(),
            participants: Mutex::new(participants),
            coordinators_not_ready: tokio::sync::watch::Sender::default(),
            neighbours: Neighbours::default(),
            foreign_cancels: Semaphore::new(FOREIGN_CANCELS_MAX),
            leaving: CancellationToken::new(),
            closing: CancellationToken::new(),
            keys: Mutex::default(),
            failure: OnceLock::new(),
        });
        // This opens a connection before clients can take all that the server has.
        timeout(FIRST_LOOK_WITHIN.get(), shared.look()).await.ok();
        let ended = CancellationToken::new();
        shared.spawn(ended.clone().run_until_cancelled_owned(Arc::clone(&shared).watch()));
        shared.spawn(ended.clone().run_until_cancelled_owned(Arc::clone(&shared).watch_coordinators()));
        Ok(Self {
            shared,
            is_watched: Arc::default(),
            sessions: TaskTracker::new(),
            _ends: ended.clone().drop_guard(),
            ended,
        })
    }

    /// Serves clients at this listener too, from now on.
    pub fn listen(&self, listener: Listener) {
        self.accept(listener, None);
    }

    /// The same for clients that use TLS.
    pub fn listen_with_tls(&self, listener: Listener, tls: ClientTls) {
        self.accept(listener, Some(tls));
    }

    fn accept(&self, listener: Listener, tls: Option<ClientTls>) {
        let (shared, sessions, ended) = (Arc::clone(&self.shared), self.sessions.clone(), self.ended.clone());
        let leaving = shared.leaving.clone();
        let accepting = async move {
            let arriving = Arc::new(Semaphore::new(ARRIVING_MAX));
            while let Ok(permit) = Arc::clone(&arriving).acquire_owned().await {
                match listener.accept().await {
                    Ok(client) => {
                        // A task of its own is not polled for the end of the gateway at each message.
                        let session =
                            sessions.spawn(login::serve(Arc::clone(&shared), client, tls.clone(), permit));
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

    /// Why a new transaction would fail now. Empty if the gateway is ready.
    pub fn not_ready(&self) -> Vec<String> {
        self.shared.not_ready()
    }

    /// All metrics, in the format of Prometheus.
    pub fn metrics(&self) -> String {
        self.shared.metrics()
    }

    /// How many protocol violations its participants have seen. It should be zero.
    pub fn violations(&self) -> u64 {
        self.shared.participants().iter().map(Participant::violations).sum()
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
            || shared.databases.iter().any(|served| served.database.resource().has_open_branches());
        while has_open() && Instant::now() < until {
            sleep(MOMENT).await;
        }
        self.ended.cancel();
        let participants = std::mem::take(&mut *self.shared.participants());
        let within = until.saturating_duration_since(Instant::now()).max(RECOVER_WITHIN.get());
        for error in join_all(participants.iter().map(|it| it.recovered(within)))
            .await
            .into_iter()
            .filter_map(Result::err)
        {
            tracing::warn!(%error, "branches may keep their locks until another gateway finishes them");
        }
        shared.pactum.clone().shutdown().await;
        join_all(participants.into_iter().map(Participant::shutdown)).await;
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.shared.participants().clear();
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

    async fn watch(self: Arc<Self>) {
        loop {
            sleep(LOOK_EVERY.get()).await;
            self.look().await;
            self.report_escapes().await;
        }
    }

    async fn look(&self) {
        if let Some(cluster) = self.cluster() {
            join_all(self.databases.iter().map(|it| it.watch.look(&it.database, &cluster))).await;
        }
    }

    /// The name of the log, once a coordinator has said it.
    pub(crate) fn cluster(&self) -> Option<pactum::Cluster> {
        self.participants().iter().find_map(Participant::cluster)
    }

    async fn watch_coordinators(self: Arc<Self>) {
        loop {
            let asked: Vec<_> = self.participants().iter().map(Participant::coordinators_not_ready).collect();
            let reasons = join_all(asked).await.into_iter().max_by_key(Vec::len);
            self.coordinators_not_ready.send_replace(reasons.unwrap_or_default());
            sleep(ASK_EVERY.get()).await;
        }
    }
}

impl Monitored for Shared {
    fn failure(&self) -> Option<String> {
        self.failure.get().cloned().or_else(|| self.participants().iter().find_map(Participant::failure))
    }

    fn not_ready(&self) -> Vec<String> {
        if let Some(failure) = self.failure() {
            return vec![failure];
        }
        if self.branches.is_closed() {
            return vec![String::from("it is stopping")];
        }
        let problem = |(served, participant): (&Arc<Served>, &Participant)| {
            let sessions = participant.sessions();
            let takes_new =
                |state: &SessionState| matches!(state, SessionState::Attached { incarnation: Some(_) });
            if participant.is_draining() {
                Some(format!("an operator drains {}", served.name()))
            } else if sessions.iter().any(|session| takes_new(&session.state)) {
                served.watch.problem()
            } else {
                let why = match sessions.first().map(|session| &session.state) {
                    Some(SessionState::Detached { problem }) => format!("{problem}; "),
                    Some(_) | None => String::new(),
                };
                Some(format!("{why}no coordinator takes transactions of {}", served.name()))
            }
        };
        let reasons = self.coordinators_not_ready.borrow().clone();
        let reasons = reasons.into_iter().map(|why| format!("its coordinator is not ready: {why}"));
        reasons.chain(self.databases.iter().zip(&*self.participants()).filter_map(problem)).collect()
    }

    fn metrics(&self) -> String {
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        for (served, participant) in self.databases.iter().zip(&*self.participants()) {
            served
                .metrics
                .attached
                .set(number(participant.sessions().iter().filter(|it| it.is_attached()).count()));
            served.metrics.quarantined.set(number(participant.quarantined().len()));
        }
        self.metrics.text()
    }
}
