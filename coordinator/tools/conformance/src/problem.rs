//! Why a rule does not hold, or could not be checked.

use std::fmt;

/// The end of a rule that did not hold.
#[derive(Clone, Debug)]
pub(crate) enum Problem {
    /// The participant did something else than expected.
    Broken {
        /// The broken rule, if it is not the one that is being checked but one on which that depends.
        rule: Option<&'static str>,
        expected: String,
        seen: String,
    },
    /// The rule cannot be checked here, for this reason.
    NotChecked(String),
}

/// The result of a rule, or of a step of it.
pub(crate) type Checked<T = ()> = Result<T, Problem>;

/// The rule is broken.
pub(crate) fn broken<T>(expected: impl fmt::Display, seen: impl fmt::Display) -> Checked<T> {
    Err(Problem::Broken { rule: None, expected: expected.to_string(), seen: seen.to_string() })
}

/// The rule is broken unless this is true.
pub(crate) fn expect(holds: bool, expected: impl fmt::Display, seen: impl fmt::Display) -> Checked {
    if holds { Ok(()) } else { broken(expected, seen) }
}

impl Problem {
    /// Attributes a broken step to the rule that is being checked.
    pub(crate) fn own(self) -> Self {
        match self {
            Self::Broken { expected, seen, .. } => Self::Broken { rule: None, expected, seen },
            Self::NotChecked(_) => self,
        }
    }

    /// Attributes a broken step to the rule that it belongs to.
    pub(crate) fn of(self, other: &'static str) -> Self {
        match self {
            Self::Broken { rule: None, expected, seen } => Self::Broken { rule: Some(other), expected, seen },
            Self::Broken { rule: Some(_), .. } | Self::NotChecked(_) => self,
        }
    }
}

impl From<sqlx::Error> for Problem {
    fn from(error: sqlx::Error) -> Self {
        Self::NotChecked(format!("the database answered this command with an error: {error}"))
    }
}
