//! What all clones of a resource share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use pactum_core::id::ResourceName;
use pactum_guards::last_branch::LastBranches;
use pactum_guards::primary::Follower;
use parking_lot::Mutex;
use sqlx::PgPool;

use super::branch::deciders::Deciders;
use super::branch::end_limits::PhaseTwo;
use super::branch::last::Room;
#[cfg(feature = "outbox")]
use super::branch::preferred_options::PreferredOptions;
use super::branch::settings;
use super::declared::{Declared, Translate};
use super::driver::{Pooled, ServicePool};
use super::owned::separate_checks::SeparateChecks;
use super::recovery::lookup;
use super::recovery::lost_commits::RecentCommits;
use super::sessions::connections::{Connections, Control, SessionPurpose};
#[cfg(feature = "outbox")]
use super::sessions::key_locks::KeyLocks;
use super::sessions::sql::Identifier;
use super::tenants::tenant::Tenant;
use crate::context::access::registry::Registry;
use crate::participant::enlister::Enlister;
use crate::participant::hook_error::HookError;
use crate::participant::throwaway::Throwaway;
use crate::sql::ages::Ages;
use crate::sql::backlog::Backlog;
use crate::sql::connections::{MONITORING_CONNECTIONS_MAX, Pings, connections_for};
use crate::sql::early_votes::EarlyVotes;
use crate::sql::lock_waits::Cancelling;
use crate::sql::{database, operation};

/// The default number of connections that run statements. The server's processors and its disk set the pace: 8, 16 and
/// 24 were equally fast with 64 transactions in flight.
const STATEMENT_CONNECTIONS: u32 = 16;

/// State that all clones share.
pub(crate) struct PostgresDatabase {
    pub(crate) name: ResourceName,
    /// The service's pool, or the [owned](super::owned) sessions that take its place.
    pub(crate) pool: ServicePool,
    pub(super) owns_sessions: bool,
    pub(super) separate_checks: SeparateChecks,
    /// Has the options of the resource's own connections.
    pub(crate) own: PgPool,
    /// Keeps `own` on the primary, if the resource has made that pool from a URL.
    pub(crate) follower: Follower,
    /// Whether `own` is the service's pool, so that these connections are set up like the service's.
    pub(super) own_is_like_pool: bool,
    /// Connections that end branches. Made at first use, when all settings are known.
    pub(super) phase_two: OnceLock<PhaseTwo>,
    /// Connections that answer operators. Made at the first question.
    pub(super) monitoring: OnceLock<Connections>,
    /// Connections that run statements. Made at the first use.
    pub(super) working: OnceLock<Connections>,
    /// Statements that wait for their vote.
    pub(super) declared: Declared,
    pub(super) commits: RecentCommits,
    /// Set if it shares its server with the other databases of a gateway.
    pub(crate) tenant: OnceLock<Arc<Tenant>>,
    /// Pending look-ups of prepared transactions.
    pub(super) look_ups: lookup::LookUps,
    pub(crate) backlog: Backlog,
    pub(super) pings: Pings,
    #[cfg(feature = "executor")]
    pub(super) kept_rows: crate::sql::kept_rows::KeptRows,
    #[cfg(feature = "outbox")]
    pub(crate) key_locks: KeyLocks,
    #[cfg(feature = "outbox")]
    pub(crate) preferred_options: PreferredOptions,
    /// Branches that have not been asked to vote. The pool's size limits them, since each uses one
    /// connection.
    pub(crate) begun: Arc<Registry<Finished>>,
    /// The same for branches on lent sessions.
    pub(crate) early: EarlyVotes,
    /// The branches that have a session, or wait for one.
    pub(crate) ages: Arc<Ages>,
    pub(crate) cancelling: Arc<Cancelling>,
    /// The usual settings of the pool's connections.
    pub(super) usual: Arc<settings::Usual>,
    pub(crate) deciders: Deciders,
    /// For the connections that run statements, and for those of the service's pool.
    last_sessions: OnceLock<Room>,
    last_connections: OnceLock<Room>,
    /// Set by the first check that found no fault.
    pub(super) passed: OnceLock<()>,
    pub(crate) throwaway: Throwaway,
    pub(super) held: super::branch::held::HeldSessions,
    pub(super) settings: Mutex<PostgresSettings>,
}

#[derive(Default)]
pub(crate) struct PostgresSettings {
    pub(super) operations: BTreeMap<String, Handler>,
    pub(super) witness: bool,
    /// Its branches are prepared early, so none can commit in one phase.
    pub(crate) is_lent: bool,
    /// It only keeps a journal, and prepares nothing.
    pub(crate) is_journal: bool,
    pub(super) ending_connections_max: Option<u32>,
    pub(super) statement_connections_max: Option<u32>,
    pub(crate) branch_owner: Option<Identifier>,
    pub(crate) replaced: BTreeSet<u64>,
    pub(super) enlister: Option<Enlister>,
}

pub(super) type Open = database::Open<PostgresDatabase>;
pub(super) type Finished = database::Finished<PostgresDatabase>;

/// A handler of one-shot transactions.
#[derive(Clone)]
pub(super) enum Handler {
    /// Does the work on a connection.
    Work(operation::Handler<Box<dyn Pooled>>),
    /// Returns the statements that do it.
    Statements(Arc<Translate>),
}

impl PostgresDatabase {
    pub(crate) fn new(name: ResourceName, pool: ServicePool, own: PgPool, own_is_like_pool: bool) -> Self {
        let ages = Ages::of_pool(pool.status().address);
        Self {
            name,
            pool,
            owns_sessions: false,
            separate_checks: SeparateChecks::default(),
            own,
            follower: Follower::default(),
            own_is_like_pool,
            phase_two: OnceLock::new(),
            monitoring: OnceLock::new(),
            working: OnceLock::new(),
            declared: Declared::default(),
            commits: RecentCommits::default(),
            tenant: OnceLock::new(),
            look_ups: lookup::LookUps::default(),
            backlog: Backlog::default(),
            pings: Pings::default(),
            #[cfg(feature = "executor")]
            kept_rows: crate::sql::kept_rows::KeptRows::new(),
            #[cfg(feature = "outbox")]
            key_locks: KeyLocks::default(),
            #[cfg(feature = "outbox")]
            preferred_options: PreferredOptions::default(),
            begun: Arc::default(),
            early: EarlyVotes::default(),
            ages,
            cancelling: Arc::default(),
            usual: Arc::default(),
            deciders: Deciders::default(),
            last_sessions: OnceLock::new(),
            last_connections: OnceLock::new(),
            passed: OnceLock::new(),
            throwaway: Throwaway::default(),
            held: super::branch::held::HeldSessions::default(),
            settings: Mutex::default(),
        }
    }

    pub(crate) fn following(self, follower: Follower) -> Self {
        Self { follower, ..self }
    }

    pub(super) fn owning_sessions(self) -> Self {
        Self { owns_sessions: true, ..self }
    }

    /// How many connections may run statements.
    pub(super) fn statement_connections_max(&self) -> u32 {
        self.settings().statement_connections_max.unwrap_or(STATEMENT_CONNECTIONS)
    }

    /// Connections that end branches. Call this only inside a tokio runtime, as in a hook.
    pub(crate) fn phase_two(&self) -> &PhaseTwo {
        self.phase_two.get_or_init(|| {
            let (max, owner) = {
                let settings = self.settings();
                (settings.ending_connections_max, settings.branch_owner.clone())
            };
            PhaseTwo::like(&self.own, max.unwrap_or_else(|| connections_for(&*self.pool)), owner)
        })
    }

    /// Connections that answer operators and programs that catch up, while those that end branches may all wait. Call this
    /// only inside a tokio runtime, as in a hook.
    pub(crate) fn monitoring(&self) -> &Connections {
        self.monitoring.get_or_init(|| {
            Connections::like(&self.own, MONITORING_CONNECTIONS_MAX, SessionPurpose::Monitoring.into())
        })
    }

    /// Connections that run statements. Call this only inside a tokio runtime, as in a hook.
    pub(super) fn working(&self) -> &Connections {
        self.working.get_or_init(|| {
            Connections::like(&self.own, self.statement_connections_max(), SessionPurpose::Working.into())
        })
    }

    /// Where its branches can wait to commit with their decision (`branch/last.rs`), if the log is in this database. A witness row
    /// needs another role than the record, so those branches are prepared.
    pub(crate) fn last_branches(&self) -> Option<LastBranches> {
        let branches = {
            let settings = self.settings();
            settings.enlister.as_ref().filter(|_| !settings.witness)?.last_branches()?
        };
        branches.is_log_at(&self.phase_two().connections.purpose().place()).then_some(branches)
    }

    /// How many of the connections that run statements may wait for a decision.
    pub(super) fn last_sessions(&self) -> &Room {
        self.last_sessions.get_or_init(|| Room::new(self.statement_connections_max()))
    }

    /// The same for the connections of the service's pool.
    pub(super) fn last_connections(&self) -> &Room {
        self.last_connections.get_or_init(|| Room::new(self.pool.status().max))
    }

    /// Whether statements run as another role than the one that ends branches.
    pub(super) fn works_as_other_role(&self) -> bool {
        self.working().known_role() != self.phase_two().connections.known_role()
    }

    /// Takes a connection that ends branches.
    ///
    /// # Errors
    /// No connection was available in time.
    pub(crate) async fn control(&self) -> Result<Control, HookError> {
        self.phase_two().acquire().await
    }

    pub(crate) fn settings(&self) -> parking_lot::MutexGuard<'_, PostgresSettings> {
        self.settings.lock()
    }

    /// Whether this database has replaced one on the server with this system identifier.
    pub(super) fn replaces(&self, system: &str) -> bool {
        system.parse().is_ok_and(|system| self.settings().replaced.contains(&system))
    }

    pub(super) fn keeps_witness(&self) -> bool {
        self.settings().witness
    }
}
