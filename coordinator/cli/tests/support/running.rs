//! A coordinator, a gateway or a relay as a process of the command.

use std::borrow::BorrowMut;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal};
use serde_json::Value;

use super::{Ran, Run as _, ask_at, document_at, pactum, serve, until};

/// A server that is ready. Its process is killed when this is dropped.
pub(crate) struct Running {
    pub(crate) child: Child,
    /// The JSON in which the server has announced its addresses.
    pub(crate) addresses: Value,
}

impl Running {
    /// Starts a command whose first line of output is that JSON.
    #[track_caller]
    pub(crate) fn start(command: impl BorrowMut<Command>) -> Self {
        Self::try_start(command).expect("the command has ended before it was ready")
    }

    /// Like [`Self::start`], but returns `None` if the command ends without a line.
    pub(crate) fn try_start(mut command: impl BorrowMut<Command>) -> Option<Self> {
        let mut running = Self::spawn(command.borrow_mut().stdout(Stdio::piped()));
        running.addresses = first_line(&mut running.child)?.parse().unwrap();
        Some(running)
    }

    /// Starts a command that writes its addresses into this file when it is ready.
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

    /// Starts `pactum serve` on free ports, with this log.
    #[track_caller]
    pub(crate) fn coordinator(log: &str) -> Self {
        Self::start(serve(log, &[]))
    }

    /// Starts `pactum dev` on free ports, with its log in this directory.
    pub(crate) fn dev(directory: &Path) -> Self {
        Self::start(pactum(&["dev", "--random-ports", "-o", "json", "--data"]).arg(directory.join("data")))
    }

    /// One of the announced addresses, such as `monitor` or `clients`.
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

    /// Changes the URL of a database so that it leads through this gateway.
    pub(crate) fn through(&self, url: &str) -> String {
        url.replace(pactum_process::host_and_port(url), self.address("clients"))
    }

    /// Runs an operator's command with the coordinator of this process.
    pub(crate) fn ask(&self, args: &[&str]) -> Ran {
        ask_at(self.admin(), args)
    }

    /// Like [`Self::ask`], for a command that must succeed. Returns its JSON.
    #[track_caller]
    pub(crate) fn document(&self, args: &[&str]) -> Value {
        document_at(self.admin(), args)
    }

    /// Gets a page of a gateway's or a relay's address for monitoring.
    pub(crate) fn monitor(&self, path: &str) -> Page {
        get(self.address("monitor"), path)
    }

    /// Sends the signal, and checks that the process then ends with success.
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

/// Gets a page as a browser does.
pub(crate) fn get(server: &str, path: &str) -> Page {
    let options = ["-s", "--noproxy", "*", "-H", "Accept: text/html", "-w", "%{http_code}"];
    let mut body = Command::new("curl").args(options).arg(format!("{server}{path}")).run().stdout;
    Page { status: body.split_off(body.len() - 3).parse().unwrap(), body }
}

/// Waits for the first line of a process whose stdout is a pipe. Returns `None` if the process ends without one.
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

/// The child processes of a process, on Linux.
pub(crate) fn children(parent: &Child) -> Vec<u32> {
    let processes = std::fs::read_dir("/proc").unwrap().filter_map(|entry| {
        let pid: u32 = entry.ok()?.file_name().to_str()?.parse().ok()?;
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let its_parent: u32 = stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()?;
        (its_parent == parent.id()).then_some(pid)
    });
    processes.collect()
}
