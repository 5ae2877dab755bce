//! Pools for an address that may list several hosts.

use pactum_guards::address::AddressError;
use pactum_guards::primary::Follower;
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;

/// Makes a pool of sqlx that follows the primary of a database. The URL lists the hosts as for libpq.
///
/// ```no_run
/// # async fn example() -> Result<(), sqlx::Error> {
/// let url = "postgres://shop@one,two,three/orders?target_session_attrs=read-write";
/// let pool = pactum::follow_primary(sqlx::postgres::PgPoolOptions::new(), url).await?;
/// # drop(pool);
/// # Ok(())
/// # }
/// ```
///
/// This returns when the primary is found. It is the one on the latest timeline. A task asks each host twice a second, on one
/// more connection, until the pool is
/// [closed](sqlx::Pool::close). After a failover it leads the pool to the new primary, and closes the connections to the
/// former one. For that it replaces the pool's hook `after_release`. A resource's own connections follow the pool.
///
/// With `target_session_attrs=read-write`, a primary whose `default_transaction_read_only` is on is passed over. With one host
/// there is no task, and this does not connect.
///
/// # Errors
/// The URL is invalid ([`sqlx::Error::Configuration`]), or none of its hosts is a primary that can be reached.
pub async fn follow_primary(options: PgPoolOptions, url: &str) -> Result<PgPool, sqlx::Error> {
    let (pool, follower) =
        Follower::start(options, url).map_err(|error| sqlx::Error::Configuration(error.into()))?;
    follower.found().await?;
    follower.detach();
    Ok(pool)
}

/// A pool for a resource's own connections. The error does not quote the URL, which may contain a password.
pub(crate) fn own_pool(options: PgPoolOptions, url: &str) -> Result<(PgPool, Follower), String> {
    own_pool_by(options, url, Follower::start)
}

/// The same for a database of a gateway, which may have hundreds on one server.
pub(crate) fn tenant_pool(url: &str) -> Result<(PgPool, Follower), String> {
    own_pool_by(PgPoolOptions::new(), url, Follower::start_shared)
}

fn own_pool_by(
    options: PgPoolOptions,
    url: &str,
    start: impl FnOnce(PgPoolOptions, &str) -> Result<(PgPool, Follower), AddressError>,
) -> Result<(PgPool, Follower), String> {
    let url = url.trim();
    if !["postgres://", "postgresql://"].iter().any(|scheme| url.starts_with(scheme)) {
        return Err(String::from("its address must be a URL such as postgres://user:password@host/database"));
    }
    start(options, url).map_err(|error| format!("its URL is invalid: {error}"))
}
