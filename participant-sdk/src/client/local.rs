//! The resources of this process, and its own coordinator if there is one.

use std::time::Duration;
use std::{fmt, mem};

use futures::future::{BoxFuture, join_all, try_join_all};
use pactum_core::id::{ResourceName, TransactionId};
use pactum_timers::sdk::{CATCH_UP_ANSWER, SHUTDOWN_WAIT};
use sqlx::PgPool;
use tokio::time::timeout;
use tonic::body::Body;
use tower_service::Service;

use super::Pactum;
use crate::error::BoxError;
use crate::observe::Observer;
use crate::outcome::{Outcome, Standing};
use crate::participant::lifecycle::{Participant, ParticipantBuilder, StartError};
use crate::participant::recovery::{Recovery, RecoveryError};
use crate::participant::resource::Resource;
use crate::participant::shutdown::{Gate, all_done};
use crate::postgres::PostgresResource;
use crate::postgres::owned::options::SessionOptions;
use crate::store::{Store, StoreResource};
use crate::transport::here::Connection;
use crate::transport::members::Dialer;

type Attaching<'a> = BoxFuture<'a, Result<(), StartError>>;

/// What runs in this process for its transactions.
pub(super) struct LocalParts {
    /// The coordinators' addresses.
    addresses: Vec<String>,
    dialer: Dialer,
    discovery: bool,
    observer: Observer,
    resources: Vec<ResourceName>,
    participants: Vec<Participant>,
    /// Stops the coordinator in this process when it is polled. Dropping it ends the coordinator at once.
    coordinator: Option<BoxFuture<'static, ()>>,
}

impl LocalParts {
    pub(super) fn new(addresses: Vec<String>, dialer: Dialer, discovery: bool) -> Self {
        Self {
            addresses,
            dialer,
            discovery,
            observer: Observer::default(),
            resources: Vec::new(),
            participants: Vec::new(),
            coordinator: None,
        }
    }
}

impl fmt::Debug for LocalParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Local").field("resources", &self.resources).finish_non_exhaustive()
    }
}

/// The name of a resource that is being attached. It can be used again if that fails.
struct NameClaim<'a> {
    pactum: &'a Pactum,
    name: Option<ResourceName>,
}

impl Drop for NameClaim<'_> {
    fn drop(&mut self) {
        if let Some(name) = self.name.take() {
            self.pactum.shared.local().resources.retain(|added| *added != name);
        }
    }
}

impl Pactum {
    /// Adds a PostgreSQL database of this service, so that transactions can change it. Use the same name in every
    /// process that uses this database, and for no other database of the services on one log.
    ///
    /// Pactum opens up to 10 sessions for the work of transactions. See [`PostgresResource::from_url`].
    ///
    /// ```no_run
    /// # async fn example(pactum: pactum::Pactum) -> Result<(), Box<dyn std::error::Error>> {
    /// let orders = pactum.connect_postgres("orders", "postgres://shop@localhost/orders").await?;
    /// # drop(orders);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As of [`attach`](Self::attach), or the name or the URL is invalid.
    pub async fn connect_postgres(&self, name: &str, url: &str) -> Result<PostgresResource, StartError> {
        self.connect_postgres_with(name, url, SessionOptions::new()).await
    }

    /// The same as [`connect_postgres`](Self::connect_postgres), with options such as the number of sessions.
    ///
    /// # Errors
    /// As of [`attach`](Self::attach), or the name or the URL is invalid.
    pub async fn connect_postgres_with(
        &self,
        name: &str,
        url: &str,
        options: SessionOptions,
    ) -> Result<PostgresResource, StartError> {
        let resource = PostgresResource::from_url(name, url, options)?;
        self.attach_postgres(resource.clone()).await?;
        Ok(resource)
    }

    /// Adds a PostgreSQL database like [`connect_postgres`](Self::connect_postgres), but transactions borrow the connections of your
    /// pool. That is slower. Choose it if the pool has hooks for each use of a connection, or to save connections.
    ///
    /// ```no_run
    /// # async fn example(pactum: pactum::Pactum, pool: sqlx::PgPool) -> Result<(), Box<dyn std::error::Error>> {
    /// let orders = pactum.postgres("orders", pool).await?;
    /// # drop(orders);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As of [`attach`](Self::attach), or the name is invalid.
    pub async fn postgres(&self, name: &str, pool: PgPool) -> Result<PostgresResource, StartError> {
        let resource = PostgresResource::new(name, pool)?;
        self.attach_postgres(resource.clone()).await?;
        Ok(resource)
    }

    /// Not generic, so that the resource's hooks are compiled in this crate.
    fn attach_postgres(&self, resource: PostgresResource) -> Attaching<'_> {
        self.start(resource.name().clone(), self.participant().resource(resource))
    }

    /// Adds a MySQL or MariaDB database of this service, like [`postgres`](Self::postgres).
    ///
    /// # Errors
    /// As of [`attach`](Self::attach), or the name is invalid.
    #[cfg(feature = "mysql")]
    pub async fn mysql(
        &self,
        name: &str,
        pool: sqlx::MySqlPool,
    ) -> Result<crate::mysql::MysqlResource, StartError> {
        let resource = crate::mysql::MysqlResource::new(name, pool)?;
        self.attach_mysql(resource.clone()).await?;
        Ok(resource)
    }

    #[cfg(feature = "mysql")]
    fn attach_mysql(&self, resource: crate::mysql::MysqlResource) -> Attaching<'_> {
        self.start(resource.name().clone(), self.participant().resource(resource))
    }

    /// Adds a [`Store`] of your own, like [`postgres`](Self::postgres).
    ///
    /// # Errors
    /// As of [`attach`](Self::attach), or the name is invalid.
    pub async fn store<S: Store>(&self, name: &str, store: S) -> Result<StoreResource<S>, StartError> {
        let resource = StoreResource::new(name, store)?;
        self.attach(resource.clone()).await?;
        Ok(resource)
    }

    /// Adds a resource of this service: a [`PostgresResource`] with options, or your own. It takes part in transactions
    /// until [`shutdown`](Self::shutdown), or until the last clone of `self` is dropped.
    ///
    /// # Errors
    /// The resource failed its check, or one of this name was added before.
    pub async fn attach(&self, resource: impl Resource) -> Result<(), StartError> {
        self.start(resource.name().clone(), self.participant().resource(resource)).await
    }

    /// Starts the participant of one resource.
    fn start(&self, name: ResourceName, participant: ParticipantBuilder) -> Attaching<'_> {
        Box::pin(async move {
            {
                let mut local = self.shared.local();
                if local.resources.contains(&name) {
                    return Err(StartError::ResourceTwice { resource: name });
                }
                local.resources.push(name.clone());
            }
            // Also if this future is dropped.
            let mut claim = NameClaim { pactum: self, name: Some(name) };
            let participant = participant.start().await?;
            // If no coordinator answers in time, transactions wait for one.
            timeout(self.shared.connect_timeout, participant.attached()).await.ok();
            claim.name = None;
            self.shared.local().participants.push(participant);
            Ok(())
        })
    }

    /// The gRPC services of the coordinator in this process, without any check of the caller. For the gateway; no part of the
    /// SDK's interface.
    #[doc(hidden)]
    pub fn embedded_services(
        &self,
    ) -> Option<
        impl Service<http::Request<Body>, Response = http::Response<Body>, Error = BoxError, Future: Send>
        + Clone
        + Send
        + use<>,
    > {
        self.shared.local().dialer.here.clone().map(Connection::Here)
    }

    /// Settings for a [`Participant`] at the same coordinators. Use this instead of [`attach`](Self::attach) to
    /// drain it or to see its state.
    pub fn participant(&self) -> ParticipantBuilder {
        let local = self.shared.local();
        ParticipantBuilder::new(local.addresses.clone())
            .dialer(local.dialer.clone())
            .discovery(local.discovery)
            .observer(local.observer.clone())
    }

    /// Reports to `observer` the steps of each resource that is added after this call, for tests and demonstrations.
    pub fn observe(&self, observer: Observer) {
        self.shared.local().observer = observer;
    }

    /// Why this process must be restarted, for the liveness check of a service. It is the [failure](Participant::failure) of a
    /// resource that was added here. Connections to coordinators, and an embedded coordinator, start again by themselves.
    pub fn failure(&self) -> Option<String> {
        self.shared.local().participants.iter().find_map(Participant::failure)
    }

    /// Waits until the branches have ended that are prepared now at the [attached](Self::attach) resources. After a crash
    /// these are the branches of the last run, which keep their locks for some seconds. Call this before migrations: an
    /// `ALTER TABLE` waits for these locks, and blocks all readers of the table meanwhile.
    ///
    /// In PostgreSQL, this does not wait for a branch whose commit waits for another service that is down. Until that branch has
    /// ended, statements of the resource's login are cancelled instead if they wait for its locks.
    ///
    /// A journal also tries once more each confirm and cancel that an earlier run still owes.
    ///
    /// Only the branches of this decision log are waited for. Those of another one cause a warning.
    ///
    /// # Errors
    /// See [`RecoveryError`]. Recovery goes on, and you can call this again.
    pub async fn recovered(&self, within: Duration) -> Result<(), RecoveryError> {
        self.recovering(within).await
    }

    fn waits_for_another_service(&self, id: TransactionId) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Ok(Ok(Standing::Decided(Outcome::Committed { unfinished, .. }))) =
                timeout(CATCH_UP_ANSWER.get(), self.outcome(id, [])).await
            else {
                return false;
            };
            let is_elsewhere =
                unfinished.iter().any(|branch| !self.shared.local().resources.contains(&branch.resource));
            is_elsewhere && self.stalled_by(id).await.is_some()
        })
    }

    fn recovering(&self, within: Duration) -> BoxFuture<'_, Result<(), RecoveryError>> {
        Box::pin(async move {
            let all: Vec<Recovery> =
                self.shared.local().participants.iter().map(Participant::recovery).collect();
            let is_stalled = |id| self.waits_for_another_service(id);
            let each: Vec<_> = all.iter().map(|recovery| recovery.wait(within, &is_stalled)).collect();
            let Err(mut error) = try_join_all(each).await else { return Ok(()) };
            // The branch may be healthy, and only wait for its turn behind another resource.
            if let Some(id) = error.waiting
                && let Ok(Ok(Standing::Decided(Outcome::Committed { unfinished, .. }))) =
                    timeout(CATCH_UP_ANSWER.get(), self.outcome(id, [])).await
                && unfinished.iter().any(|branch| &branch.resource != error.resource())
            {
                let names: Vec<_> = unfinished.iter().map(|branch| branch.resource.as_str()).collect();
                error.problem = format!(
                    "{}, and its commit is unfinished in {}: see `pactum tx show {}`",
                    error.problem,
                    names.join(", "),
                    id.gid
                );
            }
            Err(error)
        })
    }

    /// Stops what runs in this process for `self`: its [resources](Self::attach), and its coordinator if that is
    /// embedded. New transactions of `self` are refused, and so is new work for other services. For up to ten seconds, what has
    /// begun may end first: transactions, calls, the branches of calls that were answered already, and branches that a crash has
    /// left. Without this call, open branches abort, and other processes or the next start finish the prepared ones.
    pub async fn shutdown(self) {
        self.stopping().await;
    }

    fn stopping(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // Another clone may be shutting down. Return only when that is done.
            let _turn = self.shared.shutdown.lock().await;
            self.shared.running.close();
            let leaving: Vec<_> =
                self.shared.local().participants.iter().map(|it| it.leave(Gate::Application)).collect();
            let working = async {
                let participants = join_all(leaving).await;
                self.shared.running.wait().await;
                all_done(participants).await;
            };

            // Without a coordinator nothing can be recovered.
            let recovering = async {
                if self.cluster().is_some() { self.recovered(SHUTDOWN_WAIT.get()).await } else { Ok(()) }
            };
            let (worked, recovered) = tokio::join!(timeout(SHUTDOWN_WAIT.get(), working), recovering);
            if worked.is_err() {
                tracing::warn!("some work did not end in time: its open branches abort");
            }
            if let Err(error) = recovered {
                tracing::warn!(%error, "branches may keep their locks until another process finishes them");
            }
            let (coordinator, participants) = {
                let mut local = self.shared.local();
                (local.coordinator.take(), mem::take(&mut local.participants))
            };
            // The coordinator needs the participants to finish its transactions.
            if let Some(stop) = coordinator {
                stop.await;
            }
            join_all(participants.into_iter().map(Participant::stop)).await;
            if self.shared.local().dialer.here.is_none() {
                // Other clones can still commit the work of other services.
                self.shared.running.reopen();
            }
        })
    }

    /// Keeps the coordinator of this process. `stop` is polled at the [shutdown](Self::shutdown).
    #[cfg(feature = "embedded-lean")]
    pub(crate) fn keep(&self, stop: BoxFuture<'static, ()>) {
        self.shared.local().coordinator = Some(stop);
    }

    /// Makes a new embedded Pactum one for tests.
    #[cfg(feature = "embedded-lean")]
    pub(crate) fn use_for_tests(&self, faults: super::faults::Faults) {
        if let Some(here) = &mut self.shared.local().dialer.here {
            here.for_tests = true;
            self.shared.faults.get_or_init(|| faults);
        }
    }
}
