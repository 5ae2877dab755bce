//! MySQL and MariaDB as a resource, by XA transactions.
//!
//! ```text
//! service ── begin ──▶ MysqlBranch ── work ── enlist ──▶ held here, open
//!                                                          │ prepare, with a marker row
//!                                                          ▼
//!                    XA RECOVER: survives this process and the server
//!                                                          │ commit / abort, in the branch's own session
//!                    gone: the marker row tells how it ended
//! ```
//!
//! MySQL 8.0.30 and MariaDB 10.5.2 or later are needed. The rules are those of the [PostgreSQL resource](super::postgres).
//!
//! # Connections
//! At MySQL a branch uses a connection of the pool from begin to vote. At MariaDB it keeps it until the transaction has
//! ended, for only this connection can surely end it. So the pool needs one connection for each transaction in flight. If
//! the process is killed, other processes of the service or its next start end its branches. If its whole machine
//! vanishes, that takes up to 30 seconds more.
//!
//! # Transactions with a single branch
//! They commit in one phase, without the coordinator's log. MariaDB with a binary log is an exception: a crash could undo
//! such a commit, so it takes two phases.
//!
//! # What a branch cannot contain
//! The server refuses `COMMIT`, `ROLLBACK`, `LOCK TABLES` and changes of tables (DDL) in a branch. Changes of tables that
//! are not InnoDB take effect at once, whatever the transaction does. A failed statement does not end a branch
//! ([details](crate::MysqlResource::begin_with)).
//!
//! # Marker tables
//! Each branch writes a row to the table `pactum_marker` in its own database. The tables are created at the first start, or
//! by [`install`](crate::MysqlResource::install). A running participant deletes the rows after 7 days, and
//! [`forget_markers_older_than`](crate::MysqlResource::forget_markers_older_than) sooner.

pub use crate::mysql::branch::BranchConnection;
pub use crate::mysql::view::MysqlView;
