//! Helpers for tests that run commands against a PostgreSQL server: a server with a temporary working directory, and a
//! wrapper for `psql`.

use std::process::Command;

use pactum_postgres_server::PostgresServer;
use pactum_test_kit::Psql as _;
use pactum_test_kit::postgres;

use super::{Folder, Ran, Run as _, path_with};

/// A PostgreSQL server that only one test uses, and the temporary directory `home` in which that test runs commands.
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

    /// Makes the directory `home` the command's working directory and `HOME`. It also comes first in `PATH`, so a test
    /// can put a script there to replace a PostgreSQL program of the same name.
    pub(crate) fn at_home(&self, mut command: Command) -> Command {
        let path = path_with(&[self.home.path(), self.server.bin()]);
        command.current_dir(&self.home).env("HOME", self.home.path()).env("PATH", path);
        command
    }

    /// Builds a command that runs one of PostgreSQL's programs, such as `pg_dump`, in the directory `home`.
    pub(crate) fn program(&self, name: &str) -> Command {
        self.at_home(Command::new(self.server.bin().join(name)))
    }
}

/// Runs the statements with `psql`, each in a separate request, and stops at the first error. `url` may point to the
/// server itself, to a gateway or to a connection pooler.
pub(crate) fn psql(server: &PostgresServer, url: &str, statements: &[&str]) -> Ran {
    let mut psql = Command::new(server.bin().join("psql"));
    psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1", url]);
    psql.args(statements.iter().flat_map(|sql| ["-c", sql])).run()
}

/// Starts a server with one empty database. Returns the server and the database's URL.
pub(crate) fn server_with(database: &str) -> (PostgresServer, String) {
    let server = postgres::own(&[]);
    let url = server.create_database(database).unwrap();
    (server, url)
}

/// The password in the URL of a database.
pub(crate) fn password(url: &str) -> &str {
    url.split([':', '@']).nth(2).unwrap()
}
