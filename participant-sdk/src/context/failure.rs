//! Why a transaction can only abort, and the interruption of its closures.

use std::sync::OnceLock;

use pactum_core::vote::{AbortCause, AbortKind, AbortReason};
use tokio::sync::Notify;

use super::state::{Context, Parts};

#[derive(Default)]
pub(super) struct Failure {
    /// Set if the transaction can only abort: too many branches enlisted, a response could not be understood, a closure that had
    /// joined it failed, or its work is split.
    reason: Option<AbortReason>,
    /// Whether some of the branches hold work that must not commit.
    is_rollback_only: bool,
}

/// Drops the future of a transaction's closure if that closure holds a connection to a database that is down.
///
/// A server that has stopped answering would keep the closure's statement waiting. The statement would occupy a worker,
/// and the transaction would keep its locks in other databases. Dropping the future is the only way to end that wait
/// that all drivers offer.
#[derive(Default)]
pub(super) struct Interruption {
    reason: OnceLock<AbortReason>,
    has_come: Notify,
}

/// The reason of an abort because the known branches are not the whole work.
pub(super) fn incomplete(why: &str) -> AbortReason {
    AbortReason::new(AbortKind::BranchSetDiffers, why)
}

impl Failure {
    /// Keeps the first reason. A conflict replaces it, since it may have caused the other failure.
    pub(super) fn note(&mut self, reason: AbortReason) {
        if self.reason.is_none() || reason.kind == AbortKind::LockTimeout {
            self.reason = Some(reason);
        }
    }

    pub(super) fn set_rollback_only(&mut self, reason: AbortReason) {
        self.is_rollback_only = true;
        self.note(reason);
    }

    pub(super) fn is_rollback_only(&self) -> bool {
        self.is_rollback_only
    }

    pub(super) fn reason(&self) -> Option<&AbortReason> {
        self.reason.as_ref()
    }
}

impl Parts {
    /// Why the work that is done so far must not commit.
    pub(super) fn why_not_commit(&self) -> Option<AbortReason> {
        let still_joined = || incomplete("a closure that had joined it was still running");
        self.failure.reason.clone().or_else(|| self.tasks.has_joined().then(still_joined))
    }
}

impl Context {
    /// From now on, the transaction can only abort.
    pub(crate) fn set_rollback_only(&self, why: &str) {
        self.lock().failure.set_rollback_only(incomplete(why));
    }

    /// The same because of a conflict with another transaction, which the next run may not meet.
    pub(crate) fn set_rollback_only_by_conflict(&self, why: &str) {
        self.lock().failure.set_rollback_only(AbortReason::new(AbortKind::LockTimeout, why));
    }

    pub(crate) fn is_rollback_only(&self) -> bool {
        self.lock().failure.is_rollback_only
    }

    /// Why the transaction can only abort, if that is so.
    pub(crate) fn why_rollback_only(&self) -> Option<AbortReason> {
        let failure = &self.lock().failure;
        failure.reason.clone().filter(|_| failure.is_rollback_only)
    }

    /// Whether a part of the work, here or in a called service, has failed because of a conflict.
    pub(crate) fn has_met_conflict(&self) -> bool {
        self.handles().is_doomed()
            || self.lock().failure.reason().is_some_and(|reason| reason.kind == AbortKind::LockTimeout)
    }

    /// Interrupts the transaction because of an outage. The transaction can then only abort, and the futures of its
    /// closures in this process are dropped.
    pub(crate) fn interrupt(&self, outage: &str) {
        self.interrupt_for(AbortReason::caused_by(AbortCause::Outage, outage));
    }

    /// Like [`interrupt`](Self::interrupt), for a reason other than an outage.
    pub(crate) fn interrupt_for(&self, cause: AbortReason) {
        let Interruption { reason, has_come } = &self.state.interruption;
        let reason = reason.get_or_init(|| cause);
        self.lock().failure.set_rollback_only(reason.clone());
        has_come.notify_waiters();
    }

    /// Returns when the transaction is [interrupted](Self::interrupt).
    pub(crate) async fn interrupted(&self) -> AbortReason {
        let Interruption { reason, has_come } = &self.state.interruption;
        loop {
            let notified = has_come.notified();
            if let Some(reason) = reason.get() {
                return reason.clone();
            }
            notified.await;
        }
    }
}
