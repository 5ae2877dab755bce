//! The calls in which a service has enlisted branches. Work of a call can fail after its answer, and only a vote can then
//! abort the transaction (`context/running.rs`).

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use pactum_core::id::{BranchId, TransactionId};

use crate::context::Context;

/// The context of each such branch, until its first hook. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallContexts(Arc<Mutex<HashMap<(TransactionId, BranchId), Context>>>);

impl CallContexts {
    pub(crate) fn add(&self, context: &Context, branch: BranchId) {
        if !context.is_own() {
            context.add_voter();
            self.0
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert((context.id(), branch), context.clone());
        }
    }

    pub(crate) fn take(&self, id: TransactionId, branch: BranchId) -> Option<Context> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&(id, branch))
    }
}
