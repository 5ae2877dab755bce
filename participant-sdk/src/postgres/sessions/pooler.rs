//! What the check for poolers (`sql/pooler.rs`) needs of PostgreSQL, and the same check for a service's pool.

use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use pactum_guards::pooler::{is_unanswered, shares_sessions_of};
use pactum_timers::guards::POOLER_CONNECT;
use sqlx::PgConnection;
use tokio::time::timeout;

use super::sql::{Sql, one_row, run};
use crate::participant::hook_error::HookError;
use crate::postgres::branch::same_database;
use crate::postgres::driver::Pooled;
use crate::postgres::state::PostgresDatabase;
use crate::sql::errors::unsettled;
use crate::sql::limits::bounded;
use crate::sql::pool::Doubtful;
use crate::sql::pooler::ServerSession;

impl ServerSession for PgConnection {
    const CURE: &'static str = "a pooler between here and the database runs in transaction mode, but session mode is \
         required (PgBouncer: pool_mode = session for all logins that take part, or connect to the server itself)";

    async fn has_pooler(options: &Self::Options) -> Result<bool, sqlx::Error> {
        pactum_guards::session::has_pooler(options).await
    }
}

/// Where a session leads, its login, and whether that may act as the role `$1`.
const WHO: &str = concat!(
    "SELECT ",
    pactum_guards::place!(),
    ", quote_ident(session_user), EXISTS (SELECT FROM pg_catalog.pg_roles \
        WHERE rolname::text = $1 AND pg_has_role(session_user, oid, 'MEMBER'))::text"
);

/// Checks a pool that does not have the options of the resource's own connections: it may lead through a pooler although
/// these do not, to another database, or have another login. The connections that this takes are closed.
pub(crate) async fn check_pool(inner: &PostgresDatabase) -> Result<(), HookError> {
    let take = || inner.pool.acquire().map_ok(Doubtful::new);
    let owner = inner.phase_two().connections.role().await?;
    let asked = bounded(async {
        let row = one_row(&mut **take().await?.session(), WHO, &[Some(owner.name())]).await?;
        Ok((row.get::<String>(0)?, row.get::<String>(1)?, row.get::<bool>(2)?))
    });
    let (found, login, is_member) =
        asked.await.map_err(|error| unsettled("taking a connection of the pool", &error))?;
    same_database::check(inner.phase_two(), &found).await?;
    if !is_member {
        return Err(HookError::new(format!(
            "branches are ended as role {owner}, but the pool's login {login} may not prepare them as that role: use the \
             pool's login in the URL, or run GRANT {owner} TO {login}"
        )));
    }

    if inner.pool.status().max == 1 {
        return Ok(());
    }

    // The check waits for a slow login, but not for the connections that the service is using.
    let take_free = || async {
        if !inner.pool.status().is_exhausted() {
            return take().await;
        }
        timeout(POOLER_CONNECT.get(), take()).await.unwrap_or(Err(sqlx::Error::PoolTimedOut))
    };
    let close = |taken| async { drop(taken) };
    let is_shared = match shares_sessions_of(take_free, session, close).await {
        Err(error) if is_unanswered(&error) => return Err(unsettled("checking its pool", &error)),
        found => found.unwrap_or(false),
    };
    if is_shared {
        return Err(HookError::new(format!(
            "two connections of its pool share one session: {}",
            PgConnection::CURE
        )));
    }
    Ok(())
}

fn session<'a>(
    taken: &'a mut Doubtful<Box<dyn Pooled>>,
    before: &'static str,
) -> BoxFuture<'a, Result<String, sqlx::Error>> {
    let sql = Sql::default().text(before).ask("SELECT pg_backend_pid()::text");
    Box::pin(async { run(&mut **taken.session(), sql).await?.last_row()?.get(0) })
}
