//! Options for opening a log in PostgreSQL.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::connections::credentials::Credentials;
use super::connections::hosts::Hosts;
use super::member::seat::Seat;
use crate::{Access, DecisionLogError};

/// How to reach a log, and how long to wait for it.
#[derive(Clone, Debug)]
pub struct PostgresLogOptions {
    pub(super) hosts: Hosts,
    pub(super) answer_limit: Duration,
    pub(super) standbys_min: u32,
    pub(crate) access: Access,
    /// Set if this is one of several servers of a log.
    pub(super) seat: Option<Arc<Seat>>,
}

impl fmt::Display for PostgresLogOptions {
    /// The host, port and database; no user and no password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.hosts.fmt(f)
    }
}

impl PostgresLogOptions {
    /// The default for [`with_answer_limit`](Self::with_answer_limit).
    pub const ANSWER_LIMIT: Duration = Duration::from_secs(5);

    /// Reads a URL, for example `postgres://user:password@host:5432/database`. It may list several hosts, of which the
    /// primary is used: `postgres://user@one:5432,two:5432/database`. Does not connect.
    ///
    /// # Errors
    /// The URL is malformed.
    pub fn from_url(url: &str) -> Result<Self, DecisionLogError> {
        let hosts = Hosts::from_url(url)?;
        Ok(Self {
            hosts,
            answer_limit: Self::ANSWER_LIMIT,
            standbys_min: 0,
            access: Access::Serve,
            seat: None,
        })
    }

    /// What the log is opened for. Default [`Access::Serve`].
    #[must_use]
    pub fn with_access(self, access: Access) -> Self {
        Self { access, ..self }
    }

    /// Asks `credentials` before each new connection. Default: those in the URL, or in PostgreSQL's password file.
    #[must_use]
    pub fn with_credentials(mut self, credentials: Credentials) -> Self {
        self.hosts.credentials = Some(credentials);
        self
    }

    /// For one of several servers of a log.
    #[must_use]
    pub(crate) fn for_member(self, seat: &Arc<Seat>) -> Self {
        Self { seat: Some(Arc::clone(seat)), ..self }
    }

    /// The longest wait for the answer to a statement. After it the outcome is unknown and the connection is closed.
    /// The server's own limits are set to two thirds of it for a statement and one third for a lock. A shorter limit
    /// detects a hung server sooner. If it is too short, a slow disk or standby causes unknown outcomes, each of which
    /// costs a second round trip.
    #[must_use]
    pub fn with_answer_limit(self, answer_limit: Duration) -> Self {
        Self { answer_limit, ..self }
    }

    /// How many synchronous standbys the server must wait for. With fewer the log is not opened. If the server's
    /// setting is lowered later, no decision is written until it is raised again. Default 0. With 1 or more no failover
    /// to a synchronous standby can lose a decision.
    #[must_use]
    pub fn with_standbys_min(self, standbys_min: u32) -> Self {
        Self { standbys_min, ..self }
    }
}
