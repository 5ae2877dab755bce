//! MySQL and MariaDB as a resource. [`resource::mysql`](crate::resource::mysql) has the rules that it keeps.

mod backlog;
pub(crate) mod begin;
pub(crate) mod branch;
mod checks;
mod examine;
mod finish;
pub(crate) mod guards;
mod holders;
mod hooks;
pub(crate) mod locks;
mod lost_commits;
pub(crate) mod marker;
pub(crate) mod names;
mod pooler;
pub(crate) mod prepare;
mod probes;
pub(crate) mod restart;
pub(crate) mod server;
mod sessions;
pub(crate) mod sql;
pub(crate) mod state;
pub(crate) mod view;
pub(crate) mod waits;
pub(crate) mod write_counts;

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pactum_core::id::{Gid, NameError, PreparedName, ResourceName};
use parking_lot::Mutex;
use sqlx::{MySqlConnection, MySqlPool};
use tokio::sync::Semaphore;

use self::holders::Telling;
use self::marker::Anchor;
use self::prepare::HeldBranches;
use self::state::MysqlDatabase;
use crate::participant::erased::DynResource;
use crate::participant::examine::BranchFinding;
use crate::participant::hook_error::HookError;
use crate::participant::throwaway::Throwaway;
use crate::sql::connections::connections_for;
use crate::sql::delegate::delegate_hooks;
use crate::sql::early_votes::EarlyVotes;
use crate::sql::lookup::LookUps;
use crate::sql::losses::Losses;
use crate::sql::operation::OperationFuture;
use crate::sql::register;

/// A MySQL or MariaDB database as a resource. Cheap to clone; all clones are the same resource.
#[derive(Clone)]
pub struct MysqlResource {
    pub(crate) inner: Arc<MysqlDatabase>,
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
        let name = ResourceName::new(name)?;
        let turns = connections_for(&pool).saturating_sub(2).max(1);
        let ages = crate::sql::ages::Ages::of_pool(crate::sql::pool::PoolSource::status(&pool).address);
        Ok(Self {
            inner: Arc::new_cyclic(|this| MysqlDatabase {
                this: this.clone(),
                #[cfg(feature = "executor")]
                kept_rows: crate::sql::kept_rows::KeptRows::new(),
                name,
                pool,
                server: OnceLock::new(),
                phase_two: OnceLock::new(),
                monitoring: OnceLock::new(),
                backlog: crate::sql::backlog::Backlog::default(),
                pings: crate::sql::connections::Pings::default(),
                turns: Semaphore::new(turns as usize),
                listings: sessions::Listings::default(),
                owners: sessions::Owners::default(),
                begun: Arc::default(),
                held: HeldBranches::default(),
                early: EarlyVotes::default(),
                detached: sessions::Detached::default(),
                restarts: restart::Restarts::default(),
                identified: probes::Identified::default(),
                siblings: LookUps::default(),
                losses: Losses::default(),
                compared_at: Mutex::default(),
                write_counts: Arc::default(),
                ages,
                cancelling: Arc::default(),
                telling: Telling::default(),
                passed: OnceLock::new(),
                throwaway: Throwaway::default(),
                settings: Mutex::default(),
            }),
        })
    }

    /// Says that the server's storage is durable, and never leaves a page half written. The resource then accepts a server
    /// without `innodb_doublewrite`, such as Amazon RDS with Optimized Writes. `innodb_flush_log_at_trx_commit` and
    /// `sync_binlog` must still be 1.
    ///
    /// Pactum cannot check this. If it is not true, a power loss can destroy a branch whose transaction commits elsewhere.
    #[must_use]
    pub fn durable_storage(self) -> Self {
        self.inner.settings().is_declared_durable = true;
        self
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
    /// payload, and does the branch's work. If it [votes no](crate::sql::operation::NoVote) or panics, the whole transaction aborts.
    /// It must not have effects outside of the local transaction, because it may run again, and a run may be rolled back.
    /// A second handler with the same name replaces the first.
    ///
    /// ```no_run
    /// # fn example(bank: pactum::MysqlResource) -> pactum::MysqlResource {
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

    /// Only their names, which is quick. For `pactum backup`; no part of the SDK's interface.
    #[doc(hidden)]
    pub async fn prepared_names(&self) -> Result<Vec<PreparedName>, HookError> {
        crate::sql::backlog::Listing::prepared(&*self.inner).await
    }

    /// Whether a committed branch is missing here. For `pactum backup`, too.
    #[doc(hidden)]
    pub async fn lacks_marker(&self, name: &PreparedName) -> Result<bool, HookError> {
        lost_commits::lacks_marker(&self.inner, name).await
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

    pub(crate) fn hooks(&self) -> &dyn DynResource {
        self.inner.hooks()
    }
}

impl fmt::Debug for MysqlResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Do not print the pool: its options contain the database's password.
        f.debug_struct("MysqlResource").field("name", &self.inner.name).finish_non_exhaustive()
    }
}

delegate_hooks!([] MysqlResource);
