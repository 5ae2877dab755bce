//! One MariaDB or MySQL server.

mod program;

use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use parking_lot::{Mutex, MutexGuard};
use rustix::process::Signal;

use crate::daemon::{BOUND, Daemon, Launch, command, failure, random_password};
use crate::error::ServerError;
use crate::process::{signal, stopped, wait_until};
use crate::settings::Settings;
use crate::template::{Origin, copy_or_make};
pub use program::MysqlKind;

/// The only account that can log in, unless the caller makes one.
const USER: &str = "pactum";
/// The databases that are there from the start.
const DATABASES: [&str; 3] = ["bank_a", "bank_b", "shop"];

/// What a small server for tests and demos wants. Everything else is the server's default, which is
/// durable but for MariaDB's `sync_binlog`.
const DEFAULTS: &[(&str, &str)] = &[
    ("bind_address", "127.0.0.1"),
    ("socket", ""),
    ("skip_name_resolve", "ON"),
    ("max_connections", "300"),
    ("innodb_buffer_pool_size", "64M"),
    ("innodb_log_buffer_size", "2M"),
    ("key_buffer_size", "1M"),
    ("table_open_cache", "400"),
    ("character_set_server", "utf8mb4"),
    ("sync_binlog", "1"),
];
/// MariaDB writes the whole log file at its first start, and sets up the whole cache at each.
const MARIADB: &[(&str, &str)] = &[("innodb_log_file_size", "8M"), ("aria_pagecache_buffer_size", "4M")];
/// The X protocol would listen on a port of its own.
const MYSQL: &[(&str, &str)] = &[("mysqlx", "OFF")];

/// A running (or stopped) throw-away server of MariaDB or MySQL. Dropping it stops the server and
/// removes everything.
///
/// All calls take `&self`, so that a test binary can share one in a static. Concurrent calls of
/// [`kill`](Self::kill), [`stop`](Self::stop) and [`restart`](Self::restart) run one by one.
#[derive(Debug)]
pub struct MysqlServer {
    kind: MysqlKind,
    program: PathBuf,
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
}

impl MysqlServer {
    /// Starts a server with the databases `bank_a`, `bank_b` and `shop`, for 300 connections.
    ///
    /// # Errors
    /// The program is missing, or the server does not start: the error says what to do. Nothing is left.
    pub fn start(kind: MysqlKind) -> Result<Self, ServerError> {
        Self::start_with(kind, &[])
    }

    /// Starts a server with more settings, as pairs of name and value, which win over the defaults of
    /// this crate: `[("innodb_flush_log_at_trx_commit", "0")]`. Names are written with `_`. MySQL's binary
    /// log is on by default, and off with `("skip_log_bin", "")`; MariaDB's is on with `("log_bin", "binlog")`.
    ///
    /// # Errors
    /// As [`start`](Self::start), and for a name or value that the server or this crate refuses.
    pub fn start_with(kind: MysqlKind, settings: &[(&str, &str)]) -> Result<Self, ServerError> {
        let more = match kind {
            MysqlKind::MariaDb => MARIADB,
            MysqlKind::MySql => MYSQL,
        };
        let mut settings = Settings::with(&[DEFAULTS, more].concat(), settings)?;
        let program = program::find(kind)?;
        let mut daemon = Daemon::prepare()?;
        if daemon.stays_root_for(&program) {
            // Without this it refuses to run as root.
            settings.set("user", "root")?;
        }
        let (data, log) = (daemon.directory().join("data"), daemon.log().to_owned());
        let port = daemon.port();
        let (password, inner) = (random_password()?, Mutex::new(Inner { daemon, settings }));
        let mut server = Self { kind, program, port, password, inner, data, log };
        server.initialise()?;
        server.restart()?;
        Ok(server)
    }

    /// MariaDB or MySQL.
    pub fn kind(&self) -> MysqlKind {
        self.kind
    }

    /// The address of a database: `mysql://pactum:PASSWORD@127.0.0.1:PORT/DATABASE`. The user `pactum`
    /// has all privileges and may create more databases. Does not look whether the database exists.
    pub fn url(&self, database: &str) -> String {
        format!("mysql://{USER}:{}@127.0.0.1:{}/{database}", self.password, self.port)
    }

    /// The loopback port; the same over restarts.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The process id, while the server runs.
    pub fn pid(&self) -> Option<u32> {
        self.lock().daemon.pid()
    }

    /// The server's log file.
    pub fn log_path(&self) -> &Path {
        &self.log
    }

    /// Stops the server in good order: open transactions are rolled back, connections end, everything
    /// is on disk. Does nothing if it is stopped already. A paused server goes on first.
    ///
    /// # Errors
    /// It does not stop within two minutes.
    pub fn stop(&self) -> Result<(), ServerError> {
        self.lock().daemon.stop(Signal::TERM, BOUND)
    }

    /// Kills the server with SIGKILL, as a power cut would end it (less what the operating system has
    /// not written yet). Does nothing if it is stopped. On return it is gone.
    ///
    /// # Errors
    /// The operating system refuses.
    pub fn kill(&self) -> Result<(), ServerError> {
        self.lock().daemon.kill()
    }

    /// Starts the server again on the same port and data, stopping it first if it runs. After
    /// [`kill`](Self::kill) this is a crash recovery. On return it accepts connections.
    ///
    /// # Errors
    /// It does not start.
    pub fn restart(&self) -> Result<(), ServerError> {
        let mut inner = self.lock();
        inner.daemon.stop(Signal::TERM, BOUND)?;
        self.launch(&mut inner)
    }

    /// Changes a setting for the next [`restart`](Self::restart).
    ///
    /// # Errors
    /// The name or value cannot be passed on. Whether the server takes them shows at the restart.
    pub fn set(&self, name: &str, value: &str) -> Result<(), ServerError> {
        self.lock().settings.set(name, value)
    }

    /// Pauses the server with SIGSTOP: connections stay open, and nothing is answered. On return it
    /// stands still.
    ///
    /// # Errors
    /// It does not run.
    pub fn pause(&self) -> Result<(), ServerError> {
        let pid = self.signal(Signal::STOP)?;
        if wait_until(BOUND, || stopped(pid)) {
            return Ok(());
        }
        Err(failure(&self.log, "does not obey SIGSTOP"))
    }

    /// Has a paused server go on.
    ///
    /// # Errors
    /// It does not run.
    pub fn resume(&self) -> Result<(), ServerError> {
        self.signal(Signal::CONT).map(drop)
    }

    fn signal(&self, by: Signal) -> Result<u32, ServerError> {
        let pid = self.pid().ok_or(ServerError::NotRunning)?;
        signal(pid, by).map_err(ServerError::io("cannot signal the server"))?;
        Ok(pid)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // A panic elsewhere leaves the fields whole: each is assigned in one step.
        self.inner.lock()
    }

    /// Copies or makes the data. Some settings shape it, so each set of settings has its own template.
    fn initialise(&mut self) -> Result<(), ServerError> {
        let options: Vec<String> = self.lock().settings.options().collect();
        let origin = copy_or_make(&self.program, &options, &self.data, &self.password, || self.make_data())?;
        if let Origin::Copied { password } = origin {
            self.password = password;
            if self.kind == MysqlKind::MySql {
                // Without this file it draws a new `server_uuid`.
                fs::remove_file(self.data.join("auto.cnf"))
                    .map_err(ServerError::io("cannot remove auto.cnf"))?;
            }
        }
        Ok(())
    }

    /// Makes the data with one account and its databases. The server does this itself: it runs SQL and
    /// ends, without listening anywhere.
    fn make_data(&self) -> Result<(), ServerError> {
        let mut inner = self.lock();
        let Inner { daemon, settings } = &mut *inner;
        fs::create_dir(&self.data).map_err(ServerError::io("cannot make the data directory"))?;
        daemon.account().map_or(Ok(()), |account| account.own(&self.data))?;
        let mut account = format!(
            "CREATE USER {USER} IDENTIFIED BY '{}';\nGRANT ALL ON *.* TO {USER} WITH GRANT OPTION;\n",
            self.password
        );
        for database in DATABASES {
            writeln!(account, "CREATE DATABASE {database};").expect("writing to a String does not fail");
        }
        let mut command = self.command(settings);
        let script = match self.kind {
            // `mariadb-install-db` does the same, and takes three times as long to add help texts.
            MysqlKind::MariaDb => {
                let tables = program::system_tables(&self.program)?;
                let sql =
                    format!("CREATE DATABASE mysql;\nUSE mysql;\n{tables}\nFLUSH PRIVILEGES;\n{account}");
                let script = daemon.write("initialise.sql", &sql)?;
                let input = File::open(&script).map_err(ServerError::io("cannot open initialise.sql"))?;
                command.arg("--bootstrap").stdin(input);
                script
            }
            MysqlKind::MySql => {
                let sql = format!("DROP USER root@localhost;\n{account}");
                let script = daemon.write("initialise.sql", &sql)?;
                // As for `initdb --no-sync`: what is lost with the machine is not missed.
                command.args(["--initialize-insecure", "--innodb_flush_method=nosync"]);
                command.arg(format!("--init_file={}", script.display()));
                script
            }
        };
        match daemon.launch(command, |_| false)? {
            Launch::Ended(status) if status.success() => {}
            Launch::Ended(_) | Launch::Ready => return Err(failure(&self.log, "could not make its data")),
        }
        fs::remove_file(script).map_err(ServerError::io("cannot remove initialise.sql"))
    }

    /// Starts the server and waits until it is ready.
    fn launch(&self, inner: &mut Inner) -> Result<(), ServerError> {
        let read_log = || fs::read_to_string(&self.log).unwrap_or_default();
        let old = read_log().len();
        let mut command = self.command(&inner.settings);
        command.arg(format!("--port={}", self.port));
        inner.daemon.start(command, |_| read_log().split_off(old).contains("ready for connections"))
    }

    fn command(&self, settings: &Settings) -> Command {
        let mut command = command(&self.program);
        command.arg("--no-defaults").arg("--datadir").arg(&self.data).args(settings.options());
        // The server's user may not be allowed to write in TMPDIR.
        command.arg("--tmpdir").args(self.data.parent());
        command
    }
}
