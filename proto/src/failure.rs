//! Says who has ended a transaction that did not commit. That decides whether operators are paged or only warned.

use pactum_core::vote::{AbortCause, AbortKind, AbortReason};

use crate::v1::FailureKind;

/// The SQLSTATE of the statement that has caused an abort.
pub fn sqlstate(reason: &AbortReason) -> Option<&str> {
    if let Some(AbortCause::Statement { sqlstate, .. }) = reason.cause() { Some(sqlstate) } else { None }
}

/// Who has ended a transaction with this reason. If a database or a service has refused the application's work, that is
/// the application's own error, also if it comes as a vote.
pub fn kind(reason: &AbortReason) -> FailureKind {
    match (reason.kind, reason.cause()) {
        (AbortKind::Deadline, _) => FailureKind::Pactum,
        (AbortKind::Requested | AbortKind::VotedNo, _)
        | (_, Some(AbortCause::Statement { .. } | AbortCause::Withdrawn)) => FailureKind::Application,
        _ => FailureKind::Pactum,
    }
}

/// Who has ended a statement that failed. Pactum limits lock waits, and no error says whose limit it was.
pub fn of_statement(is_past_lock_limit: bool) -> FailureKind {
    if is_past_lock_limit { FailureKind::Pactum } else { FailureKind::Application }
}

/// Whether such failures page if they last. A server says with the class 53 that it is out of disk, memory or connections.
pub fn is_urgent(kind: FailureKind, reason: &AbortReason) -> bool {
    kind == FailureKind::Pactum || sqlstate(reason).is_some_and(|code| code.starts_with("53"))
}
