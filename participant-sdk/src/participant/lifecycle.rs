//! Starts and stops a [`Participant`].

use std::collections::BTreeMap;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pactum_core::id::{Cluster, Incarnation, InstanceId, NameError, ResourceName};
use pactum_core::participant as core;
use pactum_timers::sdk::{DECISION_PATIENCE, OWNER_GRACE, QUARANTINE_INTERVAL, SCAN_INTERVAL, STOP_WAIT};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use uuid::Uuid;

use super::driver::CoreDriver;
use super::enlister::Enlister;
use super::erased::DynResource;
use super::health::pings;
use super::lock_waits;
use super::lock_waits::reported::Reported;
use super::recovery::{Recovery, RecoveryError, forgetting, scan};
use super::resource::{Registration, Resource};
use super::shutdown::{Gate, Leaving, all_done};
use super::state::{Input, ParticipantState, check};
use super::streams::members::{Follower, Sessions};
use super::streams::status::{Quarantined, SessionStatus};
use super::streams::wire::Clock;
use super::tasks::Tasks;
use super::throwaway::first_checks;
use crate::error::ConnectError;
use crate::observe::Observer;
use crate::transport::connector::Connector;
use crate::transport::endpoint::{self, Tls};
use crate::transport::here::Calls;
use crate::transport::members::Dialer;

/// The most resources of one participant. The protocol sets the limit.
pub const RESOURCES_MAX: usize = 64;

/// The longest identity of a resource, in bytes. The protocol sets the limit.
const IDENTITY_BYTES_MAX: usize = 256;

/// The most inputs that wait for the driver. If the queue is full, streams, hooks and callers wait.
const INPUTS_QUEUE_MAX: usize = 4096;

const CONNECT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
const SHUTDOWN_GRACE_DEFAULT: Duration = Duration::from_secs(10);

/// A running participant. It should end with a call to [`shutdown`](Self::shutdown). Dropping it stops it at
/// once, like a crash: prepared branches stay prepared until a restart, or until another process with the
/// same resource ends them. If the program ends right after that, operators are told that its process has vanished.
pub struct Participant {
    shared: Arc<ParticipantState>,
    resources: AssertUnwindSafe<Arc<[Arc<dyn DynResource>]>>,
    sessions: AssertUnwindSafe<Sessions>,
    tasks: Tasks,
    shutdown_grace: Duration,
}

impl Participant {
    /// Settings for a participant. Takes the addresses of a cluster's coordinators, as
    /// `http://host:port`. One address is enough, since each coordinator names the others.
    pub fn builder_strict<A: Into<String>>(addresses: impl IntoIterator<Item = A>) -> ParticipantBuilder {
        ParticipantBuilder::new(addresses)
    }

    /// The id of this run of the process, as coordinators know it.
    pub fn instance(&self) -> InstanceId {
        self.shared.instance
    }

    /// The cluster's name. `None` until a coordinator is attached.
    pub fn cluster(&self) -> Option<Cluster> {
        self.shared.cluster()
    }

    /// Adds branches to transactions, for resources that you implement yourself.
    pub fn enlister(&self) -> Enlister {
        Enlister::new(Arc::clone(&self.shared))
    }

    /// The state of the connection to each coordinator: first the given addresses in their order, then those
    /// that other coordinators named.
    pub fn sessions(&self) -> Vec<SessionStatus> {
        self.shared.sessions.borrow().values().cloned().collect()
    }

    /// Waits until a coordinator is attached. Use a timeout, since it waits forever if there is none.
    pub async fn attached(&self) {
        let mut sessions = self.shared.sessions.subscribe();
        let any =
            |sessions: &BTreeMap<usize, SessionStatus>| sessions.values().any(SessionStatus::is_attached);
        if sessions.wait_for(any).await.is_err() {
            // Cannot happen: `self` holds the sender.
            std::future::pending::<()>().await;
        }
    }

    /// Waits until the branches have ended that are prepared now at the resources, like
    /// [`Pactum::recovered`](crate::client::Pactum::recovered).
    ///
    /// # Errors
    /// See [`RecoveryError`]. Recovery goes on, and you can call this again.
    pub async fn recovered(&self, within: Duration) -> Result<(), RecoveryError> {
        self.recovery().wait(within, &|_| Box::pin(std::future::ready(false))).await
    }

    pub(crate) fn recovery(&self) -> Recovery {
        Recovery { shared: Arc::clone(&self.shared), resources: Arc::clone(&self.resources.0) }
    }

    /// Why the participant has stopped by itself, for the liveness check of a service. `None` while it works.
    ///
    /// It stops as in a crash if one of its tasks panics, for example in an [`Observer`]. New branches then get errors, and
    /// prepared ones wait for a restart or for another process. A panic in a resource's hook only fails that call.
    pub fn failure(&self) -> Option<String> {
        self.shared.failure.get().cloned()
    }

    /// How many protocol violations this participant has seen. It should be zero. Anything else is a defect
    /// or a mix-up of databases, and is logged as an error.
    pub fn violations(&self) -> u64 {
        self.shared.violations.load(Ordering::Relaxed)
    }

    /// Prepared branches whose decision cannot be known, oldest transaction first. They keep their locks
    /// until an operator acts. The participant asks about each again every 10 s.
    ///
    /// The list holds what this process has found out. After a restart a branch is listed again once it has
    /// been found and asked about.
    pub fn quarantined(&self) -> Vec<Quarantined> {
        let mut all: Vec<Quarantined> = self.shared.lock_quarantined().values().cloned().collect();
        all.sort_by_key(|quarantined| (quarantined.gid(), quarantined.name.branch));
        all
    }

    /// Takes no new branches. Enlisting then fails with [`EnlistError::Draining`](crate::participant::EnlistError::Draining), and one-shot operations
    /// that have not begun vote no. Enlisted and prepared branches continue to their end. This lasts until
    /// [`resume`](Self::resume), a restart, or an operator's command through a coordinator.
    pub fn drain(&self) {
        self.shared.set_draining(true);
    }

    /// Takes new branches again.
    pub fn resume(&self) {
        self.shared.set_draining(false);
    }

    /// Lists the prepared branches soon, as after an attach. For the gateway; no part of the SDK's interface.
    #[doc(hidden)]
    pub fn scan_soon(&self) {
        self.shared.attached.send_modify(|times| *times += 1);
    }

    /// Also attaches to an embedded coordinator of another process, until that is `gone`. For the gateway; no part of the SDK's
    /// interface.
    #[doc(hidden)]
    pub fn attach_to(
        &self,
        owner: Incarnation,
        address: &str,
        connector: &Connector,
        gone: CancellationToken,
    ) -> Result<(), ConnectError> {
        let target = endpoint::target(address, None, self.sessions.connect_timeout, Some(connector))?;
        self.sessions.add_unlisted(owner, address.to_owned(), target, gone);
        Ok(())
    }

    /// Asks the attached coordinators, and returns why none of them takes transactions, as when the log is down. Empty if one
    /// does, or if none is attached. For the readiness of a service, so it also returns a [failure](Self::failure).
    pub fn coordinators_not_ready(&self) -> futures::future::BoxFuture<'static, Vec<String>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            match shared.failure.get() {
                Some(failure) => vec![failure.clone()],
                None => shared.connections.not_ready(shared.instance).await,
            }
        })
    }

    /// Tells the attached coordinators that a client of the gateway has committed its branch alone, so long ago. No part of the
    /// SDK's interface.
    #[doc(hidden)]
    pub fn report_escaped(
        &self,
        resource: &ResourceName,
        id: pactum_core::id::TransactionId,
        age: Duration,
    ) -> futures::future::BoxFuture<'static, ()> {
        let shared = Arc::clone(&self.shared);
        let problem = super::health::reports::escaped(resource, id, age);
        Box::pin(async move { shared.connections.report(shared.instance, vec![problem]).await })
    }

    /// Whether the participant takes no new branches, because of [`drain`](Self::drain) or an operator.
    pub fn is_draining(&self) -> bool {
        self.shared.is_draining()
    }

    /// Stops the participant. It refuses new work, and waits until its open and prepared branches have ended, also those of
    /// calls that it has answered. After the [shutdown grace](ParticipantBuilder::shutdown_grace), open branches abort, and
    /// prepared ones are left to another process.
    pub async fn shutdown(mut self) {
        let began = Instant::now();
        let leaving = self.leave(Gate::Participant);
        if timeout(self.shutdown_grace, async { all_done(vec![leaving.await]).await }).await.is_err() {
            warn!(
                "some branches did not end in time: open ones abort, and prepared ones are left to another process"
            );
        }

        // The aborts need a moment, even if the grace is used up.
        let least = self.shutdown_grace.min(STOP_WAIT.get());
        self.shutdown_grace = self.shutdown_grace.saturating_sub(began.elapsed()).max(least);
        self.stop().await;
    }

    /// Begins to refuse new work. The receiver tells whether the earlier work has ended.
    pub(crate) fn leave(&self, gate: Gate) -> impl Future<Output = watch::Receiver<bool>> + use<> {
        let ((leaving, is_done), inputs) = (Leaving::new(gate), self.shared.inputs.clone());
        async move {
            inputs.send(Input::Leave(leaving)).await.ok();
            is_done
        }
    }

    /// Aborts open branches, waits for running hooks, and stops. For the gateway, which has waited for its branches itself; no
    /// part of the SDK's interface.
    #[doc(hidden)]
    pub async fn stop(self) {
        let (idle, all_ended) = oneshot::channel();
        let stopped = async {
            if self.shared.inputs.send(Input::Stop { idle }).await.is_ok() {
                // An error means that the driver has ended, so there is nothing to wait for.
                all_ended.await.ok();
            }
        };
        if timeout(self.shutdown_grace, stopped).await.is_err() {
            warn!("some hooks did not finish in time; their branches are checked at the next start");
        }
        self.shared.stop.cancel();
        if timeout(STOP_WAIT.get(), self.tasks.ended()).await.is_err() {
            warn!("some tasks did not end in time");
        }
        info!(instance = %self.shared.instance, "the participant has stopped");
    }
}

impl Drop for Participant {
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}

impl fmt::Debug for Participant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Participant")
            .field("instance", &self.shared.instance)
            .field("sessions", &self.sessions())
            .finish_non_exhaustive()
    }
}

/// Settings of a [`Participant`], made by [`Pactum::participant`](crate::client::Pactum::participant) or
/// [`Participant::builder_strict`].
#[must_use = "nothing runs unless start is called"]
pub struct ParticipantBuilder {
    addresses: Vec<String>,
    resources: Vec<Arc<dyn DynResource>>,
    tls: Option<Tls>,
    connector: Option<Connector>,
    connect_timeout: Duration,
    scan_interval: Duration,
    shutdown_grace: Duration,
    discovery: bool,
    owner_grace: Duration,
    observer: Observer,
    here: Option<Calls>,
    down: Option<String>,
}

impl fmt::Debug for ParticipantBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let resources: Vec<_> = self.resources.iter().map(|resource| resource.name()).collect();
        f.debug_struct("ParticipantBuilder")
            .field("addresses", &self.addresses)
            .field("resources", &resources)
            .finish_non_exhaustive()
    }
}

impl ParticipantBuilder {
    pub(crate) fn new<A: Into<String>>(addresses: impl IntoIterator<Item = A>) -> Self {
        Self {
            addresses: addresses.into_iter().map(Into::into).collect(),
            resources: Vec::new(),
            tls: None,
            connector: None,
            connect_timeout: CONNECT_TIMEOUT_DEFAULT,
            scan_interval: SCAN_INTERVAL.get(),
            shutdown_grace: SHUTDOWN_GRACE_DEFAULT,
            discovery: true,
            owner_grace: OWNER_GRACE.get(),
            observer: Observer::default(),
            here: None,
            down: None,
        }
    }

    /// Adds a resource. A participant needs 1 to [`RESOURCES_MAX`] resources with different names.
    pub fn resource(mut self, resource: impl Resource) -> Self {
        self.resources.push(Arc::new(resource));
        self
    }

    /// Connects with TLS. Addresses must then begin with `https://`.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Connects through `connector` instead of TCP.
    pub fn connector(mut self, connector: Connector) -> Self {
        self.connector = Some(connector);
        self
    }

    /// Connects as an application of this process does.
    pub(crate) fn dialer(mut self, dialer: Dialer) -> Self {
        let Dialer { tls, connector, connect_timeout, here } = dialer;
        (self.tls, self.connector, self.connect_timeout, self.here) = (tls, connector, connect_timeout, here);
        self
    }

    /// How long one attempt to attach may take. Default: 5 s. A longer time suits slow networks; a shorter
    /// one notices a dead coordinator sooner.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// How often to list the prepared branches of each resource. Default: 5 s. They are also listed 250 ms after
    /// each attach. A longer interval means less load; a shorter one ends branches of a lost coordinator sooner.
    pub fn scan_interval(mut self, interval: Duration) -> Self {
        self.scan_interval = interval;
        self
    }

    /// Whether to attach to the other coordinators that a coordinator names. Default: yes. Turn it off, and
    /// give all addresses, if this process cannot reach the addresses that coordinators use among themselves.
    pub fn discovery(mut self, discovery: bool) -> Self {
        self.discovery = discovery;
        self
    }

    /// How long a coordinator may be disconnected before others are asked about its prepared branches.
    /// Default: 2 s. A longer time avoids questions while coordinators restart; a shorter one ends branches
    /// of a lost coordinator sooner, but never before its lease in the log has expired.
    pub fn owner_grace(mut self, grace: Duration) -> Self {
        self.owner_grace = grace;
        self
    }

    /// How long [`Participant::shutdown`] waits for branches and hooks. Default: 10 s. With a longer time fewer
    /// branches are left to end after a restart.
    pub fn shutdown_grace(mut self, grace: Duration) -> Self {
        self.shutdown_grace = grace;
        self
    }

    /// Starts without the first check if the resources are known to be down, for this reason. Each attaches once it passes. For the
    /// gateway; no part of the SDK's interface.
    #[doc(hidden)]
    pub fn down(mut self, problem: Option<String>) -> Self {
        self.down = problem;
        self
    }

    /// Reports each step to `observer`, for tests and demonstrations.
    pub fn observer(mut self, observer: Observer) -> Self {
        self.observer = observer;
        self
    }

    /// Checks the settings and every resource, and starts. It does not wait for a coordinator; call
    /// [`Participant::attached`] for that. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// A setting is invalid, or a resource failed its check. Nothing is running.
    pub async fn start(self) -> Result<Participant, StartError> {
        if self.addresses.is_empty() || self.addresses.len() > endpoint::ADDRESSES_MAX {
            return Err(StartError::Addresses { max: endpoint::ADDRESSES_MAX });
        }
        let dialer = Dialer {
            tls: self.tls,
            connector: self.connector,
            connect_timeout: self.connect_timeout,
            here: self.here,
        };
        let mut targets = Vec::with_capacity(self.addresses.len());
        for address in self.addresses {
            let target = dialer.target(&address)?;
            targets.push((address, target));
        }
        if self.resources.is_empty() || self.resources.len() > RESOURCES_MAX {
            return Err(StartError::Resources);
        }
        let resources: Arc<[Arc<dyn DynResource>]> = self.resources.into();
        let for_tests = dialer.here.as_ref().is_some_and(|here| here.for_tests);
        let checked = if self.down.is_some() { &[][..] } else { &resources };
        let registrations = first_checks(for_tests, check_each(checked)).await?;
        let statuses = targets.iter().map(|(address, _)| SessionStatus::given(address, self.down.clone()));
        let (inputs, inputs_queue) = mpsc::channel(INPUTS_QUEUE_MAX);
        let shared = Arc::new(ParticipantState {
            instance: InstanceId::from_uuid(Uuid::new_v4()),
            inputs,
            cluster: watch::Sender::new(None),
            attached: watch::Sender::new(0),
            owner_wanted: tokio::sync::Notify::new(),
            violations: AtomicU64::new(0),
            registrations: Mutex::new(registrations),
            quarantined: Mutex::default(),
            sessions: watch::Sender::new(statuses.enumerate().collect()),
            told: watch::Sender::new(BTreeMap::new()),
            draining: watch::Sender::new(false),
            last_session: AtomicU64::new(0),
            committed: Mutex::default(),
            last_branches: dialer.here.as_ref().map(|here| here.last_branches.clone()),
            calls: super::state::CallContexts::default(),
            reported: Reported::default(),
            availabilities: super::health::availability::Availabilities::default(),
            connections: super::health::reports::ReportConnections::default(),
            observer: self.observer.clone(),
            failure: OnceLock::new(),
            stop: CancellationToken::new(),
        });
        for resource in &*resources {
            resource.bind(Enlister::new(Arc::clone(&shared)));
        }
        let tasks = Tasks::new(Arc::clone(&shared));
        let clock = Clock::start();
        let driver = CoreDriver::new(
            new_core(),
            clock,
            Arc::clone(&shared),
            &resources,
            self.observer.clone(),
            tasks.clone(),
            self.owner_grace,
        );
        tasks.spawn(driver.run(inputs_queue));
        let sessions = Sessions {
            connect_timeout: self.connect_timeout,
            resources: Arc::clone(&resources),
            shared: Arc::clone(&shared),
            clock,
            observer: self.observer.clone(),
            tasks: tasks.clone(),
            next_place: Arc::new(targets.len().into()),
        };
        for (place, (address, target)) in targets.into_iter().enumerate() {
            sessions.start(place, address, target);
        }
        if self.discovery {
            tasks.spawn(Follower::new(sessions.clone(), dialer).run());
        }
        for resource in &*resources {
            tasks.spawn(pings::run(Arc::clone(resource), Arc::clone(&shared)));
            tasks.spawn(forgetting::run(Arc::clone(resource), Arc::clone(&shared)));
            tasks.spawn(lock_waits::run(Arc::clone(resource), Arc::clone(&shared)));
            let scan = scan::run(
                Arc::clone(resource),
                Arc::clone(&shared),
                self.scan_interval,
                self.observer.clone(),
            );
            tasks.spawn(scan);
        }
        info!(instance = %shared.instance, resources = resources.len(), "the participant has started");
        Ok(Participant {
            shared,
            resources: AssertUnwindSafe(resources),
            sessions: AssertUnwindSafe(sessions),
            tasks,
            shutdown_grace: self.shutdown_grace,
        })
    }
}

fn new_core() -> core::Participant {
    core::Participant::new(core::Config {
        patience: DECISION_PATIENCE.get(),
        quarantine_interval: QUARANTINE_INTERVAL.get(),
        ..core::Config::default()
    })
}

/// Checks the resources, and returns their registrations.
async fn check_each(
    resources: &[Arc<dyn DynResource>],
) -> Result<BTreeMap<ResourceName, Registration>, StartError> {
    let mut registrations = BTreeMap::new();
    for resource in resources {
        let name = resource.name().clone();
        if registrations.contains_key(&name) {
            return Err(StartError::ResourceTwice { resource: name });
        }
        let problem = match check(&**resource).await {
            Ok(registration) if registration.identity.len() <= IDENTITY_BYTES_MAX => {
                registrations.insert(name, registration);
                continue;
            }
            Ok(_) => format!("its identity is longer than {IDENTITY_BYTES_MAX} bytes"),
            Err(problem) => problem,
        };
        return Err(StartError::Check { resource: name, problem });
    }
    Ok(registrations)
}

/// The participant could not start. Nothing is running.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// No coordinator address was given, or too many.
    #[error("1 to {max} coordinator addresses are required")]
    Addresses {
        /// The most addresses that are allowed.
        max: usize,
    },
    /// An address or a TLS setting is invalid.
    #[error(transparent)]
    Address(#[from] ConnectError),
    /// A resource's name is invalid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// No resource was given, or too many.
    #[error("1 to {RESOURCES_MAX} resources are required")]
    Resources,
    /// Two resources have the same name.
    #[error("resource {resource} was added twice")]
    ResourceTwice {
        /// The name.
        resource: ResourceName,
    },
    /// A resource cannot do what the protocol needs.
    #[error("resource {resource} cannot take part: {problem}")]
    Check {
        /// The resource.
        resource: ResourceName,
        /// What is wrong, and how to fix it.
        problem: String,
    },
}
