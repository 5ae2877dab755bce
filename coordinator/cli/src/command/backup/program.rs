//! Runs `pg_dump` or `pg_restore` on one database, and shows its messages and its progress.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use pactum_guards::tls::is_pem;
use sqlx::Connection as _;
use sqlx::postgres::PgConnectOptions;
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt as _, BufReader, Split};
use tokio::process::{Child, ChildStderr, Command};

use super::database::{self, Database};
use crate::failure::{Context as _, Failure};
use crate::output::Output;

const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// How the two programs say that they begin with the rows of a table.
const NEXT_TABLE: [&str; 2] = ["dumping contents of table ", "processing data for table "];

/// What marks a line as more than progress. The last two are the server's.
const LEVELS: [&str; 8] =
    ["error: ", "fatal: ", "warning: ", "detail: ", "hint: ", "Command was: ", "ERROR: ", "WARNING: "];

/// The most lines of its messages that an error repeats.
const LINES_MAX: usize = 8;

/// For whose locks the programs in this database wait. A prepared transaction has the process id 0.
const BLOCKERS: &str = "\
SELECT string_agg(DISTINCT coalesce(l.relation::regclass::text, l.locktype) || ', behind '
                           || CASE blocker WHEN 0 THEN 'a prepared transaction' ELSE 'process ' || blocker END, '; ')
FROM pg_stat_activity a JOIN pg_locks l ON l.pid = a.pid AND NOT l.granted, unnest(pg_blocking_pids(a.pid)) blocker
WHERE a.application_name = 'pactum-backup' AND a.datname = current_database()";

/// Dropping it ends the program.
pub(super) struct Program<'a> {
    name: &'static str,
    database: String,
    options: PgConnectOptions,
    child: Child,
    _watchdog: Option<Child>,
    _certificates: Vec<NamedTempFile>,
    lines: Split<BufReader<ChildStderr>>,
    lines_begun: LinesBegun,
    /// Its last warnings and errors.
    messages: Vec<String>,
    tables: usize,
    /// What it is doing, in its own words.
    step: String,
    /// No message has come since that step.
    is_amid_step: bool,
    began: Instant,
    ticks: tokio::time::Interval,
    silent_ticks: u32,
    output: &'a Output,
}

impl<'a> Program<'a> {
    pub(super) fn start(
        name: &'static str,
        arguments: &[OsString],
        database: &Database,
        output: &'a Output,
    ) -> Result<Self, Failure> {
        let (mut command, certificates) = connected(name, database)?;
        let watchdog = watch(&mut command);
        // After the watchdog's signal it cancels its statement, which could otherwise hold locks for hours.
        command.kill_on_drop(watchdog.is_none() || name != "pg_restore");
        let mut child = spawn(command.arg("--verbose").args(arguments))?;
        let mut ticks = tokio::time::interval(PROGRESS_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        Ok(Self {
            name,
            database: database.name.to_string(),
            options: database.options.clone(),
            lines: BufReader::new(child.stderr.take().expect("it is piped")).split(b'\n'),
            child,
            _watchdog: watchdog,
            _certificates: certificates,
            lines_begun: LinesBegun(0),
            messages: Vec::new(),
            tables: 0,
            step: String::from("starting"),
            is_amid_step: false,
            began: Instant::now(),
            ticks,
            silent_ticks: 0,
            output,
        })
    }

    /// Waits until it begins with the rows of another table. Returns false at its end.
    pub(super) async fn next_table(&mut self) -> bool {
        loop {
            let line = tokio::select! {
                line = self.lines.next_segment() => line,
                _ = self.ticks.tick() => {
                    self.tick().await;
                    continue;
                }
            };
            let Ok(Some(line)) = line else { return false };
            self.silent_ticks = 0;
            let line = printable(&String::from_utf8_lossy(&line));
            if let Some(step) = self.lines_begun.progress(self.name, &line) {
                step.clone_into(&mut self.step);
                self.is_amid_step = true;
                if NEXT_TABLE.iter().any(|words| step.starts_with(words)) {
                    self.tables += 1;
                    return true;
                }
            } else if !line.trim().is_empty() {
                // A line without a level may be the rest of a name with a line break. It is shown only if the program fails.
                self.is_amid_step &= !is_message(&line);
                if !self.is_amid_step {
                    self.output.note(format_args!("{}: {line}", self.database));
                }
                if self.messages.len() == LINES_MAX {
                    self.messages.remove(0);
                }
                self.messages.push(line);
            }
        }
    }

    pub(super) async fn wait(&mut self) -> Result<ExitStatus, Failure> {
        while self.next_table().await {}
        let status = self.child.wait().await.context("cannot wait for a program")?;
        self.show(if status.success() { "done" } else { "ended with errors" });
        Ok(status)
    }

    pub(super) async fn finish(mut self) -> Result<(), Failure> {
        let status = self.wait().await?;
        if status.success() { Ok(()) } else { Err(self.failure(status)) }
    }

    pub(super) fn failure(self, status: ExitStatus) -> Failure {
        let failure = Failure::failed(format!("{} of {} has failed ({status})", self.name, self.database));
        self.messages.into_iter().fold(failure, Failure::cause)
    }

    /// The programs do not say that they wait for a lock. The longer a silence lasts, the less often the server is asked.
    async fn tick(&mut self) {
        self.show(&self.step);
        if self.silent_ticks.is_power_of_two()
            && let Ok(Some(blockers)) = database::in_time(self.blockers()).await
        {
            let blockers = printable(&blockers);
            self.output
                .note(format_args!("{} of {} waits for a lock on {blockers}", self.name, self.database));
        }
        self.silent_ticks += 1;
    }

    async fn blockers(&self) -> sqlx::Result<Option<String>> {
        let mut session = database::open(&self.options).await?;
        let blockers = sqlx::query_scalar(BLOCKERS).fetch_one(&mut session).await?;
        session.close().await?;
        Ok(blockers)
    }

    fn show(&self, state: &str) {
        let Self { name, database, tables, .. } = self;
        let seconds = self.began.elapsed().as_secs();
        self.output.hint(format_args!("{name} of {database}: {state} (tables: {tables}, {seconds} s)"));
    }
}

/// A program begins each line with its name. Parallel jobs can write several names before the first of them writes its text, so
/// this counts the texts that are still to come.
struct LinesBegun(usize);

impl LinesBegun {
    /// Returns the text of a line that only reports progress.
    fn progress<'a>(&mut self, program: &str, line: &'a str) -> Option<&'a str> {
        let name = format!("{program}:");
        self.0 = (self.0 + line.matches(&name).count()).checked_sub(1)?;
        line.rsplit(&name).next().map(str::trim_start).filter(|_| !is_message(line))
    }
}

fn is_message(line: &str) -> bool {
    LEVELS.iter().any(|level| line.contains(level))
}

/// Puts the command into the process group of a shell, if the machine has one. When the result is dropped or this process is
/// killed, the shell's input closes, and it ends the program with all its workers.
fn watch(command: &mut Command) -> Option<Child> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", "read -r line; kill -s TERM 0"]).process_group(0);
    let shell = shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()?;
    command.process_group(i32::try_from(shell.id()?).ok()?);
    Some(shell)
}

pub(super) fn printable(line: &str) -> String {
    line.replace(char::is_control, " ")
}

pub(super) fn command(name: &str) -> Command {
    let mut command = Command::new(name);
    command.env("LC_ALL", "C").env("PG_COLOR", "never");
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

/// A command that connects to this database. The files must last until it has ended.
pub(super) fn connected(name: &str, database: &Database) -> Result<(Command, Vec<NamedTempFile>), Failure> {
    let mut command = command(name);
    // Without --dbname, pg_restore would print its statements. The variables name the database.
    command.args(["--no-password", "--dbname=application_name=pactum-backup connect_timeout=15"]);
    let certificates =
        set_variables(&mut command, database).context("cannot write a certificate to a file")?;
    if name == "pg_dump" {
        // Rows are compared by their text. The program fixes the styles of dates and numbers itself.
        command.env("PGTZ", "UTC");
    }
    Ok((command, certificates))
}

pub(super) fn spawn(command: &mut Command) -> Result<Child, Failure> {
    let started = command.spawn();
    started.map_err(|error| {
        Failure::failed(format!("cannot start {}", command.as_std().get_program().to_string_lossy()))
            .because(&error)
            .next("put PostgreSQL's client programs on the PATH, in the version of the server or a newer one")
    })
}

/// Returns the private files of the certificates and keys that the URL has as text.
fn set_variables(command: &mut Command, database: &Database) -> io::Result<Vec<NamedTempFile>> {
    // A service's parameters would replace the variables.
    command.envs(&database.variables).env_remove("PGSERVICE");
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mingled_progress_is_no_message() {
        let lines = ["p:p: one", " two", "p: error: three", "Command was: four", "p: WARNING:  five"];
        let mut begun = LinesBegun(0);
        assert_eq!(lines.map(|line| begun.progress("p", line)), [Some("one"), Some("two"), None, None, None]);
    }
}
