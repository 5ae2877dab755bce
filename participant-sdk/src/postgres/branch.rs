//! The life of a branch.
//!
//! | Step | Files |
//! |---|---|
//! | begin | `begin`, `opening`, `marks`, `settings`, `same_database`; `proxy/postgres.rs` if the session belongs to a client of the gateway |
//! | work | `borrowed` is what the service holds; `seen` and `guard` refuse a COMMIT by hand; `required` |
//! | vote | `probe` checks the work; then `role` and `prepare`, or `last` with `deciders`, or `marker` for a single branch; `then` |
//! | end | `finish`, with `end_command` and `end_limits`; `held` keeps the session until then; `rollback` before the vote |
//!
//! # What is checked, and how often
//!
//! A fact is remembered only if it cannot change, or if an outdated one cannot harm the data. The test
//! `postgres_resource/cost.rs` counts the statements and round trips of a transfer. Borrowed sessions and
//! [owned](super::owned) ones have the same checks, but an owned session needs fewer statements for them.
//!
//! | For the resource | The fault that it prevents | If it is outdated |
//! |---|---|---|
//! | the role that ends branches | Nobody may end a prepared branch. | `end_command` acts as the branch's owner. |
//! | the pool's usual settings and time limits (`settings`) | A branch extends a limit of the service. | They are read again after a second. |
//! | whether `pg_stat_statements` is loaded | The names of branches evict the user's statistics. | Only statistics are lost. |
//!
//! | For each session | The fault that it prevents | If it is outdated |
//! |---|---|---|
//! | its process, server, timeline and database (`sessions/backend.rs`) | A branch is prepared where nobody ends it, or a copy of the log gets the record. | They cannot change. |
//! | the rights of its role to the log (`deciders`) | A last branch fails although it could have been prepared. | The transaction aborts. Missing rights are read again after a second. |
//! | whether it has prepared the record's insert (`deciders`) | The insert fails. | The transaction aborts. |
//!
//! | In each transaction | The fault that it prevents |
//! |---|---|
//! | begin: a list of the prepared branches, if another database was used | A lock there is free before the rows that it guards here are visible. |
//! | a raw connection: a cursor that fails at a COMMIT | The service commits one database alone. |
//! | begin: the session becomes read-only | Statements after a ROLLBACK commit by themselves. |
//! | begin: locks that name the session | A deadlock across databases is not found, or a wait is not cancelled. |
//! | begin: the limit for idle sessions | A stopped service keeps its locks. |
//! | vote: `pactum.branch` is as the begin has set it | Another local transaction is prepared in place of the branch. |
//! | vote: a savepoint | PREPARE reports success for a transaction that has failed or ended. |
//! | vote: the xid, and without one the locks | A branch with effects votes read-only. |
//! | vote: the present role | The branch belongs to a role as which it cannot be ended. |
//! | vote: `synchronous_commit`, `statement_timeout` and `client_min_messages` are set | A yes vote has not reached the disk or the standby. |
//! | vote: the isolation level | The snapshot is older than a lock, or hides the log's fence. |
//! | after the PREPARE: the WAL position | After a restore, a reused xid is taken for the branch. |
//! | last branch: foreign servers and temporary tables | A foreign server commits alone, or a table stays in the pool. |
//! | last branch: deferrable constraints and triggers | The work waits for a lock, or is refused, after its yes vote. |
//! | last branch: whether there is a synchronous standby | A driver that shows no warnings misses a cancelled wait. |
//! | last branch: the limit for idle sessions is set | The service's own limit ends a branch that has voted. |
//! | last branch: the log's lock, fence and floor | A coordinator commits after it was replaced, or a forgotten transaction commits. |
//!
//! Foreign servers and constraints rarely change. They are still read each time, because the commit would not fail if a new one
//! were overlooked.

pub(super) mod begin;
pub(crate) mod borrowed;
pub(crate) mod deciders;
pub(super) mod end_command;
pub(super) mod end_limits;
pub(super) mod finish;
pub(super) mod guard;
pub(super) mod held;
pub(crate) mod last;
pub(super) mod marker;
pub(crate) mod marks;
pub(super) mod opening;
#[cfg(feature = "outbox")]
pub(crate) mod preferred_options;
pub(crate) mod prepare;
pub(crate) mod probe;
pub(crate) mod required;
pub(super) mod role;
pub(super) mod rollback;
pub(crate) mod same_database;
#[cfg(feature = "executor")]
pub(super) mod seen;
pub(crate) mod settings;
pub(crate) mod then;
