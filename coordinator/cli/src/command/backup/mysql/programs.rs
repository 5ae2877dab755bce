//! Runs the programs of MySQL and MariaDB that dump and load a database.
//!
//! They cannot take over another session's snapshot. So the dump program is started while commits are held, and takes its own.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use percent_encoding::percent_decode_str;
use sqlx::ConnectOptions as _;
use sqlx::mysql::MySqlSslMode;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader, Split};
use tokio::process::{Child, ChildStderr};

use super::super::folder::{self, Entry};
use super::super::program::{command, printable};
use super::{Mysql, ServerKind};
use crate::failure::{Context as _, Failure};
use crate::output::Output;

const DUMP: [&str; 7] = [
    "--single-transaction",
    "--routines",
    "--events",
    "--triggers",
    "--hex-blob",
    "--no-tablespaces",
    "--verbose",
];

/// How the dump programs begin a line that only reports progress, and the line that comes just before their snapshot.
const PROGRESS: &str = "-- ";
const BEFORE_SNAPSHOT: &str = "-- Starting transaction";

/// The most lines of its messages that are repeated.
const LINES_MAX: usize = 8;

/// Dropping it ends the program.
struct RunningProgram {
    /// Names the program and its database.
    subject: String,
    child: Child,
    lines: Split<BufReader<ChildStderr>>,
    messages: Vec<String>,
}

impl RunningProgram {
    fn start(name: &str, database: &Mysql, arguments: &[&str], input: Stdio) -> Result<Self, Failure> {
        let mut program = command(name);
        // On the command line, other users could read the password. The user's own files must not change the login.
        let url = database.options.to_url_lossy();
        let password = percent_decode_str(url.password().unwrap_or_default()).decode_utf8_lossy();
        program.env("MYSQL_PWD", &*password).env("MYSQL_TEST_LOGIN_FILE", "/dev/null").arg("--no-defaults");
        program.args(connection_options(database));
        program.args(["--default-character-set=utf8mb4", "--max-allowed-packet=1G"]).args(arguments);

        let mut child = program.stdin(input).spawn().map_err(|error| {
            let cure = "put the client programs of its server on the PATH";
            Failure::failed(format!("cannot start {name} for {}", database.name)).because(&error).next(cure)
        })?;
        let lines = BufReader::new(child.stderr.take().expect("it is piped")).split(b'\n');
        Ok(Self { subject: format!("{name} of {}", database.name), child, lines, messages: Vec::new() })
    }

    /// Its next line of progress. `None` at its end.
    async fn next_step(&mut self) -> Option<String> {
        loop {
            let line = printable(&String::from_utf8_lossy(&self.lines.next_segment().await.ok()??));
            if line.starts_with(PROGRESS) {
                return Some(line);
            }
            if self.messages.len() == LINES_MAX {
                self.messages.remove(0);
            }
            self.messages.push(line);
        }
    }

    /// Returns its warnings.
    async fn finish(&mut self) -> Result<Vec<String>, Failure> {
        while self.next_step().await.is_some() {}
        let status = self.child.wait().await.context("cannot wait for a program")?;
        let messages = std::mem::take(&mut self.messages);
        if status.success() {
            return Ok(messages);
        }
        let failure = Failure::failed(format!("{} has failed ({status})", self.subject));
        Err(messages.into_iter().fold(failure, Failure::cause))
    }
}

/// A dump that is under way.
pub(in super::super) struct Dumping {
    program: RunningProgram,
    name: String,
    /// A program of an earlier attempt must not reach this one's file.
    own_folder: TempDir,
}

impl Dumping {
    /// Returns once the program has its snapshot.
    pub(in super::super) async fn start(database: &Mysql, to: &Path) -> Result<Self, Failure> {
        let own_folder = tempfile::tempdir_in(to).context(format!("cannot write to {}", to.display()))?;
        let name = database.name.to_string();
        let file = format!("--result-file={}", folder::file(own_folder.path(), &name).display());
        let (program, more): (_, &[&str]) = match database.kind {
            ServerKind::Mariadb => ("mariadb-dump", &[]),
            // Otherwise it locks the whole server, and the file loads only into a new server.
            ServerKind::Mysql => ("mysqldump", &["--set-gtid-purged=OFF"]),
        };
        let mut program = RunningProgram::start(
            program,
            database,
            &[&DUMP, more, &[&file, "--", database.database()]].concat(),
            Stdio::null(),
        )?;

        while program.next_step().await.is_some_and(|step| !step.starts_with(BEFORE_SNAPSHOT)) {}
        if program.next_step().await.is_none() {
            program.finish().await?;
            return Err(Failure::failed(format!(
                "{} has not said when it took its snapshot",
                program.subject
            )));
        }
        Ok(Self { program, name, own_folder })
    }

    pub(in super::super) async fn finish(mut self, to: &Path, output: &Output) -> Result<Entry, Failure> {
        for warning in self.program.finish().await? {
            output.note(format_args!("{}: {warning}", self.name));
        }
        let moved =
            fs::rename(folder::file(self.own_folder.path(), &self.name), folder::file(to, &self.name));
        moved.context(format!("cannot write to {}", to.display()))?;
        Entry::read(to, &self.name).await
    }
}

impl Mysql {
    /// Runs its client, which stops at the first error.
    async fn run_client(&self, statements: Stdio) -> Result<(), Failure> {
        let client = match self.kind {
            ServerKind::Mariadb => "mariadb",
            ServerKind::Mysql => "mysql",
        };
        let arguments = ["--comments", "--skip-reconnect", &format!("--database={}", self.database())];
        RunningProgram::start(client, self, &arguments, statements)?.finish().await.map(drop)
    }

    /// Fails if the program that loads a dump is missing, or cannot log in.
    pub(in super::super) async fn try_client(&self) -> Result<(), Failure> {
        self.run_client(Stdio::null()).await
    }

    pub(in super::super) async fn load(&self, from: &Path, entry: &Entry) -> Result<(), Failure> {
        let path = folder::file(from, &entry.name);
        self.run_client(File::open(&path).context(format!("cannot read {}", path.display()))?.into()).await?;
        self.mark_as_loaded(entry).await
    }
}

/// The options for the address, the user and TLS.
fn connection_options(database: &Mysql) -> Vec<String> {
    let options = &database.options;
    let mut all = match options.get_socket() {
        Some(socket) => vec!["--protocol=socket".into(), format!("--socket={}", socket.display())],
        None => vec![
            "--protocol=tcp".into(),
            format!("--host={}", options.get_host().trim_matches(['[', ']'])),
            format!("--port={}", options.get_port()),
        ],
    };
    all.push(format!("--user={}", options.get_username()));
    for (name, file) in options.to_url_lossy().query_pairs() {
        if matches!(&*name, "ssl-ca" | "ssl-cert" | "ssl-key") {
            // That is how sqlx prints a path.
            all.push(format!("--{name}={}", file.trim_start_matches("file: ")));
        }
    }

    let tls: &[&str] = match (database.kind, options.get_ssl_mode()) {
        (ServerKind::Mariadb, MySqlSslMode::Disabled) => &["--skip-ssl"],
        (ServerKind::Mariadb, MySqlSslMode::Preferred | MySqlSslMode::Required) => {
            &["--ssl", "--skip-ssl-verify-server-cert"]
        }
        (ServerKind::Mariadb, _) => &["--ssl", "--ssl-verify-server-cert"],
        (ServerKind::Mysql, MySqlSslMode::Disabled) => &["--ssl-mode=DISABLED", "--get-server-public-key"],
        (ServerKind::Mysql, MySqlSslMode::Preferred) => &["--ssl-mode=PREFERRED", "--get-server-public-key"],
        (ServerKind::Mysql, MySqlSslMode::Required) => &["--ssl-mode=REQUIRED"],
        (ServerKind::Mysql, _) => &["--ssl-mode=VERIFY_IDENTITY"],
    };
    all.extend(tls.iter().copied().map(String::from));
    all
}
