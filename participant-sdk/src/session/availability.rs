//! Whether a resource is known to be down, for the requests that need it. `pings.rs` finds that out.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pactum_core::id::ResourceName;
use pactum_guards::failures::Failures;
use tokio::sync::{Notify, watch};

use crate::context::Context;
use crate::transport::patience::Patience;

/// The availability of each resource of one participant.
#[derive(Debug, Default)]
pub(crate) struct Availabilities {
    pub(crate) patience: Patience,
    resources: Mutex<BTreeMap<ResourceName, Arc<Availability>>>,
}

impl Availabilities {
    pub(crate) fn of(&self, resource: &ResourceName) -> Arc<Availability> {
        let mut resources = self.resources.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(resources.entry(resource.clone()).or_default())
    }
}

/// Only this crate can name it.
#[derive(Debug, Default)]
pub struct Availability {
    pub(super) state: watch::Sender<State>,
    /// Asks for the next ping to begin now.
    pub(super) ping_wanted: Notify,
    /// The transactions whose work holds a connection to the resource.
    users: Mutex<BTreeMap<u64, Context>>,
    last_user: AtomicU64,
    /// The failures that no coordinator sees as votes. `fitness.rs` reports them.
    pub(crate) failures: Arc<Failures>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// Set once the patience is over. Names the resource and its problem.
    pub(super) outage: Option<Arc<str>>,
    /// Whether pings hang, as opposed to being refused.
    pub(super) is_silent: bool,
    pub(super) failed_pings: u64,
}

impl Availability {
    /// Fails if the resource is down. No request fails after the resource is back: a silent one answers the running ping
    /// then, and one that refuses is tried again first, which takes no time.
    pub(crate) async fn check(&self) -> Result<(), Arc<str>> {
        if self.state.borrow().outage.is_none() {
            return Ok(());
        }

        let mut changes = self.state.subscribe();
        // The next ping to fail may have begun before this call.
        let enough = changes.borrow().failed_pings + 2;
        let is_settled = |state: &State| {
            self.ping_wanted.notify_one();
            state.outage.is_none() || state.is_silent || state.failed_pings >= enough
        };
        let outage = changes.wait_for(is_settled).await.ok().and_then(|state| state.outage.clone());
        outage.map_or(Ok(()), Err)
    }

    /// Returns the outage, once there is one.
    pub(crate) async fn outage(&self) -> Arc<str> {
        let mut changes = self.state.subscribe();
        loop {
            // This cannot fail, because `self` holds the sender.
            drop(changes.wait_for(|state| state.outage.is_some()).await);
            if let Err(outage) = self.check().await {
                return outage;
            }
        }
    }

    /// Runs `work`, and drops it if the resource is down or goes down.
    pub(crate) async fn unless_down<T>(&self, work: impl Future<Output = T>) -> Result<T, Arc<str>> {
        self.check().await?;
        tokio::select! {
            biased;
            value = work => Ok(value),
            outage = self.outage() => Err(outage),
        }
    }

    /// Until the guard is dropped, an outage [interrupts](Context::interrupt) this transaction.
    pub(crate) fn used_by(self: &Arc<Self>, context: &Context) -> InUse {
        let user = self.last_user.fetch_add(1, Ordering::Relaxed);
        self.users().insert(user, context.clone());
        InUse { availability: Arc::clone(self), user }
    }

    pub(super) fn interrupt_users(&self, outage: &str) {
        let users = std::mem::take(&mut *self.users());
        for context in users.into_values() {
            context.interrupt(outage);
        }
    }

    /// No panic is possible while the lock is held.
    fn users(&self) -> MutexGuard<'_, BTreeMap<u64, Context>> {
        self.users.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Made by [`Availability::used_by`].
#[derive(Debug)]
pub(crate) struct InUse {
    availability: Arc<Availability>,
    user: u64,
}

impl Drop for InUse {
    fn drop(&mut self) {
        // The context is dropped after the lock.
        let _context = self.availability.users().remove(&self.user);
    }
}
