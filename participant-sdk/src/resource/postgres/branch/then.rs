//! The SQL that follows the PREPARE or COMMIT of a branch in the same message, to leave the session ready for reuse.

/// An SQL call that releases all session-level advisory locks, which outlive transactions. Its result is never NULL.
macro_rules! unlock_all {
    () => {
        "pg_catalog.pg_advisory_unlock_all()"
    };
}
pub(crate) use unlock_all;

/// The state in which the end of a branch leaves its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Then {
    /// The session is in a new, empty transaction. The driver believes that a transaction is still open, and ends it
    /// with its ordinary rollback.
    Open,
    Idle,
    /// The session is idle and holds no advisory locks. This is for sessions that the resource has opened itself, where
    /// the service has no way to release such locks after the branch.
    Unlocked,
}

impl Then {
    /// The SQL that brings the session into this state after a PREPARE or a COMMIT. It returns no row.
    pub(crate) fn sql(self) -> &'static str {
        match self {
            Self::Open => "; BEGIN",
            Self::Idle => "",
            Self::Unlocked => concat!("; SELECT WHERE ", unlock_all!(), " IS NULL"),
        }
    }

    /// The SQL that brings the session into this state after a `COMMIT AND CHAIN`, which has opened a new transaction.
    pub(crate) fn after_chain(self) -> &'static str {
        match self {
            Self::Open => "",
            Self::Idle => "; COMMIT",
            Self::Unlocked => concat!("; SELECT WHERE ", unlock_all!(), " IS NULL; COMMIT"),
        }
    }
}
