//! What the handles of a transaction share: the errors of their statements, and the order of their savepoints.

use std::sync::Arc;

use pactum_core::id::ResourceName;
use pactum_timers::sdk::UNPOLLED_AFTER;
use tokio::time::timeout;

use super::Context;
use super::savepoint::Savepoint;

#[derive(Default)]
pub(super) struct Handles {
    has_failed: bool,
    /// The databases in which a conflict has made the local transaction fail.
    doomed: Vec<ResourceName>,
    /// The savepoints that have begun, in any database.
    savepoints: Vec<Arc<Savepoint>>,
}

impl Handles {
    pub(super) fn is_doomed(&self) -> bool {
        !self.doomed.is_empty()
    }
}

/// A savepoint runs until this is dropped.
pub(crate) struct Running<'a>(&'a Context, &'a Arc<Savepoint>);

impl Context {
    /// Notes the end of a handle's statement. `failure` says whether its error was a conflict that has doomed the local
    /// transaction. In a failed one, only a rollback to a savepoint can succeed, and that ends the failure.
    pub(crate) fn note_statement(&self, database: &ResourceName, failure: Option<bool>) {
        let handles = &mut self.lock().handles;
        handles.has_failed |= failure.is_some();
        match failure {
            None => handles.doomed.retain(|name| name != database),
            Some(true) if !handles.doomed.contains(database) => handles.doomed.push(database.clone()),
            Some(_) => {}
        }
    }

    pub(crate) fn has_failed_statement(&self) -> bool {
        self.lock().handles.has_failed
    }

    /// Waits until only the savepoints around this code run, since two others could each wait for a statement in the other's
    /// database. There is no queue, because its first member might not be polled.
    pub(crate) async fn begin_savepoint<'a>(&'a self, savepoint: &'a Arc<Savepoint>) -> Running<'a> {
        loop {
            let ended = self.inner.savepoint_ended.notified();
            {
                let others = &mut self.lock().handles.savepoints;
                if others.iter().filter(|other| !other.is_around() && !other.has_stopped()).count() == 0 {
                    others.push(Arc::clone(savepoint));
                    return Running(self, savepoint);
                }
            }
            timeout(UNPOLLED_AFTER.get(), ended).await.ok();
        }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.lock().handles.savepoints.retain(|other| !Arc::ptr_eq(other, self.1));
        self.0.inner.savepoint_ended.notify_waiters();
    }
}
