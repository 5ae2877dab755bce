//! `pactum backup`: dumps and restore points in which each transaction is whole or absent. It needs no coordinator.

mod archive;
mod catalog;
mod contents;
mod database;
mod dump;
mod folder;
mod grants;
mod location;
mod mark;
mod mysql;
mod point;
mod prepare;
mod program;
mod published;
mod restore;
mod rights;
mod rows;
mod settings;
mod settle;
mod system;
mod target;
mod verify;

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
    /// Check that the files of a dump are complete and unchanged
    Verify(verify::Verify),
    /// Restore a dump into empty databases
    ///
    /// This is `prepare`, `pg_restore` and `settle`. Options after `--` go to `pg_restore`.
    Restore(restore::Restore),
    /// Before a restore by another tool, check the databases and mark them as unfinished
    Prepare(prepare::Prepare),
    /// After a restore by any tool, check that it is whole, and make the log and the outboxes ready
    Settle(settle::Settle),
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
            Self::Restore(restore) => (restore.run(output).boxed_local(), target::BEGIN_AGAIN),
            Self::Verify(verify) => (verify.run(output).boxed_local(), "the backup was not checked"),
            Self::Prepare(prepare) => (prepare.run(output).boxed_local(), target::BEGIN_AGAIN),
            Self::Settle(settle) => (settle.run(output).boxed_local(), settle::SETTLE_AGAIN),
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
