//! A *look*: asks the participants what is prepared, and the shards and the log what is in doubt. Then has the answers judged.
//!
//! A missing answer is listed as such, and the other answers are still shown. Without the log, a coordinator knows its
//! own transactions; without one participant, it shows the databases of the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pactum_core::id::{Gid, ResourceName};
use pactum_core::outcome::LookUpResult;
use pactum_proto::batches::transactions_service_server::TransactionsService as _;
use pactum_proto::v1;
use pactum_timers::coordinator::{LOG_PATIENCE, NAMES_PATIENCE, TRIAL_TIMEOUT};
use tonic::{Code, Request, Status};

use super::in_doubt::{InDoubt, READ_MAX};
use super::judge::{self, Facts};
use super::latest::Wanted;
use super::list::list;
use super::overview;
use crate::admin::Admin;
use crate::admin::inspect::branches;
use crate::decision_log::StoredHeuristic;
use crate::decision_log::causes::chain;
use crate::error::ServiceError;
use crate::metrics::not_ready;
use crate::status::note::Cluster;
use crate::wire::FINDINGS_MAX;

/// Limit of heuristic outcomes whose transactions' names are looked up, and how long that may take.
const NAMED_MAX: usize = 100;

impl Admin {
    /// The state of the cluster.
    pub(in crate::admin) async fn overview(
        &self,
        request: v1::GetOverviewRequest,
    ) -> Arc<v1::GetOverviewResponse> {
        if request.try_commit {
            let begun = tokio::time::Instant::now();
            let (mut facts, tried) = tokio::join!(self.facts_now(), self.tried());
            // If the coordinator is not ready, the reason is listed already.
            facts.problems.extend(
                tried.err().map(|problem| *problem).filter(|_| not_ready(&self.lifecycle).is_empty()),
            );
            return self.latest.keep(self.overview_of(&facts).await, begun);
        }
        let wanted = if request.look_anew { Wanted::New } else { Wanted::Recent };
        self.latest.current(wanted, async || self.overview_of(&self.facts_now().await).await).await
    }

    async fn overview_of(&self, facts: &Facts) -> v1::GetOverviewResponse {
        let (cluster, (findings, totals)) = (&facts.cluster, judge::judge(facts));
        let mut list = list(&findings, cluster);
        Box::pin(self.withdraw_refused(&mut list.problems)).await;

        let has_note =
            |incarnation: &[u8]| cluster.nodes().iter().any(|note| note.incarnation == incarnation);
        let members = self.lifecycle.members().into_iter();
        let silent = members.filter(|member| !has_note(member.incarnation.as_uuid().as_bytes()));
        v1::GetOverviewResponse {
            nodes: overview::nodes(cluster, silent.map(|member| member.address.to_string())),
            resources: overview::resources(cluster, &list.of_resources),
            aborts: overview::aborts(cluster),
            outboxes: judge::reported(facts)
                .filter(|one| one.kind == v1::ReportKind::Messages as i32)
                .collect(),
            problems: list.problems,
            waiting: Some(totals),
        }
    }

    /// Updates the answer for a scrape.
    pub(crate) async fn refresh_waiting(&self) {
        self.overview(v1::GetOverviewRequest::default()).await;
    }

    /// Looks now. Also returns the transactions in doubt, and the notes.
    pub(in crate::admin) async fn problems_now(&self) -> (Vec<v1::Problem>, InDoubt, Cluster) {
        let facts = self.facts_now().await;
        (self.overview_of(&facts).await.problems, facts.in_doubt, facts.cluster)
    }

    /// Asks all sources. The participants come first, so that a branch that ends meanwhile is still found, open in its
    /// shard or decided in the log.
    async fn facts_now(&self) -> Facts {
        let asked_at = Instant::now();
        let resources: Vec<ResourceName> = self.registry.sessions().resources().cloned().collect();
        let (answers, ()) =
            tokio::join!(self.ask_prepared(resources, FINDINGS_MAX), self.notice_finished_by_hand());
        let mut facts = Facts {
            problems: Vec::from_iter(self.not_ready()),
            log: self.lifecycle.log_facts(),
            log_host: self.log.location(),
            servers: self.latest.without_votes(self.log_servers(), tokio::time::Instant::now()),
            servers_together: self.log.servers_together(),
            rival_primaries: self.log.rival_primaries(),
            reported: self.reported_since(asked_at),
            ..Facts::default()
        };
        self.forget_left_prepared(&answers, asked_at);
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

    pub(in crate::admin) fn reported_since(&self, since: Instant) -> Vec<v1::Waiting> {
        let is_attached =
            |instance, resource: &_| self.registry.sessions().of_instance(instance, resource).is_some();
        self.registry.reported.current(since, is_attached)
    }

    /// Unlike the note for other coordinators, this includes a start and a stop. A log that is down is a problem of its own.
    fn not_ready(&self) -> Option<v1::Problem> {
        let reasons = not_ready(&self.lifecycle).join("; ");
        (!reasons.is_empty() && self.lifecycle.is_log_available())
            .then(|| self.takes_no_transactions(&reasons))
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

    /// A database that was asked, and holds nothing, has no branches left of aborted transactions.
    fn forget_left_prepared(&self, answers: &[branches::Answer], asked_at: Instant) {
        for (resource, _) in self.registry.left_prepared.all() {
            let mut of_it = answers.iter().filter(|(of, _)| *of == resource).peekable();
            let holds_nothing =
                |(_, answer): &branches::Answer| answer.as_ref().is_ok_and(|found| found.findings.is_empty());
            if of_it.peek().is_some() && of_it.all(holds_nothing) {
                self.registry.left_prepared.forget(&resource, asked_at);
            }
        }
    }

    /// Checks that a transaction can be committed now, with several tries.
    async fn tried(&self) -> Result<(), Box<v1::Problem>> {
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
            Err(Box::new(self.takes_no_transactions(&format!(
                "committing a test transaction got no answer within {seconds} s"
            ))))
        };
        tokio::time::timeout(TRIAL_TIMEOUT.get(), tries).await.unwrap_or_else(no_answer)
    }

    /// Begins and commits a transaction as an application does. It has no branches, so it affects nothing else. The
    /// write that a commit needs is tested separately.
    async fn try_commit(&self) -> Result<(), Box<v1::Problem>> {
        let failed =
            |what: &str, why: &str| Box::new(self.takes_no_transactions(&format!("{what} failed: {why}")));
        let refused = |what: &str, status: &Status| {
            if status.code() == Code::ResourceExhausted {
                Box::new(self.overloaded(&format!("{what} was refused: {}", status.message())))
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
