//! How Pactum connects to databases: URLs, TLS, the choice of the primary, and its own sessions.
//!
//! The decision log, the SDK and the gateway all connect through this crate, so that a URL means the same everywhere. It
//! does not depend on the coordinator, although it is in the coordinator's folder. Its name comes from the checks that
//! guard a commit against an unsuitable server, such as one behind a pooler in transaction mode.
//!
//! # Connecting
//!
//! * [`address`] and [`parameters`] read the address of a database, which may list several hosts.
//! * [`tls`] gives connections the protection that their address asks for.
//! * [`survey`] chooses the primary among them. [`primary`] keeps a pool there, and [`hosts`] tries them for the log.
//! * [`session`] opens each of Pactum's own sessions on PostgreSQL.
//! * [`hosting`] has the queries of a gateway for a server that hosts many of its databases.
//!
//! # Checking a server
//!
//! * [`durability`] says which settings of a server its storage may replace.
//! * [`notices`] reads the WARNINGs of a PostgreSQL server, which turn a success into an unknown result.
//! * [`pooler`] detects a connection pooler behind which session settings do not hold.
//! * [`restore`] keeps Pactum out of a database whose restore has not ended.
//! * [`prepared_locks!`] reads the locks of prepared transactions.
//! * [`rights`] finds the functions of a server that a role may not use.
//! * [`standbys`] counts the synchronous standbys that a server lacks.
//!
//! # Sharing a database with other programs
//!
//! * [`maintenance`] names the sessions that keep the log's tables from being locked.
//! * [`publications`] creates tables only if that stops no subscriber of logical replication.
//! * [`statistics`] keeps the names of branches out of `pg_stat_statements`.
//!
//! # Other code that the log and the SDK both need
//!
//! * [`last_branch`] is where a branch in the log's database waits for its commit record.
//! * [`panics`] says what happens when a task panics.
//! * [`process`] names this process for operators.
//!
//! This crate is a part of Pactum, and has no stable interface of its own.

pub mod address;
pub mod durability;
pub mod hosting;
pub mod hosts;
pub mod last_branch;
pub mod lexer;
mod locks;
pub mod maintenance;
pub mod marks;
pub mod notices;
pub mod panics;
pub mod parameters;
mod passfile;
pub mod pooler;
pub mod primary;
pub mod process;
pub mod publications;
pub mod restore;
pub mod rights;
pub mod session;
pub mod settings;
pub mod standbys;
pub mod statistics;
pub mod survey;
pub mod tls;
