//! Names the sessions that keep the log's tables from being locked.

use sqlx::PgConnection;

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
/// The statement failed. A role that may not see locks finds none.
pub async fn blocker(session: &mut PgConnection, tables: &[&str]) -> sqlx::Result<Option<String>> {
    holder(session, tables, &OF_MAINTENANCE).await
}

/// Describes what a change of the schema waits for. That may also be a reader, such as `pg_dump`.
///
/// # Errors
/// As [`blocker`].
pub async fn blocker_of_migration(session: &mut PgConnection) -> sqlx::Result<Option<String>> {
    let modes = [OF_MAINTENANCE.as_slice(), &["AccessShareLock"]].concat();
    holder(session, &[FENCE, STATE, "decisions", "audit"], &modes).await
}

async fn holder(session: &mut PgConnection, tables: &[&str], modes: &[&str]) -> sqlx::Result<Option<String>> {
    match sqlx::query_scalar(HOLDER).bind(tables).bind(modes).fetch_optional(session).await {
        Err(sqlx::Error::Database(error)) if error.code().as_deref() == Some("42501") => Ok(None),
        found => found,
    }
}
