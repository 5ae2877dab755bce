//! What is known of one database between its direct queries, and its turn for the next.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pactum_core::id::PreparedName;
use pactum_proto::v1;
use pactum_timers::sdk::{DIRECT_QUERY_FAILED_PAUSE, DIRECT_QUERY_QUEUE_MAX, OUTBOX_SETTLED};
use parking_lot::{Mutex, MutexGuard};
use sqlx::postgres::PgConnectOptions;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, timeout};

use super::overview::{Home, Overview};
use super::servers::{ServerKey, Servers, SharedServer};
use crate::participant::hook_error::HookError;
use crate::participant::resource::Registration;
use crate::postgres::sessions::connections::Connections;
use crate::postgres::sessions::problems::may_read_outbox;
use crate::sql::connections::Need;
use crate::sql::early_votes::EarlyVotes;
use crate::sql::limits::prompt;

pub(crate) struct Tenant {
    pub(super) servers: Servers,
    pub(crate) phase_two: Connections,
    pub(super) monitoring: Connections,
    name_at_server: String,
    /// Its branches that have not voted.
    early: EarlyVotes,
    /// When the last try of its login has ended. Locked during the next.
    tried: tokio::sync::Mutex<Option<Instant>>,
    server: Mutex<Arc<SharedServer>>,
    state: Mutex<TenantState>,
}

#[derive(Default)]
pub(crate) struct TenantState {
    pub(crate) home: Option<Home>,
    /// The [place](pactum_guards::place) of the session that has found `home`.
    pub(crate) place: Arc<str>,
    pub(crate) queried_at: Option<Instant>,
    /// Why the last direct query has failed.
    pub(super) failure: Option<HookError>,
    /// When an overview through it has failed, or has shown another server.
    pub(super) misled: Option<Instant>,
    /// The result of its last check, and where that was.
    pub(super) checked: Option<(Home, Registration)>,
    /// When it was last found able to take part. `None` after a problem.
    pub(super) found_fit: Option<Instant>,
    /// The place at which it was last searched for lost commits.
    pub(super) compared: Option<Arc<str>>,
    /// A turn that was taken for the next direct query.
    pub(crate) turn: Option<OwnedSemaphorePermit>,
    /// The branches that may be prepared, and when that was learned.
    pub(super) prepared: BTreeMap<PreparedName, Instant>,
    pub(super) outbox: Outbox,
}

/// No overview shows an outbox, and a server cannot open hundreds of sessions while an operator waits.
#[derive(Default)]
pub(super) struct Outbox {
    exists: bool,
    inserted: Option<i64>,
    changed: Option<Instant>,
    pub(super) read: Option<Instant>,
    /// All that was found for operators then.
    pub(super) problems: Vec<v1::Waiting>,
    pub(super) is_next: bool,
}

impl TenantState {
    pub(super) fn is_outbox_stale(&mut self, overview: &Overview) -> bool {
        let outbox = &mut self.outbox;
        let inserted = self.home.as_ref().and_then(|home| overview.inserted.get(&home.database)).copied();
        if std::mem::replace(&mut outbox.inserted, inserted) != inserted {
            outbox.changed = Some(Instant::now());
        }
        let has_news = outbox.exists && outbox.read < outbox.changed.map(|at| at + OUTBOX_SETTLED.get());
        self.failure.is_none() && (has_news || !outbox.problems.is_empty())
    }
}

impl Tenant {
    pub(crate) fn new(
        servers: &Servers,
        options: &PgConnectOptions,
        phase_two: Connections,
        monitoring: Connections,
        early: EarlyVotes,
    ) -> Arc<Self> {
        phase_two.purpose().name_after_gateway();
        monitoring.purpose().name_after_gateway();
        let server = servers.get(ServerKey::Address(options.get_host().to_owned(), options.get_port()));
        let tenant = Arc::new(Self {
            servers: servers.clone(),
            phase_two,
            monitoring,
            name_at_server: options.get_database().unwrap_or(options.get_username()).to_owned(),
            server: Mutex::new(Arc::clone(&server)),
            early,
            tried: tokio::sync::Mutex::default(),
            state: Mutex::default(),
        });
        let weak = Arc::downgrade(&tenant);
        tenant.phase_two.set_need(move || weak.upgrade().map_or(Need::None, |tenant| tenant.need()));
        tenant.move_to(&server);
        tenant
    }

    pub(super) fn need(&self) -> Need {
        // Open branches first, since they become prepared ones.
        let has_none_open = self.early.is_empty();
        let state = self.state();
        if has_none_open && state.prepared.is_empty() {
            Need::None
        } else if state.home.as_ref().is_some_and(|home| home.is_limited) {
            Need::Irreplaceable
        } else {
            Need::Branches
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, TenantState> {
        self.state.lock()
    }

    pub(crate) fn server(&self) -> Arc<SharedServer> {
        Arc::clone(&self.server.lock())
    }

    fn move_to(self: &Arc<Self>, server: &Arc<SharedServer>) {
        let own = Arc::downgrade(self);
        let mut current = self.server.lock();
        current.members().retain(|member| !member.ptr_eq(&own));
        *current = Arc::clone(server);
        server.members().push(own);
        self.phase_two.count_against(&server.phase_two);
        self.monitoring.count_against(&server.monitoring);
    }

    /// Where its newest session leads.
    pub(crate) fn place(&self) -> Arc<str> {
        Arc::clone(&self.phase_two.purpose().place())
    }

    /// Where it was found, unless a direct query has failed or a session has led elsewhere since.
    pub(crate) fn home(&self) -> Option<Home> {
        let place = self.place();
        let state = self.state();
        state.home.clone().filter(|_| state.failure.is_none() && state.place == place)
    }

    /// A new overview that shows this database. Without one it needs a direct query.
    pub(super) async fn overview(&self) -> Option<(Home, Arc<Overview>)> {
        let server = Some(self.server()).filter(|server| server.has_many())?;
        let overview = server.overview().await?;
        let home = self.home().filter(|home| overview.shows(home))?;
        Some((home, overview))
    }

    pub(crate) fn is_one_of_many(&self) -> bool {
        self.server().has_many()
    }

    /// The databases at one address share a ping, through one that has a session anyway.
    pub(crate) async fn ping(&self) -> Result<(), HookError> {
        let (server, address) = (self.server(), self.address());
        let guide = || {
            let neighbours = server.tenants().into_iter().filter(|it| it.address() == address);
            let open =
                neighbours.filter(|it| it.monitoring.has_any()).max_by_key(|it| it.monitoring.has_idle());
            open.map_or_else(|| self.phase_two.clone(), |it| it.monitoring.clone())
        };
        server.pings(address.clone()).ping(guide).await
    }

    fn address(&self) -> (String, u16) {
        let options = self.monitoring.options();
        (options.get_host().to_owned(), options.get_port())
    }

    /// Whether it is worth a session to look for waits for locks.
    pub(crate) async fn may_have_waits(&self) -> bool {
        if self.monitoring.has_idle() {
            return true;
        }
        let Some((home, overview)) = self.overview().await else { return true };
        overview.waiting.as_ref().is_none_or(|all| all.contains(&home.database))
    }

    pub(crate) async fn turn(&self, is_urgent: bool) -> Option<OwnedSemaphorePermit> {
        let server = Some(self.server()).filter(|server| server.has_many())?;
        let has_failed = self.state().failure.is_some();
        let queue = if has_failed { &server.retries } else { &server.queries };
        let urgent = async {
            if has_failed || !is_urgent {
                let mut prepared = self.servers.prepared.subscribe();
                drop(prepared.wait_for(|names| names.contains(&self.name_at_server)).await);
            }
            Arc::clone(&server.urgent_queries).acquire_owned().await
        };
        tokio::select! {
            turn = Arc::clone(queue).acquire_owned() => turn.ok(),
            turn = urgent => turn.ok(),
        }
    }

    /// Waits for a turn, but leaves the caller time to use it. Otherwise the first of a long queue would always be about to give up.
    pub(super) async fn turn_within(
        &self,
        patience: Duration,
        is_urgent: bool,
    ) -> Result<Option<OwnedSemaphorePermit>, HookError> {
        if let Some(turn) = self.state().turn.take() {
            return Ok(Some(turn));
        }
        timeout(patience, self.turn(is_urgent)).await.map_err(|_elapsed| {
            let waits =
                || HookError::new("it waits behind other databases of its server, which is busy or down");
            self.state().failure.clone().unwrap_or_else(waits)
        })
    }

    /// Runs a hook on the database's own sessions, and notes where they lead.
    pub(super) async fn query_directly<T>(
        self: &Arc<Self>,
        turn: Option<OwnedSemaphorePermit>,
        hook: BoxFuture<'_, Result<T, HookError>>,
    ) -> Result<T, HookError> {
        let mut result = hook.await;
        if result.is_ok() && (self.server().has_many() || self.home().is_none()) {
            let located = Box::pin(self.locate()).await;
            result = located.and(result);
        }
        let before = std::mem::replace(&mut self.state().failure, result.as_ref().err().cloned());
        if before.is_some() && result.is_err() && turn.is_some() {
            sleep(DIRECT_QUERY_FAILED_PAUSE.get()).await;
        }
        result
    }

    /// A direct query without a hook. All who ask meanwhile share it, so that a login which hangs takes only one connection.
    pub(crate) async fn try_login(self: &Arc<Self>) -> Result<(), HookError> {
        let asked = Instant::now();
        let mut tried = self.tried.lock().await;
        let failure = self.state().failure.clone();
        if *tried > Some(asked) {
            return failure.map_or(Ok(()), Err);
        }
        let trying = async {
            let turn = if failure.is_some() {
                self.turn_within(DIRECT_QUERY_QUEUE_MAX.get(), false).await?
            } else {
                None
            };
            self.query_directly(turn, Box::pin(std::future::ready(Ok(())))).await
        };
        let result = trying.await;
        *tried = Some(Instant::now());
        result
    }

    async fn locate(self: &Arc<Self>) -> Result<(), HookError> {
        let mut control = self.phase_two.acquire().await?;
        let place = Arc::clone(&control.known().place);
        let read = prompt(async {
            let home = Home::read(control.session()).await?;
            Ok((home, may_read_outbox(control.session()).await?))
        });
        let read = read.await;
        let (home, outbox) = control.conclude(read, "asking which server has the database")?;
        drop(control);
        let server = self.servers.get(ServerKey::Run(home.run.clone()));
        if server.has_many()
            && let Ok(max_connections) = usize::try_from(home.max_connections)
        {
            server.phase_two.fit(max_connections);
            server.monitoring.fit(max_connections);
        }
        {
            let mut state = self.state();
            state.home = Some(home);
            state.place = place;
            state.queried_at = Some(Instant::now());
            state.outbox.exists = outbox == Some(true);
        }
        if self.server().key != server.key {
            self.move_to(&server);
            server.phase_two.make_room().await;
            server.monitoring.make_room().await;
        }
        Ok(())
    }

    pub(super) async fn close_idle(&self) {
        self.phase_two.close_idle().await;
        self.monitoring.close_idle().await;
    }
}
