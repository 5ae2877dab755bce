//! The state of a log, for operators and other coordinators: its identity, its replication, its incarnations, and which
//! of them are in doubt because it went back in time.

use std::time::{Duration, SystemTime};

use pactum_core::id::{Cluster, Gid, Incarnation};

/// What operators are told of a [surviving commit](super::DecisionLog::surviving_commits).
pub const SURVIVES: &str = "its commit survives on a minority of the log's servers";

/// Whether a transaction cannot be aborted before a release, by the text that says what it waits for.
pub fn waits_for_release(waits_for: &str) -> bool {
    waits_for.starts_with("an operator: ") && waits_for.contains("`pactum quarantine release`")
}

/// How a log is replicated, as reported by its server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replication {
    /// The setting `synchronous_standby_names`; empty if a commit waits for no standby.
    pub configured: String,
    /// How many standbys each commit waits for, read from [`configured`](Self::configured). With 0 a failover may lose
    /// acknowledged commits. That is noticed, and in-doubt branches then wait for an operator. A quorum is recommended:
    /// `ANY 1 (a, b)`.
    pub required: u32,
    /// Synchronous standbys that are streaming now. If there are fewer than [`required`](Self::required), every commit
    /// waits.
    pub confirmed: u32,
    /// Whether this role may see all standbys. Without `pg_monitor` it may not, and `confirmed` may be too low.
    pub visible: bool,
}

/// How many standbys a commit waits for with this `synchronous_standby_names`.
pub fn standbys_required(names: &str) -> u32 {
    pactum_guards::standbys::required(names)
}

/// An incarnation whose commits may have been lost when the log went back in time.
///
/// It is ended. Its transactions without a record are not aborted until the doubt is lifted: by its own coordinator, if
/// that still runs and finds everything that was acknowledged to it, or by an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DoubtedIncarnation {
    /// Its id.
    pub incarnation: Incarnation,
    /// Where it served; empty if its row is missing.
    pub address: String,
}

/// Which doubts an operator lifts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// That of one incarnation, even if its row is missing.
    One(Incarnation),
    /// All, including those of incarnations whose rows are missing.
    All,
}

/// The state of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogStatus {
    /// `postgres`, `sqlite` or `memory`.
    pub kind: &'static str,
    /// The name shared by all coordinators on this log.
    pub cluster: Cluster,
    /// The floor.
    pub floor: Gid,
    /// The server's system identifier and timeline; `None` for a log without a server.
    pub server: Option<ServerIdentity>,
    /// How often the log went back in time, as noticed by itself or reported by an operator.
    pub switches: u64,
    /// Whether incarnations without a row are in doubt.
    pub absent_doubted: bool,
    /// `None` for a log in a single file.
    pub replication: Option<Replication>,
    /// Incarnations that are live, in doubt, or ended and not recovered; oldest first.
    pub incarnations: Vec<IncarnationStatus>,
    /// The last hundred events about lost records and doubts, newest first.
    pub events: Vec<LogEvent>,
}

impl LogStatus {
    /// Shows the live incarnations as in doubt, because the next coordinator will put them in doubt.
    pub(super) fn doubt(&mut self, why: &str) {
        self.absent_doubted = true;
        for seen in &mut self.incarnations {
            seen.doubted |= seen.live;
        }
        let event = LogEvent {
            at: SystemTime::now(),
            kind: LogEventKind::Doubted,
            incarnation: None,
            who: "this program".into(),
            detail: format!("{why}; not recorded yet: the next coordinator does that, or `pactum log doubt`"),
        };
        self.events.insert(0, event);
    }
}

/// One of several servers of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerState {
    /// `host:port/database`.
    pub address: String,
    /// Since when it does not answer this process, or does not take its writes; `None` if it does both.
    pub down_since: Option<SystemTime>,
    /// Why it does not answer; empty if it does.
    pub problem: String,
    /// On how many coordinators it has no vote, because it lost what it knew of them, or was away when they started. It gets
    /// one by itself. Until then, the loss of another server can take decisions along.
    pub without_vote: u64,
}

impl ServerState {
    /// How [`problem`](Self::problem) begins if a wrong database answers at the address.
    pub const REFUSED: &str = "refused: ";

    /// How it begins if the database lacks the log's tables, or this role may not use them.
    pub const NOT_READY: &str = "the log's schema is not ready: ";
}

/// Identifies a server and its timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServerIdentity {
    /// Generated when the server's files were created. Copies have the same one.
    pub system: u64,
    /// Raised by each promotion and restore.
    pub timeline: u32,
}

/// An incarnation as operators see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncarnationStatus {
    /// Its id.
    pub incarnation: Incarnation,
    /// The address at which its coordinator serves or served.
    pub address: String,
    /// When it was started, by the log's clock.
    pub started_at: SystemTime,
    /// When it was ended, by the log's clock.
    pub ended_at: Option<SystemTime>,
    /// Whether it has not been ended.
    pub live: bool,
    /// Whether all its commits are finished, or other coordinators drive them.
    pub recovered: bool,
    /// Whether some of its commits may have been lost.
    pub doubted: bool,
}

/// The result of [`DecisionLog::probe`](super::DecisionLog::probe).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogProbe {
    /// How long a minimal forced write took; `None` if the log forces nothing.
    pub write: Option<Duration>,
    /// The log's clock minus this process's clock, in microseconds. The error is at most half of the time that the
    /// question took.
    pub clock_difference_microseconds: i64,
}

/// An event about lost records or doubts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEvent {
    /// When, by the log's clock.
    pub at: SystemTime,
    /// What happened.
    pub kind: LogEventKind,
    /// The incarnation, if the event is about a single one.
    pub incarnation: Option<Incarnation>,
    /// The database user who recorded it.
    pub who: String,
    /// The reason, for people.
    pub detail: String,
}

/// The kinds of events about lost records or doubts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogEventKind {
    /// The log went back in time, or an operator said so. All live incarnations are ended and in doubt.
    Doubted,
    /// A coordinator found everything that had been acknowledged to its incarnation. The doubt is lifted.
    Vouched,
    /// A coordinator found that decisions are missing that had been acknowledged to it.
    Lost,
    /// An operator lifted doubts.
    Released,
}

impl LogEventKind {
    /// The name that is stored and printed.
    pub fn name(self) -> &'static str {
        match self {
            Self::Doubted => "doubted",
            Self::Vouched => "vouched",
            Self::Lost => "lost",
            Self::Released => "released",
        }
    }

    /// The kind with this [`name`](Self::name).
    pub(super) fn from_name(name: &str) -> Option<Self> {
        [Self::Doubted, Self::Vouched, Self::Lost, Self::Released]
            .into_iter()
            .find(|kind| kind.name() == name)
    }
}

/// How many events are kept and shown. They are as rare as failovers.
pub(super) const EVENTS_MAX: u32 = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_standbys_is_read_from_every_form() {
        let cases = [
            ("", 0),
            ("  ", 0),
            ("*", 1),
            ("a", 1),
            ("a, b", 1),
            ("2 (a, b, c)", 2),
            ("FIRST 2 (a, b, c)", 2),
            ("ANY 1(a, b)", 1),
            ("any 3 (*)", 3),
        ];
        for (names, required) in cases {
            assert_eq!(standbys_required(names), required, "{names:?}");
        }
    }
}
