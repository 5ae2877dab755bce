//! What a branch derefs to: the raw connection of its driver, or a connection on which the SDK sees each statement.

/// Chooses what the branches of a [`Driver`](super::Driver) deref to. Only [`Raw`] and [`Seen`] implement it.
pub trait Lending {
    /// Either the branch's connection `C`, or its raw connection `R`.
    type Target<C, R: ?Sized>: ?Sized;

    #[doc(hidden)]
    fn lend<C, R: ?Sized>(connection: &C, raw: fn(&C) -> &R) -> &Self::Target<C, R>;

    #[doc(hidden)]
    fn lend_mut<C, R: ?Sized>(connection: &mut C, raw: fn(&mut C) -> &mut R) -> &mut Self::Target<C, R>;
}

/// Branches deref to the [raw connection](super::BranchConnection::raw).
#[derive(Debug)]
pub struct Raw;

impl Lending for Raw {
    type Target<C, R: ?Sized> = R;

    fn lend<C, R: ?Sized>(connection: &C, raw: fn(&C) -> &R) -> &R {
        raw(connection)
    }

    fn lend_mut<C, R: ?Sized>(connection: &mut C, raw: fn(&mut C) -> &mut R) -> &mut R {
        raw(connection)
    }
}

/// Branches deref to a [`BranchConnection`](super::BranchConnection), for which Pactum implements the library's traits.
#[derive(Debug)]
pub struct Seen;

impl Lending for Seen {
    type Target<C, R: ?Sized> = C;

    fn lend<C, R: ?Sized>(connection: &C, _: fn(&C) -> &R) -> &C {
        connection
    }

    fn lend_mut<C, R: ?Sized>(connection: &mut C, _: fn(&mut C) -> &mut R) -> &mut C {
        connection
    }
}
