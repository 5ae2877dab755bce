//! The parent's side of a child process.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Write as _};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{ChildStdout, Command};

/// A child process. Dropping it kills it.
#[derive(Debug)]
pub struct Child {
    process: tokio::process::Child,
    pid: Pid,
    /// The child's standard input. It is kept apart from `process`, because waiting for a process closes its pipe.
    input: File,
    output: Lines<BufReader<ChildStdout>>,
}

impl Child {
    /// Starts this program again, with other arguments. It logs only errors, unless a variable sets a filter.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn again(arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        if ["PACTUM_LOG_LEVEL", "RUST_LOG"].into_iter().all(|name| std::env::var_os(name).is_none()) {
            command.env("PACTUM_LOG_LEVEL", "error");
        }
        Self::start(command.args(arguments))
    }

    /// Starts a program that reads orders from its standard input and writes reports to its standard output.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn start(command: &mut Command) -> io::Result<Self> {
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            // An interrupt from the terminal reaches only the parent, which then stops its children.
            .process_group(0)
            .spawn()?;
        let missing = || io::Error::other("the child process has no pipes");
        let pid = process.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?)).ok_or_else(missing)?;
        let input = process.stdin.take().ok_or_else(missing)?.into_owned_fd()?.into();
        let output = BufReader::new(process.stdout.take().ok_or_else(missing)?).lines();
        Ok(Self { process, pid, input, output })
    }

    /// The child's process id.
    pub fn pid(&self) -> u32 {
        self.pid.as_raw_nonzero().get().unsigned_abs()
    }

    /// Sends a line. Blocks while the pipe is full, which holds 64 KiB.
    ///
    /// # Errors
    /// The child has ended.
    pub fn tell(&self, line: &str) -> io::Result<()> {
        (&self.input).write_all(format!("{line}\n").as_bytes())
    }

    /// Sends an order as one line of JSON.
    ///
    /// # Errors
    /// The child has ended.
    pub fn order(&self, order: &impl Serialize) -> io::Result<()> {
        self.tell(&serde_json::to_string(order)?)
    }

    /// Reads the next line. Returns `None` if the child has closed its standard output, for example by ending. Cancel
    /// safe.
    ///
    /// # Errors
    /// The pipe cannot be read, or the line is not UTF-8.
    pub async fn hear(&mut self) -> io::Result<Option<String>> {
        self.output.next_line().await
    }

    /// Reads the next report, which is one line of JSON.
    ///
    /// # Errors
    /// As for [`hear`](Self::hear), or the line is not such a report.
    pub async fn report<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        let no_report = |error| io::Error::other(format!("the child's line is not a report: {error}"));
        self.hear().await?.map(|line| serde_json::from_str(&line).map_err(no_report)).transpose()
    }

    /// Sends a signal, as [`send`] does.
    ///
    /// # Errors
    /// The child has ended.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        send(self.pid, signal)
    }

    /// Waits until the child has ended.
    ///
    /// # Errors
    /// The operating system's.
    pub async fn ended(&mut self) -> io::Result<ExitStatus> {
        self.process.wait().await
    }

    /// Kills the child, unless it has ended, and waits for its end.
    ///
    /// # Errors
    /// The operating system's.
    pub async fn kill(&mut self) -> io::Result<()> {
        self.process.kill().await
    }

    /// Closes the child's standard input, which asks it to stop, and waits for its end. Kills it after `within`.
    ///
    /// # Errors
    /// The operating system's.
    pub async fn stop(self, within: Duration) -> io::Result<ExitStatus> {
        let Self { mut process, input, output: _output, .. } = self;
        drop(input);
        if let Ok(ended) = tokio::time::timeout(within, process.wait()).await {
            return ended;
        }
        process.start_kill()?;
        process.wait().await
    }
}

/// Sends a signal to a child of this process. After SIGSTOP it waits until the child has stopped, since its threads may go
/// on for a moment.
///
/// # Errors
/// The child has ended.
pub fn send(child: Pid, signal: Signal) -> io::Result<()> {
    kill_process(child, signal)?;
    if signal == Signal::STOP {
        let stopped = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        rustix::io::retry_on_intr(|| waitid(WaitId::Pid(child), stopped))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[tokio::test]
    async fn a_child_answers_and_ends_with_its_standard_input() {
        let mut child = Child::start(&mut Command::new("cat")).unwrap();
        child.order(&("an order", 7)).unwrap();
        assert_eq!(child.report().await.unwrap(), Some(("an order".to_owned(), 7)));
        child.tell("no report").unwrap();
        let error = child.report::<u32>().await.unwrap_err();
        assert!(error.to_string().contains("is not a report"), "{error}");
        assert!(child.stop(Duration::from_mins(1)).await.unwrap().success());
    }

    #[tokio::test]
    async fn a_child_that_does_not_stop_is_killed() {
        let child = Child::start(Command::new("sleep").arg("600")).unwrap();
        let ended = child.stop(Duration::from_millis(1)).await.unwrap();
        assert_eq!(ended.signal(), Some(Signal::KILL.as_raw()));
    }
}
