//! `pactum backup`: dumps and restore points in which each transaction is whole or absent. It needs no coordinator.

mod catalog;
mod database;
mod dump;
mod folder;
mod point;
mod program;
mod published;
mod restore;
mod system;

use clap::Subcommand;
use futures::FutureExt as _;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::service::Signals;

/// Subcommands of `pactum backup`.
#[derive(Debug, Subcommand)]
pub(crate) enum Backup {
    /// Dump the databases and the log as they are at one moment
    ///
    /// Services can go on. Their commits wait for a moment at the start.
    Dump(dump::Dump),
    /// Restore a dump into empty databases
    Restore(restore::Restore),
    /// Make a restore point in each server, at one moment
    ///
    /// Services can go on. Their commits wait for less than a second, and none aborts.
    Point(point::Point),
}

impl Backup {
    pub(crate) async fn run(self, output: &Output) -> Result<Exit, Failure> {
        let mut signals = Signals::listen()?;
        let (running, if_interrupted) = match self {
            Self::Dump(dump) => (dump.run(output).boxed_local(), "there is no backup"),
            Self::Restore(restore) => (restore.run(output).boxed_local(), restore::BEGIN_AGAIN),
            Self::Point(point) => (point.run(output).boxed_local(), point::DO_NOT_USE),
        };
        // Dropping the work ends its programs, and deletes its files.
        tokio::select! {
            biased;
            () = signals.any() => Err(Failure::new(Exit::Interrupted, format!("interrupted: {if_interrupted}"))),
            ended = running => ended.map(|()| Exit::Ok),
        }
    }
}
