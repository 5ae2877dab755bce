-- The last heartbeat of each incarnation, in milliseconds since 1970 (coordinator/log/src/heartbeats.rs). This is no numbered
-- step, so that older coordinators can still start.
CREATE TABLE IF NOT EXISTS heartbeats (incarnation TEXT PRIMARY KEY, at INTEGER NOT NULL) STRICT, WITHOUT ROWID;
