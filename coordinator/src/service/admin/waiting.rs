//! A *look*: finds out what waits, since when and for whom. With the notes of the other coordinators, that gives the
//! [problems](crate::problems) of the cluster.
//!
//! ```text
//!  participants: what is prepared ─┐
//!  shards and log: what is in doubt├─▶ Facts ─▶ judge (pure) ─▶ what waits ─▶ overview ─▶ Latest
//!  log: heuristic outcomes ────────┘
//! ```
//!
//! A missing answer is listed as such, and the other answers are still shown. Without the log, a coordinator knows its
//! own transactions; without one participant, it shows the databases of the others.

mod in_doubt;
pub(crate) mod judge;
mod latest;
mod overview;
mod words;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pactum_core::id::{Gid, ResourceName};
use pactum_core::outcome::LookUpResult;
use pactum_proto::frames::transactions_service_server::TransactionsService as _;
use pactum_proto::v1;
use pactum_timers::coordinator::{LOG_PATIENCE, NAMES_PATIENCE, TRIAL_TIMEOUT};
use tonic::{Code, Request, Status};

use super::{Admin, branches};
use crate::decision_log::StoredHeuristic;
use crate::decision_log::causes::chain;
use crate::error::ServiceError;
use crate::metrics::not_ready;
use crate::problems::kind::ROWS_SUSPECT;
use crate::problems::note::Cluster;
use crate::wire::FINDINGS_MAX;
pub(super) use in_doubt::InDoubt;
pub(crate) use latest::Latest;
use latest::Wanted;

/// Limit of transactions, and of heuristic outcomes, that one look reads. With more, the count says "at least".
const READ_MAX: u32 = 1000;

/// Limit of heuristic outcomes whose transactions' names are looked up, and how long that may take.
const NAMED_MAX: usize = 100;

/// The input of `judge`.
#[derive(Debug, Default)]
struct Facts {
    /// Why this coordinator accepts no new transactions.
    not_ready: Vec<String>,
    /// Why it refuses some of them, if it is overloaded.
    sheds: Option<String>,
    /// Incarnations whose commits the log may have lost.
    doubted: u64,
    /// The log's servers, if it has several. With each, for how long it has been without a vote on something.
    servers: Vec<(v1::LogServer, Duration)>,
    /// Those of them that are databases of one PostgreSQL server.
    servers_together: Vec<String>,
    /// Two hosts of the log that take writes.
    rival_primaries: Option<String>,
    /// The problems of databases and outboxes.
    reported: Vec<v1::Waiting>,
    /// Recent events that may have left wrong rows.
    incidents: Vec<v1::Waiting>,
    /// What the notes in the log say.
    cluster: Cluster,
    in_doubt: InDoubt,
    /// Resources without a participant that may hold branches of aborted transactions: how many, and for how long.
    left_prepared: Vec<(ResourceName, u64, Duration)>,
    /// What participants reported about their databases. The branches are in `prepared`.
    answers: Vec<branches::Answer>,
    /// Each prepared branch with what is known of it.
    prepared: Vec<v1::PreparedBranch>,
    heuristics: Vec<StoredHeuristic>,
    /// The names of transactions with a heuristic outcome, as far as the log has them.
    names: BTreeMap<Gid, String>,
    /// What could not be read from the log, and why.
    unread: Vec<String>,
}

impl Admin {
    /// The state of the cluster.
    pub(super) async fn overview(&self, request: v1::GetOverviewRequest) -> Arc<v1::GetOverviewResponse> {
        if request.try_commit {
            let begun = tokio::time::Instant::now();
            let (mut facts, tried) = tokio::join!(self.facts_now(), self.tried());
            match tried {
                Err(NotCommitted::Shed(why)) => facts.sheds = Some(why),
                // If the coordinator is not ready, the reason is listed already.
                Err(NotCommitted::Failed(why)) if facts.not_ready.is_empty() => facts.not_ready.push(why),
                Err(NotCommitted::Failed(_)) | Ok(()) => {}
            }
            return self.latest.keep(self.overview_of(&facts), begun);
        }
        let wanted = if request.look_anew { Wanted::New } else { Wanted::Recent };
        self.latest.current(wanted, async || self.overview_of(&self.facts_now().await)).await
    }

    /// Updates the answer for a scrape.
    pub(crate) async fn refresh_waiting(&self) {
        self.overview(v1::GetOverviewRequest::default()).await;
    }

    /// Looks now. Also returns the transactions in doubt, and the notes.
    pub(super) async fn problems_now(&self) -> (Vec<v1::Problem>, InDoubt, Cluster) {
        let facts = self.facts_now().await;
        (self.overview_of(&facts).problems, facts.in_doubt, facts.cluster)
    }

    /// Asks all sources. The participants come first, so that a branch that ends meanwhile is still found, open in its
    /// shard or decided in the log.
    async fn facts_now(&self) -> Facts {
        let asked_at = Instant::now();
        let resources: Vec<ResourceName> = self.registry.sessions().resources().cloned().collect();
        let (answers, ()) =
            tokio::join!(self.ask_prepared(resources, FINDINGS_MAX), self.notice_finished_by_hand());
        let mut facts = Facts {
            not_ready: not_ready(&self.lifecycle),
            doubted: self.lifecycle.log_facts().doubted,
            servers: self.latest.without_votes(self.log_servers(), tokio::time::Instant::now()),
            servers_together: self.log.servers_together(),
            rival_primaries: self.log.rival_primaries(),
            reported: self.reported_since(asked_at),
            left_prepared: self.left_prepared(&answers, asked_at),
            ..Facts::default()
        };
        let incidents = self.registry.incidents.current();
        // All at once, and with a time limit: if the log hangs, people must still see the rest.
        let (cluster, prepared, listed, heuristics) = tokio::join!(
            self.exchange_notes(Duration::ZERO),
            in_time("state of the prepared branches", self.with_verdicts(answers.clone())),
            in_time("open transactions of other coordinators", self.unfinished()),
            in_time("heuristic outcomes", async {
                let kept = self.log.list_heuristics(None, READ_MAX).await;
                kept.map_err(|error| ServiceError::LogFailed { why: chain(&error) })
            }),
        );
        facts.incidents = self.undismissed(incidents, &cluster);
        facts.cluster = cluster;
        facts.prepared = prepared.unwrap_or_else(|why| {
            facts.unread.push(why);
            branches::without_verdicts(&answers)
        });
        let (stored, more) = listed.unwrap_or_else(|why| {
            facts.unread.push(why);
            Default::default()
        });
        facts.in_doubt = self.in_doubt(stored, &facts.prepared, &answers).await;
        facts.answers = answers;
        facts.in_doubt.more |= more;
        facts.heuristics = heuristics.unwrap_or_else(|why| {
            facts.unread.push(why);
            Vec::new()
        });
        facts.names = self.names(&facts.heuristics).await;
        facts
    }

    pub(super) fn reported_since(&self, since: Instant) -> Vec<v1::Waiting> {
        let is_attached =
            |instance, resource: &_| self.registry.sessions().of_instance(instance, resource).is_some();
        self.registry.reported.current(since, is_attached)
    }

    /// The incidents at resources that still have a mark, in the log or on its way there.
    fn undismissed(&self, mut incidents: Vec<v1::Waiting>, cluster: &Cluster) -> Vec<v1::Waiting> {
        let unmarked = self.registry.incidents.unmarked();
        let marks = || cluster.marks.iter().map(|mark| &mark.content).chain(unmarked.values());
        incidents.retain(|one| {
            marks().any(|mark| ROWS_SUSPECT.includes(mark) && one.resources.contains(&mark.part))
        });
        incidents
    }

    /// The names of the newest of these transactions. Without them the list is still right.
    async fn names(&self, heuristics: &[StoredHeuristic]) -> BTreeMap<Gid, String> {
        let mut ids: Vec<_> = heuristics.iter().take(NAMED_MAX).map(|stored| stored.record.id).collect();
        ids.dedup();
        if ids.is_empty() {
            return BTreeMap::new();
        }
        let records = tokio::time::timeout(NAMES_PATIENCE.get(), self.log.look_up_owned(&ids)).await;
        let name = |result| match result {
            LookUpResult::Stands(record) => Some((record.id.gid, record.details.name.to_string())),
            LookUpResult::NoRecord | LookUpResult::Forgotten | LookUpResult::Unknown => None,
        };
        records.into_iter().flatten().flatten().filter_map(name).collect()
    }

    /// What resources without a participant may hold prepared. A database that was asked and holds nothing is left out.
    fn left_prepared(
        &self,
        answers: &[branches::Answer],
        asked_at: Instant,
    ) -> Vec<(ResourceName, u64, Duration)> {
        let all = self.registry.left_prepared.all();
        let (attached, away): (Vec<_>, Vec<_>) = {
            let sessions = self.registry.sessions();
            all.into_iter().partition(|(resource, _)| sessions.is_attached(resource))
        };
        for (resource, _) in attached {
            let mut of_it = answers.iter().filter(|(of, _)| *of == resource).peekable();
            let holds_nothing =
                |(_, answer): &branches::Answer| answer.as_ref().is_ok_and(|found| found.findings.is_empty());
            if of_it.peek().is_some() && of_it.all(holds_nothing) {
                self.registry.left_prepared.forget(&resource, asked_at);
            }
        }
        away.into_iter().map(|(resource, left)| (resource, left.count, left.since.elapsed())).collect()
    }

    /// Checks that a transaction can be committed now, with several tries.
    async fn tried(&self) -> Result<(), NotCommitted> {
        let tries = async {
            for _ in 1..TRIALS {
                if self.try_commit().await.is_ok() {
                    return Ok(());
                }
                tokio::time::sleep(TRIAL_PAUSE).await;
            }
            self.try_commit().await
        };
        let no_answer = |_elapsed| {
            let seconds = TRIAL_TIMEOUT.get().as_secs_f32();
            Err(NotCommitted::Failed(format!(
                "committing a test transaction got no answer within {seconds} s"
            )))
        };
        tokio::time::timeout(TRIAL_TIMEOUT.get(), tries).await.unwrap_or_else(no_answer)
    }

    /// Begins and commits a transaction as an application does. It has no branches, so it affects nothing else. The
    /// write that a commit needs is tested separately.
    async fn try_commit(&self) -> Result<(), NotCommitted> {
        let failed = |what: &str, why: &str| NotCommitted::Failed(format!("{what} failed: {why}"));
        let refused = |what: &str, status: &Status| {
            if status.code() == Code::ResourceExhausted {
                NotCommitted::Shed(format!("{what} was refused: {}", status.message()))
            } else {
                failed(what, status.message())
            }
        };
        let details = Some(v1::Details { name: TRIAL.to_owned(), ..v1::Details::default() });
        let timeout = TRIAL_TIMEOUT.get().try_into().ok();
        let request = v1::BeginRequest { details, timeout, ..v1::BeginRequest::default() };
        let begun = self.transactions.begin(Request::new(request)).await;
        let begun = begun.map_err(|status| refused("beginning a test transaction", &status))?;
        let id = begun.into_inner().id;
        let commit = Request::new(v1::CommitRequest {
            id,
            wait: v1::Wait::Decision.into(),
            ..v1::CommitRequest::default()
        });
        let committed = self.transactions.commit(commit).await;
        let committed = committed.map_err(|status| refused("committing a test transaction", &status))?;
        let state = committed.into_inner().outcome.unwrap_or_default().state();
        if state != v1::OutcomeState::Committed {
            return Err(failed("committing a test transaction", state.as_str_name()));
        }
        let written = self.log.probe().await;
        written.map(drop).map_err(|error| failed("writing to the log", &chain(&error)))
    }
}

/// Why the test transaction was not committed.
enum NotCommitted {
    /// Refused because of overload, and may be tried again. This is not a fault of the coordinator.
    Shed(String),
    Failed(String),
}

/// An answer of the log, or why there is none.
async fn in_time<T>(what: &str, answer: impl Future<Output = Result<T, ServiceError>>) -> Result<T, String> {
    let limit = LOG_PATIENCE.get();
    match tokio::time::timeout(limit, answer).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => Err(format!("{what} not known: {error}")),
        Err(_elapsed) => {
            Err(format!("{what} not known: the log did not answer within {} s", limit.as_secs_f32()))
        }
    }
}

/// How often the test transaction is tried, with pauses in between.
const TRIALS: usize = 3;

const TRIAL_PAUSE: Duration = Duration::from_millis(300);

/// The name of the test transaction.
const TRIAL: &str = "pactum check";
