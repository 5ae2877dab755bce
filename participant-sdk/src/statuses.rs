//! Converts the errors of all layers into the answers of tonic and axum, so that a handler can pass them on with `?`.

use std::sync::Arc;

use http::{Response, StatusCode};
use tonic::{Code, Status};

use crate::catch_up::CatchUpError;
use crate::error::{BeginError, Certainty, TransactionError};
#[cfg(feature = "outbox")]
use crate::idempotency::KeyError;
use crate::participant::enlister::EnlistError;
use crate::sql::errors::BranchError;

/// Clients and proxies repeat a request after this status, so it is only for errors without effect.
const UNAVAILABLE: (Code, StatusCode) = (Code::Unavailable, StatusCode::SERVICE_UNAVAILABLE);
const ABORTED: (Code, StatusCode) = (Code::Aborted, StatusCode::CONFLICT);
const INTERNAL: (Code, StatusCode) = (Code::Internal, StatusCode::INTERNAL_SERVER_ERROR);

fn of_transaction(error: &TransactionError) -> (Code, StatusCode) {
    match error {
        TransactionError::Aborted { .. } => ABORTED,
        TransactionError::Begin(BeginError::NothingToJoin) => {
            (Code::FailedPrecondition, StatusCode::BAD_REQUEST)
        }
        TransactionError::Begin(BeginError::Unreachable(_) | BeginError::ShuttingDown) => UNAVAILABLE,
        TransactionError::Begin(_) => INTERNAL,
        TransactionError::Commit(error) if error.certainty() == Certainty::DidNotHappen => UNAVAILABLE,
        TransactionError::Commit(_) | TransactionError::Heuristic { .. } => {
            (Code::Unknown, StatusCode::INTERNAL_SERVER_ERROR)
        }
    }
}

fn of_branch(error: &BranchError) -> (Code, StatusCode) {
    match error {
        BranchError::NotStarted => INTERNAL,
        BranchError::DeadlinePassed | BranchError::Ended(_) => ABORTED,
        BranchError::NoConnection(_) | BranchError::NotBegun(_) => UNAVAILABLE,
        BranchError::NotEnlisted(error) => of_enlistment(error),
    }
}

fn of_enlistment(error: &EnlistError) -> (Code, StatusCode) {
    match error {
        EnlistError::Refused(_) => ABORTED,
        EnlistError::NotAttached
        | EnlistError::Unanswered
        | EnlistError::Draining
        | EnlistError::Stopping
        | EnlistError::Failed => UNAVAILABLE,
        EnlistError::UnknownResource { .. }
        | EnlistError::BranchInUse
        | EnlistError::TurnHeld
        | EnlistError::UnknownTask => INTERNAL,
    }
}

fn of_catch_up(_: &CatchUpError) -> (Code, StatusCode) {
    UNAVAILABLE
}

#[cfg(feature = "outbox")]
fn of_key(error: &KeyError) -> (Code, StatusCode) {
    match error {
        KeyError::Branch(error) => of_branch(error),
        KeyError::Reused => (Code::InvalidArgument, StatusCode::UNPROCESSABLE_ENTITY),
        KeyError::Invalid(_) => (Code::InvalidArgument, StatusCode::BAD_REQUEST),
        KeyError::InUse(_) => ABORTED,
        KeyError::Committed { .. } => (Code::AlreadyExists, StatusCode::CONFLICT),
        KeyError::Json(_) => INTERNAL,
    }
}

/// Converts an error into each type of answer, with the codes that a function returns.
macro_rules! into_statuses {
    ($error:ty, $codes:path) => {
        /// The error stays its source.
        impl From<$error> for Status {
            fn from(error: $error) -> Self {
                let mut status = Self::new($codes(&error).0, error.to_string());
                status.set_source(Arc::new(error));
                status
            }
        }

        impl From<$error> for StatusCode {
            fn from(error: $error) -> Self {
                $codes(&error).1
            }
        }

        impl From<$error> for (StatusCode, String) {
            fn from(error: $error) -> Self {
                ($codes(&error).1, error.to_string())
            }
        }

        impl From<$error> for (StatusCode, &'static str) {
            fn from(error: $error) -> Self {
                let status = $codes(&error).1;
                (status, status.canonical_reason().unwrap_or_default())
            }
        }

        impl<B: From<String>> From<$error> for Response<B> {
            fn from(error: $error) -> Self {
                let mut response = Self::new(error.to_string().into());
                *response.status_mut() = $codes(&error).1;
                let plain = http::HeaderValue::from_static("text/plain; charset=utf-8");
                response.headers_mut().insert(http::header::CONTENT_TYPE, plain);
                response
            }
        }
    };
}

into_statuses!(TransactionError, of_transaction);
into_statuses!(BranchError, of_branch);
into_statuses!(EnlistError, of_enlistment);
into_statuses!(CatchUpError, of_catch_up);
#[cfg(feature = "outbox")]
into_statuses!(KeyError, of_key);
