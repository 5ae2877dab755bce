//! `pactum log`: maintenance of a decision log. It connects to the log directly and needs no coordinator.

mod doubt;
mod fork;
mod found;
mod migrate;
mod release;
mod relocate;
mod status;

use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, Subcommand};
use pactum_coordinator::config::LogUrl;
use pactum_coordinator::decision_log::{Access, DecisionLog, DecisionLogError};
use pactum_coordinator::{Config, open_log_for};

use crate::address;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::server;

/// Subcommands of `pactum log`.
#[derive(Debug, Subcommand)]
pub(crate) enum Log {
    /// Update a log's schema to this version, with a role that may do so; `serve` needs no such role
    Migrate(migrate::Migrate),
    /// Turn a log on one server into a log on three or more, of which a majority is enough
    ///
    /// Stop its coordinators first. The first --log is the server that has the log, and the others are empty databases.
    /// A new log needs no such step: give its servers to `pactum serve`.
    Found(found::Found),
    /// Move a log from a SQLite file to PostgreSQL, with its unfinished transactions and its audit
    ///
    /// Stop its coordinator first. Prepared branches may be left: the next coordinator on the new log finishes them. The
    /// file is sealed, so that no coordinator can use it again.
    Move(relocate::Move),
    /// Show a log's identity, replication and coordinators, and which incarnations are in doubt
    Status(status::Status),
    /// Release incarnations in doubt: their transactions without a record may be aborted again
    ///
    /// After a restore, or a failover to a standby that had not received everything, the log may lack commits that
    /// were already acknowledged. A missing record then does not mean abort, and the branches stay prepared until an
    /// operator releases the incarnations. Before you do that, compare what the participants committed, and overrule
    /// what differs.
    Release(release::Release),
    /// Report that a log went back in time, if it cannot detect this itself
    ///
    /// Use this after a log was restored from a copy of its files while all coordinators were stopped. Run it before
    /// they start. Coordinators that are running start new incarnations and vouch for their old ones.
    Doubt(doubt::Doubt),
    /// Make a copy of a log a cluster of its own, which leaves the original's branches alone
    ///
    /// Use this for a test system that was made from a backup. Stop the coordinators of the copy first. A log that was
    /// not found at a new address is refused, since it may be the original. If the log has unfinished transactions or
    /// incarnations in doubt, the command lists them and asks for confirmation.
    Fork(fork::Fork),
}

/// Options that name the log.
#[derive(Debug, Args)]
pub(crate) struct Which {
    /// URL of the log
    #[arg(
        long,
        env = "PACTUM_LOG",
        value_name = "URL",
        hide_env_values = true,
        required_unless_present = "log_file"
    )]
    log: Vec<String>,
    /// File that contains the log's URL
    #[arg(long, env = "PACTUM_LOG_FILE", value_name = "FILE", conflicts_with = "log")]
    log_file: Option<PathBuf>,
}

/// Shown below the help of each subcommand.
pub(crate) const URLS: &str = "URLs: postgres://user@host/database, postgres://user@one,two/database \
     (the one that is the primary), sqlite:path/to/log.db\nTo keep a password out of the command line, use --log-file.";

impl Which {
    pub(super) fn url(self) -> Result<LogUrl, Failure> {
        address::of_log(&self.log, self.log_file.as_deref())?
            .ok_or_else(|| Failure::usage("no log is given: use --log URL"))
    }
}

/// An existing log that was opened and checked. If it went back in time, its incarnations are in doubt.
#[derive(Debug)]
pub(crate) struct Opened {
    url: LogUrl,
    pub(super) log: Arc<dyn DecisionLog>,
}

impl Opened {
    async fn open(which: Which, access: Access) -> Result<Self, Failure> {
        Self::at(which.url()?, access).await
    }

    pub(super) async fn at(url: LogUrl, access: Access) -> Result<Self, Failure> {
        if url.reveal().starts_with("memory:") {
            return Err(Failure::usage("a log in memory cannot be opened by another process")
                .next("use a URL like postgres://user@host/database or sqlite:path/to/log.db"));
        }
        let log = open_log_for(url.reveal(), &Config::default(), access)
            .await
            .map_err(|error| server::open_failure(&url, &error))?;
        Ok(Self { url, log })
    }

    /// For `map_err`, if nothing was to be changed.
    fn not_read(&self, error: &DecisionLogError) -> Failure {
        server::log_failure(&self.url, error)
    }

    /// For `map_err`, if the answer to a change was lost.
    fn not_known(&self, error: &DecisionLogError) -> Failure {
        match error {
            DecisionLogError::Database(_) => Failure::new(
                Exit::Unknown,
                format!("the change may or may not have been made in the log {}", self.url),
            )
            .because(error)
            .next("it is safe to repeat the command; pactum log status shows the current state"),
            DecisionLogError::Refused { .. }
            | DecisionLogError::SchemaNotReady { .. }
            | DecisionLogError::InUse { .. }
            | DecisionLogError::Corrupt { .. } => server::log_failure(&self.url, error),
        }
    }
}

impl Log {
    pub(crate) async fn run(self, output: &Output) -> Result<Exit, Failure> {
        match self {
            Self::Migrate(migrate) => migrate.run(output).await,
            Self::Found(found) => found.run(output).await,
            Self::Move(relocate) => relocate.run(output).await,
            Self::Status(status) => status.run(output).await,
            Self::Release(release) => release.run(output).await,
            Self::Doubt(doubt) => doubt.run(output).await,
            Self::Fork(fork) => fork.run(output).await,
        }
    }
}

/// The maximum length of a reason, in characters.
const REASON_CHARS_MAX: usize = 1024;

pub(super) fn check_reason(reason: &str) -> Result<(), Failure> {
    if reason.trim().is_empty() || reason.chars().count() > REASON_CHARS_MAX {
        return Err(Failure::usage(format!("--reason must be 1 to {REASON_CHARS_MAX} characters")));
    }
    Ok(())
}
