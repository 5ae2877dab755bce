//! One-shot operations: handlers that a transaction calls by name.

use std::any::Any;
use std::fmt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;

use futures::FutureExt as _;
use pactum_core::coordinator::Operation;
use pactum_core::vote::{AbortKind, AbortReason};

use super::database::{Local as _, SqlDatabase, refuse};
use super::errors::{BranchError, abort_reason};
use super::options::BeginOptions;
use crate::participant::resource::BranchContext;
use crate::postgres::driver::SqlError;

/// The future of an operation's handler.
pub type OperationFuture<'c> = Pin<Box<dyn Future<Output = Result<(), NoVote>> + Send + 'c>>;

/// A handler that does the work on a connection.
pub(crate) type Handler<C> = Arc<dyn for<'c> Fn(&'c mut C, Arc<[u8]>) -> OperationFuture<'c> + Send + Sync>;

/// A handler's no vote. The whole transaction aborts with this reason.
///
/// Made from a message, or from a database error by `?`. This is not a [`Refusal`](crate::Refusal), with
/// which a coordinator rejects a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoVote(AbortReason);

impl NoVote {
    /// Makes a no vote with a reason, for example `insufficient funds`.
    pub fn new(message: impl AsRef<str>) -> Self {
        Self(AbortReason::new(AbortKind::VotedNo, message.as_ref()))
    }

    /// The reason with which the transaction aborts. Its kind tells database errors apart, for instance a
    /// lock timeout.
    pub fn reason(&self) -> &AbortReason {
        &self.0
    }
}

impl fmt::Display for NoVote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for NoVote {}

impl From<sqlx::Error> for NoVote {
    fn from(error: sqlx::Error) -> Self {
        Self(abort_reason("a statement failed", &error))
    }
}

impl From<SqlError> for NoVote {
    fn from(error: SqlError) -> Self {
        sqlx::Error::from(error).into()
    }
}

/// Runs an operation in a local transaction, and leaves that open.
///
/// The handler may take until the deadline. If it panics or does not return, the branch votes no and its
/// session is closed, since the session's state is unknown.
pub(crate) async fn execute<D: SqlDatabase>(
    database: &D,
    branch: &BranchContext,
    operation: &Operation,
) -> Result<D::Local, AbortReason> {
    let name = &operation.name;
    let Some(handler) = database.handler(name) else {
        let message = format!("resource {} has no operation {name:?}", database.name());
        return Err(AbortReason::new(AbortKind::VotedNo, &message));
    };
    let mut local = database
        .begin(branch.name.clone(), branch.deadline, BeginOptions::new())
        .await
        .map_err(|error| not_begun(&error))?;

    let payload = Arc::clone(&operation.payload);
    // Catches panics both when the future is made and when it is polled.
    let work = AssertUnwindSafe(async { handler(local.connection(), payload).await }).catch_unwind();
    let reason = match tokio::time::timeout_at(branch.deadline.into(), work).await {
        Ok(Ok(Ok(()))) => return Ok(local),
        Ok(Ok(Err(NoVote(reason)))) => return Err(refuse(local, reason).await),
        Ok(Err(panic)) => AbortReason::new(
            AbortKind::VotedNo,
            &format!("operation {name:?} panicked: {}", panic_text(&*panic)),
        ),
        Err(_) => AbortReason::new(
            AbortKind::Deadline,
            &format!("operation {name:?} did not finish before the deadline"),
        ),
    };
    // The server would not notice the closed connection while a statement runs.
    database.stop_statement(&branch.name).await;
    local.close();
    Err(reason)
}

fn not_begun(error: &BranchError) -> AbortReason {
    let kind = match error {
        BranchError::DeadlinePassed => AbortKind::Deadline,
        BranchError::NotStarted
        | BranchError::NoConnection(_)
        | BranchError::NotBegun(_)
        | BranchError::Ended(_)
        | BranchError::NotEnlisted(_) => AbortKind::LocalFailure,
    };
    error.reason(kind)
}

/// The message of a panic.
fn panic_text(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no message")
}
