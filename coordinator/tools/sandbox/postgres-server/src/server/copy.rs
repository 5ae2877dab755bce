//! Copies of a server's data, and going back to one: a restore from backup in small. Or to none, as after the loss of a
//! disk.

use std::fs;

use tempfile::TempDir;

use super::PostgresServer;
use crate::daemon::{BOUND, copy_directory, temporary_directory};
use crate::error::ServerError;
use crate::process::wait_until;

/// A copy of a server's data as it was at one moment; removed when dropped. Every commit that was
/// acknowledged before the copy was asked for is in it, and so is what was prepared.
#[derive(Debug)]
pub struct DataCopy {
    directory: TempDir,
}

impl DataCopy {
    fn data(&self) -> std::path::PathBuf {
        self.directory.path().join("data")
    }
}

/// How a server comes back from a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restored {
    /// As files put back by hand, or a volume's snapshot: same system identifier, same timeline;
    /// only its write-ahead log's position tells that it went back.
    SameTimeline,
    /// As by recovery from an archive to a point in time: same system identifier, a new timeline.
    NewTimeline,
}

impl PostgresServer {
    /// Copies the data of the running server, by `pg_basebackup`.
    ///
    /// # Errors
    /// It does not run, or `pg_basebackup` is missing.
    pub fn copy(&self) -> Result<DataCopy, ServerError> {
        let copy = DataCopy { directory: temporary_directory(self.account.as_ref())? };
        self.base_backup(&copy.data())?;
        Ok(copy)
    }

    /// Starts a copy of the running server on another port, as for a test system: with the same system identifier, timeline
    /// and password.
    ///
    /// # Errors
    /// As [`copy`](Self::copy), or the copy does not start.
    pub fn start_copy(&self) -> Result<Self, ServerError> {
        let copy = Self::prepare(self.lock().settings.clone(), self.password.clone())?;
        self.base_backup(&copy.data)?;
        copy.restart()?;
        Ok(copy)
    }

    /// Kills the server if it runs, replaces its data by the copy, and starts it on the same port
    /// with the settings that it had: whatever was committed or prepared since the copy is lost. On
    /// return it accepts writes. The copy can be used again.
    ///
    /// # Errors
    /// The files cannot be replaced, or the server does not start.
    pub fn restore(&self, copy: &DataCopy, how: Restored) -> Result<(), ServerError> {
        let mut inner = self.lock();
        self.kill_locked(&mut inner)?;
        fs::remove_dir_all(&self.data).map_err(ServerError::io("cannot remove the data directory"))?;
        copy_directory(&copy.data(), &self.data)?;
        if how == Restored::NewTimeline {
            // An archive that has nothing more than the copy brought along.
            inner.settings.set("restore_command", "false")?;
            self.make_file("recovery.signal")?;
        }
        self.start_locked(&mut inner)?;
        drop(inner);
        // It may be read before its recovery has ended.
        let over = wait_until(BOUND, || {
            self.psql("postgres", "select pg_is_in_recovery()").is_ok_and(|answer| answer == "f")
        });
        if over { Ok(()) } else { Err(self.failure("did not end its recovery")) }
    }

    /// Kills the server if it runs, and replaces its data by that of a new and empty one, as after the loss of its
    /// disk. [`restart`](Self::restart) starts that, on the same port, with the same password and settings.
    ///
    /// # Errors
    /// The files cannot be replaced.
    pub fn wipe(&self) -> Result<(), ServerError> {
        self.kill()?;
        fs::remove_dir_all(&self.data).map_err(ServerError::io("cannot remove the data directory"))?;
        // A server that was copied has the password of the template already.
        self.initialise().map(drop)
    }
}
