//! Errors of branches, and database errors in words.

use std::error::Error;
use std::fmt;

use pactum_core::vote::{AbortKind, AbortReason};
use pactum_proto::failure;

use crate::context::calls::Blame;
use crate::error::Refusal;
use crate::participant::enlister::EnlistError;
use crate::participant::hook_error::HookError;
use crate::postgres::driver::SqlError;
use crate::postgres::sessions::sql as postgres;

const NO_CONNECTION: &str = "no connection to the database";
const NOT_BEGUN: &str = "the database did not begin the local transaction";
const ENDED: &str = "the branch can no longer take part";

/// A branch could not be begun or enlisted. It has no effect.
#[derive(Clone, Debug)]
pub enum BranchError {
    /// The resource does not belong to a started participant, which is needed to prepare the branch.
    NotStarted,
    /// The transaction's deadline has passed.
    DeadlinePassed,
    /// No connection to the database was available.
    NoConnection(AbortReason),
    /// The database could not begin the local transaction.
    NotBegun(AbortReason),
    /// The local transaction cannot be prepared, because a statement failed or it was ended by hand. Or it would
    /// split the work of its transaction.
    Ended(AbortReason),
    /// The coordinator did not accept the branch.
    NotEnlisted(EnlistError),
}

impl BranchError {
    pub(crate) fn no_connection(error: &HookError) -> Self {
        Self::NoConnection(error.reason())
    }

    /// A task of the SDK was dropped with its runtime.
    pub(crate) fn runtime_stopped() -> Self {
        Self::no_connection(&HookError::new("the runtime is shutting down"))
    }

    pub(crate) fn not_begun(problem: &str) -> Self {
        Self::NotBegun(AbortReason::new(AbortKind::LocalFailure, problem))
    }

    /// The reason of a no vote. It keeps this error's cause, such as the SQLSTATE of a failed begin.
    pub(crate) fn reason(&self, kind: AbortKind) -> AbortReason {
        match self {
            Self::NoConnection(reason) => reason.with_kind(kind).within(NO_CONNECTION),
            Self::NotBegun(reason) => reason.with_kind(kind).within(NOT_BEGUN),
            Self::Ended(reason) => reason.with_kind(kind).within(ENDED),
            Self::NotStarted | Self::DeadlinePassed | Self::NotEnlisted(_) => {
                AbortReason::new(kind, &self.to_string())
            }
        }
    }

    /// The transaction has ended. Its application learns why from the coordinator.
    pub(crate) fn ended() -> Self {
        Self::NotEnlisted(EnlistError::Refused(Refusal::transaction_ended()))
    }
}

impl fmt::Display for BranchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotStarted => {
                f.write_str("the resource does not belong to a started participant: attach it first")
            }
            Self::DeadlinePassed => f.write_str("the transaction's deadline has passed"),
            Self::NoConnection(reason) => write!(f, "{NO_CONNECTION}: {reason}"),
            Self::NotBegun(reason) => write!(f, "{NOT_BEGUN}: {reason}"),
            Self::Ended(reason) => write!(f, "{ENDED}: {reason}"),
            Self::NotEnlisted(error) => write!(f, "the branch was not enlisted: {error}"),
        }
    }
}

impl Error for BranchError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::NotEnlisted(error) => Some(error),
            Self::Ended(reason) if reason.kind == AbortKind::LockTimeout => Some(&Conflict),
            Self::NotStarted
            | Self::DeadlinePassed
            | Self::NoConnection(_)
            | Self::NotBegun(_)
            | Self::Ended(_) => None,
        }
    }
}

/// The source of a [`BranchError`] that another run of the transaction may not meet.
#[derive(Debug, thiserror::Error)]
#[error("it was in conflict with another transaction")]
struct Conflict;

/// Whether this source of an error is a lock timeout, a deadlock or a serialization failure.
pub(crate) fn is_conflict(source: &(dyn Error + 'static)) -> bool {
    #[cfg(feature = "mysql")]
    if source
        .downcast_ref::<Box<dyn sqlx::error::DatabaseError>>()
        .is_some_and(|error| crate::mysql::sql::is_conflict(&**error))
    {
        return true;
    }
    source.is::<Conflict>()
        || SqlError::find(source).is_some_and(|error| error.sqlstate().is_some_and(postgres::is_conflict))
}

/// Whether an error or one of its sources is a conflict.
pub(crate) fn has_conflict(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| (*error).source()).any(is_conflict)
}

/// The failure of a database among the sources of a closure's error: a lost connection, or a refusal.
pub(crate) fn blame(error: &(dyn Error + 'static)) -> Option<Blame> {
    let sources = || std::iter::successors(Some(error), |error| (*error).source());
    let Some(refusal) = SqlError::find(error) else {
        let lost = sources().find(|source| matches!(source.downcast_ref(), Some(sqlx::Error::Io(_))))?;
        return Some(Blame {
            reason: AbortReason::new(AbortKind::LocalFailure, &lost.to_string()),
            is_of_mysql: false,
        });
    };
    #[cfg(feature = "mysql")]
    let of_mysql = sources().find_map(crate::mysql::sql::sqlstate_of);
    #[cfg(not(feature = "mysql"))]
    let of_mysql = None;

    let code = of_mysql.or(refusal.sqlstate())?;
    let reason =
        AbortReason::of_statement(AbortKind::LocalFailure, code, refusal.constraint(), "").without_values();
    Some(Blame { reason, is_of_mysql: of_mysql.is_some() })
}

/// The database's error message with its code, or another error's text.
pub(crate) fn describe(error: &sqlx::Error) -> String {
    match text_and_sqlstate(error) {
        (text, Some(code)) => format!("{text} (SQLSTATE {code})"),
        (text, None) => text,
    }
}

/// The same as a reason, whose cause has the code.
pub(crate) fn local_failure(error: &sqlx::Error) -> AbortReason {
    match text_and_sqlstate(error) {
        (text, Some(code)) => AbortReason::of_statement(AbortKind::LocalFailure, &code, None, &text),
        (text, None) => AbortReason::new(AbortKind::LocalFailure, &text),
    }
}

fn text_and_sqlstate(error: &sqlx::Error) -> (String, Option<String>) {
    #[cfg(feature = "mysql")]
    if let Some(number) = crate::mysql::sql::number(error) {
        let text = format!("{} (error {number})", crate::mysql::sql::message(error));
        return (text, crate::mysql::sql::sqlstate(number).map(str::to_owned));
    }
    // That of another driver, which has its own words.
    if let sqlx::Error::Io(cause) = error
        && cause.kind() == std::io::ErrorKind::Other
    {
        return (cause.to_string(), None);
    }
    match error.as_database_error().map(|database| (database.message(), database.code())) {
        Some((message, Some(code))) => (message.to_owned(), Some(code.into_owned())),
        _ => (error.to_string(), None),
    }
}

/// The reason of a no vote, from the database's error.
pub(crate) fn abort_reason(doing: &str, error: &sqlx::Error) -> AbortReason {
    #[cfg(feature = "mysql")]
    if crate::mysql::sql::number(error).is_some() {
        return crate::mysql::sql::abort_reason(doing, error);
    }
    postgres::abort_reason(doing, error)
}

/// Describes a failed control statement without claiming an outcome.
pub(crate) fn unsettled(doing: &str, error: &sqlx::Error) -> HookError {
    HookError::new(format!("{doing}: {}", describe(error))).because(local_failure(error).within(doing))
}

/// Whether a login cannot succeed until an operator acts. A server that is down, starting or full may take a later one.
pub(crate) fn is_refused_login(error: &sqlx::Error) -> bool {
    let may_pass = |code: &str| ["08", "53", "57"].iter().any(|class| code.starts_with(class));
    error.as_database_error().is_some() && !failure::sqlstate(&abort_reason("", error)).is_some_and(may_pass)
        || matches!(error, sqlx::Error::Configuration(_) | sqlx::Error::Tls(_))
        // The TLS library reports a rejected certificate in this way.
        || matches!(error, sqlx::Error::Io(error) if error.kind() == std::io::ErrorKind::InvalidData)
}
