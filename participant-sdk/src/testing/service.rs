//! A Pactum for the tests of a service.

use std::sync::Arc;

use crate::client::Pactum;
use crate::client::faults::Faults;
use crate::embedded::EmbeddedError;

/// Starts a [`Pactum`] for a test, and returns it with the means to make its commits fail.
///
/// ```no_run
/// use pactum::testing::{self, Fault};
///
/// # async fn example(pool: sqlx::PgPool) -> Result<(), Box<dyn std::error::Error>> {
/// let (pactum, faults) = testing::start_strict().await?;
/// let orders = pactum.postgres("orders", pool).await?;
/// faults.next_commit(Fault::Abort);
/// # Ok(())
/// # }
/// ```
///
/// **Never use it for data that you need.** It keeps its decisions in memory, and accepts databases that lose data in a
/// crash, such as PostgreSQL with `fsync = off`. No setting, address or feature gives another `Pactum` the faults or
/// makes it accept such databases.
///
/// Each call starts a cluster of its own. So tests can run side by side on one database, with the same resource names.
///
/// # Errors
/// See [`EmbeddedError`]. Nothing is running.
pub async fn start_strict() -> Result<(Pactum, Faults), EmbeddedError> {
    tracing::warn!(
        "this Pactum is for tests: it keeps its decisions in memory, and loses them when it stops"
    );
    let pactum = Pactum::embedded_strict("memory:").await?;
    let faults = Faults { waiting: Arc::default() };
    pactum.use_for_tests(faults.clone());
    Ok((pactum, faults))
}
