//! Why a key could not be used.

use std::fmt::Display;

use crate::postgres::driver::SqlError;
use crate::sql::errors::BranchError;

/// This run has no effect. An earlier one with the same key may have committed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The caller's mistake. HTTP has the status 422 for it.
    #[error("the idempotency key was used for another request")]
    Reused,
    /// The key, its scope or its expiry is over a limit.
    #[error("{0}")]
    Invalid(String),
    /// The request cannot be written as JSON.
    #[error("the request or the result of an idempotency key does not fit JSON: {0}")]
    Json(String),
    /// The key's database has failed.
    #[error("the idempotency key could not be used")]
    Branch(#[source] BranchError),
    /// Another call has had the key for as long as this one could wait. HTTP has the status 409 for it.
    #[error("a request with this idempotency key still runs")]
    InUse(#[source] Option<BranchError>),
    /// An earlier call has committed, so do not send the request with a new key. Its result did not fit JSON, or the result's type
    /// has changed since.
    #[error("the request with this idempotency key has committed, but its result cannot be read: {problem}")]
    Committed {
        /// The stored JSON. Empty if the result could not be written.
        result: String,
        /// Why it cannot be read.
        problem: String,
    },
}

impl KeyError {
    pub(super) fn json(error: impl Display) -> Self {
        Self::Json(error.to_string())
    }

    /// A wait for the key ends with `lock_timeout` or `statement_timeout`.
    pub(crate) fn of_claim(error: BranchError) -> Self {
        let BranchError::Ended(reason) = &error else { return error.into() };
        let has_waited =
            SqlError::of(reason).is_some_and(|cause| matches!(cause.sqlstate(), Some("55P03" | "57014")));
        if has_waited { Self::InUse(Some(error)) } else { error.into() }
    }
}

impl From<BranchError> for KeyError {
    fn from(error: BranchError) -> Self {
        let BranchError::Ended(reason) = &error else { return Self::Branch(error) };
        match SqlError::of(reason) {
            Some(cause) if cause.constraint() == Some("pactum_idempotency_key") => Self::Reused,
            Some(cause) if cause.sqlstate().is_some_and(|code| code.starts_with("22")) => {
                Self::Invalid(reason.to_string())
            }
            Some(_) | None => Self::Branch(error),
        }
    }
}
