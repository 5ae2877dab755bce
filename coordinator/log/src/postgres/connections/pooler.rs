//! Refuses a connection pooler in transaction mode (`pactum_guards::pooler`).
//!
//! Under load the check can miss a pooler by chance. Then a session later notices a wrong mark (`session.rs`), and the
//! check runs again.

use pactum_guards::pooler::{postgres_session, shares_sessions};
use sqlx::postgres::PgConnectOptions;

use super::answer::{POOLER, POOLER_REMEDY, SessionError};
use crate::DecisionLogError;

pub(crate) fn refused() -> DecisionLogError {
    DecisionLogError::Refused {
        setting: "the log's address",
        found: format!("that of {POOLER}"),
        remedy: POOLER_REMEDY,
    }
}

/// Checks for such a pooler.
///
/// # Errors
/// There is one; or the first connection fails.
pub(crate) async fn check(options: &PgConnectOptions) -> Result<(), DecisionLogError> {
    let shares = shares_sessions(options, postgres_session).await.map_err(SessionError::from)?;
    if shares { Err(refused()) } else { Ok(()) }
}
