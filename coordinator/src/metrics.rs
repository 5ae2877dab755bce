//! The metrics of this coordinator.
//!
//! ```text
//!  shard (one task) ─▶ its own ShardMeter ─┐
//!  log writer, recovery, acts ─▶ counters ─┼─▶ scrape ─▶ /metrics
//!  registry, lifecycle, queues ────────────┘     (read at that moment)
//! ```
//!
//! * There is no global registry: each coordinator has its own, since a process may run several.
//! * Counters are relaxed atomics. Each shard has its own block of them, so that shards share no cache line. A scrape
//!   adds the blocks up.
//! * Counters need no question to a shard. Each shard keeps its number of transactions in doubt, and the age of the
//!   oldest, up to date (`shard/progress.rs`). What waits is looked up for a scrape, or taken from a recent look
//!   (`admin/health/poll.rs`).
//! * Ids are never labels. Resource names are, up to [`RESOURCES_MAX`](resources::RESOURCES_MAX) of them.
//!
//! `docs/reference/metrics.md` lists all metrics; a test compares it with a scrape.

mod aborts;
pub(crate) mod exposition;
mod failures;
pub(crate) mod health;
pub(crate) mod histogram;
mod history;
mod reloads;
pub(crate) mod resources;
pub(crate) mod shards;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use pactum_core::outcome::{Decision, HeuristicOutcome};
use parking_lot::Mutex;

use crate::decision_log::writer::Meter;
use aborts::Aborts;
pub(crate) use failures::{Failures, Series};
pub(crate) use health::{Recovery, not_ready};
use histogram::Histogram;
pub(crate) use history::History;
pub(crate) use reloads::Reloads;
use resources::Resources;
pub(crate) use resources::{CallKind, ResourceMeter};
pub(crate) use shards::{Ended, Phase, ShardMeter};

/// The metrics of one coordinator. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metrics(pub(crate) Arc<Counted>);

/// Has the expiry of the certificate that a gateway in this process shows to its clients.
pub(crate) static OF_GATEWAY: LazyLock<Metrics> = LazyLock::new(Metrics::default);

#[derive(Debug)]
pub(crate) struct Counted {
    shards: Mutex<Vec<Arc<ShardMeter>>>,
    pub(crate) resources: Resources,
    pub(crate) append_duration: Histogram,
    pub(crate) append_rows: Histogram,
    pub(crate) appends_unknown: AtomicU64,
    pub(crate) holds: Histogram,
    /// Those that were refused, and those that were taken.
    pub(crate) snapshots: [AtomicU64; 2],
    pub(crate) recovery_runs: [AtomicU64; 2],
    pub(crate) takeovers: AtomicU64,
    pub(crate) incarnations: AtomicU64,
    pub(crate) forgotten_rows: AtomicU64,
    pub(crate) outbox_rejects: [AtomicU64; 2],
    pub(crate) shed: [AtomicU64; Shed::ALL.len()],
    pub(crate) heuristics: [AtomicU64; 4],
    /// Counts by act and result.
    pub(crate) acts: Mutex<BTreeMap<(&'static str, &'static str), u64>>,
    pub(crate) overruled: [AtomicU64; 2],
    /// When the first certificate expires, in seconds since 1970; the largest number if there is none.
    pub(crate) certificate_ends: AtomicU64,
    reloads: Reloads,
    aborts: Aborts,
    failures: Failures,
}

impl Default for Counted {
    fn default() -> Self {
        Self {
            shards: Mutex::default(),
            resources: Resources::default(),
            append_duration: Histogram::of_seconds(),
            append_rows: Histogram::of_rows(),
            appends_unknown: AtomicU64::default(),
            holds: Histogram::of_seconds(),
            snapshots: Default::default(),
            recovery_runs: Default::default(),
            takeovers: AtomicU64::default(),
            incarnations: AtomicU64::default(),
            forgotten_rows: AtomicU64::default(),
            outbox_rejects: Default::default(),
            shed: Default::default(),
            heuristics: Default::default(),
            acts: Mutex::default(),
            overruled: Default::default(),
            certificate_ends: AtomicU64::new(u64::MAX),
            reloads: Reloads::default(),
            aborts: Aborts::default(),
            failures: Failures::default(),
        }
    }
}

/// Why a call was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shed {
    /// More open transactions than the limit.
    Transactions,
    /// A shard's queue was full.
    Queue,
    /// More attached participants than the limit.
    Participants,
    /// The log cannot be written.
    Log,
    /// The coordinator is stopping.
    Draining,
    /// A shard's own queues are too long.
    Overload,
}

impl Shed {
    pub(crate) const ALL: [Self; 6] =
        [Self::Transactions, Self::Queue, Self::Participants, Self::Log, Self::Draining, Self::Overload];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Transactions => "transactions",
            Self::Queue => "queue",
            Self::Participants => "participants",
            Self::Log => "log",
            Self::Draining => "draining",
            Self::Overload => "overload",
        }
    }
}

/// What happened to a message that a stream's send queue did not take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reject {
    /// It is sent later, when the participant has read more.
    Later,
    /// The stream was closed: its participant reads too slowly, or is gone.
    Cut,
}

/// Relaxed, because no other memory access depends on a counter.
fn add(counter: &AtomicU64, count: u64) {
    counter.fetch_add(count, Ordering::Relaxed);
}

impl Metrics {
    /// Adds the block of one more shard.
    pub(crate) fn of_shard(&self) -> Arc<ShardMeter> {
        let meter = Arc::new(ShardMeter::default());
        self.shards().push(Arc::clone(&meter));
        meter
    }

    /// Commits were held back for so long.
    pub(crate) fn held(&self, length: Duration) {
        self.0.holds.observe_time(length);
    }

    pub(crate) fn snapshot_ended(&self, is_taken: bool) {
        add(&self.0.snapshots[usize::from(is_taken)], 1);
    }

    pub(crate) fn shards(&self) -> parking_lot::MutexGuard<'_, Vec<Arc<ShardMeter>>> {
        self.0.shards.lock()
    }

    /// The meter of a resource. Resources beyond the limit share one.
    pub(crate) fn of_resource(&self, name: &str) -> Arc<ResourceMeter> {
        self.0.resources.meter(name)
    }

    /// The meter that the log writer reports each batch to.
    pub(crate) fn log_meter(&self) -> Meter {
        let counted = Arc::clone(&self.0);
        Arc::new(move |rows: usize, took: Duration, is_known: bool| {
            counted.append_duration.observe_time(took);
            counted.append_rows.observe(rows as u64);
            if !is_known {
                add(&counted.appends_unknown, 1);
            }
        })
    }

    /// Counts one pass of recovery over what ended incarnations left.
    pub(crate) fn recovery_ran(&self, well: bool) {
        add(&self.0.recovery_runs[usize::from(!well)], 1);
    }

    /// We ended another coordinator's incarnation because its heartbeat had stopped.
    pub(crate) fn took_over(&self) {
        add(&self.0.takeovers, 1);
    }

    pub(crate) fn incarnation_started(&self) {
        add(&self.0.incarnations, 1);
    }

    /// The log deleted this many rows at or below the floor.
    pub(crate) fn forgot(&self, rows: u64) {
        add(&self.0.forgotten_rows, rows);
    }

    pub(crate) fn outbox_rejected(&self, reject: Reject) {
        add(&self.0.outbox_rejects[reject as usize], 1);
    }

    /// A call was refused.
    pub(crate) fn shed(&self, why: Shed) {
        add(&self.0.shed[why as usize], 1);
    }

    /// A branch ended without the decision.
    pub(crate) fn heuristic(&self, outcome: HeuristicOutcome) {
        add(&self.0.heuristics[outcome as usize], 1);
    }

    /// An operator's act has finished. `act` is its name in the audit. `result` is `done`, `refused`, `failed`, or
    /// `changed` if the state differed from the plan's. Neither may hold text that an operator typed.
    pub(crate) fn act(&self, act: &'static str, result: &'static str) {
        let mut acts = self.0.acts.lock();
        *acts.entry((act, result)).or_insert(0) += 1;
    }

    /// An operator ended a branch by hand, with this end.
    pub(crate) fn overruled(&self, end: Decision) {
        add(&self.0.overruled[usize::from(end == Decision::Abort)], 1);
    }

    pub(crate) fn failures(&self) -> &Failures {
        &self.0.failures
    }

    /// The resources at which something has lately committed.
    pub(crate) fn committing(&self, within: Duration) -> Vec<String> {
        let all = self.0.resources.all().into_values();
        all.filter(|meter| meter.has_committed_within(within)).map(|meter| meter.name.to_string()).collect()
    }

    pub(crate) fn aborts(&self) -> &Aborts {
        &self.0.aborts
    }

    /// The files that are read again.
    pub(crate) fn reloads(&self) -> &Reloads {
        &self.0.reloads
    }

    /// Reports when the first configured certificate expires, in seconds since 1970.
    pub(crate) fn certificates_end(&self, first: Option<i64>) {
        let at = first.map_or(u64::MAX, |at| u64::try_from(at).unwrap_or(0));
        self.0.certificate_ends.store(at, Ordering::Relaxed);
    }
}
