//! A command with all the processes that it starts. They are killed together.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use pactum_process::Signal;
use parking_lot::Mutex;
use rustix::process::{Pid, kill_process_group, test_kill_process_group};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinHandle;

/// How many lines of the output are kept.
const LINES_MAX: usize = 200;

/// How long killed processes may take to disappear.
const GONE_WITHIN: Duration = Duration::from_secs(10);

/// A running command. Dropping it kills its processes.
#[derive(Debug)]
pub(crate) struct Group {
    child: Child,
    id: Pid,
    output: Output,
    readers: [JoinHandle<()>; 2],
}

/// The last lines that the processes have printed, on both standard output and standard error.
#[derive(Clone, Debug, Default)]
pub(crate) struct Output(Arc<Mutex<VecDeque<String>>>);

impl Output {
    fn add(&self, line: String) {
        let mut lines = self.0.lock();
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(line);
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        self.0.lock().iter().cloned().collect()
    }

    /// The last lines, for an error.
    pub(crate) fn end(&self) -> String {
        let lines = self.lines();
        let end = lines[lines.len().saturating_sub(15)..].join("\n           ");
        if end.trim().is_empty() {
            "it printed nothing".into()
        } else {
            format!("its output ends with:\n           {end}")
        }
    }
}

impl Group {
    /// Starts the command. Its standard input stays open and empty, so that programs can notice the end of this one.
    pub(crate) fn start(
        command: impl IntoIterator<Item = impl AsRef<OsStr>>,
        variable: (&str, &str),
    ) -> io::Result<Self> {
        let mut words = command.into_iter();
        let program = words.next().ok_or_else(|| io::Error::other("there is no command"))?;
        let mut child = Command::new(program)
            .args(words)
            .env(variable.0, variable.1)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        let missing = || io::Error::other("the process has no id or no pipes");
        let id = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)).ok_or_else(missing)?;
        let output = Output::default();
        let (stdout, stderr) = child.stdout.take().zip(child.stderr.take()).ok_or_else(missing)?;
        let readers =
            [tokio::spawn(keep(stdout, output.clone())), tokio::spawn(keep(stderr, output.clone()))];
        Ok(Self { child, id, output, readers })
    }

    pub(crate) fn output(&self) -> &Output {
        &self.output
    }

    /// How the command has ended, if it has. Processes that it started may still run.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Waits until the command has ended, and its output is complete.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        // `wait` would close the standard input.
        let input = self.child.stdin.take();
        let ended = self.child.wait().await;
        drop(input);
        for reader in &mut self.readers {
            // A process that was started in the background may keep the pipe open.
            drop(tokio::time::timeout(Duration::from_millis(200), reader).await);
        }
        ended
    }

    /// Kills all processes, and waits until they are gone.
    pub(crate) async fn kill(mut self) {
        self.signal();
        drop(self.child.wait().await);
        let gone = async {
            while test_kill_process_group(self.id).is_ok() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        drop(tokio::time::timeout(GONE_WITHIN, gone).await);
    }

    fn signal(&self) {
        // It fails if all have ended.
        kill_process_group(self.id, Signal::KILL).ok();
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal();
        self.readers.iter().for_each(JoinHandle::abort);
    }
}

async fn keep(pipe: impl AsyncRead + Unpin, output: Output) {
    let mut pipe = BufReader::new(pipe);
    let mut line = Vec::new();
    while pipe.read_until(b'\n', &mut line).await.is_ok_and(|length| length > 0) {
        output.add(String::from_utf8_lossy(&line).trim_end().to_owned());
        line.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_processes_of_a_command_are_killed_with_it() {
        let group = Group::start(["sh", "-c", "sleep 600 & echo $WORD $!; wait"], ("WORD", "pid")).unwrap();
        let pid = loop {
            if let Some(line) = group.output().lines().first() {
                break line.strip_prefix("pid ").unwrap().parse().unwrap();
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        };
        let pid = Pid::from_raw(pid).unwrap();
        assert!(rustix::process::test_kill_process(pid).is_ok());
        group.kill().await;
        assert!(rustix::process::test_kill_process(pid).is_err());
    }

    #[tokio::test]
    async fn the_end_of_the_output_is_kept() {
        let mut group = Group::start(["sh", "-c", "echo $WORD; seq 300 >&2; exit 3"], ("WORD", "x")).unwrap();
        assert_eq!(group.wait().await.unwrap().code(), Some(3));
        assert_eq!(
            (group.output().lines().len(), group.output().end().ends_with("\n           300")),
            (200, true)
        );
    }
}
