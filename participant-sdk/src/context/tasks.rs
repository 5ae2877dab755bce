//! Notices a task that was given a clone of a closure's context, has begun work, and still runs when the closure returns. That
//! happens if the closure gives the task up at a timeout. The first half of the task's work must not commit in strict mode.
//!
//! A task that is wrapped in `with` needs none of this, since `running.rs` sees its end. Of any other task, only its clone of the
//! context can be seen. So such a task counts as running for as long as that clone exists.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};

use pactum_core::vote::{AbortKind, AbortReason};

use super::{Context, Enlisted};

const STILL_RUNNING: &str = "a task that has worked with a clone of the transaction was still running at the commit, or has \
    panicked: wait for its end";

/// Tells whether one clone of a context still exists. A panic leaves it set, since the work then has not ended either.
#[derive(Clone)]
pub(super) struct Exists(Arc<AtomicBool>);

impl Exists {
    fn new() -> Self {
        Self(Arc::new(AtomicBool::new(true)))
    }

    fn get(&self) -> bool {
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

    fn existing(&self) -> impl Iterator<Item = Exists> {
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

impl Context {
    /// Whether the code that runs now has a closure's context, but is neither inside that closure nor inside a future of `with`.
    pub(crate) fn is_in_bare_task(&self) -> bool {
        self.lineage.is_some() && !self.lock().running.encloses_caller()
    }

    /// Call this on the context with which a program begins work.
    pub(crate) fn note_task(&self) {
        static WARNING: Once = Once::new();
        let Some(lineage) = self.lineage.as_ref().filter(|_| self.is_in_bare_task()) else { return };
        self.lock().tasks.extend(lineage.existing());
        WARNING.call_once(|| {
            tracing::warn!(
                "a task works with a clone of its transaction: spawn `work.with(&tx)`, so that the transaction aborts if the \
                 task is aborted half-way"
            );
        });
    }
}

impl Enlisted {
    /// The closure has returned. This counts as a conflict, because a task that sends its result through a channel ends a moment
    /// after the closure has got that result, and will probably be in time in the next run.
    pub(super) fn refuse_running_tasks(&mut self) {
        if self.uses.is_strict && self.broken.is_none() && self.tasks.iter().any(Exists::get) {
            self.spoilt = true;
            self.break_for(AbortReason::new(AbortKind::LockTimeout, STILL_RUNNING));
        }
    }
}
