//! The SQL that follows the PREPARE or COMMIT of a branch in the same message, to leave the session ready for reuse.

use pactum_core::id::PreparedName;

use super::marks::call_for_keys;
use crate::postgres::sessions::sql::Sql;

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
    /// The session has lost the locks that name it, and is in a new, empty transaction. The driver believes that a transaction
    /// is still open, and ends it with its ordinary rollback.
    Open,
    /// A session of the gateway, whose locks end with the transaction.
    Idle,
    /// The session is idle and holds no advisory locks. This is for sessions that the resource has opened itself, where
    /// the service has no way to release such locks after the branch.
    Unlocked,
}

impl Then {
    /// Appends the SQL that brings the session into this state after a PREPARE or a COMMIT. It returns no row.
    pub(super) fn after_end(self, sql: Sql, name: &PreparedName) -> Sql {
        self.unlock(sql.text(if self == Self::Open { "; BEGIN" } else { "" }), name)
    }

    /// The same after a `COMMIT AND CHAIN`, which has opened a new transaction.
    pub(super) fn after_chain(self, sql: Sql, name: &PreparedName) -> Sql {
        self.unlock(sql, name).text(if self == Self::Open { "" } else { "; COMMIT" })
    }

    pub(super) fn unlock(self, sql: Sql, name: &PreparedName) -> Sql {
        match self {
            Self::Open => call_for_keys(sql.text("; "), "pg_advisory_unlock_shared", name),
            Self::Idle => sql,
            Self::Unlocked => sql.text(concat!("; SELECT WHERE ", unlock_all!(), " IS NULL")),
        }
    }
}
