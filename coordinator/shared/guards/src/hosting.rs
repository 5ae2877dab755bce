//! What a gateway asks a server that hosts many of its databases.

/// An expression that tells servers apart, and the runs of one server. An address does not: a pooler may lead each database
/// to another one.
#[macro_export]
macro_rules! server_run {
    () => {
        "extract(epoch FROM pg_catalog.pg_postmaster_start_time())::text"
    };
}

/// The databases that somebody is dropping, renaming or copying, and whether each is that of the session. Such a command holds
/// this lock while it waits 5 s for all other sessions to leave.
pub const WANTED: &str = "SELECT objid::int8, objid = (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database()) \
    FROM pg_catalog.pg_locks WHERE locktype = 'object' AND classid = 'pg_catalog.pg_database'::regclass \
    AND mode IN ('ShareLock', 'AccessExclusiveLock')";
