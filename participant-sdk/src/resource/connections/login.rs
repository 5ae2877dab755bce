//! Checks a database by logging in again. A new connection is needed because an open session keeps working after its
//! login was revoked, and does not pick up changed default settings of its role.

use std::io::ErrorKind;

use super::{Connections, Control, Purpose};
use crate::resource::ending::Failed;
use crate::resource::errors::sqlstate;
use crate::session::resource::HookError;

/// Why a login has failed.
pub(super) enum NoSession {
    /// The login was refused, for example because of a wrong password. Retrying will not help until an operator acts.
    Refused(HookError),
    /// The server is down, slow or has no free connection. A later login may succeed.
    NotNow(HookError),
}

impl NoSession {
    /// Classifies the error of a failed login. `described` is the same error in the form in which it is reported.
    pub(super) fn after(error: &sqlx::Error, described: HookError) -> Self {
        // These SQLSTATE classes are temporary: connection failure, insufficient resources, and shutdown or startup.
        let may_pass = |code: String| ["08", "53", "57"].iter().any(|class| code.starts_with(class));
        let is_refused = matches!(error, sqlx::Error::Database(_)) && !sqlstate(error).is_some_and(may_pass)
            || matches!(error, sqlx::Error::Configuration(_) | sqlx::Error::Tls(_))
            // The TLS library reports a rejected certificate as `InvalidData`, which counts as a refused login.
            || matches!(error, sqlx::Error::Io(error) if error.kind() == ErrorKind::InvalidData);

        if is_refused { Self::Refused(described) } else { Self::NotNow(described) }
    }
}

impl<P: Purpose> Connections<P> {
    /// Opens an extra connection like [`one_more`](Self::one_more). If the server refuses the login, the inner `Err`
    /// has the reason.
    ///
    /// # Errors
    /// The server is down, slow or has no free connection.
    pub(in crate::resource) async fn try_login(&self) -> Result<Result<Control<P>, String>, HookError> {
        match self.log_in().await {
            Ok(session) => Ok(Ok(self.control(session, None))),
            Err(NoSession::Refused(error)) => Ok(Err(error.to_string())),
            Err(NoSession::NotNow(error)) => Err(error),
        }
    }
}

impl<P: Purpose> Control<P> {
    /// Converts the result of a check that ran on this connection into the answer of the hook `why_unfit`: the reason
    /// why the database cannot take part in transactions, or `None` if it can. If the server rejected the check's
    /// statement, that error is the reason.
    ///
    /// # Errors
    /// The connection was lost.
    pub(in crate::resource) fn conclude_check(
        &mut self,
        checked: Result<Option<String>, sqlx::Error>,
    ) -> Result<Option<String>, HookError> {
        match self.conclude(checked, "checking the database") {
            Ok(problem) => Ok(problem),
            Err(Failed::Refused(error)) => Ok(Some(error.to_string())),
            Err(Failed::Lost(error)) => Err(error),
        }
    }
}
