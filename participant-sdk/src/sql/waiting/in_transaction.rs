//! Makes a transaction *catch up* automatically: before it works in a database, it waits until that database shows the
//! commits that it may have seen elsewhere. A failed wait becomes the transaction's error.

use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_core::vote::{AbortCause, AbortKind, AbortReason};
use tokio::time::timeout_at;

use super::CatchUpWait;
use crate::context::Context;
use crate::context::borrows::HeldDatabase;
use crate::context::visibility::Used;
use crate::sql::database::SqlDatabase;
use crate::sql::errors::BranchError;

/// Catches up in this database, if the transaction has used another database or a service since it last did. Returns
/// whether catching up was necessary.
///
/// # Errors
/// The planned work in this database must not begin. The transaction has not read any old rows, so it may continue
/// without that work.
pub(crate) async fn catch_up<D: SqlDatabase>(
    database: &Arc<D>,
    context: &Context,
) -> Result<bool, BranchError> {
    let clock = context.visibility_clock();
    let Some(used) = context.unseen(database.name()) else { return Ok(false) };

    // Other requests share the queries of this wait. A separate task keeps those queries running even if this future is
    // dropped or no longer polled.
    let waiting = tokio::spawn(wait(Arc::clone(database), context, used));
    waiting.await.unwrap_or_else(|_| Err(BranchError::runtime_stopped()))?;
    context.caught_up(database.name(), clock);
    Ok(true)
}

impl<D: SqlDatabase> HeldDatabase for D {
    fn catch_up_or_abort(self: Arc<Self>, context: Context) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if let Err(error) = catch_up(&self, &context).await {
                abort(&context, &error);
            }
        })
    }
}

/// Catches up with the transactions that the program may have seen in `used`.
pub(crate) fn wait<D: SqlDatabase>(
    database: Arc<D>,
    context: &Context,
    used: Used,
) -> BoxFuture<'static, Result<(), BranchError>> {
    let deadline = context.deadline().into();
    Box::pin(async move {
        let enlister = database.enlister().ok_or(BranchError::NotStarted)?;
        let wait = CatchUpWait { coordinators: &enlister, database: &*database, used: Some(used) };
        match timeout_at(deadline, wait.run_while_listed()).await {
            Ok(Ok(Ok(_))) => Ok(()),
            Ok(Err(unlisted)) => Err(BranchError::no_connection(&unlisted)),
            Ok(Ok(Err(behind))) => {
                Err(BranchError::Ended(AbortReason::caused_by(AbortCause::Outage, &behind.to_string())))
            }
            Err(_elapsed) => Err(BranchError::DeadlinePassed),
        }
    })
}

fn abort(context: &Context, error: &BranchError) {
    context.interrupt_for(match error {
        BranchError::Ended(reason) => reason.clone(),
        BranchError::NoConnection(reason) => AbortReason::caused_by(AbortCause::Outage, &reason.message),
        BranchError::DeadlinePassed => error.reason(AbortKind::Deadline),
        BranchError::NotStarted | BranchError::NotBegun(_) | BranchError::NotEnlisted(_) => {
            error.reason(AbortKind::LocalFailure)
        }
    });
}
