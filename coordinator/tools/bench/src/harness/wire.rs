//! The messages between `pactum bench` and its children: orders and then commands on stdin, reports on stdout. Each is
//! one line of JSON. Orders may contain passwords, so they are not passed as arguments.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::identity::Identity;
use crate::report::conflicts::Conflicts;

/// The error for an order that cannot be read.
pub(crate) const UNCLEAR: &str = "this is not a valid order of `pactum bench`";

/// The role of a child; its first line.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Orders {
    /// A coordinator as `pactum serve` runs it, except for these settings.
    Coordinator(CoordinatorOrders),
    /// A participant that votes at once and does nothing.
    Idle(IdleOrders),
    /// A participant with accounts in PostgreSQL.
    Bank(DatabaseOrders),
    /// A participant with a PostgreSQL database.
    Keeper(DatabaseOrders),
    /// Generates load on command.
    Load,
    /// Generates load without a pause, and is informed of phases.
    Phased(PhasedOrders),
    /// Opens transactions and leaves them open.
    Opener(OpenerOrders),
    /// Generates a given load, at a fixed rate or with a fixed number in flight.
    Flood(FloodOrders),
    /// Delays what is sent to databases.
    Delay(DelayOrders),
}

/// Orders for the process that delays.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DelayOrders {
    /// The URLs of the databases.
    pub(crate) databases: Vec<String>,
    /// What is added to each round trip.
    pub(crate) delay: Duration,
}

/// The round trip to a delayed database while nothing else runs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[allow(clippy::struct_field_names, reason = "a field of a report names its unit")]
pub(crate) struct RoundTrip {
    /// The delay that was asked for.
    pub(crate) delay_ms: f64,
    /// The median with the delay.
    pub(crate) measured_ms: f64,
    /// The median without the forwarder.
    pub(crate) direct_ms: f64,
}

/// Orders for a coordinator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CoordinatorOrders {
    /// The URL of its log.
    pub(crate) log: String,
    /// The age at which undecided transactions are recorded for operators, if not the default.
    pub(crate) prepare_record_after: Option<Duration>,
    /// Its certificate, if it has one.
    pub(crate) identity: Option<Identity>,
}

/// Orders for a participant that does nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct IdleOrders {
    /// Its resource.
    pub(crate) resource: String,
    /// Its certificate, if it has one.
    pub(crate) identity: Option<Identity>,
    /// The coordinator's URL.
    pub(crate) coordinator: String,
}

/// Orders for a participant with a PostgreSQL database.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DatabaseOrders {
    /// Its resource.
    pub(crate) resource: String,
    /// The coordinator's URL.
    pub(crate) coordinator: String,
    /// The URL of its database.
    pub(crate) database: String,
    /// The number of connections: for a bank's work, or for ending branches.
    pub(crate) connections: u32,
}

/// The next command for a child that generates load.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    /// The work, which is repeated.
    pub(crate) work: Work,
    /// How many do it at the same time.
    pub(crate) in_flight: usize,
    /// The time before anything is measured.
    pub(crate) warm_up: Duration,
    /// The measured time.
    pub(crate) measure: Duration,
    /// The measurement goes on after its time until this much is done. With 0, the warm-up is not prolonged either.
    pub(crate) done_min: u64,
    /// What a transfer on sqlx connections runs instead of one update in each bank. `tests/peers/run` orders this.
    #[serde(default)]
    pub(crate) shape: Option<Shape>,
}

/// The statements of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shape {
    /// Each step has a statement for the first bank, for the second, or for both at once.
    pub(crate) steps: Vec<[Option<String>; 2]>,
    /// Whether half of the transactions exchange the two banks.
    pub(crate) is_mixed: bool,
    /// Whether the transactions decline the waiting rule.
    #[serde(default)]
    pub(crate) declines_wait: bool,
}

impl Run {
    /// A measurement of this duration, after the usual warm-up.
    pub(crate) fn new(work: Work, in_flight: usize, measure: Duration, done_min: u64) -> Self {
        Self { work, in_flight, warm_up: warm_up(measure), measure, done_min, shape: None }
    }
}

/// The duration of the warm-up before a measurement of this duration.
pub(crate) fn warm_up(measure: Duration) -> Duration {
    measure / 4
}

/// Orders for a process that opens transactions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct OpenerOrders {
    /// The coordinator.
    pub(crate) coordinator: String,
    /// For each of these there is a participant, with a branch in every transaction.
    pub(crate) resources: Vec<String>,
}

/// The command to open more transactions.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Open {
    /// How many.
    pub(crate) transactions: u32,
}

/// Orders for a given load.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FloodOrders {
    /// The transactions.
    pub(crate) work: SubmitWork,
    /// The number of streams, each on its own connection.
    pub(crate) applications: usize,
}

/// The command for one run of a given load.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Flood {
    /// How much.
    pub(crate) amount: Amount,
    /// The time before anything is measured.
    pub(crate) warm_up: Duration,
    /// The measured time.
    pub(crate) measure: Duration,
}

/// When the next transaction begins.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Amount {
    /// After an answer, so that this many are always in flight.
    InFlight(usize),
    /// At this fixed rate per second, whatever the answers are.
    PerSecond(f64),
}

/// Orders for load in phases.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PhasedOrders {
    /// The transactions.
    pub(crate) work: SubmitWork,
    /// The number in flight.
    pub(crate) in_flight: usize,
}

/// Commands for load in phases.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Turn {
    /// Transactions that begin from now on belong to this phase. The first is [`Phase::WarmUp`].
    Phase(Phase),
    /// No more transactions begin. The results are reported when nothing is in flight.
    End,
}

/// The phases of such a run. A transaction belongs to the one in which it began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Phase {
    /// Not measured.
    WarmUp,
    /// Before the absence.
    Before,
    /// A participant is absent, or has just come back.
    During,
    /// After the absence.
    After,
}

impl Phase {
    /// All phases, in order.
    pub(crate) const ALL: [Self; 4] = [Self::WarmUp, Self::Before, Self::During, Self::After];
}

/// The work of a load, which is repeated.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Work {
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
pub(crate) struct SubmitWork {
    /// The coordinator.
    pub(crate) coordinator: String,
    /// The application's certificate, if it has one.
    pub(crate) identity: Option<Identity>,
    /// The resources that have a branch in each.
    pub(crate) resources: Vec<String>,
    /// The operation of the branches.
    pub(crate) operation: String,
}

/// Rows like one that a coordinator has written.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RowsWork {
    /// The database.
    pub(crate) url: String,
    /// Rows in one statement.
    pub(crate) batch: usize,
    /// The text of the column `branches`.
    pub(crate) branches: String,
    /// The text of the column `details`.
    pub(crate) details: String,
}

/// Transfers with a branch at each of two banks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TransferWork {
    /// The coordinator.
    pub(crate) coordinator: String,
    /// The banks' resources.
    pub(crate) banks: [String; 2],
}

/// Transfers by a service that has both databases.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct OneProcessWork {
    /// The banks' databases.
    pub(crate) banks: [String; 2],
    /// The database for the decisions.
    pub(crate) log: String,
    /// Connections to each bank for the work.
    pub(crate) connections: u32,
    /// How the service does it.
    pub(crate) way: Way,
    /// Whether Pactum opens the sessions, instead of borrowing those of a pool.
    #[serde(default)]
    pub(crate) owns_sessions: bool,
    /// Whether both banks commit at once.
    #[serde(default)]
    pub(crate) is_unordered: bool,
    /// Hot rows: all transfers share this many accounts of each bank.
    pub(crate) accounts: Option<u32>,
}

/// How a service changes a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Way {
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
pub(crate) struct HandWrittenWork {
    /// The banks' databases.
    pub(crate) banks: [String; 2],
    /// The database for the decisions. `None`: they are not written.
    pub(crate) decisions: Option<String>,
    /// Whether decisions that wait are written together.
    #[serde(default)]
    pub(crate) grouped: bool,
    /// Whether the first bank is changed before the second, instead of both at once.
    #[serde(default)]
    pub(crate) in_turn: bool,
    /// Hot rows: all transfers share this many accounts of each bank.
    pub(crate) accounts: Option<u32>,
    /// Connections to each database.
    pub(crate) connections: u32,
}

/// Transfers in two nested local transactions. `tests/peers/run` orders them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NestedWork {
    /// The databases.
    pub(crate) banks: [String; 2],
    /// Connections to each.
    pub(crate) connections: u32,
    /// Whether these addresses are those of a gateway. Otherwise the two commits are not atomic.
    pub(crate) through_gateway: bool,
    /// Whether the second bank commits with the root, as in the packages.
    #[serde(default)]
    pub(crate) offers_commit: bool,
}

/// Transactions with one branch, at a bank that has a marker table.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct OneBranchWork {
    /// The coordinator.
    pub(crate) coordinator: String,
    /// The bank's database.
    pub(crate) bank: String,
    /// Connections to it.
    pub(crate) connections: u32,
}

/// Reports of a child.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Report {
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
    /// The end of a load in phases, with the results in the order of [`Phase::ALL`].
    Phases(Vec<PhaseMeasured>),
    /// The transactions have been opened.
    Opened {
        /// The time that this took.
        seconds: f64,
    },
    /// A given load has ended, and no more answers are expected.
    Flooded(FloodMeasured),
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
    pub(crate) const READY: Self = Self::Ready { public: None, admin: None };
}

/// Results between the warm-up and the end.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Measured {
    /// When the measured time began and ended, by the clock that all processes share.
    pub(crate) period: Option<Range<SystemTime>>,
    /// The measured time.
    pub(crate) seconds: f64,
    /// Transactions that committed in that time, or rows or calls.
    pub(crate) done: u64,
    /// The same over the whole run, warm-up and end included.
    pub(crate) done_in_all: u64,
    /// Everything except commits.
    pub(crate) errors: u64,
    /// The text of the first error.
    pub(crate) first_error: Option<String>,
    /// The median latency in milliseconds. For rows: of a statement.
    pub(crate) p50_ms: f64,
    /// The 99th percentile.
    pub(crate) p99_ms: f64,
    /// The 99.9th percentile.
    pub(crate) p999_ms: f64,
    /// Repeated and failed transfers, and the longest wait.
    pub(crate) conflicts: Conflicts,
}

/// A rate per second.
pub(crate) fn per_second(count: u64, seconds: f64) -> f64 {
    count as f64 / seconds.max(f64::MIN_POSITIVE)
}

/// Results of the transactions that began in one phase.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PhaseMeasured {
    /// The length of the phase.
    pub(crate) seconds: f64,
    /// Transactions that committed.
    pub(crate) committed: u64,
    /// Aborted transactions, by the kind of reason.
    pub(crate) aborted: BTreeMap<String, u64>,
    /// Transactions without an outcome.
    pub(crate) errors: u64,
    /// The text of the first error.
    pub(crate) first_error: Option<String>,
    /// The median latency in milliseconds, of commits and aborts together.
    pub(crate) p50_ms: f64,
    /// The 99th percentile.
    pub(crate) p99_ms: f64,
    /// The latency of the slowest commit.
    pub(crate) longest_commit_ms: f64,
    /// The latency of the slowest abort.
    pub(crate) longest_abort_ms: f64,
}

/// Results of a given load.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FloodMeasured {
    /// The measured time.
    pub(crate) seconds: f64,
    /// Calls that were due in that time.
    pub(crate) offered: u64,
    /// Commits that were answered in that time.
    pub(crate) committed: u64,
    /// Calls that were shed in that time: refused with a time to wait, and nothing happened.
    pub(crate) shed: u64,
    /// Commits of the whole run, warm-up and end included.
    pub(crate) committed_in_all: u64,
    /// Calls of the whole run with another answer.
    pub(crate) errors: u64,
    /// The text of the first error.
    pub(crate) first_error: Option<String>,
    /// Calls without an answer.
    pub(crate) unanswered: u64,
    /// The median latency of commits in milliseconds, from when the call was due.
    pub(crate) p50_ms: f64,
    /// The 99th percentile.
    pub(crate) p99_ms: f64,
    /// The 99th percentile for shed calls.
    pub(crate) shed_p99_ms: f64,
}
