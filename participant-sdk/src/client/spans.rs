//! The spans that an application records for its commits and aborts, with the feature `opentelemetry`.
//!
//! These spans also show what no coordinator can trace: a commit request that never arrived, and an abort before any
//! branch was registered with the coordinator.

#[cfg(not(feature = "opentelemetry"))]
mod absent;
#[cfg(feature = "opentelemetry")]
pub(crate) mod recorded;

use std::fmt::Display;

use pactum_core::id::TransactionId;

#[cfg(not(feature = "opentelemetry"))]
use self::absent::{Span, current_traceparent};
#[cfg(feature = "opentelemetry")]
use self::recorded::{Span, current_traceparent};
use super::details::Details;
use crate::error::{Certainty, CommitError};
use crate::outcome::Outcome;

const HEURISTIC: &str = "a branch has ended against the decision, or its end cannot be proved";

/// Makes the transaction a part of the current trace, unless the application has set a `traceparent` itself.
pub(super) fn join_current_trace(details: &mut Details) {
    if details.traceparent.is_none() {
        details.traceparent = current_traceparent();
    }
}

/// The span of a commit or an abort. It is empty if the transaction is not traced. If it is dropped before the result
/// is known, the span ends without the attribute `pactum.outcome`.
pub(super) struct CallSpan(Option<Box<Span>>);

impl CallSpan {
    pub(super) fn commit(traceparent: Option<&str>) -> Self {
        Self::start("pactum commit", traceparent)
    }

    pub(super) fn abort(traceparent: Option<&str>) -> Self {
        Self::start("pactum abort", traceparent)
    }

    fn start(name: &'static str, traceparent: Option<&str>) -> Self {
        Self(traceparent.and_then(|traceparent| Span::beneath(traceparent, name)).map(Box::new))
    }

    /// Ends the span of a commit. Any result other than a clean commit marks the span as an error. `id` is `None` if
    /// the transaction's id is not known.
    pub(super) fn end_commit(self, id: Option<TransactionId>, result: Result<&Outcome, &CommitError>) {
        match result {
            Ok(outcome) if outcome.heuristic().is_some() => self.end(id, "heuristic", Some(&HEURISTIC), true),
            Ok(Outcome::Committed { .. }) => self.end(id, "committed", None, false),
            Ok(Outcome::Aborted { reason, .. }) => self.end(id, "aborted", Some(&reason.message), true),
            Err(error) if error.certainty() == Certainty::DidNotHappen => {
                self.end(id, "aborted", Some(error), true);
            }
            Err(error) => self.end(id, "unknown", Some(error), true),
        }
    }

    /// Ends the span of an abort for which the application gave this `message`. `outcome` is the coordinator's answer,
    /// if there is one.
    pub(super) fn end_abort(self, id: TransactionId, message: &str, outcome: Option<&Outcome>) {
        if outcome.is_some_and(|outcome| outcome.heuristic().is_some()) {
            return self.end(Some(id), "heuristic", Some(&HEURISTIC), true);
        }

        // The coordinator may have aborted the transaction first, for example in a deadlock. Its reason then says more
        // than the application's message.
        let reason = outcome.and_then(Outcome::abort_reason).map_or(message, |reason| &reason.message);
        self.end(Some(id), "aborted", Some(&reason), false);
    }

    fn end(self, id: Option<TransactionId>, outcome: &str, reason: Option<&dyn Display>, is_error: bool) {
        let Some(span) = self.0 else { return };
        let reason = reason.map(ToString::to_string);

        let mut attributes = vec![("pactum.outcome", outcome.to_owned())];
        attributes.extend(id.map(|id| ("pactum.gid", id.gid.to_string())));
        attributes.extend(reason.clone().map(|reason| ("pactum.reason", reason)));
        span.end(attributes, reason.filter(|_| is_error));
    }
}
