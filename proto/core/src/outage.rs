//! Tracks which resources, and whether the log, are known to be down, so that requests fail instead of queueing for
//! them.
//!
//! The shell declares an *outage* when the log or a resource has not answered for a configured time, the *patience*. An
//! outage only decides whether a request waits or fails (law 6). So a false alarm makes requests fail, but never
//! affects data:
//!
//! | A transaction that needs the part | What happens |
//! |---|---|
//! | is still working | It goes on, since the outage may be over before its commit. |
//! | is voting | It aborts, which frees its branches (law 4). |
//! | may be proposed | It is *stalled*. Only its register decides. Its callers hear "unknown" once the commit has lasted for the patience. |
//! | has committed | It is stalled. Its callers hear "committed" at once, and its branches keep their order. |

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::id::{Branch, Gid, InstanceId, ResourceName};

/// The current outages. Each has a message for users that names what is down. Do not change the words " is down: " in
/// it. The Django package looks for them to stop waiting, because drivers give no error code for a failed login.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Outages {
    log: Option<Arc<str>>,
    resources: BTreeMap<ResourceName, BTreeMap<InstanceId, Arc<str>>>,
}

impl Outages {
    /// Adds an outage of the decision log.
    pub fn add_log(&mut self, problem: &str) {
        self.log = Some(format!("the decision log is down: {problem}").into());
    }

    /// Adds the outage of a resource that `instance` cannot reach. [`InstanceId::NIL`] means that no instance can reach
    /// the resource, or that it has none.
    pub fn add_resource(&mut self, resource: &ResourceName, instance: InstanceId, problem: &str) {
        self.resources.entry(resource.clone()).or_default().insert(instance, describe(resource, problem));
    }

    /// Whether nothing is known to be down.
    pub fn is_empty(&self) -> bool {
        self.log.is_none() && self.resources.is_empty()
    }

    /// The message of the log's outage, if the log is down.
    pub fn of_log(&self) -> Option<&Arc<str>> {
        self.log.as_ref()
    }

    /// Returns the outage that keeps a branch from being committed or rolled back: either the process that began the
    /// branch cannot reach the resource, or no process can. If only one instance of a service is cut off, the branches
    /// of the other instances are not affected.
    pub fn of_branch(&self, branch: &Branch) -> Option<&Arc<str>> {
        self.of_instance(branch).or_else(|| self.resources.get(&branch.resource)?.get(&InstanceId::NIL))
    }

    /// Returns the outage, if the process (instance) that began the branch cannot reach the resource. Only that process
    /// can prepare the branch.
    pub(crate) fn of_instance(&self, branch: &Branch) -> Option<&Arc<str>> {
        self.resources.get(&branch.resource)?.get(&branch.instance)
    }
}

/// Builds the message for the outage of a resource.
fn describe(resource: &ResourceName, problem: &str) -> Arc<str> {
    format!("{resource} is down: {problem}").into()
}

/// Builds the error message for a statement that was waiting for a lock of a stalled transaction, which cannot end
/// until the outage is over.
pub fn describe_lock(resource: &ResourceName, holder: Gid, outage: &str) -> String {
    format!("transaction {holder} keeps a lock in {resource} while {outage}")
}
