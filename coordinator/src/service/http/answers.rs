//! Outcomes and errors as JSON.

use std::time::Duration;

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::RETRY_AFTER;
use pactum_core::id::TransactionId;
use pactum_proto::error::ErrorFacts;
use pactum_proto::headers::format_context;
use pactum_proto::v1;
use serde::Serialize;
use serde_json::json;
use tonic::{Code, Status};

/// A call that failed.
pub(super) struct Refusal(Box<Status>);

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        Self(Box::new(status))
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        refused(&self.0)
    }
}

/// A transaction's name: its context without the time left.
pub(super) fn name(id: &TransactionId) -> String {
    let context = format_context(id, Duration::ZERO);
    context.trim_end_matches("-0").to_owned()
}

/// An outcome as JSON.
pub(super) fn outcome(id: &TransactionId, outcome: &v1::Outcome) -> axum::Json<serde_json::Value> {
    #[derive(Serialize)]
    struct Outcome {
        transaction: String,
        state: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<Reason>,
        read_only: bool,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        unfinished: Vec<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        heuristic: Option<String>,
    }
    #[derive(Serialize)]
    struct Reason {
        kind: String,
        message: String,
    }
    let reason = outcome.reason.as_ref().map(|reason| Reason {
        kind: word(reason.closest_kind().as_str_name(), "ABORT_KIND_"),
        message: reason.message.clone(),
    });
    let heuristic = outcome.heuristic();
    let outcome = Outcome {
        transaction: name(id),
        state: word(outcome.state().as_str_name(), "OUTCOME_STATE_"),
        reason,
        read_only: outcome.read_only,
        unfinished: outcome.unfinished.iter().map(|branch| branch.resource.clone()).collect(),
        heuristic: (heuristic != v1::BranchOutcome::Unspecified)
            .then(|| word(heuristic.as_str_name(), "BRANCH_OUTCOME_")),
    };
    axum::Json(json!(outcome))
}

/// `OUTCOME_STATE_NO_RECORD` as `no_record`.
fn word(name: &str, prefix: &str) -> String {
    name.trim_start_matches(prefix).to_lowercase()
}

/// An error as JSON.
pub(crate) fn refused(error: &Status) -> Response {
    let ErrorFacts { grpc, message, reason, code, retry_after } = ErrorFacts::from_status(error);
    let status = match grpc {
        Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted | Code::FailedPrecondition => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Ok
        | Code::Cancelled
        | Code::Unknown
        | Code::Unimplemented
        | Code::Internal
        | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let after = retry_after.map(|after| after.as_millis());
    let body =
        json!({ "error": { "code": code, "reason": reason, "message": message, "retry_after_ms": after } });
    let mut response = (status, axum::Json(body)).into_response();
    if let Some(after) = retry_after {
        let seconds = after.as_secs() + u64::from(after.subsec_nanos() > 0);
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    response
}

#[cfg(test)]
mod tests {
    use pactum_proto::error::{ErrorCode, status};

    use super::*;

    #[test]
    fn a_call_that_may_be_repeated_says_when() {
        let overloaded =
            status(ErrorCode::Overloaded, "too many transactions", Some(Duration::from_millis(2500)));
        let response = refused(&overloaded);
        assert_eq!(response.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(response.headers()[RETRY_AFTER], "3");
        let unknown = refused(&status(ErrorCode::InvalidArgument, "", None));
        assert!(!unknown.headers().contains_key(RETRY_AFTER));
    }
}
