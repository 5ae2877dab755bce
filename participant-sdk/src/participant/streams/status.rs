//! The status of a participant: its coordinators, and the branches that it cannot end.

use std::time::SystemTime;

use pactum_core::id::{Gid, Incarnation, PreparedName, ResourceName};
use pactum_core::vote::Evidence;

/// A participant's connection to one coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionStatus {
    /// The coordinator's address, as given or as another coordinator named it.
    pub address: String,
    /// Whether another coordinator named the address.
    pub learned: bool,
    /// The state of the connection.
    pub state: SessionState,
}

impl SessionStatus {
    pub(crate) fn new(address: String, learned: bool) -> Self {
        let state = SessionState::Detached { problem: String::from("not attached yet") };
        Self { address, learned, state }
    }

    /// That of a given address at the start, when a problem may be known already.
    pub(crate) fn given(address: &str, problem: Option<String>) -> Self {
        let status = Self::new(address.to_owned(), false);
        Self { state: problem.map_or(status.state, |problem| SessionState::Detached { problem }), ..status }
    }

    /// The incarnation that owns the coordinator's new transactions. `None` if it is not attached.
    pub(crate) fn incarnation(&self) -> Option<Incarnation> {
        match self.state {
            SessionState::Attached { incarnation } => incarnation,
            SessionState::InReserve { .. } | SessionState::Detached { .. } => None,
        }
    }

    /// Whether the coordinator is attached.
    pub fn is_attached(&self) -> bool {
        matches!(self.state, SessionState::Attached { .. })
    }
}

/// The state of a connection to a coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SessionState {
    /// Connected.
    Attached {
        /// The incarnation that owns the coordinator's new transactions. `None` while it takes none.
        incarnation: Option<Incarnation>,
    },
    /// Not connected, because another given address leads to the same coordinator. This address is used if
    /// the other connection is lost.
    InReserve {
        /// The other address.
        of: String,
    },
    /// Not connected. The next attempt follows within seconds.
    Detached {
        /// What went wrong at the last attempt.
        problem: String,
    },
}

/// A branch in quarantine. It is prepared, and its transaction's decision cannot be known.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quarantined {
    /// The branch's name inside its database.
    pub name: PreparedName,
    /// The resource that holds it.
    pub resource: ResourceName,
    /// The execution that is prepared.
    pub evidence: Evidence,
    /// When this process found out, by this machine's clock.
    pub since: SystemTime,
    /// The coordinator's explanation.
    pub why: String,
}

impl Quarantined {
    /// Its transaction.
    pub fn gid(&self) -> Gid {
        self.name.id.gid
    }
}
