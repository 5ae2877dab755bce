//! What a branch derefs to: the raw connection of its driver, or a connection on which the SDK sees each statement.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

use super::traits::Driver;
use crate::resource::branch::Branch;
use crate::resource::postgres::state::Inner;

type RawConnection<D> = <<D as Driver>::Pooled as Deref>::Target;

/// The connection of a [`PostgresBranch`](crate::PostgresBranch), with the traits of its library. Pactum sees each statement on it,
/// so a lock in any database guards all others.
pub struct BranchConnection<D>(pub(in crate::resource::postgres) Branch<Inner>, PhantomData<fn() -> D>);

impl<D: Driver> BranchConnection<D> {
    pub(in crate::resource::postgres) fn new(branch: Branch<Inner>) -> Self {
        Self(branch, PhantomData)
    }

    /// The library's own connection, for code that needs that type. Pactum does not see its statements, so only one database's
    /// can be in use at a time. A second one makes the transaction abort. The use lasts until you drop the branch,
    /// or lend it mutably for a statement that Pactum sees.
    pub fn raw(&mut self) -> &mut RawConnection<D> {
        D::connection(&mut **self.0)
    }

    pub(super) fn raw_ref(&self) -> &RawConnection<D> {
        D::shared_connection(&**self.0)
    }

    /// The raw connection, for one statement that runs in the watch.
    #[cfg(any(feature = "executor", feature = "diesel"))]
    pub(super) fn for_statement(&mut self) -> (&mut RawConnection<D>, crate::context::loans::Watch) {
        let (local, watch) = self.0.for_statement();
        (D::connection(&mut **crate::resource::database::Local::connection(local)), watch)
    }

    /// The same through a shared reference.
    #[cfg(any(feature = "sea-orm", feature = "tokio-postgres"))]
    pub(super) fn for_shared_statement(&self) -> (&RawConnection<D>, crate::context::loans::Watch) {
        let (connection, watch) = self.0.for_shared_statement();
        (D::shared_connection(&**connection), watch)
    }
}

impl<D> fmt::Debug for BranchConnection<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Chooses what the branches of a [`Driver`] deref to. Only [`Raw`] and [`Seen`] implement it.
pub trait Lending<D> {
    /// What they deref to.
    type Target: ?Sized;

    #[doc(hidden)]
    fn lend(connection: &BranchConnection<D>) -> &Self::Target;

    #[doc(hidden)]
    fn lend_mut(connection: &mut BranchConnection<D>) -> &mut Self::Target;
}

/// Branches deref to the [raw connection](BranchConnection::raw).
#[derive(Debug)]
pub struct Raw;

impl<D: Driver> Lending<D> for Raw {
    type Target = RawConnection<D>;

    fn lend(connection: &BranchConnection<D>) -> &Self::Target {
        connection.raw_ref()
    }

    fn lend_mut(connection: &mut BranchConnection<D>) -> &mut Self::Target {
        connection.raw()
    }
}

/// Branches deref to a [`BranchConnection`], for which Pactum implements the library's traits.
#[derive(Debug)]
pub struct Seen;

impl<D> Lending<D> for Seen {
    type Target = BranchConnection<D>;

    fn lend(connection: &BranchConnection<D>) -> &Self::Target {
        connection
    }

    fn lend_mut(connection: &mut BranchConnection<D>) -> &mut Self::Target {
        connection
    }
}
