//! The calls in which a service has enlisted branches. Work of a call can fail after its answer, and only a vote can then
//! abort the transaction (`context/tasks.rs`).

use std::collections::hash_map::Entry;
use std::sync::Arc;

use foldhash::HashMap;
use pactum_core::id::{BranchId, TransactionId};
use parking_lot::Mutex;

use super::turns::OwnResources;
use crate::context::Context;

/// The work that a branch's first hook must wait for. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallContexts {
    calls: Arc<Mutex<HashMap<(TransactionId, BranchId), IncomingCall>>>,
    pub(crate) own_resources: OwnResources,
}

/// The call in which a branch was enlisted.
#[derive(Debug)]
pub(crate) struct IncomingCall {
    pub(crate) context: Context,
    /// Whether the branch only stands for the call. Its resource does not know it.
    pub(crate) is_empty: bool,
}

impl CallContexts {
    pub(crate) fn add(&self, context: &Context, branch: BranchId) {
        if !context.is_own() {
            context.add_voter();
            let call = IncomingCall { context: context.clone(), is_empty: false };
            self.calls.lock().entry((context.id(), branch)).or_insert(call);
        }
    }

    /// Draws the id of an empty branch.
    pub(crate) fn add_empty(&self, context: &Context) -> BranchId {
        loop {
            let branch = BranchId::for_call(rand::random());
            if let Entry::Vacant(free) = self.calls.lock().entry((context.id(), branch)) {
                free.insert(IncomingCall { context: context.clone(), is_empty: true });
                return branch;
            }
        }
    }

    pub(crate) fn take(&self, id: TransactionId, branch: BranchId) -> Option<IncomingCall> {
        self.calls.lock().remove(&(id, branch))
    }
}
