//! Statements that a branch must run with success, such as taking a lock. Otherwise it votes no, even if its service
//! ignores the error or drops the future.

use futures::future::BoxFuture;
use pactum_core::vote::{AbortKind, AbortReason};

use super::begin::LocalTransaction;
use crate::postgres::declared::statement::Statement;
use crate::postgres::driver::Row;
use crate::postgres::sessions::sql::abort_reason;
use crate::postgres::state::PostgresDatabase;
use crate::sql::errors::BranchError;
use crate::sql::handle::PostgresHandle;
use crate::sql::limits::limited;

/// The reason of the no vote if the future is dropped.
const DROPPED: &str = "the service stopped waiting for a lock";

/// What has gone wrong if the statement of a lock fails.
pub(crate) const NOT_LOCKED: &str = "a lock was not taken";

/// Runs a statement that must return one row. `failure` begins the reason of a no vote.
pub(crate) fn demand<'a>(
    local: &'a mut LocalTransaction,
    statement: Statement,
    failure: &'static str,
) -> BoxFuture<'a, Result<(), BranchError>> {
    Box::pin(async move {
        let unmet = statement.unmet.unwrap_or("a row is missing");
        if ask(local, statement, failure).await? {
            return Ok(());
        }
        Err(BranchError::Ended(local.unmet.insert(AbortReason::new(AbortKind::VotedNo, unmet)).clone()))
    })
}

impl PostgresHandle {
    /// Runs [`demand`] as a statement of this handle.
    pub(crate) async fn demand(
        &self,
        statement: Statement,
        failure: &'static str,
    ) -> Result<(), sqlx::Error> {
        self.run_in::<PostgresDatabase, _, _>(move |local| demand(local, statement, failure)).await
    }
}

/// Runs a statement, and tells whether it has returned a row.
pub(crate) fn ask<'a>(
    local: &'a mut LocalTransaction,
    statement: Statement,
    failure: &'static str,
) -> BoxFuture<'a, Result<bool, BranchError>> {
    Box::pin(async move { Ok(!rows(local, statement, failure).await?.is_empty()) })
}

/// Runs a statement, and returns its rows.
pub(crate) fn rows<'a>(
    local: &'a mut LocalTransaction,
    statement: Statement,
    failure: &'static str,
) -> BoxFuture<'a, Result<Vec<Row>, BranchError>> {
    Box::pin(async move {
        if let Some(reason) = &local.unmet {
            return Err(BranchError::Ended(reason.clone()));
        }
        // On a raw connection, the guard could not be sent behind a statement that was dropped.
        if !local.options.sees_statements {
            local.send_guard();
        }
        local.unmet = Some(AbortReason::new(AbortKind::LocalFailure, DROPPED));
        let values: Vec<_> = statement.parameters.iter().map(|value| value.text.as_deref()).collect();
        let time_max = local.statement_time_max();
        let rows = async { Ok(local.session().query(statement.sql.as_str(), &values).await?) };
        let rows = limited(time_max, rows).await.map_err(|error| abort_reason(failure, &error));
        local.unmet = rows.as_ref().err().cloned();
        rows.map_err(BranchError::Ended)
    })
}
