-- The path at which the log was used. By it a copy of the file is noticed (coordinator/log/src/sqlite/moving.rs). This is no
-- numbered step, so that older coordinators can still start.
CREATE TABLE IF NOT EXISTS addresses (address TEXT PRIMARY KEY) STRICT, WITHOUT ROWID;
