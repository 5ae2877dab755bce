//! Runs declared statements if the hooks of the service's pool send statements of their own.
//!
//! Such hooks usually set `search_path`, a role or a custom setting for the task that takes the connection. Custom
//! settings cannot be listed, so they cannot be copied to another session. So `at_commit` takes a connection in its
//! caller's task, as `begin` does, and the statements run on that one at the vote.
//!
//! sqlx does not tell whether a pool has hooks. But the server numbers a session's transactions, which shows whether
//! anything ran between two uses of a connection.

use std::time::Instant;

use pactum_timers::sdk::POOL_HOOKS_CONNECT;
use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions as _, PgPool, Row as _};
use tokio::sync::OnceCell;
use tokio::time::timeout_at;

use crate::postgres::driver::Pooled;
use crate::postgres::sessions::sql::{Sql, simple};
use crate::sql::errors::{BranchError, local_failure};
use crate::sql::pool;

/// The server process, and the number of its present transaction.
const MARK: &str = "SELECT pid, split_part(virtualtransaction, '/', 2)::int8 FROM pg_catalog.pg_locks \
     WHERE pid = pg_backend_pid() LIMIT 1";

/// How often to look, since the server sometimes runs a transaction of its own in an idle session.
const LOOKS: usize = 3;

/// A pool with the service's hooks, if these send statements. Unlike the service's own, it does not log statements, which
/// contain their values. Known after the first use.
#[derive(Debug, Default)]
pub(crate) struct Hooked(OnceCell<Option<PgPool>>);

impl Hooked {
    /// Whether the pool is known to have such hooks.
    pub(crate) fn is_known(&self) -> bool {
        matches!(self.0.get(), Some(Some(_)))
    }

    /// A connection on which the hooks have run in this task. `None` if any session is as good.
    pub(crate) async fn connection(
        &self,
        pool: &PgPool,
        connections_max: u32,
        deadline: Instant,
    ) -> Result<Option<Box<dyn Pooled>>, BranchError> {
        if matches!(self.0.get(), Some(None)) {
            return Ok(None);
        }
        // In a box, since the future is large.
        Box::pin(async {
            let found =
                timeout_at(deadline.into(), self.0.get_or_try_init(|| pool_if_hooked(pool, connections_max)))
                    .await;
            let found = found.map_err(|_elapsed| BranchError::DeadlinePassed)?;
            let found = found.map_err(|error| BranchError::NoConnection(local_failure(&error)))?;
            let Some(hooked) = found else { return Ok(None) };
            hooked.set_connect_options(connect_options(pool));
            Ok(Some(Box::new(pool::connection(hooked, deadline).await?) as Box<dyn Pooled>))
        })
        .await
    }
}

fn connect_options(pool: &PgPool) -> PgConnectOptions {
    (*pool.connect_options()).clone().disable_statement_logging()
}

async fn pool_if_hooked(pool: &PgPool, connections_max: u32) -> Result<Option<PgPool>, sqlx::Error> {
    let options = pool.options().clone().min_connections(0).test_before_acquire(true);
    let single = options.clone().max_connections(1).acquire_timeout(POOL_HOOKS_CONNECT.get());
    let single = single.connect_lazy_with(connect_options(pool));
    let is_hooked = sends_statements(&single).await?;
    single.close().await;
    let options = options.max_connections(connections_max.max(1));
    Ok(is_hooked.then(|| options.connect_lazy_with(connect_options(pool))))
}

/// Whether anything runs between two uses of a pool's only connection.
async fn sends_statements(single: &PgPool) -> Result<bool, sqlx::Error> {
    let mut before = mark(single).await?;
    for _ in 0..LOOKS {
        let now = mark(single).await?;
        if now == (before.0, before.1 + 1) {
            return Ok(false);
        }
        before = now;
    }
    Ok(true)
}

async fn mark(pool: &PgPool) -> Result<(i32, i64), sqlx::Error> {
    let rows = simple(&mut *pool.acquire().await?, Sql::default().text(MARK)).await?;
    let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
    Ok((row.try_get(0)?, row.try_get(1)?))
}
