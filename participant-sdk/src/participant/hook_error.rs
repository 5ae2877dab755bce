//! The error of a resource's hook.

use std::fmt;

use pactum_core::vote::{AbortKind, AbortReason};

/// A hook failed. What it was asked to do may or may not have been done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HookError {
    message: String,
    reason: Option<AbortReason>,
}

impl HookError {
    /// Makes an error from a message. Say what happened and, if an operator must act, what to do.
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), reason: None }
    }

    /// The SQLSTATE with which PostgreSQL has refused a statement of the hook, such as `42501`. A failed check of the
    /// setup may have none. Of MySQL's errors, only some have one, and it is PostgreSQL's code for the same condition.
    pub fn sqlstate(&self) -> Option<&str> {
        self.reason.as_ref().and_then(pactum_proto::failure::sqlstate)
    }

    /// The error of a statement that the database has refused with this code.
    pub(crate) fn with_sqlstate(self, code: &str) -> Self {
        let reason = AbortReason::of_statement(AbortKind::LocalFailure, code, None, &self.message);
        self.because(reason)
    }

    /// Puts these words before the message, and keeps the cause.
    pub(crate) fn within(&self, place: &str) -> Self {
        let reason = self.reason.as_ref().map(|reason| reason.within(place));
        Self { message: format!("{place}: {}", self.message), reason }
    }

    /// Keeps the database's error as data.
    pub(crate) fn because(self, reason: AbortReason) -> Self {
        Self { reason: Some(reason), ..self }
    }

    /// Why a branch fails that has met this error.
    pub(crate) fn reason(&self) -> AbortReason {
        self.reason.clone().unwrap_or_else(|| AbortReason::new(AbortKind::LocalFailure, &self.message))
    }
}

impl fmt::Display for HookError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for HookError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sqlstate_is_kept_as_data_and_never_read_from_the_text() {
        let refused = HookError::new("too many clients").with_sqlstate("53300").within("stock is down");
        assert_eq!(refused.to_string(), "stock is down: too many clients");
        assert_eq!(refused.sqlstate(), Some("53300"));
        assert_eq!(pactum_proto::failure::sqlstate(&refused.reason()), Some("53300"));

        let quoted = HookError::new("a store says no (SQLSTATE 40001)").within("site is down");
        assert_eq!(quoted.sqlstate(), None);
        assert_eq!(quoted.reason().cause(), None);
    }
}
