//! What the handles of a transaction share: the errors of their statements, and the order of their savepoints.

use std::sync::Arc;

use pactum_core::id::ResourceName;
use pactum_timers::sdk::UNPOLLED_AFTER;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::savepoint::Savepoint;

#[derive(Default)]
pub(crate) struct Handles {
    state: Mutex<HandlesState>,
    savepoint_ended: Notify,
}

#[derive(Default)]
struct HandlesState {
    /// The databases in which a conflict has made the local transaction fail.
    doomed: Vec<ResourceName>,
    /// The savepoints that have begun, in any database.
    savepoints: Vec<Arc<Savepoint>>,
}

/// A savepoint runs until this is dropped.
pub(crate) struct RunningSavepoint<'a>(&'a Handles, &'a Arc<Savepoint>);

impl Handles {
    /// Notes the end of a statement. `failure` says whether its error was a conflict that has doomed the local
    /// transaction. In a failed one, only a rollback to a savepoint can succeed, and that ends the failure.
    pub(crate) fn note_statement(&self, database: &ResourceName, failure: Option<bool>) {
        let mut state = self.lock();
        match failure {
            None => state.doomed.retain(|name| name != database),
            Some(true) if !state.doomed.contains(database) => state.doomed.push(database.clone()),
            Some(_) => {}
        }
    }

    pub(super) fn is_doomed(&self) -> bool {
        !self.lock().doomed.is_empty()
    }

    /// Waits until only the savepoints around this code run, since two others could each wait for a statement in the other's
    /// database. There is no queue, because its first member might not be polled.
    pub(crate) async fn begin_savepoint<'a>(
        &'a self,
        is_busy_elsewhere: impl Fn() -> bool,
        savepoint: &'a Arc<Savepoint>,
    ) -> RunningSavepoint<'a> {
        loop {
            let (ended, is_busy) = (self.savepoint_ended.notified(), is_busy_elsewhere());
            {
                let others = &mut self.lock().savepoints;
                // Each of them is asked, so that their tests for a poll run at once.
                if others.iter().filter(|other| !other.is_around() && !other.has_stopped(is_busy)).count()
                    == 0
                {
                    others.push(Arc::clone(savepoint));
                    return RunningSavepoint(self, savepoint);
                }
            }
            timeout(UNPOLLED_AFTER.get(), ended).await.ok();
        }
    }

    fn lock(&self) -> MutexGuard<'_, HandlesState> {
        self.state.lock()
    }
}

impl Drop for RunningSavepoint<'_> {
    fn drop(&mut self) {
        self.0.lock().savepoints.retain(|other| !Arc::ptr_eq(other, self.1));
        self.0.savepoint_ended.notify_waiters();
    }
}
