//! Participants whose stream has ended although they did not say that they stop. They wait here until they are noted in the log.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use pactum_core::id::{InstanceId, ResourceName};
use pactum_guards::restore::DEMO_PREFIX;
use pactum_proto::settings::PROCESS;

use crate::problems::note::Vanished;
use crate::session::Session;

const DEPARTURES_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct Departures(Mutex<BTreeMap<InstanceId, Vanished>>);

impl Departures {
    /// A session has ended. `remaining` counts the participants that a resource still has.
    pub(crate) fn ended(&self, session: &Session, remaining: impl Fn(&ResourceName) -> usize) {
        // Only a participant that names its process promises to say that it stops.
        let is_named =
            session.resources.values().any(|registration| registration.settings.contains_key(PROCESS));
        // The demo kills its own banks, and nobody would start them again.
        let is_of_demo = session.resources.keys().all(|resource| resource.as_str().starts_with(DEMO_PREFIX));
        if session.is_draining() || !is_named || is_of_demo {
            return;
        }

        let copies = |resource: &ResourceName| (resource.to_string(), remaining(resource) as u64 + 1);
        let vanished = Vanished {
            node: session.node(),
            since: Some(SystemTime::now().into()),
            coordinators: 0,
            participants: session.resources.keys().map(copies).collect(),
            database_hosts: session.attached().map(|it| (it.resource, it.database_host)).collect(),
        };
        let mut all = self.lock();
        if all.len() < DEPARTURES_MAX {
            all.insert(session.instance, vanished);
        }
    }

    pub(crate) fn unnoted(&self) -> BTreeMap<InstanceId, Vanished> {
        self.lock().clone()
    }

    /// These are in the log now. A later departure of the same instance stays.
    pub(crate) fn noted(&self, noted: &BTreeMap<InstanceId, Vanished>) {
        self.lock().retain(|instance, vanished| noted.get(instance) != Some(vanished));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<InstanceId, Vanished>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
