//! Coordinators and banks as separate processes, which can be killed or stopped at a chosen step.
//!
//! They run a binary of this package, because cargo does not give tests the binaries of other packages. Its code is in
//! [`role`](crate::role). A child ends when its standard input ends, so that none outlives the test.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use http::{HeaderMap, HeaderValue};
use pactum::Context;
use pactum::context::ENLISTED_HEADER;
use pactum_process::{Child, Port, Signal};
use pactum_test_kit::postgres;
use pactum_test_kit::wait::{SOON, until};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::sync::Mutex;

use crate::bank::{self, Books, Entry, Teller};
use crate::role::GO_ON;

/// What a process does when it reaches a step for the nth time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// It kills itself with SIGKILL.
    Kill(&'static str, u32),
    /// It stops itself with SIGSTOP, until [`Role::resume`].
    Pause(&'static str, u32),
}

impl At {
    fn arguments(self) -> [String; 2] {
        match self {
            Self::Kill(step, nth) => ["--kill-at".into(), format!("{step}:{nth}")],
            Self::Pause(step, nth) => ["--pause-at".into(), format!("{step}:{nth}")],
        }
    }
}

/// A child process in a role.
#[derive(Debug)]
pub struct Role {
    arguments: Vec<String>,
    address: SocketAddr,
    child: Mutex<Child>,
    directory: TempDir,
    port: Port,
}

impl Role {
    async fn start(arguments: Vec<String>, at: Option<At>) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory can be made");
        let program = first_program(&arguments[0]);
        let port = Port::reserve().expect("a port can be reserved");
        let (child, address) = launch(program, &arguments, &port.address().to_string(), at, &directory).await;
        Self { arguments, address: address.expect("it says so"), child: Mutex::new(child), directory, port }
    }

    /// Its address, which stays the same after a restart.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Its URL for clients of coordinators.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Kills the process with SIGKILL, if it is alive, and waits for its end.
    ///
    /// # Panics
    /// The operating system returns an error.
    pub async fn kill(&self) {
        self.child.lock().await.kill().await.expect("a child can be killed");
    }

    /// Waits until the process has died by SIGKILL.
    ///
    /// # Panics
    /// It does not die in time, or ends in another way.
    pub async fn died(&self) {
        let mut child = self.child.lock().await;
        let status = tokio::time::timeout(SOON, child.ended()).await.expect("it dies in time");
        let signal = std::os::unix::process::ExitStatusExt::signal(&status.expect("a child can be awaited"));
        assert_eq!(signal, Some(9), "it ended by itself:\n{}", self.log());
    }

    /// Waits until the process has stopped itself.
    ///
    /// # Panics
    /// It does not stop in time.
    pub async fn paused(&self) {
        let pid = self.child.lock().await.pid();
        let stat = || std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let is_stopped = async || stat().rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('T'));
        until("a process stopping itself", is_stopped).await;
    }

    /// Continues a process that has stopped itself.
    ///
    /// # Panics
    /// The process has ended, or another task is waiting for its end.
    pub fn resume(&self) {
        let child = self.child.try_lock().expect("no task waits for the end of a stopped process");
        child.tell(GO_ON).expect("a stopped process still holds its end");
        child.signal(Signal::CONT).expect("a stopped process can be continued");
    }

    /// Kills the process if it is alive, and starts it again at the same address. With `at` it may die before it is
    /// ready.
    ///
    /// # Panics
    /// The process does not start.
    pub async fn restart(&self, at: Option<At>) {
        let mut running = self.child.lock().await;
        running.kill().await.expect("a child can be killed");
        let listen = self.port.address().to_string();
        (*running, _) = launch(program(), &self.arguments, &listen, at, &self.directory).await;
    }

    /// Waits until the process has died by SIGKILL, and starts it again without a step at which it dies or stops.
    pub async fn restart_after_death(&self) {
        self.died().await;
        self.restart(None).await;
    }

    /// Everything that the process has written to standard error, including earlier runs.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }

    /// Waits until the process has written these words at least so many times.
    pub async fn until_logged(&self, words: &str, times: usize) {
        until(words, async || self.log().matches(words).count() >= times).await;
    }

    /// The URL of a coordinator's decision log.
    ///
    /// # Panics
    /// The process has no log.
    pub fn log_url(&self) -> &str {
        self.arguments.iter().skip_while(|word| *word != "--log").nth(1).expect("the process has a log")
    }
}

impl Drop for Role {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let tail = tail(self.directory.path().join("log"), 40);
            #[expect(clippy::print_stderr, reason = "shown with the test that failed")]
            {
                eprintln!("--- the end of the log of {:?}:\n{tail}", self.arguments);
            }
        }
    }
}

/// The last lines of a file.
pub(crate) fn tail(file: impl AsRef<Path>, lines_max: usize) -> String {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(lines_max)..].join("\n")
}

/// Starts the program and waits for its line `ready ADDRESS`. The line may be missing if the process is to die early.
async fn launch(
    program: PathBuf,
    arguments: &[String],
    listen: &str,
    at: Option<At>,
    directory: &TempDir,
) -> (Child, Option<SocketAddr>) {
    let log = File::options().create(true).append(true).open(directory.path().join("log"));
    let mut command = Command::new(program);
    command
        .args(arguments)
        .args(["--listen", listen])
        .args(at.map(At::arguments).into_iter().flatten())
        .stderr(log.expect("a log file can be made"));
    let mut child = Child::start(&mut command).expect("the role's program is built beside the tests");
    let line = tokio::time::timeout(SOON, child.hear()).await.expect("it is ready in time");
    let line = line.expect("its output can be read");
    let address = line.as_deref().and_then(|line| line.strip_prefix("ready ")?.parse().ok());
    if address.is_none() && !matches!(at, Some(At::Kill(..))) {
        let log = std::fs::read_to_string(directory.path().join("log")).unwrap_or_default();
        panic!("{arguments:?} is not ready but says {line:?}:\n{log}");
    }
    (child, address)
}

/// The program for the first start of a role. `tests/full versions` sets `PACTUM_TESTS_COORDINATOR` or
/// `PACTUM_TESTS_BANK` to the program of a released version. A role that is restarted is then upgraded.
fn first_program(role: &str) -> PathBuf {
    std::env::var_os(format!("PACTUM_TESTS_{}", role.to_uppercase())).map_or_else(program, PathBuf::from)
}

/// The program that plays the roles. Cargo names it to each test that it runs, and so does `tests/run`.
pub(crate) fn program() -> PathBuf {
    let program = std::env::var_os("CARGO_BIN_EXE_pactum-tests-role");
    program.expect("this test must be started by `cargo test` or tests/run").into()
}

/// A coordinator in a separate process, on the log at this URL.
pub async fn coordinator(log_url: &str, at: Option<At>) -> Role {
    Role::start(vec!["coordinator".into(), "--log".into(), log_url.into()], at).await
}

/// A service with an embedded coordinator on this log, and these two databases.
pub async fn service(log_url: &str, databases: [&str; 2], at: Option<At>) -> Role {
    let databases = databases.join(",");
    let arguments = ["service", "--log", log_url, "--database", &databases];
    Role::start(arguments.map(Into::into).into(), at).await
}

/// Asks a [`service`] for a transfer with this entry in its second database.
///
/// # Errors
/// The transfer did not commit, or there was no answer.
pub async fn ask_service(service: &Role, entry: &Entry) -> Result<(), String> {
    let request = format!("{} {} {}", entry.key, entry.account, entry.amount);
    match exchange(service.address(), &request).await.map_err(|error| error.to_string())?.as_deref() {
        Some("ok") => Ok(()),
        Some(error) => Err(error.to_owned()),
        None => Err("the service hung up".into()),
    }
}

/// A bank in a separate process.
#[derive(Debug)]
pub struct BankProcess {
    /// The process.
    pub role: Role,
    /// Its books, read directly.
    pub books: Books,
    /// The URL of the database, without a proxy.
    pub database_url: String,
}

impl BankProcess {
    /// A bank with a new database on the shared server. Its participant is given these coordinators.
    pub async fn start(name: &str, coordinators: &[&Role], at: Option<At>) -> Self {
        let url = bank::database(postgres::shared(), name).await;
        let coordinators: Vec<String> = coordinators.iter().map(|coordinator| coordinator.url()).collect();
        Self::start_on(name, &url, &url, &coordinators.join(","), false, at).await
    }

    /// A bank whose database already has the schema. The process connects to it at `reached_by`.
    pub async fn start_on(
        name: &str,
        database_url: &str,
        reached_by: &str,
        coordinator: &str,
        markers: bool,
        at: Option<At>,
    ) -> Self {
        let mut arguments: Vec<String> =
            ["bank", "--name", name, "--database", reached_by, "--coordinator", coordinator]
                .map(Into::into)
                .into();
        if markers {
            arguments.push("--markers".into());
        }
        let role = Role::start(arguments, at).await;
        Self { role, books: Books::open(database_url), database_url: database_url.to_owned() }
    }
}

impl Teller for BankProcess {
    async fn apply(&self, context: &Context, entry: &Entry) -> Result<(), String> {
        let request = format!("{} {} {}", entry.key, entry.account, entry.amount);
        ask_bank(self.role.address(), context, &request).await
    }

    fn books(&self) -> &Books {
        &self.books
    }
}

/// Sends work in the transaction to a bank's process, in the protocol of [`role`](crate::role). The context gets the
/// enlisted branches even if the answer is an error.
pub(crate) async fn ask_bank(bank: SocketAddr, context: &Context, work: &str) -> Result<(), String> {
    let line = exchange(bank, &format!("{} {work}", context.header_value())).await;
    let line =
        line.map_err(|error| format!("the bank cannot be reached: {error}"))?.ok_or("the bank hung up")?;
    let (enlisted, answer) = line.split_once(' ').ok_or("the bank's answer is malformed")?;
    let mut headers = HeaderMap::new();
    if enlisted != "-" {
        let value = HeaderValue::from_str(enlisted).map_err(|error| error.to_string())?;
        headers.insert(ENLISTED_HEADER, value);
    }
    context.record_response(&headers);
    if answer == "ok" { Ok(()) } else { Err(answer.to_owned()) }
}

/// Sends a line on a new connection, and returns the line that answers it.
async fn exchange(address: SocketAddr, request: &str) -> std::io::Result<Option<String>> {
    let mut socket = TcpStream::connect(address).await?;
    socket.write_all(format!("{request}\n").as_bytes()).await?;
    BufReader::new(socket).lines().next_line().await
}
