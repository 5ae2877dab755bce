//! The connection of a branch, on which the SDK sees each statement.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

use super::traits::Driver;
use crate::postgres::state::PostgresDatabase;
use crate::sql::branch::Branch;

pub(in crate::postgres) type RawConnection<D> = <<D as Driver>::Pooled as Deref>::Target;

/// The connection of a [`PostgresBranch`](crate::PostgresBranch), with the traits of its library. Pactum sees each statement on it,
/// so a lock in any database guards all others.
pub struct BranchConnection<D>(pub(in crate::postgres) Branch<PostgresDatabase>, PhantomData<fn() -> D>);

impl<D: Driver> BranchConnection<D> {
    pub(in crate::postgres) fn new(branch: Branch<PostgresDatabase>) -> Self {
        Self(branch, PhantomData)
    }

    /// The library's own connection, for code that needs that type. Pactum does not see its statements, so only one database's
    /// can be in use at a time. A second one makes the transaction abort. The use lasts until you drop the branch,
    /// or lend it mutably for a statement that Pactum sees.
    pub fn raw(&mut self) -> &mut RawConnection<D> {
        D::connection(&mut **self.0)
    }

    pub(in crate::postgres) fn raw_ref(&self) -> &RawConnection<D> {
        D::shared_connection(&**self.0)
    }

    /// The raw connection, for one statement that runs in the watch.
    #[cfg(any(feature = "executor", feature = "diesel"))]
    pub(super) fn for_statement(&mut self) -> (&mut RawConnection<D>, crate::context::borrows::Watch) {
        let (local, watch) = self.0.for_statement();
        (D::connection(&mut **crate::sql::database::Local::connection(local)), watch)
    }

    /// The same through a shared reference.
    #[cfg(any(feature = "sea-orm", feature = "tokio-postgres"))]
    pub(super) fn for_shared_statement(&self) -> (&RawConnection<D>, crate::context::borrows::Watch) {
        let (connection, watch) = self.0.for_shared_statement();
        (D::shared_connection(&**connection), watch)
    }
}

impl<D> fmt::Debug for BranchConnection<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(feature = "executor")]
crate::sql::executor::branch_executor!(BranchConnection<sqlx::PgPool>, sqlx::Postgres);
