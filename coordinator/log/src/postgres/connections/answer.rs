//! What counts as the answer to a statement, and the errors of a connection.

use std::time::Duration;

use pactum_guards::maintenance::CURE as MAINTENANCE_CURE;
use pactum_guards::notices::with_warning;
use pactum_guards::rights::WAL_LEVEL_CURE;

use crate::DecisionLogError;

/// The kind of pooler that the log cannot use, for people.
pub(crate) const POOLER: &str = "a connection pooler in transaction mode, or with statement pooling";
/// How to fix it.
pub(crate) const POOLER_REMEDY: &str = "connect the log to the server itself, or set the pooler to session mode (PgBouncer: pool_mode = session)";

/// The setting that is named if the log's tables are missing.
pub(crate) const NO_SCHEMA: &str = "the log's schema";

/// The error of a connection that is not used any more, because of what another one has found.
pub(crate) const OUTDATED: &str = "the log has entered a new era, so this connection is closed";

/// An error of a connection to the log.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    /// The statement or the connection failed.
    #[error(transparent)]
    Database(sqlx::Error),
    /// No answer in time. The statement may still be executed.
    #[error("no answer within {0:?}")]
    TimedOut(Duration),
    /// The answer came with a WARNING. The write may be durable on this server, but not on its standby.
    #[error("the server sent a warning with its answer: {0}")]
    Warned(String),
    /// The answer does not have the expected rows.
    #[error("the server's answer does not say which rows were written")]
    Incomplete,
    /// The answer came from another server process than the one that this session was set up on.
    #[error(
        "the log answered from another server process than the one that was set up, as behind {POOLER}: {POOLER_REMEDY}"
    )]
    Replaced,
    /// Another connection found that a new era has begun.
    #[error("{OUTDATED}")]
    Outdated,
    /// Maintenance has a lock that is needed. Nothing was begun, so the connection is still usable.
    #[error("{0}: {MAINTENANCE_CURE}")]
    Blocked(String),
}

impl DecisionLogError {
    /// Whether the log works, but this change must wait for maintenance of its tables.
    pub fn is_blocked(&self) -> bool {
        matches!(self, Self::Database(error) if matches!(error.downcast_ref(), Some(SessionError::Blocked(_))))
    }
}

impl SessionError {
    /// Whether the log is reachable but refuses writes, and would refuse those of other connections too: no disk space,
    /// memory or connections left, read-only, starting, a disk error, a missing table or right.
    pub(crate) fn refuses_writes(&self) -> bool {
        let Self::Database(error) = self else { return false };
        let code = error.as_database_error().and_then(sqlx::error::DatabaseError::code);
        code.is_some_and(|code| {
            ["53", "58"].iter().any(|class| code.starts_with(class))
                || ["25006", "3F000", "42501", "42P01", "57P02", "57P03"].contains(&&*code)
        })
    }
}

impl From<sqlx::Error> for SessionError {
    fn from(error: sqlx::Error) -> Self {
        let code = error.as_database_error().and_then(sqlx::error::DatabaseError::code);
        // The prepared statement is unknown or exists already: this is another server process.
        if code.is_some_and(|code| ["26000", "42P05"].contains(&&*code)) {
            return Self::Replaced;
        }
        Self::Database(error)
    }
}

impl From<SessionError> for DecisionLogError {
    fn from(error: SessionError) -> Self {
        let database =
            if let SessionError::Database(error) = &error { error.as_database_error() } else { None };
        let refusal =
            database.and_then(|error| Some((error.code()?.into_owned(), error.message().to_owned())));
        match refusal {
            Some((code, found)) if ["3F000", "42P01"].contains(&&*code) => Self::Refused {
                setting: NO_SCHEMA,
                found: format!("incomplete ({found})"),
                remedy: "check that this is the log's database; if it is, restore the log from a backup, or drop its schema pactum to begin a new log",
            },
            Some((code, found)) if code == "42501" => Self::Refused {
                setting: "the role's access to the log",
                found: format!("insufficient ({found})"),
                remedy: "as the owner of the log, grant this role what migrations/README.md lists",
            },
            Some((_, found)) if found.contains("wal_level") => Self::Refused {
                setting: "wal_level",
                found: format!("too low to read the position in the write-ahead log ({found})"),
                remedy: WAL_LEVEL_CURE,
            },
            Some(_) | None => match pactum_guards::address::explain(&error.to_string()) {
                Some(explained) => Self::Database(explained.into()),
                None => Self::Database(Box::new(error)),
            },
        }
    }
}

/// Runs a statement. A WARNING, or no answer within `limit`, is an error (law 5).
pub(crate) async fn watch<T>(
    limit: Duration,
    statement: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, SessionError> {
    match with_warning(tokio::time::timeout(limit, statement)).await {
        (Err(_elapsed), _) => Err(SessionError::TimedOut(limit)),
        (Ok(Err(error)), _) => Err(error.into()),
        (Ok(Ok(_)), Some(warning)) => Err(SessionError::Warned(warning)),
        (Ok(Ok(answer)), None) => Ok(answer),
    }
}
