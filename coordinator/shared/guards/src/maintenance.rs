//! Names the sessions that keep the log's tables from being locked.

use sqlx::{AssertSqlSafe, PgConnection};

const DENIED: &str = "42501";
const LOCK_NOT_AVAILABLE: &str = "55P03";

/// The table whose lock fences coordinators.
pub const FENCE: &str = "incarnations";

/// The table whose lock guards the floor, and holds commits for a snapshot.
pub const STATE: &str = "log_state";

/// What to do about a blocker.
pub const CURE: &str = "wait until it has ended, or end it with pg_terminate_backend";

/// The oldest holder of a lock in the modes `$2` on the log's tables `$1`. A session that also asks for EXCLUSIVE mode is one of
/// the log's own. Of its statement only the first word is shown, since the rest may contain data.
const HOLDER: &str = "\
WITH locks AS MATERIALIZED (
    SELECT l.pid, l.mode, l.granted, c.relname::text FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_class c ON c.oid = l.relation
    WHERE l.locktype = 'relation' AND c.relnamespace = to_regnamespace('pactum')
      AND l.database = (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database())
)
SELECT format('pactum.%s is locked by %s (%s)', l.relname, coalesce('process ' || l.pid, 'a prepared transaction'),
              concat_ws(', ', l.mode, 'role ' || a.usename, nullif(a.application_name, ''), a.state,
                        substring(a.query FROM '^[A-Za-z]+'), 'since ' || date_trunc('second', a.xact_start)))
FROM locks l LEFT JOIN pg_catalog.pg_stat_activity a USING (pid)
WHERE l.granted AND l.relname = ANY ($1) AND l.mode = ANY ($2)
  AND NOT EXISTS (SELECT FROM locks own WHERE own.pid = l.pid AND own.mode = 'ExclusiveLock')
ORDER BY a.xact_start, l.pid LIMIT 1";

/// The locks of VACUUM, ANALYZE, and commands that build an index.
const OF_MAINTENANCE: [&str; 3] = ["ShareUpdateExclusiveLock", "ShareLock", "ShareRowExclusiveLock"];

/// Describes maintenance on one of these tables. The session must be outside of a transaction.
///
/// # Errors
/// The statement failed. A role that may neither see nor take locks finds none.
pub async fn blocker(session: &mut PgConnection, tables: &[&str]) -> sqlx::Result<Option<String>> {
    match holder(session, tables, &OF_MAINTENANCE).await {
        Err(error) if has_code(&error, DENIED) => unseen_holder(session, tables).await,
        found => found,
    }
}

/// Describes what a change of the schema waits for. That may also be a reader, such as `pg_dump`.
///
/// # Errors
/// The statement failed. A role that may not see locks finds none.
pub async fn blocker_of_migration(session: &mut PgConnection) -> sqlx::Result<Option<String>> {
    let modes = [OF_MAINTENANCE.as_slice(), &["AccessShareLock"]].concat();
    match holder(session, &[FENCE, STATE, "decisions", "audit"], &modes).await {
        Err(error) if has_code(&error, DENIED) => Ok(None),
        found => found,
    }
}

async fn holder(session: &mut PgConnection, tables: &[&str], modes: &[&str]) -> sqlx::Result<Option<String>> {
    sqlx::query_scalar(HOLDER).bind(tables).bind(modes).fetch_optional(session).await
}

/// Tries the lock of maintenance, for which no commit waits.
async fn unseen_holder(session: &mut PgConnection, tables: &[&str]) -> sqlx::Result<Option<String>> {
    for table in tables {
        let sql = format!("BEGIN; LOCK TABLE pactum.{table} IN SHARE UPDATE EXCLUSIVE MODE NOWAIT");
        let tried = sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut *session).await;
        sqlx::raw_sql("ROLLBACK").execute(&mut *session).await?;
        if tried.is_err_and(|error| has_code(&error, LOCK_NOT_AVAILABLE)) {
            return Ok(Some(format!("pactum.{table} is locked by a process that this role may not see")));
        }
    }
    Ok(None)
}

fn has_code(error: &sqlx::Error, code: &str) -> bool {
    error.as_database_error().is_some_and(|error| error.code().as_deref() == Some(code))
}
