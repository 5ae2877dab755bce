//! Measures and records the progress of each open transaction: when its phases began, what its participants answered,
//! and since when it is in doubt.
//!
//! The shard reports each event before the core gets it, and each order before it is carried out. Nothing here affects
//! decisions.
//!
//! Totals are updated at each step, so that a metrics scrape reads only a few numbers. A transaction costs one map
//! entry, which is looked up at each of its steps.

mod doubts;
mod ends;
mod orders;
mod traced;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::RandomState;
use pactum_core::coordinator::{Event, RegisterAnswer, RequestId};
use pactum_core::id::{Branch, BranchId, Gid, ResourceName, TransactionId};
use pactum_core::outcome::{BranchOutcome, Decision, HeuristicOutcome, ProposalResult};
use pactum_core::time::Timestamp;
use pactum_core::vote::Vote;
use smallvec::SmallVec;

use super::history::{Detail, PastStep, StepHistory, StepKind};
use crate::metrics::{CallKind, Ended, Metrics, Phase, ResourceMeter, ShardMeter};
use crate::trace::Tracer;
use doubts::Doubts;
pub(crate) use doubts::InDoubtCounts;
use traced::{Spans, Traced};

/// The most resource names with a cached meter. There are usually as many as databases; the limit protects against ever
/// new names.
const METERS_MAX: usize = 1024;

/// The progress of one shard's transactions.
pub(crate) struct TransactionProgress {
    /// Boxed, since a map that has just grown is half empty.
    open: HashMap<Gid, Box<Progress>, RandomState>,
    /// Enlistments that the core has not answered yet, in order.
    enlisting: VecDeque<(RequestId, Gid, Branch)>,
    doubts: Doubts,
    history: StepHistory,
    meters: HashMap<ResourceName, Arc<ResourceMeter>, RandomState>,
    meter: Arc<ShardMeter>,
    metrics: Metrics,
    spans: Spans,
    /// Apart from `open`, so that a step costs no second look-up while nothing is traced.
    traced: HashMap<Gid, Traced, RandomState>,
    /// The entries of `traced` from the present batch, whose transactions may not be open.
    newly_traced: Vec<Gid>,
    /// The quickest commit since the last call of `quickest_commit`.
    quickest: Option<Duration>,
    /// Transactions that wait for votes.
    voting: usize,
}

/// The phase of a transaction, for measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Open,
    Preparing,
    Deciding,
    Committing,
    Aborting,
}

#[derive(Debug)]
struct Progress {
    opened: Timestamp,
    /// When the first Prepare went out.
    prepared: Timestamp,
    stage: Stage,
    /// When this stage began.
    since: Timestamp,
    /// Whether it belonged to our incarnation when it was opened.
    own: bool,
    /// Whether it was counted as committed.
    counted: bool,
    /// The second since the origin at which it became in doubt.
    in_doubt: Option<u64>,
    branches: SmallVec<Asked, 2>,
    /// Whether no vote has shown a write. `None` before the first one, as for a commit that was read from the log.
    only_reads: Option<bool>,
    /// The resource of the branch that has voted no, or that could not be asked for its vote.
    failed_at: Option<Arc<ResourceMeter>>,
    /// The resources of the branches that were told to roll back.
    aborted_at: Vec<Arc<ResourceMeter>>,
}

/// A branch that has received a message and has not ended.
#[derive(Debug)]
struct Asked {
    branch: BranchId,
    meter: Arc<ResourceMeter>,
    /// The number of the last attempt.
    attempt: u32,
    /// Whether that message is a decision.
    decision_sent: bool,
}

impl Progress {
    fn new(own: bool, now: Timestamp) -> Self {
        Self {
            opened: now,
            prepared: now,
            stage: Stage::Open,
            since: now,
            own,
            counted: false,
            in_doubt: None,
            branches: SmallVec::new(),
            only_reads: None,
            failed_at: None,
            aborted_at: Vec::new(),
        }
    }

    fn enter(&mut self, stage: Stage, now: Timestamp) {
        self.stage = stage;
        self.since = now;
    }

    /// Notes a message to a branch. `decision_sent`: it is a decision.
    fn asks(&mut self, branch: BranchId, meter: &Arc<ResourceMeter>, decision_sent: bool, attempt: u32) {
        let place = self.branches.iter().position(|asked| asked.branch == branch);
        let place = place.unwrap_or_else(|| {
            let meter = Arc::clone(meter);
            self.branches.push(Asked { branch, meter, attempt, decision_sent: false });
            self.branches.len() - 1
        });
        let asked = &mut self.branches[place];
        if decision_sent && !asked.decision_sent {
            asked.decision_sent = true;
            asked.meter.owes_an_end();
            if self.stage == Stage::Aborting {
                self.aborted_at.push(Arc::clone(meter));
            }
        }
        asked.attempt = attempt;
    }

    fn has_written(&self) -> bool {
        self.only_reads != Some(true)
    }

    fn asked(&self, branch: BranchId) -> Option<&Asked> {
        self.branches.iter().find(|asked| asked.branch == branch)
    }

    fn enter_doubt(&mut self, doubts: &mut Doubts, now: Timestamp) {
        if self.in_doubt.is_none() {
            let second = now.since_origin().as_secs();
            self.in_doubt = Some(second);
            doubts.enter(second);
        }
    }
}

impl Drop for Progress {
    /// Missing acknowledgements are no longer waited for.
    fn drop(&mut self) {
        for asked in self.branches.iter().filter(|asked| asked.decision_sent) {
            asked.meter.owes_no_more();
        }
    }
}

impl TransactionProgress {
    /// The progress of one shard. `steps_max` limits the history, `now` is the time since the shards' origin.
    pub(crate) fn new(metrics: &Metrics, steps_max: usize, tracer: Tracer, now: Timestamp) -> Self {
        Self {
            open: HashMap::default(),
            enlisting: VecDeque::new(),
            doubts: Doubts::default(),
            history: StepHistory::new(steps_max),
            meters: HashMap::default(),
            meter: metrics.of_shard(),
            metrics: metrics.clone(),
            spans: Spans::new(tracer, now),
            traced: HashMap::default(),
            newly_traced: Vec::new(),
            quickest: None,
            voting: 0,
        }
    }

    /// The quickest commit since the last call, from its first Prepare until it was durable.
    pub(super) fn quickest_commit(&mut self) -> Option<Duration> {
        self.quickest.take()
    }

    /// Transactions that wait for votes.
    pub(super) fn voting(&self) -> usize {
        self.voting
    }

    pub(super) fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// The steps of one transaction, oldest first.
    pub(super) fn steps(&self, gid: Gid) -> Vec<PastStep> {
        self.history.of(gid, self.open.get(&gid).map(|progress| progress.opened))
    }

    /// Updates the metrics of transactions in doubt.
    pub(super) fn publish(&self) {
        self.meter.publish_in_doubt(self.doubts.count, self.doubts.oldest());
    }

    fn meter_of(
        meters: &mut HashMap<ResourceName, Arc<ResourceMeter>, RandomState>,
        metrics: &Metrics,
        name: &ResourceName,
    ) -> Arc<ResourceMeter> {
        if let Some(meter) = meters.get(name) {
            return Arc::clone(meter);
        }
        if meters.len() >= METERS_MAX {
            meters.clear();
        }
        let meter = metrics.of_resource(name.as_str());
        meters.insert(name.clone(), Arc::clone(&meter));
        meter
    }

    fn count(&mut self, resource: &ResourceName, call: CallKind) {
        if let Some(meter) = self.meters.get(resource) {
            meter.count(call);
        } else {
            Self::meter_of(&mut self.meters, &self.metrics, resource).count(call);
        }
    }

    fn note(&mut self, gid: Gid, kind: StepKind, branch: Option<BranchId>, detail: Detail, now: Timestamp) {
        // Thousands of calls would push all other steps out of the history.
        if !branch.is_some_and(BranchId::is_for_call) {
            self.history.note(gid, kind, branch, detail, now);
        }
    }

    // ---- events ------------------------------------------------------------------------------------

    /// Records an event before the core gets it.
    pub(super) fn on_event(&mut self, event: &Event, now: Timestamp) {
        match event {
            Event::VoteReceived { id, branch, vote } => {
                let refusal;
                let (call, detail, how, error) = match vote {
                    Vote::Commit(_) => (CallKind::PrepareCommit, Detail::Plain("commit"), "commit", None),
                    Vote::ReadOnly => {
                        (CallKind::PrepareReadOnly, Detail::Plain("read-only"), "read-only", None)
                    }
                    Vote::Abort(reason) => {
                        refusal = reason.without_values().message;
                        (CallKind::PrepareAbort, Detail::Text(Arc::clone(&refusal)), "abort", Some(&*refusal))
                    }
                };
                self.count(&branch.resource, call);
                if call == CallKind::PrepareAbort {
                    self.voted_no(id.gid, &branch.resource);
                }
                // After its vote a branch keeps its locks until it learns the decision.
                if let Vote::Commit(evidence) = vote
                    && let Some(progress) = self.open.get_mut(&id.gid)
                {
                    *progress.only_reads.get_or_insert(true) &= evidence.is_without_writes();
                    progress.enter_doubt(&mut self.doubts, now);
                }
                self.trace(id.gid, |traced, spans| {
                    traced.end("prepare", Some(branch.id), how, error, spans, now);
                });
                self.note(id.gid, StepKind::Voted, Some(branch.id), detail, now);
            }
            Event::BranchFinished { id, branch, outcome } => {
                self.branch_finished(id.gid, branch.id, outcome, now);
            }
            Event::BranchFailed { id, branch, error } => {
                self.branch_failed(id.gid, branch.id, error, now);
            }
            Event::PrepareNotSent { id, branch } => {
                self.prepare_not_sent(id.gid, *branch, now);
            }
            Event::RegisterAnswered { id, branch, answer } => {
                if matches!(answer, RegisterAnswer::Aborted(_)) {
                    self.voted_no(id.gid, &branch.resource);
                }
                self.register_answered(id.gid, branch.id, answer, now);
            }
            Event::ProposalAnswered { id, proposed, result } => {
                self.proposal_answered(*id, *proposed, result, now);
            }
            Event::EnlistRequested { id, branch, request, .. } => {
                self.enlisting.push_back((*request, id.gid, branch.clone()));
            }
            Event::InquiryReceived { branch, .. } => self.count(&branch.resource, CallKind::Inquiry),
            Event::BeginRequested { id, details, .. }
            | Event::CommitRequested { id, details, .. }
            | Event::SubmitRequested { id, details, .. } => self.trace_beneath(id.gid, &details.traceparent),
            // Python names the branches of a short transaction only at its end, so the core never opens one that aborts.
            Event::AbortRequested { id, branches: Some(branches), reason, .. }
                if !self.open.contains_key(&id.gid) =>
            {
                let meter =
                    |branch: &Branch| Self::meter_of(&mut self.meters, &self.metrics, &branch.resource);
                let meters: Vec<_> = branches.iter().map(meter).collect();
                self.metrics.failures().aborted(reason, None, &meters);
            }
            Event::AbortRequested { .. }
            | Event::VoteRefused { .. }
            | Event::OutcomeRequested { .. }
            | Event::ResolveRequested { .. }
            | Event::LookedUp { .. }
            | Event::CommitRecovered { .. }
            | Event::RetryRequested { .. }
            | Event::DeadlockFound { .. }
            | Event::InstanceAttached { .. }
            | Event::InstanceLost { .. }
            | Event::LogAvailabilityChanged { .. }
            | Event::LiveIncarnationsRead { .. }
            | Event::IncarnationEnded
            | Event::IncarnationStarted { .. }
            | Event::FloorRaised { .. } => {}
        }
    }

    fn voted_no(&mut self, gid: Gid, resource: &ResourceName) {
        // After an abort each branch may vote no.
        if let Some(progress) = self.open.get_mut(&gid).filter(|progress| progress.stage != Stage::Aborting) {
            progress.failed_at = Some(Self::meter_of(&mut self.meters, &self.metrics, resource));
        }
    }

    fn prepare_not_sent(&mut self, gid: Gid, branch: BranchId, now: Timestamp) {
        let Some(progress) = self.open.get_mut(&gid) else { return };
        let Some(Asked { meter, attempt, .. }) = progress.asked(branch) else { return };
        let (meter, attempt) = (Arc::clone(meter), *attempt);
        meter.count(CallKind::PrepareNotAttached);
        progress.failed_at = Some(meter);
        if attempt.is_power_of_two() {
            let detail = Detail::Plain("no instance that can prepare it is attached");
            self.note(gid, StepKind::Failed, Some(branch), detail, now);
        }
    }

    fn branch_finished(&mut self, gid: Gid, branch: BranchId, outcome: &BranchOutcome, now: Timestamp) {
        let Some(progress) = self.open.get_mut(&gid) else { return };
        let committing = progress.stage == Stage::Committing;
        let Some(place) =
            progress.branches.iter().position(|asked| asked.decision_sent && asked.branch == branch)
        else {
            return; // Repeated.
        };
        let asked = progress.branches.swap_remove(place);
        asked.meter.owes_no_more();
        let (call, detail) = match (committing, outcome) {
            (true, BranchOutcome::Committed) => (CallKind::CommitFinished, "committed"),
            (false, BranchOutcome::Aborted) => (CallKind::AbortFinished, "aborted"),
            (true, BranchOutcome::Aborted) => (CallKind::CommitHeuristic, "aborted, against the decision"),
            (false, BranchOutcome::Committed) => {
                (CallKind::AbortHeuristic, "committed, against the decision")
            }
            (true, BranchOutcome::Heuristic(how)) => (CallKind::CommitHeuristic, heuristic(*how)),
            (false, BranchOutcome::Heuristic(how)) => (CallKind::AbortHeuristic, heuristic(*how)),
        };
        asked.meter.count(call);
        if call == CallKind::CommitFinished {
            asked.meter.committed(progress.has_written());
        }
        let name = if committing { "commit" } else { "abort" };
        let error = matches!(call, CallKind::CommitHeuristic | CallKind::AbortHeuristic).then_some(detail);
        self.trace(gid, |traced, spans| traced.end(name, Some(branch), detail, error, spans, now));
        self.note(gid, StepKind::Finished, Some(branch), Detail::Plain(detail), now);
    }

    fn branch_failed(&mut self, gid: Gid, branch: BranchId, error: &Arc<str>, now: Timestamp) {
        let Some(progress) = self.open.get(&gid) else { return };
        let Some(Asked { meter, attempt, .. }) = progress.asked(branch) else { return };
        let committing = progress.stage == Stage::Committing;
        meter.count(if committing { CallKind::CommitFailed } else { CallKind::AbortFailed });
        if attempt.is_power_of_two() {
            self.note(gid, StepKind::Failed, Some(branch), Detail::Text(Arc::clone(error)), now);
        }
    }

    fn register_answered(&mut self, gid: Gid, branch: BranchId, answer: &RegisterAnswer, now: Timestamp) {
        let (call, kind, detail) = match answer {
            RegisterAnswer::Committed => {
                (CallKind::RegisterCommitted, StepKind::Decided, "commit, by its own database")
            }
            RegisterAnswer::Aborted(_) => {
                (CallKind::RegisterAborted, StepKind::Decided, "abort, by its own database")
            }
            RegisterAnswer::Unknown => {
                (CallKind::RegisterUnknown, StepKind::Failed, "its own database could not be asked")
            }
            RegisterAnswer::Forgotten => {
                (CallKind::RegisterForgotten, StepKind::Failed, "its own database has forgotten it")
            }
        };
        if let Some(asked) = self.open.get(&gid).and_then(|progress| progress.asked(branch)) {
            asked.meter.count(call);
            self.trace(gid, |traced, spans| {
                let error = (kind == StepKind::Failed).then_some(detail);
                traced.end("prepare", Some(branch), detail, error, spans, now);
            });
            self.note(gid, kind, Some(branch), Detail::Plain(detail), now);
        }
    }

    fn proposal_answered(
        &mut self,
        id: TransactionId,
        proposed: Decision,
        result: &ProposalResult,
        now: Timestamp,
    ) {
        let (kind, detail, stands) = match result {
            ProposalResult::Won => (StepKind::Decided, decided(proposed), Some(proposed)),
            ProposalResult::Lost(record) if record.id != id => {
                (StepKind::Decided, "abort: its gid belongs to another transaction", Some(Decision::Abort))
            }
            ProposalResult::Lost(record) if record.decision == Decision::Commit => {
                (StepKind::Decided, "commit, which was already in the log", Some(Decision::Commit))
            }
            ProposalResult::Lost(_) => {
                (StepKind::Decided, "abort, which was already in the log", Some(Decision::Abort))
            }
            ProposalResult::Fenced => {
                (StepKind::Failed, "our incarnation had been ended: it is aborted", None)
            }
            ProposalResult::Forgotten => (StepKind::Failed, "the log has forgotten it", None),
            ProposalResult::Doubted => (StepKind::Failed, "held: the log went back in time", None),
            ProposalResult::Unknown => (StepKind::Failed, "the log's answer was lost", None),
        };
        if let Some(progress) = self.open.get_mut(&id.gid) {
            if stands == Some(Decision::Commit) && progress.stage == Stage::Deciding {
                self.meter.took(Phase::Decide, now.since(progress.since));
                let took = now.since(progress.prepared);
                self.meter.took(Phase::Commit, took);
                self.quickest = Some(self.quickest.map_or(took, |quickest| quickest.min(took)));
                progress.enter(Stage::Committing, now);
                if progress.own {
                    progress.counted = true;
                    self.meter.ended(Ended::Committed);
                }
            }
            if stands.is_some() {
                self.trace(id.gid, |traced, spans| traced.end("decide", None, detail, None, spans, now));
            }
            self.note(id.gid, kind, None, Detail::Plain(detail), now);
        }
    }
}

const fn decided(decision: Decision) -> &'static str {
    match decision {
        Decision::Commit => "commit",
        Decision::Abort => "abort",
    }
}

const fn heuristic(how: HeuristicOutcome) -> &'static str {
    match how {
        HeuristicOutcome::Committed => "committed, without the decision",
        HeuristicOutcome::Aborted => "aborted, without the decision",
        HeuristicOutcome::Mixed => "in part committed and in part aborted",
        HeuristicOutcome::Hazard => "it cannot be found out how",
    }
}
