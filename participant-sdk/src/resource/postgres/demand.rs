//! Statements that a branch must run with success, such as taking a lock. Otherwise it votes no, even if its service
//! ignores the error or drops the future.

use pactum_core::vote::{AbortKind, AbortReason};
use sqlx::PgConnection;

use super::begin::LocalTransaction;
use super::sql::abort_reason;
use super::statement::Statement;
use crate::resource::BranchError;
use crate::resource::database::Local as _;
use crate::resource::limits::limited;

/// The reason of the no vote if the future is dropped.
const DROPPED: &str = "the service stopped waiting for a lock";

/// Runs a statement that must return one row.
pub(super) async fn demand(local: &mut LocalTransaction, statement: Statement) -> Result<(), BranchError> {
    if local.unmet.is_none() {
        local.unmet = Some(AbortReason::new(AbortKind::LocalFailure, DROPPED));
        let time_max = local.statement_time_max();
        local.unmet = match limited(time_max, returns_a_row(local.connection(), &statement)).await {
            Ok(true) => None,
            Ok(false) => {
                Some(AbortReason::new(AbortKind::VotedNo, statement.unmet.unwrap_or("a row is missing")))
            }
            Err(error) => Some(abort_reason("a lock was not taken", &error)),
        };
    }
    local.unmet.clone().map_or(Ok(()), |reason| Err(BranchError::Ended(reason)))
}

async fn returns_a_row(session: &mut PgConnection, statement: &Statement) -> Result<bool, sqlx::Error> {
    let values = statement.parameters.iter().map(|value| value.text.as_deref());
    let query = values.fold(sqlx::query(statement.sql.clone()), sqlx::query::Query::bind);
    query.fetch_optional(session).await.map(|row| row.is_some())
}
