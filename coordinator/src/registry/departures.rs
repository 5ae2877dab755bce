//! Collects participants whose stream has ended although they did not announce a shutdown. They are kept here until
//! they have been written to the log as vanished processes.

use std::collections::BTreeMap;
use std::time::SystemTime;

use pactum_core::id::{InstanceId, ResourceName};
use pactum_guards::restore::DEMO_PREFIX;
use pactum_proto::settings::{GATEWAY, PROCESS};
use parking_lot::Mutex;

use super::session::Session;
use crate::status::note::Vanished;

const DEPARTURES_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct Departures(Mutex<BTreeMap<InstanceId, Vanished>>);

impl Departures {
    /// Records the end of a participant's session, unless it was a clean shutdown. `remaining` returns how many
    /// participants a resource still has.
    pub(crate) fn ended(&self, session: &Session, remaining: impl Fn(&ResourceName) -> usize) {
        // Only a participant that has sent its process name promises to announce its shutdown. For any other
        // participant, a clean shutdown looks like a crash.
        let is_named =
            session.resources.values().any(|registration| registration.settings.contains_key(PROCESS));
        // Ignore the participants of `pactum demo`. The demo kills them on purpose, and they would be listed as
        // vanished afterwards.
        let is_of_demo = session.resources.keys().all(|resource| resource.as_str().starts_with(DEMO_PREFIX));
        if session.is_draining() || !is_named || is_of_demo {
            return;
        }

        let copies = |resource: &ResourceName| (resource.to_string(), remaining(resource) as u64 + 1);
        let mut node = session.node();
        if session.resources.values().any(|registration| registration.settings.contains_key(GATEWAY)) {
            node.role = String::from("gateway");
        }
        let vanished = Vanished {
            node,
            since: Some(SystemTime::now().into()),
            coordinators: 0,
            participants: session.resources.keys().map(copies).collect(),
            database_hosts: session.attached().map(|it| (it.resource, it.database_host)).collect(),
        };
        let mut all = self.0.lock();
        if all.len() < DEPARTURES_MAX {
            all.insert(session.instance, vanished);
        }
    }

    pub(crate) fn unnoted(&self) -> BTreeMap<InstanceId, Vanished> {
        self.0.lock().clone()
    }

    /// Removes the departures that have been written to the log. If the same participant has departed again since, the
    /// new entry stays.
    pub(crate) fn noted(&self, noted: &BTreeMap<InstanceId, Vanished>) {
        self.0.lock().retain(|instance, vanished| noted.get(instance) != Some(vanished));
    }
}
