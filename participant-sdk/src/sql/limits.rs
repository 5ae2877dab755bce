//! Time limits for the statements that end and check branches.

use std::future::Future;
use std::time::Duration;

use pactum_timers::sdk::{READ_TIME_MAX, STATEMENT_TIME_MAX};
use tokio::time::timeout;

/// Limits a statement that writes. Only a fault explains a longer time.
pub(crate) async fn bounded<T>(
    statement: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, sqlx::Error> {
    limited(STATEMENT_TIME_MAX.get(), statement).await
}

/// Limits a short query, which notices a dead connection much sooner.
pub(crate) async fn prompt<T>(
    statement: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, sqlx::Error> {
    limited(READ_TIME_MAX.get(), statement).await
}

/// Waits for a statement for at most `limit`. After that its result is unknown.
pub(crate) async fn limited<T>(
    limit: Duration,
    statement: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, sqlx::Error> {
    match timeout(limit, statement).await {
        Ok(result) => result,
        Err(_) => Err(sqlx::Error::Io(std::io::Error::new(
            std::io::ErrorKind::TimedOut,
            "the database did not answer in time",
        ))),
    }
}
