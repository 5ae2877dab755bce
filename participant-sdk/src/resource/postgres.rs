//! PostgreSQL as a resource, by `PREPARE TRANSACTION`.
//!
//! ```text
//! service ── begin ──▶ PostgresBranch ── work ── enlist ──▶ held here, open
//!                                                             │ prepare
//!                     ended, read-only ◀── nothing written ───┤
//!                                                             ▼
//!                       pg_prepared_xacts: survives this process and the server
//!                                                             │ commit / abort
//!                        gone: evidence (xid, anchor) tells how it ended
//! ```
//!
//! Rules that it keeps:
//! * A branch is durably prepared before it votes yes, unless it commits together with the decision. That needs an embedded
//!   coordinator whose log is in the same database.
//! * "Not found" never counts as success (law 8). Evidence tells how the branch ended.
//! * An xid counts as evidence only if the database has not gone back in time (`docs/evidence/failures.md`, H6).
//! * Prepared transactions of other clusters or programs are never ended.
//!
//! # Isolation
//! Each branch has the isolation of its own database, chosen with [`BeginOptions`](super::BeginOptions). Branches commit one after
//! the other, so a reader of two databases can briefly see only half of a transaction, unless it takes a
//! [snapshot](crate::snapshot). A prepared branch keeps its locks, and holds back vacuum, until the decision.
//!
//! # What cannot be prepared
//! A branch votes no if it uses temporary tables, LISTEN, NOTIFY, cursors WITH HOLD or foreign tables
//! (`docs/evidence/failures.md`, D13). Only a branch that commits with the decision accepts LISTEN, NOTIFY and such cursors
//! (`docs/reference/branches.md`). So does a branch of the application itself that has neither changes nor locks.
//!
//! # Logging
//! If a commit does not reach a synchronous standby, PostgreSQL only sends a warning. This crate reads it from
//! `tracing`, and has to set a subscriber for that. After this, `tracing` sends no events to the `log` crate. So if a program
//! has set a logger of `log` before its first branch, and no subscriber, that happens only on a server with
//! `synchronous_standby_names`. On other servers each PREPARE and commit of such a program costs another round trip. Set a
//! subscriber (crate `tracing-subscriber`) to avoid both.
//!
//! # Cleaning up
//! The marker tables grow by one row for each transaction with a single branch, and with
//! [`witnessed`](crate::PostgresResource::witnessed) for each branch. Call
//! [`forget_markers_older_than`](crate::PostgresResource::forget_markers_older_than) regularly.

// For `Statement::new`, in services that do not depend on sqlx.
pub use sqlx::AssertSqlSafe;

pub use crate::postgres::driver;
pub use crate::postgres::snapshot::PostgresView;
