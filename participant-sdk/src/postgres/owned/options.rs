//! The options of *owned sessions*: the connections that a resource opens itself, instead of borrowing them from the
//! service's pool.

use std::time::Duration;

use futures::future::BoxFuture;
use sqlx::PgConnection;
use sqlx::postgres::PgPoolOptions;

/// Options for the sessions that a resource [opens itself](crate::postgres::PostgresResource::from_url). They have the names and defaults of
/// those in [`PgPoolOptions`].
///
/// There are no hooks for each use of a session. If you need `before_acquire` or `after_release`, for example to choose a tenant,
/// give your own pool to [`Pactum::postgres`](crate::client::Pactum::postgres).
///
/// ```
/// let options = pactum::SessionOptions::new().max_connections(32).after_connect(|session| {
///     Box::pin(async move { sqlx::query("SET search_path = shop").execute(session).await.map(drop) })
/// });
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct SessionOptions(PgPoolOptions);

impl SessionOptions {
    /// Creates the default options.
    pub fn new() -> Self {
        Self::default()
    }

    /// How many branches can work in the database at the same time; at least 1. Default: 10. Sessions are opened when they are
    /// needed. All but one are closed after they were idle for 10 s.
    pub fn max_connections(self, max: u32) -> Self {
        Self(self.0.max_connections(max.max(1)))
    }

    /// How long a branch waits if all sessions are in use. Default: 30 s. It never waits beyond its transaction's deadline.
    pub fn acquire_timeout(self, timeout: Duration) -> Self {
        Self(self.0.acquire_timeout(timeout))
    }

    /// The age at which a session is replaced. Default: 30 minutes. With `None`, sessions are not replaced.
    pub fn max_lifetime(self, lifetime: impl Into<Option<Duration>>) -> Self {
        Self(self.0.max_lifetime(lifetime))
    }

    /// Runs on each new connection of the resource, for example to set its role, schema or time limits.
    pub fn after_connect<F>(self, hook: F) -> Self
    where
        F: Fn(&mut PgConnection) -> BoxFuture<'_, Result<(), sqlx::Error>> + Send + Sync + 'static,
    {
        Self(self.0.after_connect(move |connection, _| hook(connection)))
    }

    pub(in crate::postgres) fn into_pool_options(self) -> PgPoolOptions {
        self.0
    }
}
