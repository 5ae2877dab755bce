//! PostgreSQL servers for the tests: one for each test binary, and more for tests that need their own.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use pactum_postgres_server::PostgresServer;

/// The server that all tests of a binary share. It must not be restarted or reconfigured. Statics are not dropped, so
/// the server's watchdog stops it when the process ends.
static SHARED: LazyLock<PostgresServer> = LazyLock::new(|| own(&[("max_connections", "600")]));

/// Numbers the databases of this process.
static NEXT: AtomicU32 = AtomicU32::new(0);

/// The shared server.
pub fn shared() -> &'static PostgresServer {
    &SHARED
}

/// A separate server, which the caller may restart, kill or reconfigure.
///
/// # Panics
/// The server does not start. The message says what to install.
pub fn own(settings: &[(&str, &str)]) -> PostgresServer {
    let defaults = [("max_connections", "300"), ("max_prepared_transactions", "200")];
    let all: Vec<(&str, &str)> = defaults.iter().chain(settings).copied().collect();
    PostgresServer::start_with(&all).unwrap_or_else(|error| panic!("{error}"))
}

/// Creates a new database and returns its URL.
///
/// # Panics
/// The server returns an error.
pub fn database(server: &PostgresServer, what: &str) -> String {
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    let name = format!("{}_{number}", what.replace('-', "_"));
    server.create_database(&name).unwrap_or_else(|error| panic!("{error}"))
}

/// Counts the commits in a log that a branch has written together with its work.
pub(crate) const COUNT_LAST_BRANCHES: &str =
    "SELECT count(*) FROM pactum.decisions WHERE strpos(branches, '/+0/+0') > 0";
