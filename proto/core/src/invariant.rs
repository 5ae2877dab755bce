//! Invariants that the core checks after each step.
//!
//! Only builds with debug assertions check them, such as the tests, the model checker and the simulator. A faulty variant is
//! exempt, so that the model checker must find the harm that it does.

/// The name of the first invariant that does not hold.
pub(crate) type Broken = Option<&'static str>;

/// Each invariant has a name, and says whether it holds.
pub(crate) fn first_broken<const N: usize>(invariants: [(&'static str, bool); N]) -> Broken {
    invariants.into_iter().find(|(_, holds)| !holds).map(|(name, _)| name)
}
