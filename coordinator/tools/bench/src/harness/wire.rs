//! The messages between `pactum bench` and its children: orders and then commands on stdin, reports on stdout. Each is
//! one line of JSON. Orders may contain passwords, so they are not passed as arguments.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::identity::Identity;
use crate::report::conflicts::Conflicts;

/// The error for an order that cannot be read.
pub const UNCLEAR: &str = "this is not a valid order of `pactum bench`";

/// The role of a child; its first line.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Orders {
    /// A coordinator as `pactum serve` runs it, except for these settings.
    Coordinator(CoordinatorOrders),
    /// A participant that votes at once and does nothing.
    Idle(IdleOrders),
    /// A participant with accounts in PostgreSQL.
    Bank(DatabaseOrders),
    /// Generates load on command.
    Load,
    /// Delays what is sent to databases.
    Delay(DelayOrders),
}

/// Orders for the process that delays.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DelayOrders {
    /// The URLs of the databases.
    pub databases: Vec<String>,
    /// What is added to each round trip.
    pub delay: Duration,
}

/// The round trip to a delayed database while nothing else runs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[allow(clippy::struct_field_names, reason = "a field of a report names its unit")]
pub struct RoundTrip {
    /// The delay that was asked for.
    pub delay_ms: f64,
    /// The median with the delay.
    pub measured_ms: f64,
    /// The median without the forwarder.
    pub direct_ms: f64,
}

/// Orders for a coordinator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CoordinatorOrders {
    /// The URL of its log.
    pub log: String,
    /// The age at which undecided transactions are recorded for operators, if not the default.
    pub prepare_record_after: Option<Duration>,
    /// Its certificate, if it has one.
    pub identity: Option<Identity>,
}

/// Orders for a participant that does nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct IdleOrders {
    /// Its resource.
    pub resource: String,
    /// Its certificate, if it has one.
    pub identity: Option<Identity>,
    /// The coordinator's URL.
    pub coordinator: String,
}

/// Orders for a participant with a PostgreSQL database.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DatabaseOrders {
    /// Its resource.
    pub resource: String,
    /// The coordinator's URL.
    pub coordinator: String,
    /// The URL of its database.
    pub database: String,
    /// The number of connections: for a bank's work, or for ending branches.
    pub connections: u32,
}

/// The next command for a child that generates load.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Run {
    /// The work, which is repeated.
    pub work: Work,
    /// How many do it at the same time.
    pub in_flight: usize,
    /// The time before anything is measured.
    pub warm_up: Duration,
    /// The measured time.
    pub measure: Duration,
    /// The measurement goes on after its time until this much is done. With 0, the warm-up is not prolonged either.
    pub done_min: u64,
    /// What a transfer on sqlx connections runs instead of one update in each bank. `tests/peers/run` orders this.
    #[serde(default)]
    pub shape: Option<Shape>,
}

/// The statements of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shape {
    /// Each step has a statement for the first bank, for the second, or for both at once.
    pub steps: Vec<[Option<String>; 2]>,
    /// Whether half of the transactions exchange the two banks.
    pub is_mixed: bool,
    /// Whether the transactions decline the waiting rule.
    #[serde(default)]
    pub declines_wait: bool,
}

impl Run {
    /// A measurement of this duration, after the usual warm-up.
    pub fn new(work: Work, in_flight: usize, measure: Duration, done_min: u64) -> Self {
        Self { work, in_flight, warm_up: warm_up(measure), measure, done_min, shape: None }
    }
}

/// The duration of the warm-up before a measurement of this duration.
pub fn warm_up(measure: Duration) -> Duration {
    measure / 4
}

/// The work of a load, which is repeated.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Work {
    /// Transactions with a branch at each resource, with the SDK.
    Submit(SubmitWork),
    /// The same with unary calls.
    UnarySubmit(SubmitWork),
    /// Unary calls that do nothing: health checks of the coordinator at this URL.
    Nothing { coordinator: String },
    /// Rows of the decision log, written without a coordinator.
    Rows(RowsWork),
    /// Transfers between two banks, with the SDK.
    Transfer(TransferWork),
    /// The same with two-phase commit without a coordinator.
    HandWritten(HandWrittenWork),
    /// The same by a service with an embedded coordinator.
    OneProcess(OneProcessWork),
    /// Transfers in two nested local transactions.
    Nested(NestedWork),
    /// The same two updates in one local transaction, in the database `bank`.
    OneDatabase { bank: String, connections: u32 },
    /// Transactions with one branch, which are decided in the branch's own database.
    OneBranch(OneBranchWork),
}

/// Transactions of branches that do nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SubmitWork {
    /// The coordinator.
    pub coordinator: String,
    /// The application's certificate, if it has one.
    pub identity: Option<Identity>,
    /// The resources that have a branch in each.
    pub resources: Vec<String>,
    /// The operation of the branches.
    pub operation: String,
}

/// Rows like one that a coordinator has written.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RowsWork {
    /// The database.
    pub url: String,
    /// Rows in one statement.
    pub batch: usize,
    /// The text of the column `branches`.
    pub branches: String,
    /// The text of the column `details`.
    pub details: String,
}

/// Transfers with a branch at each of two banks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TransferWork {
    /// The coordinator.
    pub coordinator: String,
    /// The banks' resources.
    pub banks: [String; 2],
}

/// Transfers by a service that has both databases.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OneProcessWork {
    /// The banks' databases.
    pub banks: [String; 2],
    /// The database for the decisions.
    pub log: String,
    /// Connections to each bank for the work.
    pub connections: u32,
    /// How the service does it.
    pub way: Way,
    /// Whether Pactum opens the sessions, instead of borrowing those of a pool.
    #[serde(default)]
    pub owns_sessions: bool,
    /// Whether both banks commit at once.
    #[serde(default)]
    pub is_unordered: bool,
    /// Hot rows: all transfers share this many accounts of each bank.
    pub accounts: Option<u32>,
}

/// How a service changes a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Way {
    /// With statements that run at the commit.
    Statements,
    /// On sqlx connections, both databases at once.
    Sqlx,
    /// On sqlx connections, one database after the other.
    SqlxInTurn,
    /// The same on handles.
    Handles,
}

/// Transfers between two databases without a coordinator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HandWrittenWork {
    /// The banks' databases.
    pub banks: [String; 2],
    /// The database for the decisions. `None`: they are not written.
    pub decisions: Option<String>,
    /// Whether decisions that wait are written together.
    #[serde(default)]
    pub grouped: bool,
    /// Whether the first bank is changed before the second, instead of both at once.
    #[serde(default)]
    pub in_turn: bool,
    /// Hot rows: all transfers share this many accounts of each bank.
    pub accounts: Option<u32>,
    /// Connections to each database.
    pub connections: u32,
}

/// Transfers in two nested local transactions. `tests/peers/run` orders them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NestedWork {
    /// The databases.
    pub banks: [String; 2],
    /// Connections to each.
    pub connections: u32,
    /// Whether these addresses are those of a gateway. Otherwise the two commits are not atomic.
    pub through_gateway: bool,
    /// Whether the second bank commits with the root, as in the packages.
    #[serde(default)]
    pub offers_commit: bool,
}

/// Transactions with one branch, at a bank that has a marker table.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OneBranchWork {
    /// The coordinator.
    pub coordinator: String,
    /// The bank's database.
    pub bank: String,
    /// Connections to it.
    pub connections: u32,
}

/// Reports of a child.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Report {
    /// The child is ready.
    Ready {
        /// The address at which a coordinator serves applications and participants.
        public: Option<SocketAddr>,
        /// The address at which it serves operators.
        admin: Option<SocketAddr>,
    },
    /// The warm-up is over, or the next phase has begun.
    Began,
    /// The measured time is over.
    Ending,
    /// The load has ended, and nothing is in flight.
    Ended(Measured),
    /// The results of another kind of load.
    Results(serde_json::Value),
    /// The databases can be reached with a delay.
    Delaying {
        /// Their URLs, in the order of the orders.
        databases: Vec<String>,
        /// The round trip to the first.
        round_trip: RoundTrip,
    },
    /// The child cannot continue.
    Failed {
        /// The error, with a hint what to do.
        error: String,
    },
}

impl Report {
    /// Ready, without an address.
    pub const READY: Self = Self::Ready { public: None, admin: None };
}

/// Results between the warm-up and the end.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Measured {
    /// When the measured time began and ended, by the clock that all processes share.
    pub period: Option<Range<SystemTime>>,
    /// The measured time.
    pub seconds: f64,
    /// Transactions that committed in that time, or rows or calls.
    pub done: u64,
    /// The same over the whole run, warm-up and end included.
    pub done_in_all: u64,
    /// Everything except commits.
    pub errors: u64,
    /// The text of the first error.
    pub first_error: Option<String>,
    /// The median latency in milliseconds. For rows: of a statement.
    pub p50_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
    /// The 99.9th percentile.
    pub p999_ms: f64,
    /// Repeated and failed transfers, and the longest wait.
    pub conflicts: Conflicts,
}

/// A rate per second.
pub fn per_second(count: u64, seconds: f64) -> f64 {
    count as f64 / seconds.max(f64::MIN_POSITIVE)
}
