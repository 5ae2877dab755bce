//! The parts that are known to be down, so that no request queues behind them.
//!
//! The shell declares an *outage* when the log or a resource has not answered for the *patience*. An outage chooses only
//! between waiting and an error (law 6), so a wrong one costs requests and never rows:
//!
//! | A transaction that needs the part | What happens |
//! |---|---|
//! | is not proposed yet | It aborts, which frees its branches (law 4). |
//! | may be proposed | It is *stalled*. Its callers hear "unknown", and only its register decides. |
//! | has committed | It is stalled. Its callers hear "committed" at once, and its branches keep their order. |

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::id::{Branch, Gid, InstanceId, ResourceName};

/// The current outages. Each has a sentence for people that names the part. Drivers give no code for a failed login, so
/// the Django package looks for the words " is down: " to stop waiting.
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

    /// Adds a resource that this instance cannot reach. [`InstanceId::NIL`] stands for all of its instances, if it has any.
    pub fn add_resource(&mut self, resource: &ResourceName, instance: InstanceId, problem: &str) {
        self.resources.entry(resource.clone()).or_default().insert(instance, describe(resource, problem));
    }

    /// Whether nothing is known to be down.
    pub fn is_empty(&self) -> bool {
        self.log.is_none() && self.resources.is_empty()
    }

    /// The outage of the log.
    pub fn of_log(&self) -> Option<&Arc<str>> {
        self.log.as_ref()
    }

    /// The outage that keeps a branch from being finished: at its own instance, or at all. One copy of a service that is cut
    /// off stalls no branch of the other copies.
    pub fn of_branch(&self, branch: &Branch) -> Option<&Arc<str>> {
        self.of_instance(branch).or_else(|| self.resources.get(&branch.resource)?.get(&InstanceId::NIL))
    }

    /// The outage at a branch's own instance, which alone can prepare it.
    pub(crate) fn of_instance(&self, branch: &Branch) -> Option<&Arc<str>> {
        self.resources.get(&branch.resource)?.get(&branch.instance)
    }
}

/// The sentence for the outage of a resource.
pub fn describe(resource: &ResourceName, problem: &str) -> Arc<str> {
    format!("{resource} is down: {problem}").into()
}

/// The sentence for a statement that has waited for a lock of a stalled transaction.
pub fn describe_lock(resource: &ResourceName, holder: Gid, outage: &str) -> String {
    format!("transaction {holder} keeps a lock in {resource} while {outage}")
}
