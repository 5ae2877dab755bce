//! Remembers the `BeginOptions` that an idempotency key has requested for its database with `Key::begin_with`.
//!
//! The key's row is written after the program's work, in the same local transaction. So the options must already apply
//! when that work begins.

use std::collections::BTreeMap;
use std::sync::Arc;

use pactum_core::id::TransactionId;
use parking_lot::{Mutex, MutexGuard};

use crate::context::Context;
use crate::sql::options::BeginOptions;

/// The requested options of each running transaction whose idempotency key has any. Clones share the same map.
#[derive(Clone, Debug, Default)]
pub(crate) struct PreferredOptions(Arc<Mutex<BTreeMap<TransactionId, BeginOptions>>>);

impl PreferredOptions {
    /// Stores the options for this transaction. They are removed when the application is done with the transaction.
    pub(crate) fn set(&self, context: &Context, options: BeginOptions) {
        if options == BeginOptions::new() {
            return;
        }

        let (all, id) = (self.clone(), context.id());
        self.lock().insert(id, options);
        context.at_end(move || {
            all.lock().remove(&id);
        });
    }

    pub(crate) fn get(&self, id: TransactionId) -> Option<BeginOptions> {
        self.lock().get(&id).copied()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TransactionId, BeginOptions>> {
        self.0.lock()
    }
}
