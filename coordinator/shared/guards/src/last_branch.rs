//! Where a *last branch* waits for its commit record, in a process with an embedded coordinator.
//!
//! ```text
//!  log ── open, at each heartbeat ──▶┌──────────────┐◀── reserve, offer: at the vote ── resource
//!      ── take, at the proposal ────▶│ LastBranches │◀── take: at an abort ──────────── resource
//!                                    └──────────────┘
//! ```
//! A branch is taken once, so it either gets the record or is rolled back.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use foldhash::HashMap;
use futures::future::BoxFuture;
use pactum_core::id::{BranchId, Incarnation, TransactionId};
use parking_lot::{Mutex, MutexGuard};

/// A column that names the running server and the database. A copy of a server has the same system identifier, but not the
/// same time of its start.
#[macro_export]
macro_rules! place {
    () => {
        "concat(current_database(), ' of the server that started at ', extract(epoch FROM pg_postmaster_start_time()))"
    };
}

/// A condition: whether the running transaction could insert a commit record.
#[macro_export]
macro_rules! may_insert_record {
    () => {
        concat!("(", $crate::work_fits_record!(), " AND ", $crate::may_write_log!(), ")")
    };
}

/// The part of [`may_insert_record`] that depends on the transaction. The insert must see a fence that was set after the
/// transaction began.
///
/// A COMMIT accepts what only a PREPARE refuses. A foreign server commits before this one, which can still fail (H7), and a
/// temporary table would stay in the session. So a transaction that may have used either does not fit. Neither does one with
/// deferred triggers, which could wait or fail after its yes vote.
#[macro_export]
macro_rules! work_fits_record {
    () => {
        concat!(
            "(current_setting('transaction_isolation') = 'read committed' \
             AND NOT current_setting('transaction_read_only')::bool \
             AND pg_my_temp_schema() = 0 AND NOT EXISTS (SELECT FROM pg_catalog.pg_foreign_server) AND NOT ",
            $crate::has_deferred_triggers!(),
            ")"
        )
    };
}

/// A condition: whether the running transaction may have deferred triggers of the program to fire. Only a COMMIT or a PREPARE
/// fires them rightly. Under `SET CONSTRAINTS ALL IMMEDIATE`, the triggers that they cause would not wait their turn.
///
/// That does not matter for the server's own triggers, which have low OIDs, or for that of the idempotency keys. They only check.
#[macro_export]
macro_rules! has_deferred_triggers {
    () => {
        "EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE CASE WHEN tgdeferrable AND tgfoid >= 16384 AND tgname <> 'demand_result' \
         THEN tgrelid = ANY (ARRAY(SELECT relation FROM pg_catalog.pg_lock_status() \
         WHERE pid = pg_backend_pid() AND mode <> 'AccessShareLock')) END)"
    };
}

/// The part that depends on the role. [`Insert::LOCK`] needs the right to update. It is NULL without a right to the schema.
#[macro_export]
macro_rules! may_write_log {
    () => {
        "(CASE WHEN has_schema_privilege(to_regnamespace('pactum'), 'USAGE') \
             THEN has_table_privilege(to_regclass('pactum.decisions'), 'INSERT') \
              AND has_table_privilege(to_regclass('pactum.incarnations'), 'SELECT') \
              AND has_table_privilege(to_regclass('pactum.incarnations'), 'UPDATE') \
              AND has_table_privilege(to_regclass('pactum.log_state'), 'SELECT') \
              AND has_table_privilege(to_regclass('pactum.log_state'), 'UPDATE') END)"
    };
}

/// A condition: whether the session has prepared the statement of an [`Insert`]. A service may deallocate it at any time.
#[macro_export]
macro_rules! knows_insert {
    () => {
        "EXISTS (SELECT FROM pg_catalog.pg_prepared_statement() WHERE name = 'pactum_decide')"
    };
}

/// The commands that insert a commit record, or fail. Only the log makes them.
#[derive(Debug)]
pub struct Insert {
    /// Prepares the statement `pactum_decide`. Planning it for each record would cost more than running it.
    pub prepare: &'static str,
    /// What follows its name in `EXECUTE`.
    pub arguments: Arguments,
}

impl Insert {
    /// Must come before the insert. It keeps the fence and the floor as they are until the commit.
    pub const LOCK: &str = "LOCK pactum.incarnations, pactum.log_state IN ROW SHARE MODE";
}

/// SQL text in which all values are quoted.
#[derive(Debug)]
pub struct Arguments(pub String);

impl fmt::Display for Arguments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// An open local transaction in the log's database. It is rolled back when dropped.
pub trait LastBranch: Send {
    /// Inserts the record and commits, in one message. So a process that stands still holds no lock of the log. `Ok` means
    /// durable, also on synchronous standbys.
    fn commit(self: Box<Self>, insert: Insert) -> BoxFuture<'static, Result<(), sqlx::Error>>;

    /// Ends it without effect.
    fn roll_back(self: Box<Self>) -> BoxFuture<'static, ()>;
}

/// The last branches of one process. Clones share them.
#[derive(Clone, Default)]
pub struct LastBranches(Arc<Mutex<LastBranchesState>>);

#[derive(Default)]
struct LastBranchesState {
    /// Whose transactions may have a last branch, and the [`place`] of the log.
    log: Option<(Incarnation, String)>,
    /// `None` while it is reserved.
    offers: HashMap<TransactionId, Option<Offer>>,
    /// The branches that are asked to vote, and are the first in their commit order.
    allowed: HashMap<TransactionId, Vec<BranchId>>,
}

impl LastBranchesState {
    fn fits(&self, id: TransactionId, place: &str) -> bool {
        self.log.as_ref().is_some_and(|(owner, log)| *owner == id.incarnation && log == place)
    }
}

struct Offer {
    id: BranchId,
    branch: Box<dyn LastBranch>,
    until: Instant,
}

/// The right to be the last branch of one transaction. It is free again if this is dropped.
#[derive(Debug)]
pub struct Reservation {
    all: LastBranches,
    id: TransactionId,
}

impl LastBranches {
    /// Says whose transactions may have a last branch from now on, and where. Drops the branches whose time is up.
    pub fn open(&self, log: Option<(Incarnation, String)>) {
        let (mut state, now) = (self.lock(), Instant::now());
        state.log = log;
        let is_late = |offer: &Option<Offer>| offer.as_ref().is_some_and(|offer| offer.until < now);
        let _late: Vec<_> = state.offers.extract_if(|_, offer| is_late(offer)).collect();
        drop(state);
    }

    /// The coordinator has stopped. Drops all branches.
    pub fn close(&self) {
        let _all = std::mem::take(&mut *self.lock());
    }

    /// Whether the log is in this [`place`].
    pub fn is_log_at(&self, place: &str) -> bool {
        self.lock().log.as_ref().is_some_and(|(_, log)| log == place)
    }

    /// Whether the log is in this [`place`], and its coordinator owns the transaction.
    #[doc(hidden)]
    pub fn fits(&self, id: TransactionId, place: &str) -> bool {
        self.lock().fits(id, place)
    }

    /// The coordinator says that this branch may commit before all others.
    pub fn allow(&self, id: TransactionId, branch: BranchId) {
        let mut state = self.lock();
        let allowed = state.allowed.entry(id).or_default();
        if !allowed.contains(&branch) {
            allowed.push(branch);
        }
    }

    /// Whether it has said so. Reserve for no other branch.
    pub fn allows(&self, id: TransactionId, branch: BranchId) -> bool {
        self.lock().allowed.get(&id).is_some_and(|allowed| allowed.contains(&branch))
    }

    /// The coordinator is done with the transaction.
    pub fn ended(&self, id: TransactionId) {
        self.lock().allowed.remove(&id);
    }

    /// `None` if the log is elsewhere, another coordinator owns the transaction, or it has a last branch already.
    pub fn reserve(&self, id: TransactionId, place: &str) -> Option<Reservation> {
        let mut state = self.lock();
        (state.fits(id, place) && !state.offers.contains_key(&id)).then(|| {
            state.offers.insert(id, None);
            Reservation { all: self.clone(), id }
        })
    }

    /// Takes the branch, if it still waits.
    pub fn take(&self, id: TransactionId, branch: BranchId) -> Option<Box<dyn LastBranch>> {
        let mut state = self.lock();
        state.offers.get(&id)?.as_ref().filter(|offer| offer.id == branch)?;
        Some(state.offers.remove(&id)??.branch)
    }

    fn lock(&self) -> MutexGuard<'_, LastBranchesState> {
        self.0.lock()
    }
}

impl Reservation {
    /// Lets the branch wait for its record.
    pub fn offer(self, id: BranchId, branch: Box<dyn LastBranch>, until: Instant) {
        let mut state = self.all.lock();
        // Without the entry the coordinator has stopped.
        if let Some(entry) = state.offers.get_mut(&self.id) {
            *entry = Some(Offer { id, branch, until });
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut state = self.all.lock();
        if matches!(state.offers.get(&self.id), Some(None)) {
            state.offers.remove(&self.id);
        }
    }
}

impl fmt::Debug for LastBranches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LastBranches").finish_non_exhaustive()
    }
}
