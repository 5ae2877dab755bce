//! Finds the functions and views of PostgreSQL that a role may not use.
//!
//! By default every role may use all that Pactum needs, but a provider can revoke them. Some are first called after a
//! failure. So they are checked at the start.

use sqlx::PgConnection;

/// What a coordinator needs of the log's server.
pub const OF_LOG: &[&str] = &[
    "pg_control_system",
    "pg_current_wal_flush_lsn",
    "pg_current_wal_lsn",
    "pg_logical_emit_message",
    "pg_postmaster_start_time",
    "pg_stat_replication",
    "pg_walfile_name",
];

/// What a participant needs to prove how a branch ended.
pub const OF_BRANCHES: &[&str] = &[
    "pg_control_system",
    "pg_current_wal_flush_lsn",
    "pg_current_wal_insert_lsn",
    "pg_current_wal_lsn",
    "pg_logical_emit_message",
    "pg_walfile_name",
    "pg_xact_status",
];

/// What a journal needs. It prepares nothing.
pub const OF_JOURNAL: &[&str] = &["pg_control_system"];

/// What a participant needs to wait in the server, and to end a wait before its time limit. It starts without these.
pub const OF_WAITS: &[&str] = &[
    "pg_blocking_pids",
    "pg_cancel_backend",
    "pg_locks",
    "pg_sleep",
    "pg_stat_activity",
    "pg_terminate_backend",
];

/// What to do if the server hides its write-ahead log, as Amazon Aurora does.
pub const WAL_LEVEL_CURE: &str = "set wal_level to logical and restart the server (Amazon Aurora: \
     rds.logical_replication = 1 in the cluster's parameter group)";

/// Looks functions up by name, because their arguments differ between versions. Pactum calls no variant for `bytea`.
const WITHHELD: &str = "\
SELECT string_agg(name, ', ' ORDER BY name), string_agg(format('GRANT %s TO %I', what, current_user), '; ' ORDER BY name)
FROM (SELECT proname::text, 'EXECUTE ON FUNCTION ' || oid::regprocedure::text FROM pg_catalog.pg_proc
       WHERE proname = ANY (string_to_array($1, ',')::name[]) AND pronamespace = 'pg_catalog'::regnamespace
         AND 'bytea'::regtype::oid <> ALL (proargtypes) AND NOT has_function_privilege(oid, 'EXECUTE')
      UNION ALL
      SELECT relname::text, 'SELECT ON ' || relname FROM pg_catalog.pg_class
       WHERE relname = ANY (string_to_array($1, ',')::name[]) AND relnamespace = 'pg_catalog'::regnamespace
         AND NOT has_table_privilege(oid, 'SELECT')) AS withheld (name, what)";

/// What a role may not use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Withheld {
    /// The names, separated by commas.
    pub names: String,
    /// The statements that allow them.
    pub grants: String,
}

impl Withheld {
    /// What to do.
    pub fn cure(&self) -> String {
        format!("have the provider or a superuser run this in that database: {}", self.grants)
    }
}

/// Those of `needed` that the session's role may not use, if there are any.
///
/// # Errors
/// The statement failed.
pub async fn withheld(session: &mut PgConnection, needed: &[&str]) -> Result<Option<Withheld>, sqlx::Error> {
    let (names, grants): (Option<String>, Option<String>) =
        sqlx::query_as(WITHHELD).bind(needed.join(",")).fetch_one(session).await?;
    Ok(names.zip(grants).map(|(names, grants)| Withheld { names, grants }))
}
