//! Refuses a connection pooler in transaction mode (`pactum_guards::pooler`).
//!
//! Under load the check can miss a pooler by chance. Then a session later notices a wrong mark (`session.rs`), and the
//! check runs again.

use pactum_guards::session::{self, Pooler, SharedSessions};
use sqlx::postgres::{PgConnectOptions, PgConnection};

use super::answer::{POOLER, POOLER_REMEDY, SessionError};
use crate::DecisionLogError;

pub(crate) fn refused() -> DecisionLogError {
    DecisionLogError::Refused {
        setting: "the log's address",
        found: format!("that of {POOLER}"),
        remedy: POOLER_REMEDY,
    }
}

/// Opens a session without time limits, unless it is behind such a pooler.
pub(crate) async fn open_unshared(options: &PgConnectOptions) -> Result<PgConnection, DecisionLogError> {
    session::open(options, Pooler::Refused).await.map_err(|error| {
        if SharedSessions::caused(&error) { refused() } else { SessionError::from(error).into() }
    })
}

/// Checks for such a pooler, even if there was none before.
///
/// # Errors
/// There is one; or the first connection fails.
pub(crate) async fn check(options: &PgConnectOptions) -> Result<(), DecisionLogError> {
    let shares = session::has_pooler(options).await.map_err(SessionError::from)?;
    if shares { Err(refused()) } else { Ok(()) }
}
