//! One PostgreSQL server.

mod copy;
mod data;
mod replication;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rustix::process::Signal;

use crate::account::Account;
use crate::binaries;
use crate::daemon::{BOUND, Daemon, command, failure, random_password, run};
use crate::error::ServerError;
use crate::process::{children, gone, signal, stopped, wait_until};
use crate::settings::{DEFAULTS, RELOAD_MARK, Settings};
use crate::template::Origin;
pub use copy::{DataCopy, Restored};

/// The superuser; there is no other role unless the caller makes one.
pub(crate) const SUPERUSER: &str = "postgres";

/// A running (or stopped) throw-away server. Dropping it stops the server and removes everything.
///
/// All calls take `&self`, so that a test binary can share one in a static. Concurrent calls of
/// [`kill`](Self::kill), [`stop`](Self::stop) and [`restart`](Self::restart) run one by one.
#[derive(Debug)]
pub struct PostgresServer {
    bin: PathBuf,
    account: Option<Account>,
    port: u16,
    password: String,
    inner: Mutex<Inner>,
    data: PathBuf,
    log: PathBuf,
}

/// What changes during a server's life.
#[derive(Debug)]
struct Inner {
    daemon: Daemon,
    settings: Settings,
    reloads: u64,
}

impl PostgresServer {
    /// Starts a server with settings fit for Pactum: 100 connections, 100 prepared transactions.
    ///
    /// # Errors
    /// No binaries, or the server does not start: the error says what to do. Nothing is left.
    pub fn start() -> Result<Self, ServerError> {
        Self::start_with(&[])
    }

    /// Starts a server with more settings, as pairs of name and value, which win over the
    /// defaults of this crate.
    ///
    /// # Errors
    /// As [`start`](Self::start), and for a name or value that has no place in a settings file.
    pub fn start_with(settings: &[(&str, &str)]) -> Result<Self, ServerError> {
        let mut server = Self::prepare(Settings::with(DEFAULTS, settings)?, random_password()?)?;
        if let Origin::Copied { password } = server.initialise()? {
            server.password = password;
        }
        server.restart()?;
        Ok(server)
    }

    /// Everything but data and process: a directory of its own, and the watchdog that removes it.
    fn prepare(settings: Settings, password: String) -> Result<Self, ServerError> {
        let bin = binaries::find()?;
        let daemon = Daemon::prepare()?;
        let (account, port) = (daemon.account().cloned(), daemon.port());
        let (data, log) = (daemon.directory().join("data"), daemon.log().to_owned());
        let inner = Inner { daemon, settings, reloads: 0 };
        Ok(Self { bin, account, port, password, inner: Mutex::new(inner), data, log })
    }

    /// The address of a database for the superuser:
    /// `postgres://postgres:PASSWORD@127.0.0.1:PORT/DATABASE`. Does not look whether it exists.
    pub fn url(&self, database: &str) -> String {
        format!("postgres://{SUPERUSER}:{}@127.0.0.1:{}/{database}", self.password, self.port)
    }

    /// The address of the database `postgres`, which is always there.
    pub fn superuser_url(&self) -> String {
        self.url("postgres")
    }

    /// The loopback port; the same over restarts.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The superuser's password.
    pub(crate) fn password(&self) -> &str {
        &self.password
    }

    /// The process id of the postmaster, while it runs.
    pub fn pid(&self) -> Option<u32> {
        self.lock().daemon.pid()
    }

    /// The server's log file.
    pub fn log_path(&self) -> &Path {
        &self.log
    }

    /// Where the server's programs were found.
    pub fn bin(&self) -> &Path {
        &self.bin
    }

    /// Creates a database and returns its address.
    ///
    /// # Errors
    /// The name is not `a-z`, `0-9` and `_`, `psql` is missing, or the server refuses.
    pub fn create_database(&self, name: &str) -> Result<String, ServerError> {
        self.copy_database("template1", name)
    }

    /// Creates a database as a copy of another one, which nobody may be connected to. Returns its address.
    ///
    /// # Errors
    /// As [`create_database`](Self::create_database).
    pub fn copy_database(&self, template: &str, name: &str) -> Result<String, ServerError> {
        let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
        if name.is_empty() || name.len() > 63 || !name.bytes().all(plain) {
            return Err(ServerError::Invalid {
                given: name.into(),
                rule: "a database name is 1 to 63 of a-z, 0-9 and _",
            });
        }
        let template = template.replace('"', "\"\"");
        let strategy = self.creation_strategy();
        self.psql("postgres", &format!("create database \"{name}\" template \"{template}\" {strategy}"))?;
        Ok(self.url(name))
    }

    /// Runs SQL through `psql` and returns what it prints, unaligned and without headings.
    ///
    /// # Errors
    /// `psql` is missing, or the first error that the server reported.
    pub fn psql(&self, database: &str, sql: &str) -> Result<String, ServerError> {
        let mut command = self.client("psql")?;
        command.args(["-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1"]).args(["-d", database, "-c", sql]);
        run("psql", &mut command)
    }

    /// Runs a file of SQL through `psql`, for example a dump to be restored.
    ///
    /// # Errors
    /// As [`psql`](Self::psql); the statements before the first error have taken effect.
    pub fn run_script(&self, database: &str, file: &Path) -> Result<(), ServerError> {
        let mut command = self.client("psql")?;
        command.args(["-X", "-q", "-v", "ON_ERROR_STOP=1", "-d", database, "-f"]).arg(file);
        run("psql", &mut command).map(drop)
    }

    /// A client program that reaches this server as the superuser and never asks for a password.
    fn client(&self, program: &'static str) -> Result<Command, ServerError> {
        let mut command = command(&binaries::client(&self.bin, program)?);
        command
            .args(["-w", "-h", "127.0.0.1", "-U", SUPERUSER, "-p", &self.port.to_string()])
            // The server offers no encryption, and to look for it takes time.
            .envs([("PGSSLMODE", "disable"), ("PGGSSENCMODE", "disable")])
            .env("PGPASSWORD", &self.password);
        Ok(command)
    }

    /// Changes a setting and has the server read it again. On return every new connection sees
    /// it; one that is in the middle of a command sees it at its next. Settings that only a start
    /// can change take effect at the next [`restart`](Self::restart).
    ///
    /// # Errors
    /// The server does not run, or does not take the setting.
    pub fn set(&self, name: &str, value: &str) -> Result<(), ServerError> {
        let mut inner = self.lock();
        let pid = inner.daemon.pid().ok_or(ServerError::NotRunning)?;
        let before = inner.settings.clone();
        inner.settings.set(name, value)?;
        if let Err(error) = self.reload(pid, &mut inner) {
            inner.settings = before; // or every later reload would stumble over it
            return Err(error);
        }
        drop(inner);
        if name == "synchronous_standby_names" && !value.is_empty() {
            // Commits wait only once the checkpointer has read this too. It reads settings before each
            // checkpoint, but may have been past that point for the first.
            self.psql("postgres", "CHECKPOINT; CHECKPOINT")?;
        }
        Ok(())
    }

    /// Stops the server in good order (fast shutdown): open transactions are rolled back,
    /// connections end, everything is on disk. Does nothing if it is stopped already.
    ///
    /// # Errors
    /// It does not stop within two minutes.
    pub fn stop(&self) -> Result<(), ServerError> {
        self.lock().daemon.stop(Signal::INT, BOUND)
    }

    /// Kills the postmaster and all of its processes with SIGKILL, as a power cut would end them
    /// (less what the operating system has not written yet). Does nothing if it is stopped.
    /// On return every one of them is gone.
    ///
    /// # Errors
    /// The operating system refuses, or a process does not go within two minutes.
    pub fn kill(&self) -> Result<(), ServerError> {
        self.kill_locked(&mut self.lock())
    }

    /// Pauses the server with all of its processes, as a machine that hangs: it still takes
    /// connections, and answers nobody until [`resume`](Self::resume). It can be killed meanwhile.
    ///
    /// # Errors
    /// It does not run, or the operating system refuses.
    pub fn pause(&self) -> Result<(), ServerError> {
        self.lock().daemon.pause()
    }

    /// Lets a paused server go on. Does nothing if it is not paused.
    ///
    /// # Errors
    /// The operating system refuses.
    pub fn resume(&self) -> Result<(), ServerError> {
        self.lock().daemon.resume()
    }

    /// Starts the server again on the same port and data, stopping it first if it runs. After
    /// [`kill`](Self::kill) this is a crash recovery. On return it accepts connections.
    ///
    /// # Errors
    /// It does not start.
    pub fn restart(&self) -> Result<(), ServerError> {
        let mut inner = self.lock();
        inner.daemon.stop(Signal::INT, BOUND)?;
        self.start_locked(&mut inner)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // A panic elsewhere leaves the fields whole: each is assigned in one step.
        self.inner.lock()
    }

    fn kill_locked(&self, inner: &mut Inner) -> Result<(), ServerError> {
        let Some(postmaster) = inner.daemon.pid() else { return Ok(()) };
        // Stopped first, so that it neither starts another process nor reports the dead ones.
        signal(postmaster, Signal::STOP).map_err(ServerError::io("cannot stop the postmaster"))?;
        // The signal is sent, not obeyed yet: a process that is still being started would be left behind,
        // and waits for ever for a lock that a dead one holds, with the shared memory in its hands.
        if !wait_until(BOUND, || stopped(postmaster)) {
            return Err(self.failure("does not obey SIGSTOP"));
        }
        let family = children(postmaster);
        for pid in &family {
            drop(signal(*pid, Signal::KILL)); // one that has just ended by itself is fine
        }
        inner.daemon.kill()?;
        if wait_until(BOUND, || family.iter().all(|pid| gone(*pid))) {
            return Ok(());
        }
        Err(self.failure("left processes behind after SIGKILL"))
    }

    fn start_locked(&self, inner: &mut Inner) -> Result<(), ServerError> {
        self.write_settings(inner)?;
        let mut command = command(&self.bin.join("postgres"));
        command.arg("-D").arg(&self.data);
        inner.daemon.start(command, |pid| self.is_ready(pid))
    }

    fn write_settings(&self, inner: &mut Inner) -> Result<(), ServerError> {
        inner.reloads += 1;
        let path = self.data.join("pactum.conf");
        fs::write(&path, inner.settings.file(self.port, inner.reloads))
            .map_err(ServerError::io("cannot write pactum.conf"))?;
        self.account.as_ref().map_or(Ok(()), |account| account.own(&path))
    }

    /// Has the server read its settings again, and waits until its log says that it has. It tells
    /// of bad settings before it applies the good ones, of which the mark is the last.
    fn reload(&self, pid: u32, inner: &mut Inner) -> Result<(), ServerError> {
        let read_log = || fs::read_to_string(&self.log).unwrap_or_default();
        let old = read_log().len();
        self.write_settings(inner)?;
        signal(pid, Signal::HUP).map_err(ServerError::io("cannot signal the server"))?;
        let mark = format!("parameter \"{RELOAD_MARK}\" changed to \"{}\"", inner.reloads);
        let mut news = String::new();
        let in_time = wait_until(BOUND, || {
            news = read_log().split_off(old);
            news.contains(&mark)
        });
        let refused =
            news.contains("invalid value for parameter") || news.contains("unrecognized configuration");
        if in_time && !refused { Ok(()) } else { Err(self.failure("did not take the setting")) }
    }

    /// The postmaster writes its state into the eighth line of its pid file; `pg_ctl` reads the same.
    fn is_ready(&self, pid: u32) -> bool {
        let text = fs::read_to_string(self.data.join("postmaster.pid")).unwrap_or_default();
        let mut lines = text.lines();
        lines.next().is_some_and(|line| line.trim() == pid.to_string())
            && lines.nth(6).is_some_and(|line| line.trim() == "ready")
    }

    fn failure(&self, what: &str) -> ServerError {
        failure(&self.log, what)
    }
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        let inner = self.inner.get_mut();
        // Immediate shutdown, for all of its processes: the data will not be read again.
        drop(inner.daemon.stop(Signal::QUIT, Duration::from_secs(10)));
    }
}
