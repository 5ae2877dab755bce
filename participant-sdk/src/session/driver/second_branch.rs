//! A coordinator of 0.2.0 cannot commit the branches of a resource oldest first, so an earlier write can replace a later one.
//!
//! Only the resource knows whether two branches write the same thing. So a second branch is treated like split work
//! (`context/split.rs`), which covers those in another process: strict mode refuses it, and otherwise there is a warning.

use std::collections::{BTreeMap, BTreeSet};

use pactum_core::id::{Branch, BranchId, Gid, ResourceName, TransactionId};
use pactum_proto::error::ErrorCode;
use tokio::time::Instant;
use tracing::warn;

use super::Driver;
use crate::error::Refusal;

pub(super) const PROBLEM: &str = "a transaction has two branches at this resource, and its coordinator is too old to commit \
    them in the order of their writes: upgrade the coordinator, or use one branch with `Enlister::begin`";

pub(super) fn refusal() -> Refusal {
    let code = ErrorCode::TooManyBranches;
    Refusal {
        code: code.code(),
        reason: code.reason().to_owned(),
        message: PROBLEM.to_owned(),
        retry_after: None,
    }
}

/// The first branch at each resource, for the transactions of such coordinators. It is kept until its commit or its deadline.
#[derive(Debug, Default)]
pub(super) struct FirstBranches {
    known: BTreeMap<(Gid, ResourceName), (BranchId, Instant)>,
    warned: BTreeSet<ResourceName>,
}

impl FirstBranches {
    fn is_first(&mut self, id: TransactionId, branch: &Branch, deadline: Instant, now: Instant) -> bool {
        while self.known.first_key_value().is_some_and(|(_, (_, until))| *until < now) {
            self.known.pop_first();
        }
        let (first, _) = self.known.entry((id.gid, branch.resource.clone())).or_insert((branch.id, deadline));
        *first == branch.id
    }

    pub(super) fn forget(&mut self, id: TransactionId, resource: &ResourceName) {
        self.known.remove(&(id.gid, resource.clone()));
    }
}

impl Driver {
    /// Notes a new branch. Returns whether it must be refused.
    pub(super) fn refuses_second(&mut self, id: TransactionId, branch: &Branch, deadline: Instant) -> bool {
        let owner = self.peers.owner(id.incarnation).and_then(|session| self.peers.get(session));
        let is_safe = owner.is_some_and(|owner| owner.knows_oldest_first)
            || branch.id.is_remote()
            || branch.id.is_for_call()
            || self.shared.lock_registrations().get(&branch.resource).is_none_or(|it| it.nests_branches);
        if is_safe || self.first_branches.is_first(id, branch, deadline, self.now) {
            return false;
        }
        if self.first_branches.warned.insert(branch.resource.clone()) {
            warn!(resource = %branch.resource, coordinator = %id.incarnation, gid = %id.gid, "{PROBLEM}");
        }
        self.shared.is_strict
    }
}
