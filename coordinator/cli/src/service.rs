//! What the commands that keep running have in common: the ready file, and the signals that stop them.

use std::path::Path;

use serde::Serialize;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::Exit;
use crate::failure::{Context as _, Failure};
use crate::output::Output;
use crate::systemd;

/// Writes the addresses for programs that wait for this one. The file appears atomically.
pub(crate) async fn write_ready_file(path: Option<&Path>, addresses: &impl Serialize) -> Result<(), Failure> {
    let Some(path) = path else { return Ok(()) };
    let text = serde_json::to_string(addresses).expect("addresses always serialise");
    let mut beside = path.as_os_str().to_owned();
    beside.push(".new");
    let written = async {
        tokio::fs::write(&beside, text + "\n").await?;
        tokio::fs::rename(&beside, path).await
    };
    written.await.context(format!("the ready file {} cannot be written", path.display()))
}

/// SIGINT and SIGTERM.
pub(crate) struct Signals(Signal, Signal);

impl Signals {
    /// A service must call this before it accepts work. Until then, a signal kills the process without an orderly stop.
    pub(crate) fn listen() -> Result<Self, Failure> {
        let both =
            signal(SignalKind::interrupt()).and_then(|int| Ok(Self(int, signal(SignalKind::terminate())?)));
        both.context("cannot wait for signals")
    }

    /// The same for a server, which also ignores SIGHUP. People send that for a reload, and it would leave branches prepared.
    /// Changed files are read again without it.
    pub(crate) fn listen_as_server() -> Result<Self, Failure> {
        // The handler stays when its stream is dropped.
        drop(signal(SignalKind::hangup()).context("cannot wait for signals")?);
        Self::listen()
    }

    /// Waits for a service's start. Returns `None` if a signal comes first.
    pub(crate) async fn unless_stopped<T>(&mut self, starting: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            started = starting => Some(started),
            () = self.any() => None,
        }
    }

    /// Reports to the service manager until a signal comes.
    pub(crate) async fn serve(&mut self, status: impl AsyncFn() -> String) {
        systemd::ready();
        self.next(status).await;
    }

    /// Waits for a signal, in a command that is no service.
    pub(crate) async fn any(&mut self) {
        tokio::select! {
            _ = self.0.recv() => {}
            _ = self.1.recv() => {}
        }
    }

    /// Waits for an orderly stop, or for another signal.
    pub(crate) async fn stop(
        mut self,
        output: &Output,
        stopping: impl Future<Output = Result<(), Failure>>,
    ) -> Result<Exit, Failure> {
        output.hint("stopping; interrupt again to stop at once");
        systemd::stopping();
        let status = async || {
            // A task of its own shows that the runtime still works.
            drop(tokio::spawn(async {}).await);
            "stopping: finishing open work".to_owned()
        };
        tokio::select! {
            stopped = stopping => stopped.map(|()| Exit::Ok),
            () = self.next(status) => Ok(Exit::Interrupted),
        }
    }

    async fn next(&mut self, status: impl AsyncFn() -> String) {
        tokio::select! {
            never = systemd::keep_reporting(status) => match never {},
            () = self.any() => {}
        }
    }
}
