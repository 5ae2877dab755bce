//! Tells requests whether their resource is down, so that they can fail instead of waiting. `pings.rs` sets that state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use pactum_core::id::ResourceName;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use super::failures::Failures;
use super::probes::HealthProbes;
use crate::context::Context;
use crate::participant::hook_error::HookError;
use crate::transport::patience::Patience;

/// The availability of each resource of one participant.
#[derive(Debug, Default)]
pub(crate) struct Availabilities {
    pub(crate) patience: Patience,
    resources: Mutex<BTreeMap<ResourceName, Arc<Availability>>>,
}

impl Availabilities {
    pub(crate) fn of(&self, resource: &ResourceName) -> Arc<Availability> {
        let mut resources = self.resources.lock();
        Arc::clone(resources.entry(resource.clone()).or_default())
    }
}

/// The availability of one resource. The type is `pub` because a method of a sealed trait returns it, but users cannot
/// name it.
#[derive(Debug, Default)]
pub struct Availability {
    pub(in crate::participant) state: watch::Sender<AvailabilityState>,
    /// Asks for the next ping to begin now.
    pub(in crate::participant) ping_wanted: Notify,
    /// The transactions whose work holds a connection to the resource.
    users: Mutex<BTreeMap<u64, Context>>,
    last_user: AtomicU64,
    pub(crate) failures: Failures,
    pub(crate) health_probes: HealthProbes,
}

#[derive(Debug, Default)]
pub(in crate::participant) struct AvailabilityState {
    /// An error that names the resource and its problem. It is set once pings have failed for long enough to count as
    /// an outage.
    pub(in crate::participant) outage: Option<HookError>,
    /// Whether pings hang, as opposed to being refused.
    pub(in crate::participant) is_silent: bool,
    pub(in crate::participant) failed_pings: u64,
}

impl Availability {
    /// Fails if the resource is down, and succeeds as soon as it is back.
    ///
    /// If the resource has stopped answering, a ping is always under way and ends the outage when the answer comes. If
    /// the resource refuses connections, this asks for a fresh ping first, which costs little because a refusal is
    /// quick.
    pub(crate) async fn check(&self) -> Result<(), HookError> {
        if self.state.borrow().outage.is_none() {
            return Ok(());
        }

        let mut changes = self.state.subscribe();
        // Wait for two failed pings, because the first may have begun before this call, and before the resource came
        // back.
        let enough = changes.borrow().failed_pings + 2;
        let is_settled = |state: &AvailabilityState| {
            self.ping_wanted.notify_one();
            state.outage.is_none() || state.is_silent || state.failed_pings >= enough
        };
        let outage = changes.wait_for(is_settled).await.ok().and_then(|state| state.outage.clone());
        outage.map_or(Ok(()), Err)
    }

    /// Waits until the resource is down, and returns the outage.
    pub(crate) async fn outage(&self) -> HookError {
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
    pub(crate) async fn unless_down<T>(&self, work: impl Future<Output = T>) -> Result<T, HookError> {
        self.check().await?;
        tokio::select! {
            biased;
            value = work => Ok(value),
            outage = self.outage() => Err(outage),
        }
    }

    /// Registers the transaction as a user of the resource. Until the returned guard is dropped, an outage of the
    /// resource [interrupts](Context::interrupt) the transaction.
    pub(crate) fn used_by(self: &Arc<Self>, context: &Context) -> ResourceUse {
        let user = self.last_user.fetch_add(1, Ordering::Relaxed);
        self.users().insert(user, context.clone());
        ResourceUse { availability: Arc::clone(self), user }
    }

    pub(in crate::participant) fn interrupt_users(&self, outage: &str) {
        let users = std::mem::take(&mut *self.users());
        for context in users.into_values() {
            context.interrupt(outage);
        }
    }

    fn users(&self) -> MutexGuard<'_, BTreeMap<u64, Context>> {
        self.users.lock()
    }
}

/// A guard that keeps a transaction registered as a user of the resource, so that an outage interrupts it. Made by
/// [`Availability::used_by`].
#[derive(Debug)]
pub(crate) struct ResourceUse {
    availability: Arc<Availability>,
    user: u64,
}

impl Drop for ResourceUse {
    fn drop(&mut self) {
        // The variable keeps the context until the lock is released, because dropping a context can run further code.
        let _context = self.availability.users().remove(&self.user);
    }
}
