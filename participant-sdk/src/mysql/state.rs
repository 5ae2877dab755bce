//! What all clones of a resource share.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use pactum_core::id::{ResourceName, TransactionId};
use parking_lot::Mutex;
use sqlx::{MySqlConnection, MySqlPool};
use tokio::sync::Semaphore;

use super::holders::Telling;
use super::marker::Anchor;
use super::prepare::HeldBranches;
use super::probes::Identified;
use super::server::{Connections, Control, MysqlServer, MysqlSetup};
use super::sessions;
use crate::context::access::registry::Registry;
use crate::participant::enlister::Enlister;
use crate::participant::hook_error::HookError;
use crate::participant::throwaway::Throwaway;
use crate::sql::ages::Ages;
use crate::sql::backlog::Backlog;
use crate::sql::connections::{MONITORING_CONNECTIONS_MAX, Pings, connections_for};
use crate::sql::early_votes::EarlyVotes;
use crate::sql::lock_waits::Cancelling;
use crate::sql::lookup::LookUps;
use crate::sql::{database, operation};

pub(super) type Open = database::Open<MysqlDatabase>;
pub(super) type Finished = database::Finished<MysqlDatabase>;

/// State that all clones share.
pub(crate) struct MysqlDatabase {
    pub(super) this: Weak<Self>,
    pub(crate) name: ResourceName,
    /// The service's pool.
    pub(crate) pool: MySqlPool,
    /// Known once a connection was made.
    pub(super) server: OnceLock<Arc<MysqlServer>>,
    /// Connections that end branches of other sessions, and check on them. Made at first use.
    pub(super) phase_two: OnceLock<Connections>,
    /// Connections that answer operators and programs that catch up. Made at the first question.
    pub(super) monitoring: OnceLock<Connections>,
    /// Limits how many branches of other sessions are ended at once. Further orders wait here without a time limit, which
    /// waiting for a connection has.
    pub(super) turns: Semaphore,
    pub(super) listings: sessions::Listings,
    pub(crate) backlog: Backlog,
    pub(super) pings: Pings,
    #[cfg(feature = "executor")]
    pub(super) kept_rows: crate::sql::kept_rows::KeptRows,
    pub(super) owners: sessions::Owners,
    /// Branches that have not been asked to vote.
    pub(crate) begun: Arc<Registry<Finished>>,
    /// Branches that this process has prepared.
    pub(super) held: HeldBranches,
    /// The branches of lent sessions that no hook has taken.
    pub(crate) early: EarlyVotes,
    pub(crate) detached: sessions::Detached,
    pub(crate) restarts: super::restart::Restarts,
    pub(super) identified: Identified,
    /// Questions whether a transaction has a prepared branch here.
    pub(crate) siblings: LookUps<TransactionId, bool>,
    /// The branches that have a session, or wait for one.
    pub(crate) ages: Arc<Ages>,
    pub(crate) cancelling: Arc<Cancelling>,
    pub(crate) write_counts: Arc<super::write_counts::WriteCounts>,
    pub(super) losses: crate::sql::losses::Losses,
    /// The server whose markers were last compared with the log.
    pub(super) compared_at: Mutex<Option<Anchor>>,
    pub(super) telling: Telling,
    /// Set by the first check that found no fault.
    pub(super) passed: OnceLock<()>,
    pub(crate) throwaway: Throwaway,
    pub(super) settings: Mutex<MysqlSettings>,
}

#[derive(Default)]
pub(crate) struct MysqlSettings {
    pub(super) operations: BTreeMap<String, operation::Handler<MySqlConnection>>,
    pub(crate) replaced: Vec<Anchor>,
    pub(super) is_declared_durable: bool,
    /// Whether its branches run on lent sessions.
    pub(crate) is_lent: bool,
    pub(super) enlister: Option<Enlister>,
}

impl MysqlDatabase {
    /// Call this only inside a tokio runtime, as in a hook.
    pub(super) fn phase_two(&self) -> &Connections {
        self.phase_two
            .get_or_init(|| Connections::like(&self.pool, connections_for(&self.pool), MysqlSetup::PhaseTwo))
    }

    /// Call this only inside a tokio runtime, as in a hook.
    pub(super) fn monitoring(&self) -> &Connections {
        self.monitoring
            .get_or_init(|| Connections::like(&self.pool, MONITORING_CONNECTIONS_MAX, MysqlSetup::Monitoring))
    }

    /// Takes a connection that ends branches.
    pub(super) async fn control(&self) -> Result<Control, HookError> {
        self.phase_two().acquire().await
    }

    /// What statements need to know of the server.
    pub(crate) async fn server(&self) -> Result<Arc<MysqlServer>, HookError> {
        if let Some(server) = self.server.get() {
            return Ok(Arc::clone(server));
        }
        let mut control = self.control().await?;
        control.answered();
        let server = control.known().server.clone();
        // `refuse` has made sure of it.
        let server = server.ok_or_else(|| HookError::new("the connection has no database"))?;
        Ok(Arc::clone(self.server.get_or_init(|| server)))
    }

    pub(crate) fn settings(&self) -> parking_lot::MutexGuard<'_, MysqlSettings> {
        self.settings.lock()
    }

    /// Whether this database has replaced that one.
    pub(super) fn replaces(&self, anchor: &Anchor) -> bool {
        self.settings().replaced.contains(anchor)
    }
}
