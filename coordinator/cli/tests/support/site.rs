//! A PostgreSQL server with a working directory, and clients of such a server.

use std::process::Command;

use pactum_postgres_server::PostgresServer;
use pactum_test_kit::Psql as _;
use pactum_test_kit::postgres;

use super::{Folder, Ran, Run as _, path_with};

/// A server of a test's own, and the directory in which the test runs commands.
pub(crate) struct Site {
    pub(crate) server: PostgresServer,
    pub(crate) home: Folder,
}

impl Site {
    pub(crate) fn start(settings: &[(&str, &str)]) -> Self {
        Self { server: postgres::own(settings), home: Folder::new() }
    }

    /// Runs statements as the superuser, and returns their rows.
    #[track_caller]
    pub(crate) fn sql(&self, database: &str, sql: &str) -> String {
        self.server.sql(database, sql)
    }

    /// Lets a command run in `home`. A script there takes the place of the server's program with the same name.
    pub(crate) fn at_home(&self, mut command: Command) -> Command {
        let path = path_with(&[self.home.path(), self.server.bin()]);
        command.current_dir(&self.home).env("HOME", self.home.path()).env("PATH", path);
        command
    }

    /// One of the server's programs, such as `pg_dump`, in `home`.
    pub(crate) fn program(&self, name: &str) -> Command {
        self.at_home(Command::new(self.server.bin().join(name)))
    }
}

/// Sends each statement as a message of its own, until one fails. The URL may lead through a gateway or a pooler.
pub(crate) fn psql(server: &PostgresServer, url: &str, statements: &[&str]) -> Ran {
    let mut psql = Command::new(server.bin().join("psql"));
    psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1", url]);
    psql.args(statements.iter().flat_map(|sql| ["-c", sql])).run()
}

/// Starts a server with one empty database, and returns the URL of that database too.
pub(crate) fn server_with(database: &str) -> (PostgresServer, String) {
    let server = postgres::own(&[]);
    let url = server.create_database(database).unwrap();
    (server, url)
}

/// The password in the URL of a database.
pub(crate) fn password(url: &str) -> &str {
    url.split([':', '@']).nth(2).unwrap()
}
