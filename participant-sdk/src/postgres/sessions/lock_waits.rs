//! Who waits for whose locks in the database, and how to end such a wait.
//!
//! PostgreSQL knows sessions, not global transactions. So each session of a branch carries the branch's name: in
//! [locks](pactum_guards::marks), or, if its work was sent with the vote, at the beginning of its query. Prepared branches have their
//! name in `pg_prepared_xacts`.
//!
//! A branch can also wait for a session that is no branch, which waits for another branch. This is reported as waiting for
//! both.
//!
//! Copies of a service with embedded coordinators share nothing but their databases. So a process whose pool is full tells
//! the others in the text of a query, which the server shows until the session's next one.

use std::time::Duration;

use pactum_core::deadlock::LockWait;
use pactum_core::id::{Gid, PreparedName};
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};

use super::sql::{Sql, conflicts, simple};
use crate::participant::hook_error::HookError;
use crate::postgres::state::PostgresDatabase;
use crate::sql::ages::AgesView;
use crate::sql::full_pool::{FullPool, report};
use crate::sql::limits::prompt;
use crate::sql::lock_waits::{Edge, SessionName, by_branch};

/// Reads the branch of a session from `named.name` and `query`. A regular expression would take most of the query's
/// time.
macro_rules! branch_of_session {
    () => {
        "CASE WHEN named.name IS NOT NULL THEN substr(named.name, 8) \
              WHEN starts_with(query, '/*pactum ') AND substr(query, 59, 2) = '*/' THEN substr(query, 10, 49) END"
    };
}

/// How the query begins that tells of a [`FullPool`].
const POOL: &str = "SELECT 'pactum pool ";

/// The server tells which sessions block another: those that hold the lock, and those that wait ahead of it. It does not tell
/// which prepared transactions do, so these are found by their locks. Waits shorter than `$1` are left out: most end soon.
/// Rows without a process have the recent queries that begin with `$2`.
const WAITS: &str = concat!(
    "WITH locks AS MATERIALIZED ( \
        SELECT *, concat_ws(' ', locktype, database, relation, page, tuple, transactionid, classid, objid, objsubid) AS object \
          FROM pg_catalog.pg_locks WHERE NOT granted OR pid IS NULL), \
     sessions AS MATERIALIZED ( \
        SELECT pid, usename::text, application_name, ",
    branch_of_session!(),
    " AS branch, \
               CASE WHEN starts_with(query, $2) AND query_start > clock_timestamp() - interval '1.5 seconds' \
                    THEN substr(query, length($2) + 1) END AS pool \
          FROM pg_catalog.pg_stat_activity LEFT JOIN (",
    pactum_guards::named_sessions!(),
    ") AS named USING (pid) WHERE datname = current_database()), \
     blocked AS MATERIALIZED ( \
        SELECT pid, object, mode, unnest(pg_blocking_pids(pid)) AS by FROM locks \
         WHERE NOT granted AND waitstart < clock_timestamp() - make_interval(secs => $1) \
           AND pid IN (SELECT pid FROM sessions)), \
     edges AS ( \
        SELECT pid, by, NULL AS prepared FROM blocked WHERE by <> 0 \
         UNION \
        SELECT waits.pid, NULL, held.virtualtransaction \
          FROM blocked AS waits JOIN locks AS held ON held.object = waits.object \
         WHERE waits.by = 0 AND held.pid IS NULL AND ",
    conflicts!(),
    ") \
     SELECT edges.pid, waiter.branch, edges.by, \
            coalesce(holder.branch, split_part(xacts.gid, ':', 4) || ' ' || split_part(xacts.gid, ':', 5)), \
            holder.usename, holder.application_name \
       FROM edges JOIN sessions AS waiter ON waiter.pid = edges.pid LEFT JOIN sessions AS holder ON holder.pid = edges.by \
       LEFT JOIN locks AS own ON own.pid IS NULL AND own.virtualtransaction = edges.prepared \
             AND own.locktype = 'transactionid' \
       LEFT JOIN pg_catalog.pg_prepared_xacts AS xacts ON xacts.transaction = own.transactionid \
      WHERE edges.by IS NOT NULL OR xacts.gid IS NOT NULL \
      UNION ALL SELECT NULL, pool, NULL, NULL, NULL, NULL FROM sessions WHERE pool IS NOT NULL \
      LIMIT 2000"
);

/// Cancels the statement of a branch that waits for a lock.
const CANCEL: &str = concat!(
    "SELECT pg_cancel_backend(pid) FROM pg_catalog.pg_stat_activity \
      WHERE datname = current_database() AND wait_event_type = 'Lock' \
        AND (starts_with(query, '/*' || $1 || '*/') OR ",
    pactum_guards::is_session_of!("$1"),
    ")"
);

/// Ends any statement of a branch. One that waits for its client, as for an unread stream or in a `COPY`, notices only the end of
/// its process.
const STOP: &str = concat!(
    "SELECT CASE wait_event_type WHEN 'Client' THEN pg_terminate_backend(pid) ELSE pg_cancel_backend(pid) END \
       FROM pg_catalog.pg_stat_activity \
      WHERE datname = current_database() AND state = 'active' AND query <> 'ROLLBACK' \
        AND (starts_with(query, '/*' || $1 || '*/') OR ",
    pactum_guards::is_session_of!("$1"),
    ")"
);

/// Ends a server process whose last message is that of this branch. The number alone proves nothing: after a restart or a
/// failover, or behind a pooler, it can be another client's.
const TERMINATE: &str = "SELECT pg_terminate_backend(pid, 1500) FROM pg_catalog.pg_stat_activity \
      WHERE pid = $1 AND starts_with(query, '/*' || $2 || '*/')";

/// The hook `lock_waits`.
pub(crate) async fn lock_waits(inner: &PostgresDatabase) -> Result<Vec<LockWait>, HookError> {
    let Some(look) = inner.ages.look(inner.pool.status().max) else { return Ok(Vec::new()) };
    if let Some(tenant) = inner.tenant.get()
        && !tenant.may_have_waits().await
    {
        return Ok(Vec::new());
    }
    let mut control = inner.monitoring().acquire().await?;
    let asked = prompt(ask(control.session(), &look)).await;
    let (edges, pools) = control.conclude(asked, "looking for lock waits")?;
    drop(control);
    let waits = by_branch(&edges);
    for name in look.to_cancel(&waits) {
        cancel(inner, SessionName(name), CANCEL).await;
    }
    Ok(report(&pools, waits))
}

/// The server processes that wait for a lock of a prepared branch, with that branch's transaction.
pub(crate) async fn behind_prepared(inner: &PostgresDatabase) -> Result<Vec<(i32, Gid)>, HookError> {
    if let Some(tenant) = inner.tenant.get()
        && !tenant.may_have_waits().await
    {
        return Ok(Vec::new());
    }
    let mut control = inner.monitoring().acquire().await?;
    let asked = prompt(read(control.session(), Duration::ZERO)).await;
    let (edges, _) = control.conclude(asked, "looking for lock waits")?;
    let direct = edges.iter().filter(|edge| edge.holder_session.is_none());
    Ok(direct.filter_map(|edge| Some((edge.session, edge.holder?.0))).collect())
}

/// The hook `cancel_waits_for`. Only the sessions of the resource's own login are touched.
pub(crate) async fn cancel_behind(
    inner: &PostgresDatabase,
    branches: &[PreparedName],
) -> Result<(), HookError> {
    const CANCEL_OWN: &str = "SELECT pg_cancel_backend(pid) FROM pg_catalog.pg_stat_activity \
        WHERE pid = $1 AND usename = session_user AND wait_event_type = 'Lock'";
    for (pid, gid) in behind_prepared(inner).await? {
        if branches.iter().any(|name| name.id.gid == gid) {
            let mut control = inner.monitoring().acquire().await?;
            let cancelled = prompt(sqlx::query(CANCEL_OWN).bind(pid).execute(control.session())).await;
            if control.conclude(cancelled, "cancelling a lock wait")?.rows_affected() > 0 {
                tracing::warn!(
                    resource = %inner.name, pid, transaction = %gid,
                    "a statement was cancelled, since it needs a lock of a commit that waits for a service that is down: see `pactum tx show`"
                );
            }
        }
    }
    Ok(())
}

/// Reads the waits for locks and the full pools of all processes, and tells of this one's.
async fn ask(
    session: &mut PgConnection,
    look: &AgesView,
) -> Result<(Vec<Edge<i32>>, Vec<FullPool>), sqlx::Error> {
    let (edges, shown) = read(session, look.wait_min).await?;
    let mut pools = [look.pool.as_slice(), &shown].concat();
    // The sort is stable, so of this process's pool the newest state stays.
    pools.sort_by_key(|pool| pool.number);
    pools.dedup_by_key(|pool| pool.number);
    if let Some(text) = look.pool.as_ref().and_then(FullPool::text) {
        simple(session, Sql::default().text(POOL).splice(&text).text("'")).await?;
    }
    Ok((edges, pools))
}

/// Runs [`WAITS`].
async fn read(
    session: &mut PgConnection,
    wait_min: Duration,
) -> Result<(Vec<Edge<i32>>, Vec<FullPool>), sqlx::Error> {
    let rows = sqlx::query(WAITS).bind(wait_min.as_secs_f64()).bind(POOL).fetch_all(session).await?;
    let (mut edges, mut pools) = (Vec::new(), Vec::new());
    for row in &rows {
        if row.try_get::<Option<i32>, _>(0)?.is_some() {
            edges.push(edge(row)?);
        } else {
            pools.extend(FullPool::read(row.try_get::<&str, _>(1)?.trim_end_matches('\'')));
        }
    }
    Ok((edges, pools))
}

/// The hook `stop_waiting`.
pub(crate) async fn stop_waiting(inner: &PostgresDatabase, name: &PreparedName) {
    inner.ages.abort(name);
    cancel(inner, SessionName::new(name), CANCEL).await;
}

/// Cancels the service's statement in an aborted branch, which keeps the branch's locks for as long as it runs.
pub(crate) async fn stop_statement(inner: &PostgresDatabase, name: &PreparedName) {
    // A role that may not terminate sessions cannot run `STOP`, but can still end a lock wait.
    cancel(inner, SessionName::new(name), CANCEL).await;
    cancel(inner, SessionName::new(name), STOP).await;
}

async fn cancel(inner: &PostgresDatabase, name: SessionName, sql: &'static str) {
    let Ok(mut control) = inner.monitoring().acquire().await else { return };
    let _cancelling = inner.cancelling.begin().await;
    let cancel = sqlx::query(sql).bind(name.to_string()).execute(control.session());
    let cancelled = prompt(cancel).await;
    if let Err(error) = control.conclude(cancelled, "cancelling a lock wait").map_err(HookError::from) {
        tracing::debug!(branch = %name, %error, "an aborted branch may still wait for a lock");
    }
}

/// Ends the server process that was sent the branch's statements on a connection that is lost, and waits for its end.
pub(crate) async fn terminate(inner: &PostgresDatabase, pid: i32, name: &PreparedName) {
    let ending = async {
        let mut control = inner.monitoring().acquire().await?;
        let end = sqlx::query(TERMINATE).bind(pid).bind(SessionName::new(name).to_string());
        let ended = prompt(end.execute(control.session())).await;
        control.conclude(ended, "ending a lost session").map_err(HookError::from)
    };
    if let Err(error) = ending.await {
        tracing::debug!(branch = %name, %error, "a lost session may still be working");
    }
}

/// Reads a row of [`WAITS`].
fn edge(row: &PgRow) -> Result<Edge<i32>, sqlx::Error> {
    let named =
        |place| Ok::<_, sqlx::Error>(row.try_get::<Option<&str>, _>(place)?.and_then(SessionName::read));
    let text = |place| row.try_get::<Option<&str>, _>(place).map(Option::unwrap_or_default);
    let holder_session: Option<i32> = row.try_get(2)?;
    let (user, application) = (text(4)?, text(5)?);
    let program = if application.is_empty() { String::new() } else { format!(" ({application})") };
    Ok(Edge {
        session: row.try_get(0)?,
        branch: named(1)?,
        holder_session,
        holder: named(3)?,
        holder_text: format!("process {} of user {user}{program}", holder_session.unwrap_or_default()),
    })
}

#[cfg(test)]
mod tests {
    use pactum_core::id::Cluster;
    use sqlx::postgres::PgPoolOptions;
    use sqlx::{Connection as _, PgPool};

    use super::*;
    use crate::participant::resource::Resource as _;
    use crate::postgres::PostgresResource;
    use crate::postgres::declared::plans::CommandBatch;
    use crate::sql::options::BeginOptions;
    use crate::testing::branch_context;

    #[tokio::test]
    async fn a_branch_that_votes_during_a_cancellation_returns_its_session_afterwards() {
        let server = pactum_postgres_server::PostgresServer::start().unwrap();
        let pool = PgPoolOptions::new().max_connections(1).connect_lazy(&server.url("postgres")).unwrap();
        let resource = PostgresResource::new("bank", pool.clone()).unwrap();
        let pid = || sqlx::query_scalar::<_, i32>("SELECT pg_backend_pid()");
        let branch = branch_context(&Cluster::new("test").unwrap(), Duration::from_mins(1));
        let mut work = crate::testing::begin(&resource, &branch, BeginOptions::new()).await.unwrap();
        let before = pid().fetch_one(&mut *work).await.unwrap();
        sqlx::query("CREATE TABLE ledger ()").execute(&mut *work).await.unwrap();
        work.enlist().await.unwrap();
        let cancelling = resource.inner.cancelling.begin().await;
        resource.prepare(&branch, None).await.unwrap();
        resource.inner.held.end(&branch.name, true);
        assert!(pool.try_acquire().is_none());
        drop(cancelling);
        assert_eq!(pid().fetch_one(&pool).await.unwrap(), before);
    }

    #[tokio::test]
    async fn only_the_process_that_got_the_branchs_message_is_terminated() {
        let server = pactum_postgres_server::PostgresServer::start().unwrap();
        let url = server.url("postgres");
        let resource = PostgresResource::new("bank", PgPool::connect_lazy(&url).unwrap()).unwrap();
        let [lost, other] =
            [(); 2].map(|()| branch_context(&Cluster::new("test").unwrap(), Duration::ZERO).name);
        let mut session = PgConnection::connect(&url).await.unwrap();
        for (sent_by, survives) in [(&other, true), (&lost, false)] {
            let (sql, _) =
                CommandBatch::new(sent_by).command(|sql| sql.text("SELECT pg_backend_pid()")).finish();
            let pid = simple(&mut session, sql).await.unwrap()[0].get(0);
            terminate(&resource.inner, pid, &lost).await;
            assert_eq!(session.ping().await.is_ok(), survives);
        }
    }
}
