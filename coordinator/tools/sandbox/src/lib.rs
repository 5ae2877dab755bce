//! What a demo, a benchmark or a test needs to run a whole system on one machine. All of it ends with the program that
//! started it. Unix only.
//!
//! * Servers: [`PostgresServer`], [`MysqlServer`] and [`PgBouncer`], from the programs that are installed.
//! * Processes: [`Child`] and [`Parent`], and [`halt`] to stop one at an exact step.
//! * Connections: [`free_port`] and [`Forwarder`].
//! * [`wait`]: waits for a condition.
//!
//! The two parts are also crates of their own: [`pactum_postgres_server`] and [`pactum_process`].

pub use pactum_postgres_server::*;
pub use pactum_process::*;
