//! PgBouncer in front of a throw-away server, for tests of what a connection pooler changes.
//!
//! It runs with its own defaults, except for the pool mode and what a caller sets: a client that
//! needs more than the defaults allow shall fail here as it does at its users'.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};

use crate::binaries::in_path;
use crate::daemon::{Daemon, command};
use crate::error::ServerError;
use crate::server::{PostgresServer, SUPERUSER};

/// When PgBouncer takes a server connection away from a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolMode {
    /// When the client disconnects.
    Session,
    /// After each transaction.
    Transaction,
    /// After each statement.
    Statement,
}

impl PoolMode {
    fn name(self) -> &'static str {
        match self {
            Self::Session => "session",
            Self::Transaction => "transaction",
            Self::Statement => "statement",
        }
    }
}

/// A running PgBouncer. Dropping it stops it and removes its files.
#[derive(Debug)]
pub struct PgBouncer {
    port: u16,
    password: String,
    _daemon: Daemon,
}

impl PgBouncer {
    /// Starts one that leads to every database of `server`. `settings` are lines of the section
    /// `[pgbouncer]`, such as `("default_pool_size", "2")`.
    ///
    /// # Errors
    /// PgBouncer is not installed, or does not start. Nothing is left.
    pub fn start(
        server: &PostgresServer,
        mode: PoolMode,
        settings: &[(&str, &str)],
    ) -> Result<Self, ServerError> {
        let program = find()?;
        let mut daemon = Daemon::prepare()?;
        let port = daemon.port();
        let password = server.password().to_owned();
        let users = daemon.write("users.txt", &format!("\"{SUPERUSER}\" \"{password}\"\n"))?;
        let mut text = format!(
            "[databases]\n* = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
             listen_port = {port}\nunix_socket_dir =\nauth_type = scram-sha-256\nauth_file = {}\n\
             pool_mode = {}\n",
            server.port(),
            users.display(),
            mode.name()
        );
        for (name, value) in settings {
            writeln!(text, "{name} = {value}").expect("writing to a String does not fail");
        }
        let mut command = command(&program);
        command.arg(daemon.write("pgbouncer.ini", &text)?);
        daemon.start(command, |_| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok())?;
        Ok(Self { port, password, _daemon: daemon })
    }

    /// The address of a database through this PgBouncer, for the server's superuser.
    pub fn url(&self, database: &str) -> String {
        format!("postgres://{SUPERUSER}:{}@127.0.0.1:{}/{database}", self.password, self.port)
    }

    /// Its loopback port.
    pub fn port(&self) -> u16 {
        self.port
    }
}

/// Debian keeps it in `/usr/sbin`, which is not on everybody's `PATH`.
fn find() -> Result<PathBuf, ServerError> {
    let others = ["/usr/sbin", "/usr/local/sbin", "/usr/bin"].map(|place| Path::new(place).to_owned());
    in_path()
        .into_iter()
        .chain(others)
        .map(|directory| directory.join("pgbouncer"))
        .find(|program| program.is_file())
        .ok_or(ServerError::PoolerNotFound)
}
