//! What follows the PREPARE or the COMMIT of a branch, in the same message.

/// A call that releases the advisory locks which a session holds beyond its transactions. Its result is never NULL.
macro_rules! unlock_all {
    () => {
        "pg_catalog.pg_advisory_unlock_all()"
    };
}
pub(crate) use unlock_all;

/// The state in which the end of a branch leaves its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Then {
    /// In an empty transaction, so that a driver's ordinary rollback follows.
    Open,
    Idle,
    /// Idle, and without advisory locks. On an owned session, the service could never release them.
    Unlocked,
}

impl Then {
    /// What follows a PREPARE or a COMMIT. It returns no row.
    pub(crate) fn sql(self) -> &'static str {
        match self {
            Self::Open => "; BEGIN",
            Self::Idle => "",
            Self::Unlocked => concat!("; SELECT WHERE ", unlock_all!(), " IS NULL"),
        }
    }

    /// The same after a `COMMIT AND CHAIN`.
    pub(crate) fn after_chain(self) -> &'static str {
        match self {
            Self::Open => "",
            Self::Idle => "; COMMIT",
            Self::Unlocked => concat!("; SELECT WHERE ", unlock_all!(), " IS NULL; COMMIT"),
        }
    }
}
