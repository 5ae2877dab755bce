//! One server program: its directory, its process, its log, and the watchdog that leaves nothing behind.

use std::fs::{self, File, Permissions};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use pactum_process::Port;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::account::{Account, everybody_may_enter};
use crate::error::ServerError;
use crate::process::{children, signal, stopped, wait_until};
use crate::watchdog::Watchdog;

/// For a start, crash recovery included, and for a stop. Generous: a loaded machine is slow, and
/// a server that is broken ends by itself long before.
pub(crate) const BOUND: Duration = Duration::from_mins(2);

/// A program that runs, or is stopped, in a directory of its own. Dropping it kills the program and
/// removes the directory.
#[derive(Debug)]
pub(crate) struct Daemon {
    child: Option<Child>,
    /// The process and its children, while they are paused.
    paused: Vec<u32>,
    account: Option<Account>,
    log: PathBuf,
    // Dropped in this order: the watchdog ends before the directory is removed.
    watchdog: Watchdog,
    directory: TempDir,
    port: Port,
}

impl Daemon {
    /// Reserves a port, makes the directory, and starts the watchdog that removes it.
    pub(crate) fn prepare() -> Result<Self, ServerError> {
        let port = Port::reserve().map_err(ServerError::io("cannot reserve a port"))?;
        let account = Account::needed()?;
        let directory = temporary_directory(account.as_ref())?;
        let watchdog = Watchdog::start(directory.path())?;
        let log = directory.path().join("server.log");
        Ok(Self { child: None, paused: Vec::new(), account, log, watchdog, directory, port })
    }

    /// The port for the program to listen on.
    pub(crate) fn port(&self) -> u16 {
        self.port.number()
    }

    /// Who the program runs as, unless that is the user of this process.
    pub(crate) fn account(&self) -> Option<&Account> {
        self.account.as_ref()
    }

    /// Runs the program as root after all if the other user cannot reach it, as in a checkout in root's
    /// home. Returns whether that is so.
    pub(crate) fn stays_root_for(&mut self, program: &Path) -> bool {
        let is_closed = self.account.is_some() && !program.parent().is_some_and(everybody_may_enter);
        if is_closed {
            self.account = None;
        }
        is_closed
    }

    /// The directory, which only the program's user may enter.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// What the program prints.
    pub(crate) fn log(&self) -> &Path {
        &self.log
    }

    /// The process, while it runs.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Writes a file in the directory that only the program's user may read.
    pub(crate) fn write(&self, name: &str, text: &str) -> Result<PathBuf, ServerError> {
        let path = self.directory().join(name);
        fs::write(&path, text).map_err(ServerError::io(format!("cannot write {name}")))?;
        self.account().map_or(Ok(()), |account| account.own(&path))?;
        Ok(path)
    }

    /// Starts the program and waits until it is ready.
    pub(crate) fn start(
        &mut self,
        command: Command,
        is_ready: impl Fn(u32) -> bool,
    ) -> Result<(), ServerError> {
        match self.launch(command, is_ready)? {
            Launch::Ready => Ok(()),
            Launch::Ended(status) => Err(failure(&self.log, &format!("ended at its start ({status})"))),
        }
    }

    /// Starts the program and waits until it is ready or has ended.
    pub(crate) fn launch(
        &mut self,
        mut command: Command,
        is_ready: impl Fn(u32) -> bool,
    ) -> Result<Launch, ServerError> {
        let log = File::options().create(true).append(true).open(&self.log);
        let log = log.map_err(ServerError::io("cannot open the server's log"))?;
        command.stdout(Stdio::null()).stderr(log).process_group(0);
        if let Some(account) = &self.account {
            account.apply(&mut command);
        }
        let program = command.get_program().display();
        let doing = format!("cannot start {program}");
        let mut child = command.spawn().map_err(ServerError::io(doing))?;
        self.watchdog.watch(&[child.id()])?;
        let mut ended = None;
        let pid = child.id();
        let in_time = wait_until(BOUND, || {
            ended = child.try_wait().ok().flatten();
            ended.is_some() || is_ready(pid)
        });
        if let Some(status) = ended {
            self.watchdog.watch(&[])?;
            return Ok(Launch::Ended(status));
        }
        self.child = Some(child); // stopped on drop, also if it never became ready
        if in_time { Ok(Launch::Ready) } else { Err(failure(&self.log, "was not ready in time")) }
    }

    /// Sends the signal that ends the program, and waits until it has ended. One that is paused
    /// goes on first.
    pub(crate) fn stop(&mut self, by: Signal, bound: Duration) -> Result<(), ServerError> {
        let Some(child) = &mut self.child else { return Ok(()) };
        for by in [by, Signal::CONT] {
            signal(child.id(), by).map_err(ServerError::io("cannot signal the server"))?;
        }
        for pid in self.paused.drain(..) {
            drop(signal(pid, Signal::CONT)); // the first one had it already
        }
        if !wait_until(bound, || matches!(child.try_wait(), Ok(Some(_)))) {
            return Err(failure(&self.log, "did not stop"));
        }
        self.child = None;
        self.watchdog.watch(&[])
    }

    /// Stops the program and all of its processes with SIGSTOP, without ending them. On return none of them runs.
    pub(crate) fn pause(&mut self) -> Result<(), ServerError> {
        let pid = self.pid().ok_or(ServerError::NotRunning)?;
        signal(pid, Signal::STOP).map_err(ServerError::io("cannot pause the server"))?;
        // From then on it starts no other process.
        if !wait_until(BOUND, || stopped(pid)) {
            return Err(failure(&self.log, "does not obey SIGSTOP"));
        }
        self.paused = std::iter::once(pid).chain(children(pid)).collect();
        self.watchdog.watch(&self.paused)?;
        for child in &self.paused[1..] {
            drop(signal(*child, Signal::STOP)); // one that has just ended by itself is fine
        }
        if wait_until(BOUND, || self.paused.iter().all(|pid| stopped(*pid))) {
            return Ok(());
        }
        Err(failure(&self.log, "has a process that does not obey SIGSTOP"))
    }

    /// Continues what [`pause`](Self::pause) has stopped, if that still exists.
    pub(crate) fn resume(&mut self) -> Result<(), ServerError> {
        let Some(pid) = self.pid() else { return Ok(()) };
        for paused in self.paused.drain(..).rev() {
            drop(signal(paused, Signal::CONT)); // somebody else may have killed it
        }
        self.watchdog.watch(&[pid])
    }

    /// Ends the program with SIGKILL. On return it is gone.
    pub(crate) fn kill(&mut self) -> Result<(), ServerError> {
        self.paused.clear();
        let Some(mut child) = self.child.take() else { return Ok(()) };
        child.kill().map_err(ServerError::io("cannot kill the server"))?;
        child.wait().map_err(ServerError::io("cannot reap the server"))?;
        self.watchdog.watch(&[])
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        drop(self.kill()); // if this fails, the watchdog does it again
    }
}

/// How a start went.
pub(crate) enum Launch {
    Ready,
    Ended(ExitStatus),
}

/// An error with the end of the server's log.
pub(crate) fn failure(log: &Path, what: &str) -> ServerError {
    ServerError::Server { what: what.to_owned(), log_tail: log_tail(log) }
}

fn log_tail(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(20)..].join("\n")
}

/// A directory that only the server's user may enter.
pub(crate) fn temporary_directory(account: Option<&Account>) -> Result<TempDir, ServerError> {
    let parent = account.map_or_else(|| Ok(std::env::temp_dir()), Account::temporary_directory)?;
    let directory = tempfile::Builder::new()
        .prefix("pactum-server-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent)
        .map_err(ServerError::io("cannot make a temporary directory"))?;
    account.map_or(Ok(()), |account| account.own(directory.path()))?;
    Ok(directory)
}

/// A command that no setting of the caller's environment reaches.
pub(crate) fn command(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("PG") {
            command.env_remove(name);
        }
    }
    command.env("LC_ALL", "C").stdin(Stdio::null()).current_dir("/");
    command
}

/// Runs a program to its end and returns what it printed.
pub(crate) fn run(program: &'static str, command: &mut Command) -> Result<String, ServerError> {
    let output = command.output().map_err(ServerError::io(format!("cannot run {program}")))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() {
        return Ok(text(&output.stdout));
    }
    Err(ServerError::ProgramFailed {
        program,
        output: format!("{}\n{}", text(&output.stdout), text(&output.stderr)),
    })
}

/// Copies a directory, with the owners of its files, to a path that does not exist yet.
pub(crate) fn copy_directory(from: &Path, to: &Path) -> Result<(), ServerError> {
    run("cp", command(Path::new("cp")).args(["-R", "-p"]).arg(from).arg(to)).map(drop)
}

/// 128 random bits, in digits that need no quoting in a URL.
pub(crate) fn random_password() -> Result<String, ServerError> {
    Ok(format!("{:032x}", u128::from_ne_bytes(random_bytes()?)))
}

/// Random bytes from the operating system.
pub(crate) fn random_bytes<const N: usize>() -> Result<[u8; N], ServerError> {
    let mut bytes = [0_u8; N];
    File::open("/dev/urandom")
        .and_then(|mut source| source.read_exact(&mut bytes))
        .map_err(ServerError::io("cannot read /dev/urandom"))?;
    Ok(bytes)
}
