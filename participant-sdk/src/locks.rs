//! Named locks, which a branch keeps until the transaction's decision.
//!
//! They are PostgreSQL's advisory locks on a hash of the name. Like all locks of a branch, they are kept by PREPARE
//! TRANSACTION and survive this process and the server.

pub(super) mod lease;

use crate::postgres::branch::borrowed::PostgresBranch;
use crate::postgres::branch::required::{NOT_LOCKED, demand};
use crate::postgres::declared::statement::Statement;
use crate::postgres::driver::Driver;
use crate::sql::errors::BranchError;
use crate::sql::handle::PostgresHandle;

/// The longest name, in bytes.
pub(crate) const NAME_BYTES_MAX: usize = 200;

/// `docs/guides/locks.md` tells programs in other languages to use this key, so it must not change.
macro_rules! key {
    () => {
        "pg_catalog.hashtextextended('pactum:' || $1::text, 0)"
    };
}

/// With another isolation level, the branch would not see what the last holder has committed: its snapshot is as old as
/// its first statement, even if that is the one that waits for the lock.
macro_rules! allowed {
    () => {
        " WHERE $1::text <> '' AND current_setting('transaction_isolation') IN ('read committed', 'read uncommitted')"
    };
}

/// The xid prevents a read-only vote, which would release the lock before the other branches have ended.
const LOCK: &str = concat!(
    "SELECT pg_catalog.pg_advisory_xact_lock(",
    key!(),
    "), pg_catalog.pg_current_xact_id()::text",
    allowed!(),
    " AND NOT current_setting('transaction_read_only')::bool"
);

/// The locks of a standby exclude nobody on the primary.
const LOCK_SHARED: &str = concat!(
    "SELECT pg_catalog.pg_advisory_xact_lock_shared(",
    key!(),
    "), CASE WHEN NOT current_setting('transaction_read_only')::bool THEN pg_catalog.pg_current_xact_id()::text END",
    allowed!(),
    " AND NOT pg_catalog.pg_is_in_recovery()"
);

const LOCK_REFUSED: &str =
    "a named lock needs the isolation level READ COMMITTED, and a branch that is not read-only";
const LOCK_SHARED_REFUSED: &str =
    "a named lock needs the isolation level READ COMMITTED, and a server that is not a standby";
const NAME_REFUSED: &str = "the name of a lock must have 1 to 200 bytes";

impl<D: Driver> PostgresBranch<D> {
    /// Takes a named lock of this database, and waits for it if necessary. The branch keeps it until its part of the
    /// transaction has ended, even if this process or the database crashes. Statements that follow see all that earlier
    /// holders have committed in this database.
    ///
    /// ```no_run
    /// # async fn example(
    /// #     pactum: pactum::Pactum, bank_a: pactum::PostgresResource, bank_b: pactum::PostgresResource,
    /// # ) -> Result<(), pactum::BoxError> {
    /// pactum
    ///     .atomic(async |tx| {
    ///         let mut a = bank_a.begin(&tx).await?;
    ///         let mut b = bank_b.begin(&tx).await?;
    ///         a.lock("accounts").await?; // everywhere in the same order
    ///         b.lock("accounts").await?;
    ///         // ...
    ///         Ok(())
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// The wait ends with the branch's [lock timeout](crate::sql::options::BeginOptions::lock_timeout). If the lock is not taken, or
    /// if you drop the future, the branch votes no. A name has 1 to 200 bytes. Other names may have the same hash, which
    /// can only cause a longer wait.
    ///
    /// The branch must have the isolation level READ COMMITTED, which is PostgreSQL's default, and must not be read-only.
    ///
    /// # Errors
    /// [`BranchError::Ended`] with the reason. [`Pactum::atomic`](crate::client::Pactum::atomic) runs again after a
    /// timeout or a deadlock.
    pub async fn lock(&mut self, name: &str) -> Result<(), BranchError> {
        let (local, watch) = self.for_statement();
        watch.run(demand(local, Statement::lock(name), NOT_LOCKED)).await
    }

    /// Takes a named lock like [`lock`](Self::lock), but together with others that take it shared.
    ///
    /// The branch may be [read-only](crate::sql::options::BeginOptions::read_only).
    ///
    /// # Errors
    /// As [`lock`](Self::lock).
    pub async fn lock_shared(&mut self, name: &str) -> Result<(), BranchError> {
        let (local, watch) = self.for_statement();
        watch.run(demand(local, Statement::lock_shared(name), NOT_LOCKED)).await
    }
}

impl PostgresHandle {
    /// Takes a named lock of this database, as [`PostgresBranch::lock`] describes it.
    ///
    /// ```no_run
    /// # async fn example(bank: &pactum::PostgresHandle) -> sqlx::Result<()> {
    /// bank.lock("accounts").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The lock was not taken, and the transaction cannot commit. The [`BranchError`] is among the error's sources.
    pub async fn lock(&self, name: &str) -> Result<(), sqlx::Error> {
        self.demand(Statement::lock(name), NOT_LOCKED).await
    }

    /// Takes a named lock like [`lock`](Self::lock), but together with others that take it shared.
    ///
    /// # Errors
    /// As [`lock`](Self::lock).
    pub async fn lock_shared(&self, name: &str) -> Result<(), sqlx::Error> {
        self.demand(Statement::lock_shared(name), NOT_LOCKED).await
    }
}

impl Statement {
    /// Takes a named lock like [`PostgresBranch::lock`], for the statements that follow.
    ///
    /// The databases run their statements in the order of the resources' names. To avoid deadlocks, use that order also
    /// with [`PostgresBranch::lock`].
    pub fn lock(name: &str) -> Self {
        Self::named(LOCK, LOCK_REFUSED, name)
    }

    /// Takes a named lock like [`PostgresBranch::lock_shared`], for the statements that follow.
    pub fn lock_shared(name: &str) -> Self {
        Self::named(LOCK_SHARED, LOCK_SHARED_REFUSED, name)
    }

    fn named(sql: &'static str, refused: &'static str, name: &str) -> Self {
        // The statement refuses an empty name.
        let (name, refused) =
            if (1..=NAME_BYTES_MAX).contains(&name.len()) { (name, refused) } else { ("", NAME_REFUSED) };
        Self { unmet: Some(refused), ..Self::new(sql).bind(name).rows(1) }
    }
}
