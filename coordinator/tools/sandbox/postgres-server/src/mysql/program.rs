//! Where the server programs of MariaDB and MySQL are on this machine.

use std::env;
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::binaries::{expand, in_path, version};
use crate::error::ServerError;

/// Directories that are not always in `PATH`: one `*` at most, which stands for a version.
const PATTERNS: &[&str] = &[
    "/usr/sbin",                     // Debian, Ubuntu
    "/usr/libexec",                  // Fedora, RHEL
    "/opt/homebrew/opt/mariadb/bin", // Homebrew, Apple silicon
    "/opt/homebrew/opt/mysql/bin",
    "/opt/homebrew/opt/mysql@*/bin",
    "/usr/local/opt/mariadb/bin", // Homebrew, Intel
    "/usr/local/opt/mysql/bin",
    "/usr/local/opt/mysql@*/bin",
    "/usr/local/mysql/bin", // the installer of MySQL
];

/// The oldest MySQL that is taken. Before it, a crash could leave a prepared XA transaction in the
/// binary log and not in the tables, or the other way round.
const MYSQL_MIN: [u32; 3] = [8, 0, 30];

/// MariaDB or MySQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MysqlKind {
    /// MariaDB.
    MariaDb,
    /// MySQL, 8.0.30 or newer.
    MySql,
}

impl fmt::Display for MysqlKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::MariaDb => "MariaDB",
            Self::MySql => "MySQL",
        })
    }
}

impl MysqlKind {
    /// The kinds that tests run on: MariaDB, and with `TEST_ORACLE_MYSQL=1` also MySQL, which the package managers of
    /// Linux do not install beside it.
    pub fn under_test() -> Vec<Self> {
        if env::var_os("TEST_ORACLE_MYSQL").is_some_and(|value| value == "1") {
            vec![Self::MariaDb, Self::MySql]
        } else {
            vec![Self::MariaDb]
        }
    }

    /// The variable that names the directory of the program, overriding the search.
    fn variable(self) -> &'static str {
        match self {
            Self::MariaDb => "PACTUM_MARIADB_BIN",
            Self::MySql => "PACTUM_MYSQL_BIN",
        }
    }

    /// What to do if there is none.
    pub(crate) fn installation(self) -> &'static str {
        match self {
            Self::MariaDb => {
                "install it:  Debian, Ubuntu: sudo apt-get install mariadb-server-core\n\
                 \x20            Fedora, RHEL:   sudo dnf install mariadb-server\n\
                 \x20            Alpine:         sudo apk add mariadb\n\
                 \x20            macOS:          brew install mariadb\n\
                 or set PACTUM_MARIADB_BIN to the directory that holds mariadbd"
            }
            Self::MySql => {
                "install 8.0.30 or newer:  Linux: micromamba create -p DIRECTORY -c conda-forge mysql-server\n\
                 \x20                         macOS: brew install mysql@8.4\n\
                 or set PACTUM_MYSQL_BIN to the directory that holds mysqld (DIRECTORY/bin)"
            }
        }
    }
}

/// The server program: in the directory that the variable names, else in `PATH`, in the usual places,
/// or in `mysql/bin` beside or above the running program, which is where `tests/full` installs MySQL.
pub(super) fn find(kind: MysqlKind) -> Result<PathBuf, ServerError> {
    let variable = kind.variable();
    let (searched, directories) = if let Some(directory) = env::var_os(variable).filter(|d| !d.is_empty()) {
        (format!("{}, which {variable} names", directory.display()), vec![PathBuf::from(directory)])
    } else {
        let running = env::current_exe().unwrap_or_default();
        let usual = PATTERNS.iter().flat_map(|pattern| expand(pattern));
        let above = running.ancestors().skip(1).map(|directory| directory.join("mysql/bin"));
        let searched = format!("PATH, {} and mysql/bin above {}", PATTERNS.join(", "), running.display());
        (searched, in_path().into_iter().chain(usual).chain(above).collect())
    };
    // The real path: it does not depend on the current directory, and the program's files lie beside it.
    let real = |directory: PathBuf| match kind {
        MysqlKind::MariaDb => directory.join("mariadbd").canonicalize().ok(),
        MysqlKind::MySql => directory.join("mysqld").canonicalize().ok().filter(|program| is_mysql(program)),
    };
    directories.into_iter().find_map(real).ok_or(ServerError::MysqlNotFound { kind, searched })
}

/// Whether a `mysqld` is a MySQL that is new enough: MariaDB has a program of that name, too.
fn is_mysql(program: &Path) -> bool {
    let output = Command::new(program)
        .args(["--no-defaults", "--version"])
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .output();
    output.is_ok_and(|output| is_new_mysql(&String::from_utf8_lossy(&output.stdout)))
}

/// Reads `mysqld  Ver 8.0.39-0ubuntu0.24.04.1 for Linux on x86_64 ((Ubuntu))`.
fn is_new_mysql(text: &str) -> bool {
    let after = text.split_once("Ver ").map_or("", |(_, after)| after);
    let number = after.split(|byte: char| !byte.is_ascii_digit() && byte != '.').next().unwrap_or_default();
    !text.contains("MariaDB") && version(number).is_some_and(|version| version.as_slice() >= &MYSQL_MIN[..])
}

/// The SQL that makes MariaDB's system tables. It lies beside the program, in a place and under a name
/// that depend on the version and the distribution.
pub(super) fn system_tables(program: &Path) -> Result<String, ServerError> {
    let share = program.ancestors().nth(2).unwrap_or(program).join("share");
    ["mariadb", "mysql", "."]
        .iter()
        .flat_map(|place| {
            ["mariadb", "mysql"].map(|name| share.join(place).join(format!("{name}_system_tables.sql")))
        })
        .find_map(|path| fs::read_to_string(path).ok())
        .ok_or_else(|| io::ErrorKind::NotFound.into())
        .map_err(ServerError::io(format!("cannot find mariadb_system_tables.sql under {}", share.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mariadb_and_old_versions_are_not_taken_for_mysql() {
        for (text, is_new) in [
            ("/usr/sbin/mysqld  Ver 8.0.39-0ubuntu0.24.04.1 for Linux on x86_64 ((Ubuntu))", true),
            ("mysqld  Ver 9.6.0 for Linux on x86_64 (conda-forge)", true),
            ("mysqld  Ver 8.0.29 for Linux on x86_64 (Source distribution)", false),
            ("mysqld  Ver 10.11.19-MariaDB-0+deb12u1 for debian-linux-gnu on x86_64 (Debian 12)", false),
            ("", false),
        ] {
            assert_eq!(is_new_mysql(text), is_new, "{text}");
        }
    }

    #[test]
    fn the_error_says_what_to_install() {
        for (kind, package) in
            [(MysqlKind::MariaDb, "mariadb-server-core"), (MysqlKind::MySql, "mysql-server")]
        {
            let text = ServerError::MysqlNotFound { kind, searched: "PATH".into() }.to_string();
            assert!(text.contains(package) && text.contains(kind.variable()), "{text}");
        }
    }
}
