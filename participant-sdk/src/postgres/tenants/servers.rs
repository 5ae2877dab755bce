//! Groups a gateway's databases by the PostgreSQL server that they are on, and holds what the databases of one server
//! share: the connection limits, the pings and the overview.
//!
//! The *overview* is one query that tells which databases of a server have prepared branches or lock waits. A *direct query*
//! runs a hook on a session of the database itself. See `tenants.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Weak};

use futures::future::{BoxFuture, join_all};
use pactum_core::id::{Cluster, PreparedName};
use pactum_guards::hosting::WANTED;
use pactum_timers::sdk::{OVERVIEW_GAP, READ_TIME_MAX, TIDY_PERIOD_MAX};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::orphans;
use super::overview::{Overview, ServerRun};
use super::tenant::Tenant;
use crate::postgres::sessions::connections::{Connections, PostgresSetup};
use crate::sql::connections::{Budget, Need, Pings};

/// On a server with at most this many databases, each database keeps two sessions open. Together with the sessions of a
/// log and those that search for the primary, that makes ten.
const FEW: usize = 3;

/// The limits per server for connections that finish branches (`PHASE_TWO_MAX`) and for monitoring (`MONITORING_MAX`). With
/// these limits, two gateways and their logs leave a quarter of PostgreSQL's default of 100 connections free, not
/// counting the sessions that are kept for branches.
const PHASE_TWO_MAX: usize = 16;
const MONITORING_MAX: usize = 6;

/// How many background direct queries may run on a server at once. The limits are low so that most connections stay free for
/// finishing branches.
const DIRECT_QUERIES_MAX: usize = 4;
const RETRIES_MAX: usize = 2;

/// How many databases are tried, one after another, to get a session on which to read the overview.
const GUIDES_MAX: usize = 3;

/// How many databases' outboxes are read for one status request. The number is limited because the operator's request
/// waits for only 2 s.
const OUTBOXES_MAX: usize = 16;

/// The PostgreSQL servers of one gateway. Cheap to clone. This type is public only for the gateway, and is not part of
/// the SDK's interface.
#[derive(Clone, Default)]
pub struct Servers {
    all: Arc<Mutex<BTreeMap<ServerKey, Weak<SharedServer>>>>,
    /// The names of the databases in which the latest overview found prepared branches. These databases are queried directly
    /// first.
    pub(super) prepared: watch::Sender<BTreeSet<String>>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ServerKey {
    /// Groups databases that were never reached by their host and port. Such a group has no overview, because one
    /// address may lead to several servers.
    Address(String, u16),
    Run(ServerRun),
}

pub(crate) struct SharedServer {
    pub(super) key: ServerKey,
    pub(crate) phase_two: Arc<Budget<PostgresSetup>>,
    pub(super) monitoring: Arc<Budget<PostgresSetup>>,
    /// Limit how many direct queries run at once. Databases with prepared branches use `urgent_queries`, and databases whose
    /// last direct query failed use `retries`, so that neither kind queues behind the ordinary direct queries.
    pub(super) queries: Arc<Semaphore>,
    pub(super) urgent_queries: Arc<Semaphore>,
    pub(super) retries: Arc<Semaphore>,
    members: Mutex<Vec<Weak<Tenant>>>,
    /// The latest overview. The mutex is held while the next overview is read, so that concurrent callers share it.
    newest: tokio::sync::Mutex<Option<OverviewReading>>,
    /// The pings, separately for each host and port, because one route to the server may fail while another works.
    pings: Mutex<BTreeMap<(String, u16), Arc<Pings>>>,
    tidying: Arc<Semaphore>,
    orphans: watch::Sender<Vec<String>>,
}

struct OverviewReading {
    began: Instant,
    overview: Option<Arc<Overview>>,
}

impl Servers {
    pub(super) fn get(&self, key: ServerKey) -> Arc<SharedServer> {
        let mut all = self.all.lock();
        if let Some(server) = all.get(&key).and_then(Weak::upgrade) {
            return server;
        }

        let server = Arc::new(SharedServer {
            key: key.clone(),
            phase_two: Budget::new(PHASE_TWO_MAX),
            monitoring: Budget::new(MONITORING_MAX),
            queries: Arc::new(Semaphore::new(DIRECT_QUERIES_MAX)),
            urgent_queries: Arc::new(Semaphore::new(DIRECT_QUERIES_MAX)),
            retries: Arc::new(Semaphore::new(RETRIES_MAX)),
            members: Mutex::default(),
            newest: tokio::sync::Mutex::default(),
            pings: Mutex::default(),
            tidying: Arc::new(Semaphore::new(1)),
            orphans: watch::Sender::default(),
        });

        all.retain(|_, server| server.strong_count() > 0);
        all.insert(key, Arc::downgrade(&server));
        server
    }

    fn all(&self) -> Vec<Arc<SharedServer>> {
        self.all.lock().values().filter_map(Weak::upgrade).collect()
    }

    /// Starts a task for each server that closes idle sessions which are surplus or which block a DROP DATABASE. The
    /// tasks are independent, so an unresponsive server does not delay the others.
    pub fn tidy(&self) {
        for server in self.all() {
            if let Ok(tidying) = Arc::clone(&server.tidying).try_acquire_owned() {
                tokio::spawn(async move {
                    server.tidy().await;
                    drop(tidying);
                });
            }
        }
    }

    /// Searches each server for *orphans*: branches of this cluster that stay prepared in a database which the gateway
    /// does not serve.
    pub fn find_orphans(&self, cluster: &Cluster) -> BoxFuture<'static, ()> {
        let mut looks = Vec::new();
        for server in self.all().into_iter().filter(|server| matches!(server.key, ServerKey::Run(_))) {
            let prefix = PreparedName::prefix_of(cluster);
            looks.push(async move { server.find_orphans(&prefix).await });
        }
        Box::pin(async move { drop(join_all(looks).await) })
    }

    /// The warnings from the last `find_orphans`, about prepared branches in databases that this gateway does not serve.
    pub fn orphans(&self) -> Vec<String> {
        self.all().iter().flat_map(|server| server.orphans.borrow().clone()).collect()
    }

    /// Tests the login of one database on each server with many databases, choosing the one that was queried directly longest
    /// ago. The overview cannot show that a database's password, or its route in a pooler, has changed.
    pub fn query_next(&self) -> BoxFuture<'static, ()> {
        let mut queries = Vec::new();
        for server in self.all().into_iter().filter(|server| server.has_many()) {
            let working = server.tenants().into_iter().filter(|tenant| tenant.home().is_some());
            if let Some(next) = working.min_by_key(|tenant| tenant.state().queried_at) {
                queries.push(async move { next.try_login().await });
            }
        }
        Box::pin(async move { drop(join_all(queries).await) })
    }
}

impl fmt::Debug for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Servers").finish_non_exhaustive()
    }
}

impl SharedServer {
    pub(super) fn members(&self) -> MutexGuard<'_, Vec<Weak<Tenant>>> {
        self.members.lock()
    }

    pub(super) fn pings(&self, address: (String, u16)) -> Arc<Pings> {
        Arc::clone(self.pings.lock().entry(address).or_default())
    }

    pub(super) fn tenants(&self) -> Vec<Arc<Tenant>> {
        let mut members = self.members();
        members.retain(|member| member.strong_count() > 0);
        members.iter().filter_map(Weak::upgrade).collect()
    }

    pub(crate) fn has_many(&self) -> bool {
        self.members().len() > FEW
    }

    /// Returns an overview whose query started after this call, or `None` if none could be read. If the server has
    /// restarted, the overview describes the restarted server.
    pub(crate) async fn overview(&self) -> Option<Arc<Overview>> {
        let ServerKey::Run(run) = &self.key else { return None };
        let asked = Instant::now();
        let mut newest = self.newest.lock().await;
        if let Some(OverviewReading { began, overview }) = &*newest {
            if *began > asked {
                return overview.clone();
            }
            sleep_until(*began + OVERVIEW_GAP.get()).await;
        }

        let began = Instant::now();
        let overview = Box::pin(self.read(run)).await.map(Arc::new);
        *newest = Some(OverviewReading { began, overview: overview.clone() });
        overview
    }

    async fn read(&self, run: &ServerRun) -> Option<Overview> {
        let mut guides = self.tenants();

        // Prefer databases that work, that last gave a good overview, and that need no login, which might hang. A session
        // that is not idle usually returns from a ping in a moment.
        guides.sort_by_cached_key(|guide| {
            let needs_login = (!guide.monitoring.has_idle(), !guide.monitoring.has_any());
            let state = guide.state();
            (state.failure.is_some(), state.misled, needs_login)
        });
        guides.truncate(GUIDES_MAX);
        for guide in guides {
            // Record a failure in advance and clear it on success, because this future may be dropped at its next
            // await.
            guide.state().misled = Some(Instant::now());
            let reading = async {
                let mut control = guide.monitoring.acquire_unless_down().await.ok()?;
                let read = Overview::read(control.session()).await;
                control.conclude(read, "reading the overview").ok()
            };
            let Ok(Some(overview)) = timeout(READ_TIME_MAX.get(), reading).await else { continue };
            if overview.run == *run {
                guide.state().misled = None;
            }

            guide.servers.prepared.send_if_modified(|names| {
                std::mem::replace(names, overview.prepared_names.clone()) != overview.prepared_names
            });
            self.choose_outboxes(&overview);
            // Read this database's outbox next. It has an open session anyway, and its report includes problems of the
            // whole server, such as a second primary.
            guide.state().outbox.is_next = true;
            return Some(overview);
        }
        None
    }

    /// Chooses the outboxes to read next. Among the outboxes that may have changed, those that were read longest ago
    /// come first.
    fn choose_outboxes(&self, overview: &Overview) {
        let mut stale = self.tenants();
        stale.retain(|tenant| tenant.state().is_outbox_stale(overview));
        stale.sort_by_cached_key(|tenant| tenant.state().outbox.read);
        for (rank, tenant) in stale.iter().enumerate() {
            tenant.state().outbox.is_next = rank < OUTBOXES_MAX;
        }
    }

    async fn find_orphans(&self, prefix: &str) {
        let tenants = self.tenants();
        let Some(open) = any_open(&tenants) else { return };
        let served =
            tenants.iter().filter_map(|it| it.state().home.as_ref().map(|home| home.database)).collect();
        let finding = Box::pin(orphans::find(open, served, prefix));
        let Ok(Some(found)) = timeout(READ_TIME_MAX.get(), finding).await else { return };

        let before = self.orphans.send_replace(found.clone());
        for stray in found.iter().filter(|stray| !before.contains(stray)) {
            tracing::warn!("{stray}: {}", orphans::CURE);
        }
    }

    /// Returns the warnings about orphans that `tenant` should report to the coordinators. Only the server's first
    /// working database reports them, so that they are not listed once per database.
    pub(super) fn orphans_told_by(&self, tenant: &Arc<Tenant>) -> Vec<String> {
        let orphans = self.orphans.borrow().clone();
        let first = || self.tenants().into_iter().find(|it| it.home().is_some());
        if orphans.is_empty() || first().is_some_and(|first| Arc::ptr_eq(&first, tenant)) {
            orphans
        } else {
            Vec::new()
        }
    }

    async fn tidy(&self) {
        let tenants = self.tenants();
        let is_reached = matches!(self.key, ServerKey::Run(_));
        if !is_reached {
            return self.phase_two.trim(0, std::time::Duration::ZERO).await;
        }

        if self.has_many() {
            self.phase_two.trim(FEW, TIDY_PERIOD_MAX.get()).await;
            self.monitoring.trim(1, TIDY_PERIOD_MAX.get()).await;
        }

        // Close our idle sessions in databases for which a command such as DROP DATABASE is waiting.
        let wanted = timeout(READ_TIME_MAX.get(), wanted(&tenants)).await.ok().flatten().unwrap_or_default();
        for tenant in tenants {
            let database = tenant.state().home.as_ref().map(|home| home.database);
            if wanted.iter().any(|(wanted, _)| Some(*wanted) == database) && tenant.need() == Need::None {
                tenant.close_idle().await;
            }
        }
    }
}

fn any_open(tenants: &[Arc<Tenant>]) -> Option<&Connections> {
    let monitoring = tenants.iter().map(|tenant| &tenant.monitoring).find(|it| it.has_idle());
    monitoring.or_else(|| tenants.iter().map(|tenant| &tenant.phase_two).find(|it| it.has_idle()))
}

/// Finds the databases in which a command such as DROP DATABASE waits for sessions to close. The query runs on any idle
/// session. If we have none, we have none to close either, and the result is `None`.
async fn wanted(tenants: &[Arc<Tenant>]) -> Option<Vec<(i64, bool)>> {
    let mut control = any_open(tenants)?.acquire().await.ok()?;
    let read = sqlx::query_as(WANTED).fetch_all(control.session()).await;
    control.conclude(read, "looking for commands that wait for our sessions").ok()
}
