//! Reads the decisions about prepared branches from the decision log, without a coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use pactum_coordinator::config::LogUrl;
use pactum_coordinator::decision_log::{Access, DecisionLog, DecisionLogError, Proposal, heartbeats};
use pactum_coordinator::{Config, OpenLogError, open_log_for};
use pactum_core::commit_order::{CommitOrder, Nesting};
use pactum_core::id::{Cluster, Gid, Incarnation, PreparedName, TransactionId};
use pactum_core::outcome::{DecidedBranch, Decision, DecisionRecord, LookUpResult, ProposalResult};
use pactum_core::vote::{AbortKind, AbortReason, Evidence};
use pactum_timers::command::HEARTBEAT_STILL;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::server;

/// What the log says about a branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LogAnswer {
    /// No log was given.
    NotAsked,
    /// The log did not answer.
    Unreachable {
        /// The error message.
        problem: String,
    },
    /// The log belongs to another cluster, so a missing record means nothing.
    OtherCluster(Cluster),
    /// Commit is decided.
    Commit {
        /// The evidence of the branch's vote; `None` if the decision does not include this branch.
        decided: Option<Evidence>,
        turn: CommitPosition,
    },
    /// Abort is decided.
    Abort {
        /// Why; may be empty.
        reason: String,
    },
    /// Another owner's transaction has the gid, so this one can never be decided.
    TakenByAnother,
    /// No record.
    NoRecord(Owner),
    /// No record, but it may be missing: the log went back in time, and the owner is in doubt.
    Doubted,
    /// The owner is in doubt, and a minority of the log's servers still has a commit.
    Survives,
    /// Too few of the servers that answer have this record. It takes a write to settle it, and this command only reads.
    Unsettled(Decision),
    /// The log no longer has records of that age.
    Forgotten,
    /// There is a record, but it cannot be read.
    Unreadable,
}

/// The coordinator that owns an undecided transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// Its heartbeat advances.
    Alive {
        /// The address at which it serves.
        address: String,
    },
    /// It is not marked as ended, but its heartbeat stands still.
    Silent,
    /// It is marked as ended.
    Ended,
}

/// A branch's place in the commit order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CommitPosition {
    pub(super) inside: Vec<DecidedBranch>,
    pub(super) order: CommitOrder,
}

/// The decision log, or why it cannot be read.
#[derive(Debug)]
pub(super) enum LogReader {
    /// None was given.
    NotNamed,
    /// It could not be opened.
    Closed {
        /// Its URL.
        url: LogUrl,
        /// Why; reported when the log is needed.
        error: OpenLogError,
    },
    /// It is open.
    Open {
        /// Its URL.
        url: LogUrl,
        /// The connection.
        log: Arc<dyn DecisionLog>,
    },
}

/// The time between looks at the heartbeats.
const LOOK: Duration = Duration::from_millis(100);

/// The most gids in one query.
const GIDS_MAX: usize = 500;

/// How often an abort is proposed before its result counts as unknown. Each attempt uses a new connection.
const PROPOSALS_MAX: u32 = 3;

impl LogReader {
    /// Opens the log. If it cannot be reached, the result is [`Closed`](Self::Closed), not a failure.
    pub(super) async fn open(url: Option<LogUrl>, access: Access) -> Result<Self, Failure> {
        let Some(url) = url else { return Ok(Self::NotNamed) };
        if url.reveal().starts_with("memory:") {
            return Err(Failure::usage("a log in memory cannot be read by another process")
                .next("write it like postgres://user@host/database or sqlite:path/to/log.db"));
        }
        match open_log_for(url.reveal(), &Config::default(), access).await {
            Ok(log) => Ok(Self::Open { url, log }),
            Err(error @ OpenLogError::UnknownScheme { .. }) => Err(server::open_failure(&url, &error)),
            Err(error @ OpenLogError::Log(_)) => Ok(Self::Closed { url, error }),
        }
    }

    /// The log's cluster, if the log is open.
    pub(super) fn cluster(&self) -> Option<&Cluster> {
        match self {
            Self::Open { log, .. } => Some(log.cluster()),
            Self::NotNamed | Self::Closed { .. } => None,
        }
    }

    /// Whether its server gave no answer at all, not even a refusal.
    pub(super) fn is_unreachable(&self) -> bool {
        match self {
            Self::Closed { error: OpenLogError::Log(DecisionLogError::Database(error)), .. } => {
                is_silence(error.as_ref())
            }
            Self::Closed { .. } | Self::NotNamed | Self::Open { .. } => false,
        }
    }

    /// Whether the log is a file that does not exist.
    pub(super) fn is_missing(&self) -> bool {
        match self {
            Self::Closed { error: OpenLogError::Log(DecisionLogError::Database(error)), .. } => {
                error.downcast_ref::<io::Error>().is_some_and(is_not_found)
            }
            Self::Closed { .. } | Self::NotNamed | Self::Open { .. } => false,
        }
    }

    /// The failure to report if the log is needed but not open.
    pub(super) fn failure(&self) -> Option<Failure> {
        match self {
            Self::NotNamed => Some(
                Failure::usage("the decision is unknown: no log was given")
                    .next("give --log URL, --log-file FILE or --config FILE"),
            ),
            Self::Closed { url, error } => Some(server::open_failure(url, error)),
            Self::Open { .. } => None,
        }
    }

    /// What the log says about each branch, in the order of `names`.
    pub(super) async fn answers(&self, names: &[PreparedName]) -> Vec<LogAnswer> {
        let (url, log) = match self {
            Self::NotNamed => return vec![LogAnswer::NotAsked; names.len()],
            Self::Closed { url, error } => {
                let problem = problem(url, error);
                return vec![LogAnswer::Unreachable { problem }; names.len()];
            }
            Self::Open { url, log } => (url, log),
        };
        let asked: BTreeSet<Gid> =
            names.iter().filter(|name| name.cluster == *log.cluster()).map(|name| name.id.gid).collect();
        match self.read(log, asked.into_iter().collect(), names).await {
            Ok(read) => names.iter().map(|name| read.answer(log.cluster(), name)).collect(),
            Err(error) => {
                let problem = problem(url, &error);
                vec![LogAnswer::Unreachable { problem }; names.len()]
            }
        }
    }

    async fn read(
        &self,
        log: &Arc<dyn DecisionLog>,
        gids: Vec<Gid>,
        names: &[PreparedName],
    ) -> Result<Read, DecisionLogError> {
        let mut read = Read::default();
        for chunk in gids.chunks(GIDS_MAX) {
            read.results.extend(chunk.iter().copied().zip(log.look_up(chunk).await?));
        }
        let unknown = read.results.iter().filter(|(_, result)| **result == LookUpResult::Unknown);
        for chunk in unknown.map(|(gid, _)| *gid).collect::<Vec<_>>().chunks(GIDS_MAX) {
            read.unsettled
                .extend(log.unsettled(chunk).await?.iter().map(|record| (record.id, record.decision)));
        }
        let away = log.servers().into_iter().filter(|server| server.down_since.is_some());
        let away: Vec<String> =
            away.map(|server| format!("{}: {}", server.address, server.problem)).collect();
        read.away =
            (!away.is_empty()).then(|| format!("too few of its servers can tell ({})", away.join("; ")));
        let undecided = |name: &&PreparedName| match read.results.get(&name.id.gid) {
            Some(LookUpResult::NoRecord) => name.cluster == *log.cluster(),
            Some(_) | None => false,
        };
        let owners: BTreeSet<Incarnation> =
            names.iter().filter(undecided).map(|name| name.id.incarnation).collect();
        if owners.is_empty() {
            return Ok(read);
        }
        let ids: Vec<TransactionId> = names.iter().filter(undecided).map(|name| name.id).collect();
        read.surviving = log.surviving_commits(&ids).await?;
        read.doubted = log.doubted_of(&owners.iter().copied().collect::<Vec<_>>()).await?;
        read.doubted.extend(heartbeats::lacking(&**log, ids).await?.iter().map(|id| id.incarnation));
        read.owners = living(log, &owners).await?;
        Ok(read)
    }

    /// Writes an abort to the log unless there is a decision, and returns the decision that the log then has. It is
    /// durable if the result is [`LogAnswer::Abort`] or [`LogAnswer::Commit`].
    pub(super) async fn close(&self, name: &PreparedName, reason: &str) -> LogAnswer {
        let Self::Open { url, log } = self else {
            return LogAnswer::Unreachable { problem: "the log is not open".to_owned() };
        };
        if name.cluster != *log.cluster() {
            return LogAnswer::OtherCluster(log.cluster().clone());
        }
        let reason = AbortReason::new(AbortKind::Resolved, reason);
        let proposal = Proposal { record: DecisionRecord::abort(name.id, reason.clone()), number: 0 };
        let mut problem = "the log's answer was lost".to_owned();
        for _ in 0..PROPOSALS_MAX {
            if let Err(error) =
                heartbeats::check_aborts(&**log, Incarnation::NIL, std::slice::from_ref(&proposal)).await
            {
                problem = self::problem(url, &error);
                continue;
            }
            let mut writer = match log.open_writer().await {
                Ok(writer) => writer,
                Err(error) => {
                    problem = self::problem(url, &error);
                    continue;
                }
            };
            // The writer of an abort needs no incarnation.
            let result = writer.write(Incarnation::NIL, std::slice::from_ref(&proposal)).await.pop();
            match result {
                Some(ProposalResult::Won) => return LogAnswer::Abort { reason: reason.message.to_string() },
                Some(ProposalResult::Lost(record)) => return answer_of(&record, name),
                Some(ProposalResult::Forgotten) => return LogAnswer::Forgotten,
                Some(ProposalResult::Doubted) => return LogAnswer::Doubted,
                // Proposing the same record again shows whether it was written (law 5).
                Some(ProposalResult::Fenced | ProposalResult::Unknown) | None => {
                    if let Some(told) = writer.problem() {
                        problem = told.text;
                    }
                }
            }
        }
        LogAnswer::Unreachable { problem }
    }
}

/// What was read from the log.
#[derive(Debug, Default)]
struct Read {
    results: BTreeMap<Gid, LookUpResult>,
    doubted: BTreeSet<Incarnation>,
    surviving: BTreeSet<TransactionId>,
    unsettled: BTreeMap<TransactionId, Decision>,
    /// If some of several servers did not answer, that explains an unknown result.
    away: Option<String>,
    owners: BTreeMap<Incarnation, Owner>,
}

impl Read {
    fn answer(&self, cluster: &Cluster, name: &PreparedName) -> LogAnswer {
        if name.cluster != *cluster {
            return LogAnswer::OtherCluster(cluster.clone());
        }
        if let Some(decision) = self.unsettled.get(&name.id) {
            return LogAnswer::Unsettled(*decision);
        }
        match self.results.get(&name.id.gid) {
            Some(LookUpResult::Stands(record)) => answer_of(record, name),
            Some(LookUpResult::Forgotten) => LogAnswer::Forgotten,
            Some(LookUpResult::Unknown) | None => {
                self.away.clone().map_or(LogAnswer::Unreadable, |problem| LogAnswer::Unreachable { problem })
            }
            Some(LookUpResult::NoRecord) if self.surviving.contains(&name.id) => LogAnswer::Survives,
            Some(LookUpResult::NoRecord) if self.doubted.contains(&name.id.incarnation) => LogAnswer::Doubted,
            Some(LookUpResult::NoRecord) => {
                let owner = self.owners.get(&name.id.incarnation);
                LogAnswer::NoRecord(owner.cloned().unwrap_or(Owner::Ended))
            }
        }
    }
}

fn answer_of(record: &DecisionRecord, name: &PreparedName) -> LogAnswer {
    match record.decision {
        _ if record.id != name.id => LogAnswer::TakenByAnother,
        Decision::Commit => LogAnswer::Commit {
            decided: record.branch(name.branch).map(|decided| decided.evidence.clone()),
            turn: CommitPosition {
                inside: record.inside(name.branch).cloned().collect(),
                order: Nesting::of(&record.details).order(),
            },
        },
        Decision::Abort => {
            let reason = record.reason.as_ref().map(|reason| reason.message.to_string());
            LogAnswer::Abort { reason: reason.unwrap_or_default() }
        }
    }
}

/// Finds out which of these coordinators are running. It watches their heartbeats and does not rely on their clocks.
pub(super) async fn living(
    log: &Arc<dyn DecisionLog>,
    owners: &BTreeSet<Incarnation>,
) -> Result<BTreeMap<Incarnation, Owner>, DecisionLogError> {
    // While we have a log file open, no coordinator can use it.
    if log.kind() != "postgres" {
        return Ok(BTreeMap::new());
    }
    // With the nil incarnation, this call raises no heartbeat and ends no incarnation.
    let look = async || {
        let view = log.heartbeat(Incarnation::NIL).await?;
        let seen = view.incarnations.into_iter().filter(|seen| owners.contains(&seen.incarnation));
        Ok::<_, DecisionLogError>(seen.map(|seen| (seen.incarnation, seen)).collect::<BTreeMap<_, _>>())
    };
    let first = look().await?;
    let mut found: BTreeMap<_, _> = first.keys().map(|incarnation| (*incarnation, Owner::Silent)).collect();
    let until = tokio::time::Instant::now() + HEARTBEAT_STILL.get();
    while found.values().any(|owner| *owner == Owner::Silent) && tokio::time::Instant::now() < until {
        tokio::time::sleep(LOOK).await;
        let now = look().await?;
        for (incarnation, owner) in &mut found {
            match (first.get(incarnation), now.get(incarnation)) {
                (Some(before), Some(seen)) if seen.beats != before.beats => {
                    *owner = Owner::Alive { address: seen.address.clone() };
                }
                (_, None) => *owner = Owner::Ended,
                (_, Some(_)) => {}
            }
        }
    }
    Ok(found)
}

fn is_not_found(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
}

/// How the log's error message begins if the server did not answer in time.
const NO_ANSWER: &str = "no answer within";

/// Whether the server gave no answer: no connection, a broken one, or a timeout. All other errors, also unknown ones,
/// count as an answer of a server that is reachable.
fn is_silence(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut next = Some(error);
    while let Some(error) = next {
        // A missing log file was deleted, or its path is wrong. It does not count as unreachable.
        let is_io = error.downcast_ref::<io::Error>().is_some_and(|error| !is_not_found(error))
            || matches!(error.downcast_ref::<sqlx::Error>(), Some(sqlx::Error::Io(_)));
        if is_io || error.to_string().starts_with(NO_ANSWER) {
            return true;
        }
        next = error.source();
    }
    false
}

/// An error and its sources on one line, without the password in the log's URL.
fn problem(url: &LogUrl, error: &(dyn std::error::Error + 'static)) -> String {
    let mut parts: Vec<String> = Vec::new();
    let mut next = Some(error);
    while let Some(error) = next {
        let text = error.to_string();
        if !text.is_empty() && !parts.iter().any(|part| part.contains(&text)) {
            parts.push(text);
        }
        next = error.source();
    }
    parts.join(": ").replace(url.reveal(), &url.to_string())
}

/// The failure when the audit entry that must come first could not be written. For `map_err`.
pub(super) fn not_written(url: &LogUrl, error: &DecisionLogError) -> Failure {
    Failure::new(
        Exit::Failed,
        format!("nothing was done: the audit entry could not be written to the log {url}"),
    )
    .because(error)
}
