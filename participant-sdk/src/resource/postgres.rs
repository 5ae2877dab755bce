//! PostgreSQL as a resource, by `PREPARE TRANSACTION`.
//!
//! ```text
//! service ── begin ──▶ PostgresBranch ── work ── enlist ──▶ held here, open
//!                                                             │ prepare
//!                     ended, read-only ◀── nothing written ───┤
//!                                                             ▼
//!                       pg_prepared_xacts: survives this process and the server
//!                                                             │ commit / abort
//!                        gone: evidence (xid, anchor) tells how it ended
//! ```
//!
//! Rules that it keeps:
//! * A branch is durably prepared before it votes yes.
//! * "Not found" never counts as success (law 8). Evidence tells how the branch ended.
//! * An xid counts as evidence only if the database has not gone back in time (`docs/failures.md`, H6).
//! * Prepared transactions of other clusters or programs are never ended.
//!
//! # Isolation
//! Each branch has the isolation of its own database, chosen with [`BeginOptions`]. Branches commit one after
//! the other, so a reader of two databases can briefly see only half of a transaction, unless readers and writers take a
//! [named lock](PostgresBranch::lock). A prepared branch keeps its locks, and holds back vacuum, until the decision.
//!
//! # What cannot be prepared
//! A branch votes no if it uses temporary tables, LISTEN, NOTIFY, cursors WITH HOLD or foreign tables
//! (`docs/failures.md`, D13). If a branch wrote nothing, it commits at its vote. Its NOTIFYs are then sent
//! even if the transaction aborts.
//!
//! # Logging
//! If a commit does not reach a synchronous standby, PostgreSQL only sends a warning. This crate reads it from
//! `tracing`. For this it has to set a `tracing` subscriber at the first branch on a server with
//! `synchronous_standby_names`. A program that logs through the `log` crate then gets no more events from this crate
//! and `sqlx`, unless it has set a subscriber of its own (crate `tracing-subscriber`).
//!
//! # Cleaning up
//! The marker tables grow by one row for each transaction with a single branch, and with
//! [`witnessed`](PostgresResource::witnessed) for each branch. Call
//! [`forget_markers_older_than`](PostgresResource::forget_markers_older_than) regularly.

mod begin;
mod branch;
mod checks;
mod connections;
mod control;
mod declared;
mod demand;
#[doc(hidden)]
pub mod evidence;
mod examine;
mod execute;
mod fate;
mod finish;
mod guard;
mod hooked;
mod inside;
mod install;
mod lease;
mod lock;
mod lookup;
mod marker;
mod notices;
mod order;
mod plans;
mod pooler;
mod prepare;
mod probe;
mod recover;
mod settings;
mod sql;
mod statement;
mod turns;
mod value;
mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use pactum_core::coordinator::{Operation, RegisterAnswer};
use pactum_core::id::{Cluster, Gid, NameError, PreparedName, ResourceName};
use pactum_core::outcome::BranchOutcome;
use pactum_core::vote::{AbortReason, Evidence};
use sqlx::{PgConnection, PgPool};

use self::begin::LocalTransaction;
pub use self::branch::PostgresBranch;
use self::connections::{Connections, Control, Task};
use self::control::Ending;
use self::declared::{Declared, Translate};
pub use self::lease::{Lease, LeaseError};
use self::probe::Probe;
use self::sql::Identifier;
pub(super) use self::sql::{abort_reason, is_conflict};
pub use self::statement::Statement;
pub use self::value::Parameter;
use super::ages::Ages;
use super::begun::BegunBranches;
use super::connections::{LOOKING_CONNECTIONS_MAX, connections_for};
use super::database::{self, Database, Ready, give_up, nothing_open, ready};
use super::waits::Cancelling;
use super::{
    BranchContext, BranchFinding, BranchPresence, BranchQuestion, HookError, LockWait, Prepared,
    PreparedBranch, PreparedFindings, Registration, Resource, ending, operation, register,
};
// Where they were before there was another database.
pub use super::{BeginOptions, BranchError, NoVote, OperationFuture};
use crate::participant::Enlister;
use crate::testing::throwaway::Throwaway;

/// A PostgreSQL database as a resource. Cheap to clone; all clones are the same resource.
#[derive(Clone)]
pub struct PostgresResource {
    inner: Arc<Inner>,
}

/// State that all clones share.
struct Inner {
    name: ResourceName,
    /// The service's pool.
    pool: PgPool,
    /// Connections that end branches. Made at first use, when all settings are known.
    ending: OnceLock<Ending>,
    /// Connections that answer operators. Made at the first question.
    looking: OnceLock<Connections>,
    /// Connections that run statements. Made at the first use.
    working: OnceLock<Connections>,
    /// Statements that wait for their vote.
    declared: Declared,
    /// Pending look-ups of prepared transactions.
    look_ups: lookup::LookUps,
    /// Branches that have not been asked to vote. The pool's size limits them, since each uses one
    /// connection.
    begun: Arc<BegunBranches<Finished>>,
    /// Tells whether a local transaction has been open for long.
    ages: Arc<Ages>,
    cancelling: Arc<Cancelling>,
    /// The usual settings of the pool's connections.
    usual: settings::Usual,
    /// Set by the first check that found no fault.
    passed: OnceLock<()>,
    throwaway: Throwaway,
    settings: Mutex<Settings>,
}

#[derive(Default)]
struct Settings {
    operations: BTreeMap<String, Handler>,
    witness: bool,
    guarded: bool,
    ending_connections_max: Option<u32>,
    statement_connections_max: Option<u32>,
    branch_owner: Option<Identifier>,
    replaced: BTreeSet<u64>,
    enlister: Option<Enlister>,
}

type Open = database::Open<Inner>;
type Finished = database::Finished<Inner>;

/// A handler of one-shot transactions.
#[derive(Clone)]
enum Handler {
    /// Does the work on a connection.
    Work(operation::Handler<PgConnection>),
    /// Returns the statements that do it.
    Statements(Arc<Translate>),
}

impl Inner {
    /// Connections that end branches. Call this only inside a tokio runtime, as in a hook.
    fn ending(&self) -> &Ending {
        self.ending.get_or_init(|| {
            let (max, owner) = {
                let settings = self.settings();
                (settings.ending_connections_max, settings.branch_owner.clone())
            };
            Ending::like(&self.pool, max.unwrap_or_else(|| connections_for(&self.pool)), owner)
        })
    }

    /// Connections that answer operators, so that questions do not use those that end branches. Call this
    /// only inside a tokio runtime, as in a hook.
    fn looking(&self) -> &Connections {
        self.looking
            .get_or_init(|| Connections::like(&self.pool, LOOKING_CONNECTIONS_MAX, Task::Looking.into()))
    }

    /// Connections that run statements. Call this only inside a tokio runtime, as in a hook.
    fn working(&self) -> &Connections {
        self.working.get_or_init(|| {
            Connections::like(&self.pool, self.statement_connections_max(), Task::Working.into())
        })
    }

    /// Whether statements run as another role than the one that ends branches.
    fn works_as_other_role(&self) -> bool {
        self.working().known_role() != self.ending().connections.known_role()
    }

    /// Takes a connection that ends branches.
    ///
    /// # Errors
    /// No connection was available in time.
    async fn control(&self) -> Result<Control, HookError> {
        self.ending().acquire().await
    }

    fn settings(&self) -> std::sync::MutexGuard<'_, Settings> {
        self.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether this database has replaced one on the server with this system identifier.
    fn replaces(&self, system: &str) -> bool {
        system.parse().is_ok_and(|system| self.settings().replaced.contains(&system))
    }

    fn keeps_witness(&self) -> bool {
        self.settings().witness
    }
}

impl Database for Inner {
    type Connection = PgConnection;
    type Local = LocalTransaction;
    type Checked = Probe;

    fn name(&self) -> &ResourceName {
        &self.name
    }

    fn enlister(&self) -> Option<Enlister> {
        self.settings().enlister.clone()
    }

    fn begun(&self) -> &Arc<BegunBranches<Finished>> {
        &self.begun
    }

    fn handler(&self, operation: &str) -> Option<operation::Handler<PgConnection>> {
        match self.settings().operations.get(operation)? {
            Handler::Work(handler) => Some(Arc::clone(handler)),
            Handler::Statements(_) => None,
        }
    }

    async fn begin(
        &self,
        name: PreparedName,
        deadline: Instant,
        options: BeginOptions,
    ) -> Result<LocalTransaction, BranchError> {
        LocalTransaction::begin(self, &name, deadline, options).await
    }

    async fn check(&self, local: &mut LocalTransaction) -> Result<Probe, AbortReason> {
        if !local.declared.is_empty() {
            // In a box, since the future is large.
            Box::pin(inside::run_declared(local)).await?;
        }
        probe::probe(self, local).await
    }

    async fn stop_waiting(&self, name: &PreparedName) {
        waits::stop_waiting(self, name).await;
    }
}

impl PostgresResource {
    /// Makes a resource from a pool. Use the same name in every process that uses this database. This does
    /// not connect yet.
    ///
    /// Each branch uses one connection of the pool from begin to vote. To commit and roll back prepared
    /// branches the resource opens [connections of its own](Self::ending_connections) with the pool's
    /// options, so that a pool full of waiting branches cannot block itself.
    ///
    /// A connection pooler in front of the server must run in session mode
    /// (`PgBouncer`: `pool_mode = session`).
    ///
    /// # Errors
    /// The name must have 1 to 64 characters of `a-z 0-9 - _ .` and start with a letter or digit.
    pub fn new(name: &str, pool: PgPool) -> Result<Self, NameError> {
        Ok(Self {
            inner: Arc::new(Inner {
                name: ResourceName::new(name)?,
                ending: OnceLock::new(),
                looking: OnceLock::new(),
                working: OnceLock::new(),
                declared: Declared::default(),
                look_ups: lookup::LookUps::default(),
                pool,
                begun: Arc::default(),
                ages: Arc::default(),
                cancelling: Arc::default(),
                usual: settings::Usual::default(),
                passed: OnceLock::new(),
                throwaway: Throwaway::default(),
                settings: Mutex::default(),
            }),
        })
    }

    /// How many connections the resource may open to end branches and to check on them. At least 2. Default:
    /// half the size of the pool, but between 8 and 32. With more connections, more branches end at the same
    /// time, which helps after a coordinator's recovery. With fewer, decided branches keep their locks
    /// longer. Each connection counts against the server's `max_connections`, in every process of the
    /// service. Set this before you give the resource to a participant.
    #[must_use]
    pub fn ending_connections(self, max: u32) -> Self {
        self.inner.settings().ending_connections_max = Some(max);
        self
    }

    /// How many connections the resource may open to run [statements](Self::at_commit). Default: 16. More rarely help,
    /// since each is in use only for a single message. They are opened when needed, and each counts against the
    /// server's `max_connections`.
    #[must_use]
    pub fn statement_connections(self, max: u32) -> Self {
        self.inner.settings().statement_connections_max = Some(max);
        self
    }

    /// Prepares all branches as this role, so that every login that is a member of it can end them. In `PostgreSQL`
    /// only a superuser or the role that prepared a branch may end it. So after a change of logins (rotated
    /// credentials) the new login could not end the old one's branches.
    ///
    /// Default: the role of the pool's connections. The service's work still runs as its own login. The role needs
    /// no rights on the service's tables, but on the marker tables if they are [installed](Self::install). Set this
    /// before you give the resource to a participant, which checks it at its start.
    ///
    /// ```sql
    /// CREATE ROLE bank_branches NOLOGIN;
    /// GRANT bank_branches TO bank_login_1, bank_login_2;
    /// ```
    #[must_use]
    pub fn branch_owner(self, role: &str) -> Self {
        self.inner.settings().branch_owner = Some(Identifier::new(role));
        self
    }

    /// Says that this database has permanently replaced one on the server with this system identifier, after a
    /// restored dump or `pg_upgrade`. Branches that were prepared there and did not acknowledge their end are
    /// then reported as *hazard*, because it cannot be known how they ended. Without this setting they are never
    /// acknowledged, since they may still be prepared on the other server.
    ///
    /// Find a server's identifier with `SELECT system_identifier FROM pg_control_system()`.
    #[must_use]
    pub fn replaces(self, system_identifier: u64) -> Self {
        self.inner.settings().replaced.insert(system_identifier);
        self
    }

    /// Writes a marker row in every prepared branch. It proves that the branch committed, even after a
    /// failover or restore, when the transaction's xid proves nothing. Costs one row for each branch. The
    /// marker tables must be [installed](Self::install).
    #[must_use]
    pub fn witnessed(self) -> Self {
        self.inner.settings().witness = true;
        self
    }

    /// Makes the server refuse a `COMMIT`, `END` or `PREPARE TRANSACTION` that your code sends in a branch or in a
    /// handler. The statement fails with `pactum: do not commit here`, the work is rolled back, and the transaction
    /// aborts. Without this setting, only branches that are begun with [`BeginOptions::read_committed`] refuse it.
    ///
    /// A branch then takes its snapshot when it begins. So choose its isolation level with [`BeginOptions`]:
    /// `SET TRANSACTION ISOLATION LEVEL` fails. Under REPEATABLE READ and SERIALIZABLE, a branch does not see what was
    /// committed while its `LOCK TABLE` waited.
    #[must_use]
    pub fn guarded(self) -> Self {
        self.inner.settings().guarded = true;
        self
    }

    /// Adds a handler for one-shot transactions. It gets an open local transaction and the operation's
    /// payload, and does the branch's work. If it [votes no](NoVote) or panics, the whole transaction aborts.
    /// It must not [end the local transaction](Self::guarded). It must not have effects outside of it either, because it
    /// may run again, and a run may be rolled back. A second handler with the same name replaces the first.
    ///
    /// ```no_run
    /// # async fn example(pool: sqlx::PgPool) -> Result<(), Box<dyn std::error::Error>> {
    /// use pactum::resource::{NoVote, PostgresResource};
    ///
    /// let bank = PostgresResource::new("bank-a", pool)?.operation("debit", |bank, payload| {
    ///     Box::pin(async move {
    ///         let amount = std::str::from_utf8(&payload)
    ///             .ok()
    ///             .and_then(|text| text.parse::<i64>().ok())
    ///             .ok_or_else(|| NoVote::new("the payload is not an amount"))?;
    ///         sqlx::query("UPDATE account SET balance = balance - $1")
    ///             .bind(amount)
    ///             .execute(bank)
    ///             .await?;
    ///         Ok(())
    ///     })
    /// });
    /// # drop(bank);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn operation<F>(self, name: &str, handler: F) -> Self
    where
        F: for<'c> Fn(&'c mut PgConnection, Arc<[u8]>) -> OperationFuture<'c> + Send + Sync + 'static,
    {
        self.inner.settings().operations.insert(name.to_owned(), Handler::Work(Arc::new(handler)));
        self
    }

    /// Adds a handler for one-shot transactions that returns statements. It is the fastest kind: statements and vote
    /// take one round trip to the database. Otherwise as [`operation`](Self::operation).
    ///
    /// ```no_run
    /// # fn example(bank: pactum::PostgresResource) -> pactum::PostgresResource {
    /// use pactum::resource::{NoVote, Statement};
    ///
    /// bank.statements("debit", |payload| {
    ///     let amount = std::str::from_utf8(payload).map_err(|_| NoVote::new("the payload is not an amount"))?;
    ///     Ok(vec![Statement::new("UPDATE account SET balance = balance - $1").bind(amount).rows(1)])
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn statements<F>(self, name: &str, make: F) -> Self
    where
        F: Fn(&[u8]) -> Result<Vec<Statement>, NoVote> + Send + Sync + 'static,
    {
        self.inner.settings().operations.insert(name.to_owned(), Handler::Statements(Arc::new(make)));
        self
    }

    /// Creates the marker tables in the schema `pactum_participant`, if they are missing. A transaction with
    /// a single branch then commits in one phase, without the coordinator's log. Can be repeated.
    ///
    /// # Errors
    /// The database cannot be reached, or the role may not create a schema. In that case run
    /// [`install_sql`](Self::install_sql) as the database's owner.
    pub async fn install(pool: &PgPool) -> Result<(), HookError> {
        install::install(pool, marker::INSTALL).await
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
    /// by this machine's clock. Choose a longer time than any application waits before it asks for an
    /// outcome; a day costs little. A wrong clock can cause refused transactions, but never wrong outcomes.
    ///
    /// # Errors
    /// As [`forget_markers`](Self::forget_markers).
    pub async fn forget_markers_older_than(&self, retention: Duration) -> Result<u64, HookError> {
        self.forget_markers(register::oldest_kept(retention)).await
    }
}

impl fmt::Debug for PostgresResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Do not print the pool: its options contain the database's password.
        f.debug_struct("PostgresResource").field("name", &self.inner.name).finish_non_exhaustive()
    }
}

impl Resource for PostgresResource {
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
        if let Some(statements) = self.inner.statements_of(&branch.name, operation) {
            return execute::prepare(&self.inner, branch, statements?).await;
        }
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
        // Declared statements have not run.
        if give_up(&*self.inner, &branch.name).await || self.inner.declared.take(&branch.name).is_some() {
            return Ok(BranchOutcome::Aborted);
        }
        ending::abort(&*self.inner, branch, prepared).await
    }

    async fn recover(&self, cluster: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        recover::recover(&self.inner, &PreparedName::prefix_of(cluster)).await
    }

    async fn lock_waits(&self) -> Result<Vec<LockWait>, HookError> {
        waits::lock_waits(&self.inner).await
    }

    async fn stop_waiting(&self, branch: &BranchContext) {
        waits::stop_waiting(&self.inner, &branch.name).await;
    }

    async fn examine(&self, questions: &[BranchQuestion]) -> Result<Vec<BranchFinding>, HookError> {
        examine::these(&self.inner, questions).await
    }

    async fn examine_all(&self, cluster: &Cluster, limit: usize) -> Result<PreparedFindings, HookError> {
        examine::all(&self.inner, &PreparedName::prefix_of(cluster), limit).await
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

    async fn commit_one_phase(
        &self,
        branch: &BranchContext,
        operation: Option<&Operation>,
    ) -> RegisterAnswer {
        match self.inner.statements_of(&branch.name, operation) {
            Some(Ok(statements)) => execute::commit(&self.inner, branch, statements).await,
            Some(Err(reason)) => register::aborted_for(&*self.inner, &branch.name, reason).await,
            None => register::commit(&*self.inner, branch, operation).await,
        }
    }

    async fn settle(&self, branch: &BranchContext) -> RegisterAnswer {
        // Roll back open work, since it can no longer commit.
        give_up(&*self.inner, &branch.name).await;
        self.inner.declared.take(&branch.name);
        marker::settle(&self.inner, &branch.name).await
    }
}
