//! Ends a closure that holds a connection to a database which is down. A silent server would keep its statement waiting, and
//! with it a worker and the transaction's locks in other databases. Drivers offer no other way to end that wait.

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
    /// From now on the transaction can only abort, and its closures in this process are dropped.
    pub(crate) fn interrupt(&self, outage: &str) {
        self.interrupt_for(AbortReason::caused_by(AbortCause::Outage, outage));
    }

    /// The same for any reason.
    pub(crate) fn interrupt_for(&self, cause: AbortReason) {
        let Interruption { reason, has_come } = &self.inner.interruption;
        let reason = reason.get_or_init(|| cause);
        {
            let mut enlisted = self.lock();
            enlisted.spoilt = true;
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
