//! MySQL and MariaDB as a resource, by XA transactions.
//!
//! ```text
//! service ── begin ──▶ MysqlBranch ── work ── enlist ──▶ held here, open
//!                                                          │ prepare, with a marker row
//!                                                          ▼
//!                    XA RECOVER: survives this process and the server
//!                                                          │ commit / abort, in the branch's own session
//!                    gone: the marker row tells how it ended
//! ```
//!
//! MySQL 8.0.30 and MariaDB 10.5.2 or later are needed. The rules are those of the [PostgreSQL resource](super::postgres).
//!
//! # Connections
//! At MySQL a branch uses a connection of the pool from begin to vote. At MariaDB it keeps it until the transaction has
//! ended, for only this connection can surely end it. So the pool needs one connection for each transaction in flight. If
//! the process is killed, other processes of the service or its next start end its branches. If its whole machine
//! vanishes, that takes up to 30 seconds more.
//!
//! # Transactions with a single branch
//! They commit in one phase, without the coordinator's log. MariaDB with a binary log is an exception: a crash could undo
//! such a commit, so it takes two phases.
//!
//! # What a branch cannot contain
//! The server refuses `COMMIT`, `ROLLBACK`, `LOCK TABLES` and changes of tables (DDL) in a branch. Changes of tables that
//! are not InnoDB take effect at once, whatever the transaction does. A failed statement does not end a branch
//! ([details](MysqlResource::begin_with)).
//!
//! # Marker tables
//! Each branch writes a row to the table `pactum_marker` in its own database. The tables are created at the first start, or
//! by [`install`](MysqlResource::install). They grow by one row for each branch: call
//! [`forget_markers_older_than`](MysqlResource::forget_markers_older_than) regularly.

mod begin;
mod branch;
mod checks;
mod examine;
mod finish;
mod holders;
mod marker;
mod names;
mod pooler;
mod prepare;
mod server;
mod sessions;
mod sql;
mod waits;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use pactum_core::coordinator::{Operation, RegisterAnswer};
use pactum_core::id::{Cluster, Gid, NameError, PreparedName, ResourceName};
use pactum_core::outcome::BranchOutcome;
use pactum_core::vote::{AbortReason, Evidence};
use sqlx::{Connection as _, MySqlConnection, MySqlPool};
use tokio::sync::Semaphore;

use self::begin::LocalTransaction;
pub use self::branch::MysqlBranch;
use self::holders::Telling;
use self::marker::Anchor;
use self::prepare::HeldBranches;
use self::server::{Connections, Control, Purpose, Server};
pub(super) use self::sql::{abort_reason, is_conflict, message, number};
use self::waits::OwnSessions;
use super::begun::BegunBranches;
use super::connections::{LOOKING_CONNECTIONS_MAX, connections_for};
use super::database::{self, Database, Local as _, Ready, give_up, nothing_open, ready};
use super::limits::bounded;
use super::register::Register as _;
use super::waits::Cancelling;
use super::{
    BeginOptions, BranchContext, BranchError, BranchFinding, BranchPresence, BranchQuestion, HookError,
    LockWait, OperationFuture, Prepared, PreparedBranch, PreparedFindings, Registration, Resource, ending,
    operation, register,
};
use crate::participant::Enlister;
use crate::testing::throwaway::Throwaway;

/// A MySQL or MariaDB database as a resource. Cheap to clone; all clones are the same resource.
#[derive(Clone)]
pub struct MysqlResource {
    inner: Arc<Inner>,
}

type Open = database::Open<Inner>;
type Finished = database::Finished<Inner>;

/// State that all clones share.
struct Inner {
    name: ResourceName,
    /// The service's pool.
    pool: MySqlPool,
    /// Known once a connection was made.
    server: OnceLock<Arc<Server>>,
    /// Connections that end branches of other sessions, and check on them. Made at first use.
    ending: OnceLock<Connections>,
    /// Connections that answer operators. Made at the first question.
    looking: OnceLock<Connections>,
    /// Limits how many branches of other sessions are ended at once. Further orders wait here without a time limit, which
    /// waiting for a connection has.
    turns: Semaphore,
    listings: sessions::Listings,
    owners: sessions::Owners,
    /// Branches that have not been asked to vote.
    begun: Arc<BegunBranches<Finished>>,
    /// Branches that this process has prepared.
    held: HeldBranches,
    own_sessions: Arc<OwnSessions>,
    cancelling: Arc<Cancelling>,
    telling: Telling,
    /// Set by the first check that found no fault.
    passed: OnceLock<()>,
    throwaway: Throwaway,
    settings: Mutex<Settings>,
}

#[derive(Default)]
struct Settings {
    operations: BTreeMap<String, operation::Handler<MySqlConnection>>,
    replaced: Vec<Anchor>,
    enlister: Option<Enlister>,
}

impl Inner {
    /// Call this only inside a tokio runtime, as in a hook.
    fn ending(&self) -> &Connections {
        self.ending
            .get_or_init(|| Connections::like(&self.pool, connections_for(&self.pool), Purpose::Ending))
    }

    /// Call this only inside a tokio runtime, as in a hook.
    fn looking(&self) -> &Connections {
        self.looking.get_or_init(|| Connections::like(&self.pool, LOOKING_CONNECTIONS_MAX, Purpose::Looking))
    }

    /// Takes a connection that ends branches.
    async fn control(&self) -> Result<Control, HookError> {
        self.ending().acquire().await
    }

    /// What statements need to know of the server.
    async fn server(&self) -> Result<Arc<Server>, HookError> {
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

    fn settings(&self) -> std::sync::MutexGuard<'_, Settings> {
        self.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether this database has replaced that one.
    fn replaces(&self, anchor: &Anchor) -> bool {
        self.settings().replaced.contains(anchor)
    }
}

impl Database for Inner {
    type Connection = MySqlConnection;
    type Local = LocalTransaction;
    type Checked = ();

    fn name(&self) -> &ResourceName {
        &self.name
    }

    fn enlister(&self) -> Option<Enlister> {
        self.settings().enlister.clone()
    }

    fn begun(&self) -> &Arc<BegunBranches<Finished>> {
        &self.begun
    }

    fn handler(&self, operation: &str) -> Option<operation::Handler<MySqlConnection>> {
        self.settings().operations.get(operation).cloned()
    }

    async fn begin(
        &self,
        name: PreparedName,
        deadline: Instant,
        options: BeginOptions,
    ) -> Result<LocalTransaction, BranchError> {
        LocalTransaction::begin(self, &name, deadline, options).await
    }

    async fn stop_waiting(&self, name: &PreparedName) {
        waits::stop_waiting(self, name).await;
    }

    /// The server checks the branch when it is prepared. A failed statement does not matter.
    /// Reads the rest of the last answer, as the commit of a local transaction does. It may end in an error.
    async fn check(&self, local: &mut LocalTransaction) -> Result<(), AbortReason> {
        let read = bounded(local.connection().flush()).await;
        read.map_err(|error| abort_reason("the last statement failed", &error))?;
        local.end_part().await
    }
}

impl MysqlResource {
    /// Makes a resource from a pool. Use the same name in every process that uses this database. This does
    /// not connect yet.
    ///
    /// The pool's connections must name a database (`mysql://…/shop`), and lead to the server itself, not to a proxy that
    /// divides one connection between several sessions. The user needs the right `PROCESS` on MariaDB, or
    /// `XA_RECOVER_ADMIN` on MySQL.
    ///
    /// # Errors
    /// The name must have 1 to 64 characters of `a-z 0-9 - _ .` and start with a letter or digit.
    pub fn new(name: &str, pool: MySqlPool) -> Result<Self, NameError> {
        let turns = connections_for(&pool).saturating_sub(2).max(1);
        Ok(Self {
            inner: Arc::new(Inner {
                name: ResourceName::new(name)?,
                pool,
                server: OnceLock::new(),
                ending: OnceLock::new(),
                looking: OnceLock::new(),
                turns: Semaphore::new(turns as usize),
                listings: sessions::Listings::default(),
                owners: sessions::Owners::default(),
                begun: Arc::default(),
                held: HeldBranches::default(),
                own_sessions: Arc::default(),
                cancelling: Arc::default(),
                telling: Telling::default(),
                passed: OnceLock::new(),
                throwaway: Throwaway::default(),
                settings: Mutex::default(),
            }),
        })
    }

    /// Says that this database has permanently replaced another one. Branches that were prepared there and did not
    /// acknowledge their end are then taken as rolled back. Without this setting they are never acknowledged, since they
    /// may still be prepared there.
    ///
    /// `database` is what the error message about such a branch names: `<identity>/<server>`. Other text has no effect.
    #[must_use]
    pub fn replaces(self, database: &str) -> Self {
        match Anchor::parse(database) {
            Some(anchor) => self.inner.settings().replaced.push(anchor),
            None => {
                tracing::warn!(resource = %self.inner.name, database, "this names no database that could be replaced");
            }
        }
        self
    }

    /// Adds a handler for one-shot transactions. It gets an open local transaction and the operation's
    /// payload, and does the branch's work. If it [votes no](super::NoVote) or panics, the whole transaction aborts.
    /// It must not have effects outside of the local transaction, because it may run again, and a run may be rolled back.
    /// A second handler with the same name replaces the first.
    ///
    /// ```no_run
    /// # fn example(bank: pactum::resource::MysqlResource) -> pactum::resource::MysqlResource {
    /// bank.operation("debit", |bank, _payload| {
    ///     Box::pin(async move {
    ///         sqlx::query("UPDATE account SET balance = balance - 1").execute(bank).await?;
    ///         Ok(())
    ///     })
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn operation<F>(self, name: &str, handler: F) -> Self
    where
        F: for<'c> Fn(&'c mut MySqlConnection, Arc<[u8]>) -> OperationFuture<'c> + Send + Sync + 'static,
    {
        self.inner.settings().operations.insert(name.to_owned(), Arc::new(handler));
        self
    }

    /// The prepared branches of this database, of all clusters, oldest first. For tools; it changes nothing.
    ///
    /// # Errors
    /// The list is not available. Says why.
    pub async fn prepared_branches(&self) -> Result<Vec<BranchFinding>, HookError> {
        examine::every(&self.inner).await
    }

    /// Creates the marker tables in the pool's database, if they are missing. The first start of a participant does the
    /// same. Can be repeated.
    ///
    /// # Errors
    /// The database cannot be reached, or the user may not create a table. In that case run
    /// [`install_sql`](Self::install_sql) as the database's owner.
    pub async fn install(pool: &MySqlPool) -> Result<(), HookError> {
        marker::install(pool).await
    }

    /// The SQL that [`install`](Self::install) runs.
    pub fn install_sql() -> &'static str {
        marker::INSTALL
    }

    /// Deletes the markers of all transactions up to and including `gid`, in small batches, and returns the
    /// number of rows. The outcomes of these transactions can no longer be found out, and none of them can
    /// commit in one phase any more. Can be repeated.
    ///
    /// # Errors
    /// The database cannot be reached, or running commits blocked this for more than a second. Call it again.
    pub async fn forget_markers(&self, gid: Gid) -> Result<u64, HookError> {
        marker::forget_up_to(&self.inner, gid).await
    }

    /// [Deletes the markers](Self::forget_markers) of all transactions that began more than `retention` ago,
    /// by this machine's clock. Choose a longer time than any transaction can stay in doubt; a week costs little. A branch
    /// whose marker was deleted before its end was acknowledged is reported as *hazard*.
    ///
    /// # Errors
    /// As [`forget_markers`](Self::forget_markers).
    pub async fn forget_markers_older_than(&self, retention: Duration) -> Result<u64, HookError> {
        self.forget_markers(register::oldest_kept(retention)).await
    }
}

impl fmt::Debug for MysqlResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Do not print the pool: its options contain the database's password.
        f.debug_struct("MysqlResource").field("name", &self.inner.name).finish_non_exhaustive()
    }
}

impl Resource for MysqlResource {
    fn name(&self) -> &ResourceName {
        &self.inner.name
    }

    async fn check(&self) -> Result<Registration, HookError> {
        checks::check(&self.inner).await
    }

    fn bind(&self, enlister: Enlister) {
        self.inner.settings().enlister = Some(enlister);
    }

    async fn prepare(
        &self,
        branch: &BranchContext,
        operation: Option<&Operation>,
    ) -> Result<Prepared, AbortReason> {
        match ready(&*self.inner, branch, operation).await? {
            Ready::Left => Ok(Prepared::ReadOnly),
            Ready::Open(open) => prepare::prepare(&self.inner, branch, open).await,
            Ready::Nothing => Err(nothing_open()),
        }
    }

    async fn commit(
        &self,
        branch: &BranchContext,
        decided: &Evidence,
        prepared: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        ending::commit(&*self.inner, branch, decided, prepared).await
    }

    async fn abort(
        &self,
        branch: &BranchContext,
        prepared: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        if give_up(&*self.inner, &branch.name).await {
            return Ok(BranchOutcome::Aborted);
        }
        ending::abort(&*self.inner, branch, prepared).await
    }

    async fn recover(&self, cluster: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        self.inner.recover(cluster).await
    }

    async fn examine(&self, questions: &[BranchQuestion]) -> Result<Vec<BranchFinding>, HookError> {
        examine::these(&self.inner, questions).await
    }

    async fn examine_all(&self, cluster: &Cluster, limit: usize) -> Result<PreparedFindings, HookError> {
        examine::all(&self.inner, cluster, limit).await
    }

    async fn overrule(
        &self,
        branch: &BranchContext,
        prepared: &Evidence,
        commit: bool,
    ) -> Result<BranchPresence, HookError> {
        if self.inner.begun.contains(&branch.name) {
            return Ok(BranchPresence::Open);
        }
        ending::overrule(&*self.inner, &branch.name, prepared, commit).await
    }

    async fn lock_waits(&self) -> Result<Vec<LockWait>, HookError> {
        waits::lock_waits(&self.inner).await
    }

    async fn stop_waiting(&self, branch: &BranchContext) {
        waits::stop_waiting(&self.inner, &branch.name).await;
    }

    async fn commit_one_phase(
        &self,
        branch: &BranchContext,
        operation: Option<&Operation>,
    ) -> RegisterAnswer {
        register::commit(&*self.inner, branch, operation).await
    }

    async fn settle(&self, branch: &BranchContext) -> RegisterAnswer {
        give_up(&*self.inner, &branch.name).await;
        self.inner.settle(&branch.name).await
    }
}
