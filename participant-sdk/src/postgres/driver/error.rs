//! The error of a statement, whatever library has sent it.

use std::borrow::Cow;
use std::error::Error;
use std::fmt;

use sqlx::error::{DatabaseError, ErrorKind};
use sqlx::postgres::{PgDatabaseError, PgSeverity};

/// A statement has failed: the server has refused it, or its result is not known.
#[derive(Debug)]
pub struct SqlError(sqlx::Error);

impl SqlError {
    /// The server has answered with an error.
    pub fn refused(sqlstate: &str, message: &str, hint: Option<&str>, constraint: Option<&str>) -> Self {
        Self(sqlx::Error::database(ServerRefusal {
            sqlstate: sqlstate.to_owned(),
            message: message.to_owned(),
            hint: hint.map(str::to_owned),
            constraint: constraint.map(str::to_owned),
        }))
    }

    /// Any other failure. The statement may have run, and the session is not used again.
    pub fn lost(cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self(sqlx::Error::Io(std::io::Error::other(cause)))
    }

    /// The server's code for the error, such as `23505` for a key that exists.
    pub fn sqlstate(&self) -> Option<&str> {
        match self.0.as_database_error()?.code()? {
            Cow::Borrowed(code) => Some(code),
            Cow::Owned(_) => None,
        }
    }

    /// The name of the constraint that was violated.
    pub fn constraint(&self) -> Option<&str> {
        self.0.as_database_error()?.constraint()
    }

    /// A copy of an error that sqlx has made.
    pub(super) fn like(error: &(dyn DatabaseError + 'static)) -> Self {
        Self::refused(&error.code().unwrap_or_default(), error.message(), hint(error), error.constraint())
    }
}

impl From<sqlx::Error> for SqlError {
    fn from(error: sqlx::Error) -> Self {
        Self(error)
    }
}

/// The rules use one type of error, on the service's connections and on their own.
impl From<SqlError> for sqlx::Error {
    fn from(error: SqlError) -> Self {
        error.0
    }
}

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_database_error() {
            Some(refusal) => f.write_str(refusal.message()),
            None => self.0.fmt(f),
        }
    }
}

impl Error for SqlError {}

/// What the server advises.
pub(in crate::postgres) fn hint<'a>(error: &'a (dyn DatabaseError + 'static)) -> Option<&'a str> {
    match error.try_downcast_ref::<PgDatabaseError>() {
        Some(error) => error.hint(),
        None => error.try_downcast_ref::<ServerRefusal>()?.hint.as_deref(),
    }
}

/// Whether the session ends with this error.
pub(in crate::postgres) fn is_fatal(error: &(dyn DatabaseError + 'static)) -> bool {
    // Not every library shows the severity. These are errors of the connection, shutdowns, timeouts of the session, and
    // failures of the server itself.
    const FATAL: [&str; 7] = ["08", "57P", "25P03", "25P04", "53100", "58", "XX"];
    match error.try_downcast_ref::<PgDatabaseError>() {
        Some(error) => matches!(error.severity(), PgSeverity::Fatal | PgSeverity::Panic),
        None => error.code().is_none_or(|code| FATAL.iter().any(|class| code.starts_with(class))),
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct ServerRefusal {
    sqlstate: String,
    message: String,
    hint: Option<String>,
    constraint: Option<String>,
}

impl DatabaseError for ServerRefusal {
    fn message(&self) -> &str {
        &self.message
    }

    fn code(&self) -> Option<Cow<'_, str>> {
        Some(Cow::Borrowed(&self.sqlstate))
    }

    fn constraint(&self) -> Option<&str> {
        self.constraint.as_deref()
    }

    fn kind(&self) -> ErrorKind {
        ErrorKind::Other
    }

    fn as_error(&self) -> &(dyn Error + Send + Sync + 'static) {
        self
    }

    fn as_error_mut(&mut self) -> &mut (dyn Error + Send + Sync + 'static) {
        self
    }

    fn into_error(self: Box<Self>) -> Box<dyn Error + Send + Sync + 'static> {
        self
    }
}
