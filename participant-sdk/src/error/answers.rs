//! Lets the closure of a handler return an answer of tonic or axum as its error.

use std::error::Error;

use http::{Response, StatusCode};
use tonic::{Code, Status};

use super::AsError;

/// Stands for an answer, which has no source.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("its closure has returned the HTTP status {0}")]
struct Answered(&'static str);

static SERVER_ERROR: Answered = Answered("of a server error");
static OTHER_ERROR: Answered = Answered("of a refusal");

impl AsError<Self> for StatusCode {
    fn as_error(&self) -> &(dyn Error + 'static) {
        answered(*self)
    }
}

impl<T> AsError<StatusCode> for (StatusCode, T) {
    fn as_error(&self) -> &(dyn Error + 'static) {
        answered(self.0)
    }
}

impl<B> AsError<StatusCode> for Response<B> {
    fn as_error(&self) -> &(dyn Error + 'static) {
        answered(self.status())
    }
}

fn answered(status: StatusCode) -> &'static Answered {
    if status.is_server_error() { &SERVER_ERROR } else { &OTHER_ERROR }
}

/// Whether the error is an answer of tonic or axum that does not blame the request.
pub(crate) fn is_server_error(error: &(dyn Error + 'static)) -> bool {
    error.downcast_ref::<Answered>() == Some(&SERVER_ERROR)
        || error.downcast_ref::<Status>().is_some_and(|status| is_server_code(status.code()))
}

/// Whether a status of gRPC does not blame the request.
pub(crate) fn is_server_code(code: Code) -> bool {
    matches!(code, Code::Unknown | Code::Internal | Code::Unavailable | Code::Aborted)
}
