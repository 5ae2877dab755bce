//! Drops the future of a transaction's closure if that closure holds a connection to a database that is down.
//!
//! A server that has stopped answering would keep the closure's statement waiting. The statement would occupy a worker,
//! and the transaction would keep its locks in other databases. Dropping the future is the only way to end that wait
//! that all drivers offer.

use std::sync::OnceLock;

use pactum_core::vote::{AbortCause, AbortReason};
use tokio::sync::Notify;

use super::Context;

#[derive(Default)]
pub(super) struct Interruption {
    reason: OnceLock<AbortReason>,
    has_come: Notify,
}

impl Context {
    /// Interrupts the transaction because of an outage. The transaction can then only abort, and the futures of its
    /// closures in this process are dropped.
    pub(crate) fn interrupt(&self, outage: &str) {
        self.interrupt_for(AbortReason::caused_by(AbortCause::Outage, outage));
    }

    /// Like [`interrupt`](Self::interrupt), for a reason other than an outage.
    pub(crate) fn interrupt_for(&self, cause: AbortReason) {
        let Interruption { reason, has_come } = &self.inner.interruption;
        let reason = reason.get_or_init(|| cause);
        {
            let mut enlisted = self.lock();
            enlisted.is_rollback_only = true;
            enlisted.break_for(reason.clone());
        }
        has_come.notify_waiters();
    }

    /// Returns when the transaction is [interrupted](Self::interrupt).
    pub(crate) async fn interrupted(&self) -> AbortReason {
        let Interruption { reason, has_come } = &self.inner.interruption;
        loop {
            let notified = has_come.notified();
            if let Some(reason) = reason.get() {
                return reason.clone();
            }
            notified.await;
        }
    }
}
