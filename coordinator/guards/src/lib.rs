//! What the decision log and the SDK share.
//!
//! * [`durability`] says which settings of a server its storage may replace.
//! * [`address`] and [`parameters`] read the address of a database, which may list several hosts.
//! * [`survey`] chooses the primary among them. [`primary`] keeps a pool there, and [`hosts`] tries them for the log.
//! * [`last_branch`] is where a branch in the log's database waits for its commit record.
//! * [`maintenance`] names the sessions that keep the log's tables from being locked.
//! * [`notices`] reads the WARNINGs of a PostgreSQL server, which turn a success into an unknown result.
//! * [`panics`] says what happens when a task panics.
//! * [`pooler`] detects a connection pooler behind which session settings do not hold.
//! * [`publications`] creates tables only if that stops no subscriber of logical replication.
//! * [`restore`] keeps Pactum out of a database whose restore has not ended.
//! * [`rights`] finds the functions of a server that a role may not use.
//! * [`session`] opens each of Pactum's own sessions on PostgreSQL.
//! * [`standbys`] counts the synchronous standbys that a server lacks.
//! * [`statistics`] keeps the names of branches out of `pg_stat_statements`.
//! * [`tls`] gives connections the protection that their address asks for.
//!
//! This crate is a part of Pactum, and has no stable interface of its own.

pub mod address;
pub mod durability;
pub mod hosting;
pub mod hosts;
pub mod last_branch;
pub mod maintenance;
pub mod notices;
pub mod panics;
pub mod parameters;
mod passfile;
pub mod pooler;
pub mod primary;
pub mod publications;
pub mod restore;
pub mod rights;
pub mod session;
pub mod standbys;
pub mod statistics;
pub mod survey;
pub mod tls;
