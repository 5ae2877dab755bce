//! One suite for all ways of taking part. A way is done when it passes it.
//!
//! ```text
//!  suite ── program ──▶ driver of the way ──▶ relays ──▶ the databases, the log, the coordinator
//!    └───────────────── reads the rows and locks of the databases ──▶ verdict
//! ```
//! A way supplies a *driver*: a process that runs programs as a user of that way would (`driver.rs`, or
//! `python/way.py`). Everything else is written once:
//!
//! * [`situations`]: what users have done or met, and what must happen then.
//! * [`random_programs`]: the rows are those that plain local transactions give.
//! * [`side_by_side`]: so they are if programs run at once, and a lock in one database guards the others.
//! * [`cuts`]: each message of a transaction is lost or held, or its process is killed at it.

mod cuts;
mod databases;
pub mod driver;
mod events;
mod messages;
mod pools;
mod program;
mod random;
mod remote;
mod session;
mod side_by_side;
mod situations;
mod tap;
mod through_gateway;
mod value;
mod world;

use std::io::Write as _;

use serde::{Deserialize, Serialize};

pub use self::cuts::cuts;
use self::program::{End, Program};
pub use self::random::random_programs;
pub use self::side_by_side::side_by_side;
pub use self::situations::{situations, table};
pub(crate) use self::world::tail;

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
}

impl Way {
    const ALL: [Self; 15] = [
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
    ];

    fn title(self) -> &'static str {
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
        }
    }

    fn has_last_branch(self) -> bool {
        matches!(self, Self::LastBranch | Self::LastAtCommit)
    }

    fn is_embedded(self) -> bool {
        self == Self::Embedded || self.has_last_branch()
    }

    /// Whether all its work is given to `at_commit`.
    fn declares(self) -> bool {
        matches!(self, Self::AtCommit | Self::LastAtCommit)
    }

    /// Why a transaction does not run again by itself after a conflict.
    fn lacks_repetition(self) -> Option<&'static str> {
        matches!(self, Self::Http | Self::Python).then_some("the caller repeats a transaction")
    }

    /// Why a user of this way cannot write the program.
    fn lacks(self, program: &Program) -> Option<&'static str> {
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
            | Self::Messages => None,
        }
    }
}

/// The names of the resources, in the order in which statements of `at_commit` run.
const NAMES: [&str; 3] = ["first", "second", "third"];

/// The first seed of random programs.
fn seed_base() -> u64 {
    std::env::var("PACTUM_SEED_BASE").map_or(0, |base| base.parse().expect("it is a number"))
}

/// Whether this is a run of `tests/full`.
fn is_full_scale() -> bool {
    std::env::var("PACTUM_SCALE").is_ok_and(|scale| scale == "full")
}

/// Adds to a counter of `tests/gate.txt`.
fn count(layer: &str, counter: &str, value: usize) {
    if let Some(path) = std::env::var_os("PACTUM_EVIDENCE") {
        let mut file =
            std::fs::File::options().create(true).append(true).open(path).expect("it can be written");
        file.write_all(format!("{layer} {counter} {value}\n").as_bytes()).expect("it can be written");
    }
}
