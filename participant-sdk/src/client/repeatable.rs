//! The trait bound of `atomic`. It means the same as `Clone`, but gives users a compiler error that says what to
//! change.

/// A closure that [`Pactum::atomic`](crate::client::Pactum::atomic) can run several times. That is every closure that is `Clone`.
#[diagnostic::on_unimplemented(
    message = "this closure cannot run again after a conflict: let it clone what it consumes or changes, or use `atomic_once`",
    label = "it consumes a value that is not `Clone`, or borrows a variable mutably",
    note = "call a client of tonic as `client.clone().method(…)`, and take `request.into_inner()` before the closure",
    note = "return a value from the closure, instead of assigning it to a variable outside",
    note = "`atomic_once` takes any closure, and returns a conflict as an error"
)]
pub trait Repeatable {
    /// Returns a copy of the closure, which one run may consume.
    #[must_use]
    fn for_one_run(&self) -> Self;
}

#[diagnostic::do_not_recommend]
impl<T: Clone> Repeatable for T {
    fn for_one_run(&self) -> Self {
        self.clone()
    }
}

/// Makes a repeatable closure `Clone`, so that another repeatable closure can own it.
#[cfg(feature = "outbox")]
pub(super) struct Cloned<F>(pub(super) F);

#[cfg(feature = "outbox")]
impl<F: Repeatable> Clone for Cloned<F> {
    fn clone(&self) -> Self {
        Self(self.0.for_one_run())
    }
}
