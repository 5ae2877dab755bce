//! Detects a task that has begun work with a clone of the `Context` of a transaction's closure, and still runs when the
//! closure returns.
//!
//! That happens, for example, if the closure stops waiting for the task at a timeout. The first half of
//! the task's work must then not commit.
//!
//! If a task is wrapped in `with(context)`, `running.rs` sees when it ends. The SDK cannot see the end of any other
//! task, only the drop of the task's clone of the context. So such a task counts as running for as long as its clone
//! exists.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A flag that is set while one clone of a context exists. The flag stays set if a panic drops the clone, because the
/// task's work is then unfinished too.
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

/// Tracks whether one clone of a closure's context still exists, and whether the clones from which it was made do.
pub(super) struct Lineage {
    own: Exists,
    /// The flags of the clones from which this clone was made. A task may pass a short-lived clone to each helper, and
    /// only the task's own clone shows that it still runs.
    ///
    /// This is `None` in the original context, which the closure gets as its argument. The original is never listed
    /// here, because a closure may return it.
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
