//! Throw-away PostgreSQL, MariaDB and MySQL servers, from the binaries that are on this machine.
//!
//! For tests, and for `pactum demo --postgres`: a real server with a data directory of its own
//! under the temporary directory, on a free loopback port, gone when the value is dropped and
//! also when the process that started it is killed.
//!
//! ```no_run
//! use pactum_postgres_server::{MysqlKind, MysqlServer, PostgresServer};
//!
//! # fn main() -> Result<(), pactum_postgres_server::ServerError> {
//! let server = PostgresServer::start()?;
//! let bank_a = server.create_database("bank_a")?; // postgres://postgres:…@127.0.0.1:…/bank_a
//! server.kill()?; // SIGKILL for the postmaster and every backend
//! server.restart()?; // same port, same data: crash recovery runs
//!
//! let other = MysqlServer::start(MysqlKind::MariaDb)?;
//! let bank_b = other.url("bank_b"); // mysql://pactum:…@127.0.0.1:…/bank_b, there from the start
//! # drop((bank_a, bank_b));
//! # Ok(())
//! # }
//! ```
//!
//! What it keeps:
//! - `fsync` stays on, as do all other settings that durability hangs on: what was acknowledged
//!   survives [`PostgresServer::kill`] and [`MysqlServer::kill`] unless the caller's own settings
//!   say otherwise.
//! - It listens on 127.0.0.1 only, with a random password; there is no Unix socket. Its port stays
//!   reserved while it is stopped.
//! - Run as root, it hands the server to the user `postgres` or, failing that, `nobody`.
//! - The server is a direct child, so that a killed one is reaped at once (a pid file whose
//!   process an init has not reaped yet keeps the next start from taking the directory over).
//!
//! A PostgreSQL server can have standbys ([`PostgresServer::standby`]) that are waited for
//! ([`PostgresServer::wait_for_standbys`]), cut off and promoted; and it can be put back to an
//! older copy of itself ([`PostgresServer::copy`], [`PostgresServer::restore`]), as after a
//! restore from backup.
//!
//! A [`PgBouncer`] can stand in front of it, in any of its pool modes. A [`Broker`] is a NATS server or a Kafka broker.
//!
//! If `TEST_SERVER_TEMPLATES` names a directory, new servers are copied from templates that are made there
//! once, for all processes. Such servers share a password, and each has its own system identifier or
//! `server_uuid`. The caller removes the directory.
//!
//! Calls block; none needs a runtime. Unix only.

mod account;
pub mod binaries;
mod broker;
mod daemon;
mod error;
mod mysql;
mod pooler;
mod process;
mod server;
mod settings;
mod template;
mod watchdog;

pub use broker::Broker;
pub use error::ServerError;
pub use mysql::{MysqlKind, MysqlServer};
pub use pooler::{PgBouncer, PoolMode};
pub use server::{DataCopy, PostgresServer, Restored};
