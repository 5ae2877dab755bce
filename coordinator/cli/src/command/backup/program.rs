//! Runs `pg_dump` or `pg_restore` on one database, and shows its progress.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::process::Stdio;
use std::time::{Duration, Instant};

use pactum_guards::tls::is_pem;
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt as _, BufReader, Split};
use tokio::process::{Child, ChildStderr, Command};

use super::database::Database;
use crate::failure::{Context as _, Failure};
use crate::output::Output;

const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// How the two programs say that they begin with the rows of a table.
const NEXT_TABLE: [&str; 2] = ["dumping contents of table ", "processing data for table "];

/// The most lines of its messages that an error repeats.
const LINES_MAX: usize = 8;

/// Dropping it kills the program.
pub(super) struct Program<'a> {
    /// For people: `pg_dump of orders`.
    title: String,
    child: Child,
    _certificates: Vec<NamedTempFile>,
    lines: Split<BufReader<ChildStderr>>,
    /// From its first error on; or else its last line.
    messages: Vec<String>,
    tables: usize,
    table: String,
    began: Instant,
    ticks: tokio::time::Interval,
    output: &'a Output,
}

impl<'a> Program<'a> {
    pub(super) fn start(
        program: &str,
        arguments: &[OsString],
        database: &Database,
        output: &'a Output,
    ) -> Result<Self, Failure> {
        let mut command = Command::new(program);
        // Without --dbname, pg_restore would print its statements. The variables name the database.
        command
            .args([
                "--verbose",
                "--no-password",
                "--dbname=application_name=pactum-backup connect_timeout=15",
            ])
            .args(arguments);
        let certificates =
            set_variables(&mut command, database).context("cannot write a certificate to a file")?;
        let started = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn();
        let mut child = started.map_err(|error| {
            Failure::failed(format!("cannot start {program}")).because(&error).next(
                "put PostgreSQL's client programs on the PATH, in the version of the server or a newer one",
            )
        })?;
        Ok(Self {
            title: format!("{program} of {}", database.name),
            lines: BufReader::new(child.stderr.take().expect("it is piped")).split(b'\n'),
            child,
            _certificates: certificates,
            messages: Vec::new(),
            tables: 0,
            table: String::from("the schema"),
            began: Instant::now(),
            ticks: tokio::time::interval(PROGRESS_EVERY),
            output,
        })
    }

    /// Waits until it begins with the rows of another table. Returns false at its end.
    pub(super) async fn next_table(&mut self) -> bool {
        loop {
            let line = tokio::select! {
                line = self.lines.next_segment() => line,
                _ = self.ticks.tick() => {
                    self.show(&format!("at {}", self.table));
                    continue;
                }
            };
            let Ok(Some(line)) = line else { return false };
            let line = String::from_utf8_lossy(&line).replace(char::is_control, " ");
            if let Some((_, table)) = NEXT_TABLE.iter().find_map(|words| line.split_once(words)) {
                (self.tables, self.table) = (self.tables + 1, table.to_owned());
                return true;
            }
            if self.messages.first().is_none_or(|first| !first.contains("error:")) {
                self.messages.clear();
            }
            if self.messages.len() < LINES_MAX && !line.trim().is_empty() {
                self.messages.push(line);
            }
        }
    }

    pub(super) async fn finish(mut self) -> Result<(), Failure> {
        while self.next_table().await {}
        let status = self.child.wait().await.context("cannot wait for a program")?;
        if !status.success() {
            let failure = Failure::failed(format!("{} has failed ({status})", self.title));
            return Err(self.messages.into_iter().fold(failure, Failure::cause));
        }
        self.show("done");
        Ok(())
    }

    fn show(&self, state: &str) {
        self.output.hint(format_args!(
            "{}: {state} (tables: {}, {} s)",
            self.title,
            self.tables,
            self.began.elapsed().as_secs()
        ));
    }
}

/// Returns the private files of the certificates and keys that the URL has as text.
fn set_variables(command: &mut Command, database: &Database) -> io::Result<Vec<NamedTempFile>> {
    // A service's parameters would replace the variables.
    command.envs(&database.variables).env_remove("PGSERVICE").env("LC_ALL", "C");
    let mut files = Vec::new();
    for (name, text) in
        database.variables.iter().filter(|(name, value)| name.starts_with("PGSSL") && is_pem(value))
    {
        let mut file = NamedTempFile::new()?;
        file.write_all(text.as_bytes())?;
        command.env(name, file.path());
        files.push(file);
    }
    Ok(files)
}
