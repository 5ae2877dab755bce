//! Notices a task that was given a clone of a closure's context, has begun work, and still runs when the closure returns. That
//! happens if the closure gives the task up at a timeout. The first half of the task's work must not commit in strict mode.
//!
//! A task that is wrapped in `with` needs none of this, since `running.rs` sees its end. Of any other task, only its clone of the
//! context can be seen. So such a task counts as running for as long as that clone exists.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Tells whether one clone of a context still exists. A panic leaves it set, since the work then has not ended either.
#[derive(Clone)]
pub(super) struct Exists(Arc<AtomicBool>);

impl Exists {
    fn new() -> Self {
        Self(Arc::new(AtomicBool::new(true)))
    }

    pub(super) fn get(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// The identity of one clone of a closure's context.
pub(super) struct Lineage {
    own: Exists,
    /// The clones that this one was made from, since a task may pass a further clone to each helper. `None` for the closure's
    /// argument. That is left out of these lists, because a closure may return it.
    sources: Option<Vec<Exists>>,
}

impl Lineage {
    pub(super) fn of_argument() -> Self {
        Self { own: Exists::new(), sources: None }
    }

    pub(super) fn existing(&self) -> impl Iterator<Item = Exists> {
        self.sources.iter().flatten().chain([&self.own]).filter(|clone| clone.get()).cloned()
    }
}

impl Clone for Lineage {
    fn clone(&self) -> Self {
        let sources = if self.sources.is_some() { self.existing().collect() } else { Vec::new() };
        Self { own: Exists::new(), sources: Some(sources) }
    }
}

impl Drop for Lineage {
    fn drop(&mut self) {
        self.own.0.store(std::thread::panicking(), Ordering::Release);
    }
}
