-- What a coordinator keeps for operators (coordinator/log/src/notes.rs). No outcome depends on it. This is no numbered step, so
-- that older coordinators can still start. The content of a removed note is empty.
CREATE TABLE IF NOT EXISTS notes (name TEXT PRIMARY KEY, content BLOB NOT NULL, written_at INTEGER NOT NULL) STRICT;
