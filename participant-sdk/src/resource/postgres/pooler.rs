//! What the check for poolers (`resource/pooler.rs`) needs of PostgreSQL, and the same check for a service's pool.

use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use pactum_guards::pooler::{postgres_session, shares_sessions_of};
use sqlx::PgConnection;

use super::driver::Pooled;
use super::place;
use super::sql::{Sql, run};
use super::state::Inner;
use crate::resource::errors::unsettled;
use crate::resource::hooks::HookError;
use crate::resource::limits::bounded;
use crate::resource::pool::Doubtful;
use crate::resource::pooler::Served;

impl Served for PgConnection {
    const CURE: &'static str = "a pooler between here and the database runs in transaction mode, but session mode is \
         required (PgBouncer: pool_mode = session for this database or user, or connect to the server itself)";

    async fn session(&mut self, before: &'static str) -> Result<String, sqlx::Error> {
        postgres_session(self, before).await
    }
}

/// Checks a pool that does not have the options of the resource's own connections: it may lead through a pooler although
/// these do not, or to another database. The connections that this takes are closed.
pub(super) async fn check_pool(inner: &Inner) -> Result<(), HookError> {
    let take = || inner.pool.acquire().map_ok(Doubtful::new);
    let found = bounded(async { ask(&mut take().await?, "", super::sql::place!()).await }).await;
    let found = found.map_err(|error| unsettled("taking a connection of the pool", &error))?;
    place::check(inner.ending(), &found).await?;
    let close = |taken| async { drop(taken) };
    let is_shared = inner.pool.status().max > 1
        && shares_sessions_of(take, |taken, before| ask(taken, before, "pg_backend_pid()::text"), close)
            .await
            .is_ok_and(|shares| shares);
    if is_shared {
        return Err(HookError::new(format!(
            "two connections of its pool share one session: {}",
            PgConnection::CURE
        )));
    }
    Ok(())
}

fn ask<'a>(
    taken: &'a mut Doubtful<Box<dyn Pooled>>,
    before: &'static str,
    column: &'static str,
) -> BoxFuture<'a, Result<String, sqlx::Error>> {
    let sql = Sql::default().text(before).ask("SELECT ").text(column);
    Box::pin(async { run(&mut **taken.session(), sql).await?.last_row()?.get(0) })
}
