//! MariaDB and MySQL servers for tests.

use std::sync::OnceLock;

pub use pactum_postgres_server::{MysqlKind, MysqlServer};

/// The server of this kind that all tests of a process share. A test must not stop it or change its settings.
pub fn shared(kind: MysqlKind) -> &'static MysqlServer {
    static MARIADB: OnceLock<MysqlServer> = OnceLock::new();
    static MYSQL: OnceLock<MysqlServer> = OnceLock::new();
    let server = match kind {
        MysqlKind::MariaDb => &MARIADB,
        MysqlKind::MySql => &MYSQL,
    };
    server.get_or_init(|| own(kind, &[]))
}

/// Starts a server that the test may stop, kill or reconfigure.
pub fn own(kind: MysqlKind, settings: &[(&str, &str)]) -> MysqlServer {
    MysqlServer::start_with(kind, settings).unwrap_or_else(|error| panic!("{error}"))
}
