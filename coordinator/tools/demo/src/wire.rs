//! The messages between the demo and its children. A child gets its orders on stdin, as one line of JSON, and
//! writes reports to stdout, one JSON object per line. Orders are not arguments, since they may contain passwords.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use pactum_core::id::Gid;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// The orders of a child.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Orders {
    /// The coordinator.
    Coordinator(CoordinatorOrders),
    /// A bank.
    Bank(BankOrders),
}

/// The orders of the coordinator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct CoordinatorOrders {
    pub(super) log: String,
    pub(super) listen: SocketAddr,
    pub(super) admin_listen: SocketAddr,
    /// Directories that the coordinator removes when it ends, in case the parent was killed.
    pub(super) scratch: Vec<PathBuf>,
    /// The directory of the certificates, if there are any.
    pub(super) secure: Option<PathBuf>,
    /// `None` means the default.
    pub(super) participant_grace: Option<Duration>,
    pub(super) reporting: Reporting,
}

/// The orders of a bank.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct BankOrders {
    /// The name of the bank and of its resource.
    pub(super) name: String,
    /// The coordinator's URL for participants.
    pub(super) coordinator: String,
    /// The directory of the certificates, if there are any.
    pub(super) secure: Option<PathBuf>,
    pub(super) listen: SocketAddr,
    pub(super) store: Store,
    pub(super) reporting: Reporting,
}

/// A bank's own storage.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Store {
    /// A SQLite file.
    Sqlite(PathBuf),
    /// A PostgreSQL database.
    Postgres {
        /// Contains the password.
        url: String,
        /// The size of the bank's connection pool.
        connections: u32,
    },
    /// A MySQL or MariaDB database.
    Mysql {
        /// Contains the password.
        url: String,
        /// The size of the bank's connection pool.
        connections: u32,
    },
}

/// Which steps a child reports, and at which one it kills itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Reporting {
    /// The number of transactions whose steps are reported, from the first one. Too many reports would slow down
    /// what is measured.
    pub(super) transactions: usize,
    /// Where the child kills itself. It does so once.
    pub(super) kill_at: Option<KillAt>,
}

/// The point at which a child kills itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct KillAt {
    pub(super) step: String,
    /// The number of transactions that must have reached the step.
    pub(super) nth: u32,
}

/// A report of a child.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "line", rename_all = "snake_case")]
pub(super) enum Report {
    /// The child is ready.
    Ready {
        /// The address for applications.
        public: SocketAddr,
        /// The address for operators. A bank has none.
        admin: Option<SocketAddr>,
    },
    /// The child did a step.
    Step(StepReport),
    /// The child cannot continue.
    Failed {
        /// What went wrong and what to do, for people.
        error: String,
    },
}

/// A step of a child.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StepReport {
    /// The time from [`micros`].
    pub(super) at_us: u64,
    /// The step's name.
    pub(super) step: String,
    /// The transaction, if it belongs to one.
    pub(super) gid: Option<Gid16>,
    /// The branch, if it belongs to one.
    pub(super) branch: Option<u64>,
    /// Whether the child kills itself after this report.
    pub(super) fatal: bool,
}

/// A gid as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct Gid16(pub(super) Gid);

impl TryFrom<String> for Gid16 {
    type Error = pactum_core::id::NameError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse().map(Self)
    }
}

impl From<Gid16> for String {
    fn from(gid: Gid16) -> Self {
        gid.0.to_string()
    }
}

/// Microseconds of the monotonic clock, which all processes of this machine share. Only for display.
pub(super) fn micros() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    seconds * 1_000_000 + u64::try_from(now.tv_nsec).unwrap_or(0) / 1_000
}
