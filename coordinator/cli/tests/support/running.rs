//! Helpers that run the `pactum` command as a server process (a coordinator, a gateway or a relay), talk to that
//! process, and stop it. When such a server is ready, it announces the addresses on which it listens as a JSON object.

use std::borrow::BorrowMut;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal};
use serde_json::Value;

use super::{Ran, Run as _, ask_at, document_at, pactum, serve, until};

/// A server process that a test has started. The process is killed when this value is dropped.
pub(crate) struct Running {
    pub(crate) child: Child,
    /// The JSON object in which the server has announced its addresses, or `Null` if the test has not waited for it.
    pub(crate) addresses: Value,
}

impl Running {
    /// Starts a server, and waits for its first line on stdout, which must be the JSON object with its addresses.
    #[track_caller]
    pub(crate) fn start(command: impl BorrowMut<Command>) -> Self {
        Self::try_start(command).expect("the command has ended before it was ready")
    }

    /// Like [`Self::start`], but returns `None` if the process exits without printing a line.
    pub(crate) fn try_start(mut command: impl BorrowMut<Command>) -> Option<Self> {
        let mut running = Self::spawn(command.borrow_mut().stdout(Stdio::piped()));
        running.addresses = first_line(&mut running.child)?.parse().unwrap();
        Some(running)
    }

    /// Starts a server that writes its addresses into `file` when it is ready, and waits for that file.
    pub(crate) fn with_ready_file(command: &mut Command, file: &Path) -> Self {
        let mut running = Self::spawn(command);
        running.addresses = until("the ready file", || {
            assert_eq!(running.child.try_wait().unwrap(), None, "{command:?} has ended");
            serde_json::from_slice(&std::fs::read(file).ok()?).ok()
        });
        running
    }

    /// Starts a command without waiting until it is ready.
    pub(crate) fn spawn(command: &mut Command) -> Self {
        Self { child: command.spawn().unwrap(), addresses: Value::Null }
    }

    /// Starts `pactum serve` on free ports. `log` is the URL of its decision log.
    #[track_caller]
    pub(crate) fn coordinator(log: &str) -> Self {
        Self::start(serve(log, &[]))
    }

    /// Starts `pactum dev` on free ports, with its decision log under this directory.
    pub(crate) fn dev(directory: &Path) -> Self {
        Self::start(pactum(&["dev", "--random-ports", "-o", "json", "--data"]).arg(directory.join("data")))
    }

    /// Returns the address that the server has announced under this name, such as `monitor` or `clients`.
    #[track_caller]
    pub(crate) fn address(&self, name: &str) -> &str {
        self.addresses[name].as_str().unwrap()
    }

    pub(crate) fn public(&self) -> &str {
        self.address("public")
    }

    pub(crate) fn admin(&self) -> &str {
        self.address("admin")
    }

    /// The port on which a gateway serves its clients.
    pub(crate) fn port(&self) -> u16 {
        self.address("clients").rsplit_once(':').unwrap().1.parse().unwrap()
    }

    /// Replaces the host and port in a database's URL by this gateway's, so that a client connects through the gateway.
    pub(crate) fn through(&self, url: &str) -> String {
        url.replace(pactum_process::host_and_port(url), self.address("clients"))
    }

    /// Runs `pactum` with these arguments against the admin address of this process.
    pub(crate) fn ask(&self, args: &[&str]) -> Ran {
        ask_at(self.admin(), args)
    }

    /// Like [`Self::ask`], but checks that the command succeeds, and returns its output parsed as JSON.
    #[track_caller]
    pub(crate) fn document(&self, args: &[&str]) -> Value {
        document_at(self.admin(), args)
    }

    /// Sends an HTTP GET for `path` to the monitoring address of this gateway or relay.
    pub(crate) fn monitor(&self, path: &str) -> Page {
        get(self.address("monitor"), path)
    }

    /// Sends the signal to the process, and checks that the process then exits with code 0.
    #[track_caller]
    pub(crate) fn stop(&mut self, signal: Signal) {
        assert_eq!(end(&mut self.child, signal).code(), Some(0));
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop((self.child.kill(), self.child.wait()));
    }
}

/// The answer to an HTTP request. The status is 0 if the server has not answered.
pub(crate) struct Page {
    pub(crate) status: u16,
    pub(crate) body: String,
}

/// Sends an HTTP GET with `curl`, and asks for HTML as a browser does.
pub(crate) fn get(server: &str, path: &str) -> Page {
    let options = ["-s", "--noproxy", "*", "-H", "Accept: text/html", "-w", "%{http_code}"];
    let mut body = Command::new("curl").args(options).arg(format!("{server}{path}")).run().stdout;
    Page { status: body.split_off(body.len() - 3).parse().unwrap(), body }
}

/// Reads the first line that a child process prints on stdout, which must be a pipe. Returns `None` if the process
/// exits without printing a line.
pub(crate) fn first_line(child: &mut Child) -> Option<String> {
    BufReader::new(child.stdout.as_mut().unwrap()).lines().next().map(Result::unwrap)
}

pub(crate) fn send(child: &Child, signal: Signal) {
    pactum_process::send(Pid::from_child(child), signal).unwrap();
}

/// Waits until a process has ended.
pub(crate) fn wait(child: &mut Child) -> ExitStatus {
    until("the process has ended", || child.try_wait().unwrap())
}

/// Sends a signal, and waits until the process has ended.
pub(crate) fn end(child: &mut Child, signal: Signal) -> ExitStatus {
    send(child, signal);
    wait(child)
}
