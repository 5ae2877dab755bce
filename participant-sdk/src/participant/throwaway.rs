//! Tells a resource that it belongs to a Pactum for tests, so that its database may lose data in a crash.
//!
//! The resource learns it during its first check, from the task. So it also works inside a resource that wraps it, and
//! there is no public setting that a production system could have by mistake.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};

tokio::task_local! {
    static FOR_TESTS: bool;
}

/// Runs the checks with which a participant starts.
pub(crate) fn first_checks<F: Future>(for_tests: bool, checks: F) -> impl Future<Output = F::Output> {
    FOR_TESTS.scope(for_tests, checks)
}

/// Whether a resource accepts a database that is not durable. Its participant's start decides that.
#[derive(Debug, Default)]
pub(crate) struct Throwaway(AtomicBool);

impl Throwaway {
    /// Call this in each check, whatever the database's settings are.
    pub(crate) fn is_accepted(&self) -> bool {
        if let Ok(for_tests) = FOR_TESTS.try_with(|for_tests| *for_tests) {
            self.0.store(for_tests, Ordering::Relaxed);
        }
        self.0.load(Ordering::Relaxed)
    }
}
