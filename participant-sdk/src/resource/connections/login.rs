//! Checks a database on a new connection. A session that is open notices neither a revoked login nor a new default of its role.

use std::io::ErrorKind;

use super::{Connections, Control, Purpose};
use crate::resource::ending::Failed;
use crate::resource::errors::sqlstate;
use crate::session::resource::HookError;

/// Why a new session could not be made.
pub(super) enum NoSession {
    /// The next login will fail too, until an operator acts.
    Refused(HookError),
    /// The server is down, slow or full.
    NotNow(HookError),
}

impl NoSession {
    /// `described` is the same error in words.
    pub(super) fn after(error: &sqlx::Error, described: HookError) -> Self {
        let may_pass = |code: String| ["08", "53", "57"].iter().any(|class| code.starts_with(class));
        let is_refused = matches!(error, sqlx::Error::Database(_)) && !sqlstate(error).is_some_and(may_pass)
            || matches!(error, sqlx::Error::Configuration(_) | sqlx::Error::Tls(_))
            // TLS reports a refused certificate as invalid data.
            || matches!(error, sqlx::Error::Io(error) if error.kind() == ErrorKind::InvalidData);
        if is_refused { Self::Refused(described) } else { Self::NotNow(described) }
    }
}

impl<P: Purpose> Connections<P> {
    /// Makes a connection like [`one_more`](Self::one_more), or returns why the server refuses the login.
    ///
    /// # Errors
    /// The server is down, slow or full.
    pub(in crate::resource) async fn try_login(&self) -> Result<Result<Control<P>, String>, HookError> {
        match self.log_in().await {
            Ok(session) => Ok(Ok(self.control(session, None))),
            Err(NoSession::Refused(error)) => Ok(Err(error.to_string())),
            Err(NoSession::NotNow(error)) => Err(error),
        }
    }
}

impl<P: Purpose> Control<P> {
    /// The answer of the hook `why_unfit`, from a check on this connection. A statement that the server refuses is a problem too.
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
