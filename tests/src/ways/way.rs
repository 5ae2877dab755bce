//! The ways of taking part, and what each can do.

use serde::{Deserialize, Serialize};

use super::program::{End, Program};

/// A way of taking part. Unless its name says otherwise, it uses sqlx connections to two PostgreSQL databases, and a
/// coordinator in another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Way {
    /// `begin`.
    Connection,
    /// `at_commit`.
    AtCommit,
    /// The coordinator is in the service, and its log in the first database. The service's login may not write it.
    Embedded,
    /// The same with that right, so that the first database's branch commits with the decision.
    LastBranch,
    /// The same with `at_commit`.
    LastAtCommit,
    /// The second database is MariaDB, or MySQL in `tests/full mysql`.
    MariaDb,
    /// The log is on three servers.
    Majority,
    /// The application uses plain HTTP. Each part of its work is a call to a service.
    Http,
    /// The Python SDK.
    Python,
    /// tokio-postgres with deadpool.
    TokioPostgres,
    /// SeaORM.
    SeaOrm,
    /// diesel-async with deadpool.
    Diesel,
    /// Ordinary transactions through `pactum gateway`, without an SDK.
    Gateway,
    /// The second database is reached only by three closures, whose journal is in the first.
    Journal,
    /// All work also publishes a message. A relay in the service sends it to a consumer with an inbox.
    Messages,
    /// `begin` on sessions that the resource owns.
    Owned,
    /// Handles on such sessions, with a last branch, as in the README's program.
    Handle,
}

impl Way {
    pub(super) const ALL: [Self; 17] = [
        Self::Connection,
        Self::AtCommit,
        Self::Embedded,
        Self::LastBranch,
        Self::LastAtCommit,
        Self::MariaDb,
        Self::Majority,
        Self::Http,
        Self::Python,
        Self::TokioPostgres,
        Self::SeaOrm,
        Self::Diesel,
        Self::Gateway,
        Self::Journal,
        Self::Messages,
        Self::Owned,
        Self::Handle,
    ];

    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Connection => "connection",
            Self::AtCommit => "`at_commit`",
            Self::Embedded => "embedded",
            Self::LastBranch => "last branch",
            Self::LastAtCommit => "last branch, `at_commit`",
            Self::MariaDb => "MariaDB",
            Self::Majority => "majority log",
            Self::Http => "HTTP",
            Self::Python => "Python",
            Self::TokioPostgres => "tokio-postgres",
            Self::SeaOrm => "SeaORM",
            Self::Diesel => "Diesel",
            Self::Gateway => "gateway",
            Self::Journal => "journal",
            Self::Messages => "messages",
            Self::Owned => "owned sessions",
            Self::Handle => "handle",
        }
    }

    pub(super) fn has_last_branch(self) -> bool {
        matches!(self, Self::LastBranch | Self::LastAtCommit | Self::Handle)
    }

    pub(super) fn owns_sessions(self) -> bool {
        matches!(self, Self::Owned | Self::Handle)
    }

    pub(super) fn is_embedded(self) -> bool {
        self == Self::Embedded || self.has_last_branch()
    }

    /// Whether all its work is given to `at_commit`.
    pub(super) fn declares(self) -> bool {
        matches!(self, Self::AtCommit | Self::LastAtCommit)
    }

    /// Why a transaction does not run again by itself after a conflict.
    pub(super) fn lacks_repetition(self) -> Option<&'static str> {
        matches!(self, Self::Http | Self::Python).then_some("the caller repeats a transaction")
    }

    /// Why a user of this way cannot write the program.
    pub(super) fn lacks(self, program: &Program) -> Option<&'static str> {
        let parts = || program.parts.iter();
        let handles_errors =
            || parts().flat_map(|part| &part.statements).any(|sql| sql.guard.handles_errors());
        let leaves = || parts().any(|part| part.end == End::Leave);
        match self {
            Self::AtCommit | Self::LastAtCommit if program.forgets() => {
                Some("statements need not be handed over")
            }
            Self::AtCommit | Self::LastAtCommit if leaves() || handles_errors() => {
                Some("statements run at the commit, so a program cannot react to them")
            }
            Self::Python if leaves() || parts().any(|part| part.declared || part.lost_lease) => {
                Some("Python has no `leave`, `at_commit` or leases")
            }
            Self::Gateway if parts().any(|part| part.declared || part.lost_lease) => {
                Some("the gateway has no `at_commit` or leases")
            }
            _ if program.needs_second_run() => self.lacks_repetition(),
            Self::Connection
            | Self::AtCommit
            | Self::Embedded
            | Self::LastBranch
            | Self::LastAtCommit
            | Self::MariaDb
            | Self::Majority
            | Self::Http
            | Self::Python
            | Self::TokioPostgres
            | Self::SeaOrm
            | Self::Diesel
            | Self::Gateway
            | Self::Journal
            | Self::Messages
            | Self::Owned
            | Self::Handle => None,
        }
    }
}

/// The names of the resources, in the order in which statements of `at_commit` run.
pub(super) const NAMES: [&str; 3] = ["first", "second", "third"];
