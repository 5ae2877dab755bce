//! Statements that a branch must run with success, such as taking a lock. Otherwise it votes no, even if its service
//! ignores the error or drops the future.

use futures::future::BoxFuture;
use pactum_core::vote::{AbortKind, AbortReason};

use super::begin::LocalTransaction;
use super::driver::Session;
use super::sql::abort_reason;
use super::statement::Statement;
use crate::resource::errors::BranchError;
use crate::resource::limits::limited;

/// The reason of the no vote if the future is dropped.
const DROPPED: &str = "the service stopped waiting for a lock";

/// Runs a statement that must return one row.
pub(super) fn demand(
    local: &mut LocalTransaction,
    statement: Statement,
) -> BoxFuture<'_, Result<(), BranchError>> {
    Box::pin(run(local, statement))
}

async fn run(local: &mut LocalTransaction, statement: Statement) -> Result<(), BranchError> {
    if local.unmet.is_none() {
        local.unmet = Some(AbortReason::new(AbortKind::LocalFailure, DROPPED));
        let time_max = local.statement_time_max();
        local.unmet = match limited(time_max, returns_a_row(local.session(), &statement)).await {
            Ok(true) => None,
            Ok(false) => {
                Some(AbortReason::new(AbortKind::VotedNo, statement.unmet.unwrap_or("a row is missing")))
            }
            Err(error) => Some(abort_reason("a lock was not taken", &error)),
        };
    }
    local.unmet.clone().map_or(Ok(()), |reason| Err(BranchError::Ended(reason)))
}

async fn returns_a_row(session: &mut dyn Session, statement: &Statement) -> Result<bool, sqlx::Error> {
    let values: Vec<_> = statement.parameters.iter().map(|value| value.text.as_deref()).collect();
    Ok(!session.query(statement.sql.as_str(), &values).await?.is_empty())
}
