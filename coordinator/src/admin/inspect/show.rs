//! What operators see of a transaction.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pactum_core::coordinator::{BranchView, Phase, TransactionOutcome, TransactionView};
use pactum_core::deadlock::LockHolder;
use pactum_core::id::{Branch, BranchId, Gid, Incarnation, TransactionId};
use pactum_core::outcome::{BranchOutcome, Decision, Details, HeuristicOutcome, combine};
use pactum_core::vote::{AbortReason, Vote};
use pactum_proto::v1;
use pactum_proto::v1::TransactionState;

use super::find::Found;
use super::why::{self, Waits};
use crate::decision_log::{HeuristicRecord, StoredState, StoredTransaction};
use crate::lifecycle::Member;
use crate::registry::{LockWaited, Presence, Registry};
use crate::shard::history::PastStep;

/// The state of a transaction.
pub(in crate::admin) fn state(found: &Found) -> TransactionState {
    match (&found.open, &found.stored) {
        (Some(open), _) => match open.phase {
            Phase::Active => TransactionState::Active,
            Phase::Preparing => TransactionState::Preparing,
            Phase::Deciding => TransactionState::Deciding,
            Phase::Committing => TransactionState::Committing,
            Phase::Aborting => TransactionState::Aborting,
        },
        (None, Some(stored)) => match &stored.state {
            StoredState::Undecided { .. } => TransactionState::Undecided,
            StoredState::Decided { record, finished, .. } => match (record.decision, finished) {
                (Decision::Commit, true) => TransactionState::Committed,
                (Decision::Commit, false) => TransactionState::Committing,
                (Decision::Abort, _) => TransactionState::Aborted,
            },
        },
        (None, None) => TransactionState::Unspecified,
    }
}

/// Whether a branch may be in doubt, which means that it has voted commit.
pub(in crate::admin) fn is_in_doubt(found: &Found) -> bool {
    use TransactionState::{Aborting, Committing, Deciding, Preparing, Undecided};
    match state(found) {
        Aborting | Committing | Deciding | Undecided => true,
        Preparing => {
            let mut branches = found.open.iter().flat_map(|open| &open.branches);
            branches.any(|view| matches!(view.vote, Some(Vote::Commit(_))) && view.outcome.is_none())
        }
        TransactionState::Unspecified
        | TransactionState::Active
        | TransactionState::Committed
        | TransactionState::Aborted => false,
    }
}

/// Its age, from its begin, or from its decision if the begin is not known any more.
pub(in crate::admin) fn age(found: &Found) -> Duration {
    let in_log = found.stored.as_ref().map(|stored| match &stored.state {
        StoredState::Undecided { record } => record.age,
        StoredState::Decided { decided_at, .. } => {
            SystemTime::now().duration_since(*decided_at).unwrap_or_default()
        }
    });
    // After a takeover, the shard counts from the takeover.
    let here = found.open.as_ref().map(|open| open.age);
    here.max(in_log).unwrap_or_default()
}

/// The log does not store a transaction's begin. But a gid that names a heartbeat has taken its time from the log's clock.
fn since_begin(gid: Gid) -> Duration {
    let begun = SystemTime::UNIX_EPOCH + Duration::from_millis(gid.millis());
    begun.elapsed().ok().filter(|_| gid.names_heartbeat()).unwrap_or_default()
}

/// Whether its state is final.
pub(in crate::admin) fn has_ended(shown: &v1::Transaction) -> bool {
    matches!(shown.state(), TransactionState::Committed | TransactionState::Aborted)
}

/// Whether two looks differ in more than elapsed time.
pub(in crate::admin) fn differs(a: &v1::Transaction, b: &v1::Transaction) -> bool {
    timeless(a) != timeless(b)
}

/// The transaction without the parts that change with time alone.
fn timeless(shown: &v1::Transaction) -> v1::Transaction {
    let mut shown = v1::Transaction {
        age: None,
        next_attempt_in: None,
        time_left: None,
        waits_for: why::timeless(&shown.waits_for),
        ..shown.clone()
    };
    for branch in &mut shown.branches {
        branch.next_attempt_in = None;
    }
    for lock in &mut shown.locks {
        lock.known_for = None;
    }
    shown
}

/// A transaction that ended without a record: its last known state, and its outcome.
pub(in crate::admin) fn ended(last: v1::Transaction, outcome: TransactionOutcome) -> v1::Transaction {
    let outcome: v1::Outcome = outcome.into();
    let state = match outcome.state() {
        v1::OutcomeState::Committed => TransactionState::Committed,
        // Presumed abort: there is no record, and the owner, which has forgotten the transaction, cannot write one.
        v1::OutcomeState::Aborted | v1::OutcomeState::NoRecord | v1::OutcomeState::Forgotten => {
            TransactionState::Aborted
        }
        v1::OutcomeState::Unspecified | v1::OutcomeState::Pending | v1::OutcomeState::Unknown => last.state(),
    };
    v1::Transaction {
        state: state.into(),
        reason: outcome.reason.or(last.reason),
        heuristic: outcome.heuristic,
        waits_for: String::new(),
        next_attempt_in: None,
        time_left: None,
        driven_by: String::new(),
        ..last
    }
}

/// A step of a transaction's history.
pub(in crate::admin) fn step(step: PastStep) -> v1::TransactionStep {
    v1::TransactionStep {
        at: step.at.try_into().ok(),
        step: step.step.to_owned(),
        branch: step.branch,
        detail: step.detail,
    }
}

/// What is needed besides the transactions to show them.
#[derive(Clone, Debug)]
pub(in crate::admin) struct Surroundings {
    /// Our own incarnation.
    pub(in crate::admin) own: Option<Incarnation>,
    /// All living coordinators.
    pub(in crate::admin) members: Vec<Member>,
    /// Owners that have ended and are in doubt; `None` if the log did not answer.
    pub(in crate::admin) doubted: Option<BTreeSet<Incarnation>>,
    /// Transactions whose commit survives on a minority of the log's servers.
    pub(in crate::admin) surviving: BTreeSet<TransactionId>,
    /// Why the log cannot be written now.
    pub(in crate::admin) log_problem: Option<Arc<str>>,
    /// The attached participants.
    pub(in crate::admin) registry: Arc<Registry>,
}

impl Surroundings {
    /// The living coordinator of that incarnation.
    pub(in crate::admin) fn member(&self, incarnation: Incarnation) -> Option<&Member> {
        self.members.iter().find(|member| member.incarnation == incarnation)
    }

    /// Whether a missing record of that owner does not mean abort; `None` if that is unknown.
    pub(in crate::admin) fn is_doubted(&self, owner: Incarnation) -> Option<bool> {
        self.doubted.as_ref().map(|doubted| doubted.contains(&owner))
    }

    /// Whether participants for a branch are attached.
    pub(in crate::admin) fn presence(&self, branch: &Branch) -> Presence {
        self.registry.sessions().presence(branch)
    }
}

/// A transaction for display.
pub(in crate::admin) fn transaction(found: &Found, around: &Surroundings) -> v1::Transaction {
    let (details, reason, branches) = parts(found, around);
    let decided_at = match &found.stored {
        Some(StoredTransaction { state: StoredState::Decided { decided_at, .. }, .. }) => {
            Some((*decided_at).into())
        }
        Some(_) | None => None,
    };
    let open = found.open.as_ref();
    v1::Transaction {
        id: Some(found.id().into()),
        state: state(found).into(),
        details: Some(details.into()),
        age: age(found).max(since_begin(found.id().gid)).try_into().ok(),
        decided_at,
        reason: reason.map(|reason| reason.without_values().into()),
        waits_for: Waits::of(found, &branches, around).to_string(),
        branches,
        next_attempt_in: open.and_then(|open| open.next_attempt_in?.try_into().ok()),
        heuristic: v1::BranchOutcome::from_heuristic(heuristic(found)).into(),
        driven_by: driven_by(found, around),
        time_left: open.and_then(|open| open.time_left?.try_into().ok()),
        locks: around.registry.lock_waits.of(found.id().gid).into_iter().map(lock).collect(),
        ..v1::Transaction::default()
    }
}

fn lock(waited: LockWaited) -> v1::LockDependency {
    let bytes = |gid: Gid| gid.as_uuid().as_bytes().to_vec();
    v1::LockDependency {
        resource: waited.resource.to_string(),
        waiting: bytes(waited.waiting),
        holder: Some(match waited.holder {
            LockHolder::Transaction(gid) => v1::lock_dependency::Holder::Transaction(bytes(gid)),
            LockHolder::Session(session) => v1::lock_dependency::Holder::Session(session.as_ref().to_owned()),
        }),
        known_for: waited.known_for.try_into().ok(),
    }
}

/// The address of the coordinator that drives it, if that is another living one.
fn driven_by(found: &Found, around: &Surroundings) -> String {
    let owner = found.id().incarnation;
    let is_over = matches!(
        state(found),
        TransactionState::Committed | TransactionState::Aborted | TransactionState::Unspecified
    );
    if found.open.is_some() || is_over || around.own == Some(owner) {
        return String::new();
    }
    around.member(owner).map_or_default(|member| member.address.as_ref().to_owned())
}

/// Details, abort reason and branches, from the source that has them.
fn parts(found: &Found, around: &Surroundings) -> (Details, Option<AbortReason>, Vec<v1::BranchStatus>) {
    let heuristics = found.stored.as_ref().map_or(&[][..], |stored| &stored.heuristics);
    match (&found.open, &found.stored) {
        (Some(open), _) => {
            let branches = open.branches.iter().map(|view| live_branch(open, view, heuristics, around));
            // An abort that is only proposed may still lose against a commit.
            let reason = open.reason.clone().filter(|_| open.phase != Phase::Deciding);
            (Details::clone(&open.details), reason, branches.collect())
        }
        (None, Some(stored)) => match &stored.state {
            StoredState::Decided { record, finished, .. } => {
                let committed = *finished && record.decision == Decision::Commit;
                let branches = record.branches.iter().map(|decided| v1::BranchStatus {
                    vote: "commit".to_owned(),
                    evidence: Some(decided.evidence.clone().into()),
                    outcome: stored_outcome(decided.branch.id, committed, heuristics).into(),
                    ..bare_branch(&decided.branch, around)
                });
                (Details::clone(&record.details), record.reason.clone(), branches.collect())
            }
            StoredState::Undecided { record } => {
                let branches = record.branches.iter().map(|branch| bare_branch(branch, around));
                (record.details.clone(), None, branches.collect())
            }
        },
        (None, None) => (Details::default(), None, Vec::new()),
    }
}

fn bare_branch(branch: &Branch, around: &Surroundings) -> v1::BranchStatus {
    v1::BranchStatus {
        attached: around.presence(branch).is_attached(),
        branch: Some(branch.clone().into()),
        ..v1::BranchStatus::default()
    }
}

fn live_branch(
    open: &TransactionView,
    view: &BranchView,
    heuristics: &[HeuristicRecord],
    around: &Surroundings,
) -> v1::BranchStatus {
    let (vote, evidence) = match &view.vote {
        Some(Vote::Commit(evidence)) => ("commit", Some(evidence.clone().into())),
        Some(Vote::ReadOnly) => ("read-only", None),
        Some(Vote::Abort(_)) => ("abort", None),
        None => ("", None),
    };
    let outcome = match &view.outcome {
        Some(outcome) => outcome.clone().into(),
        None => stored_outcome(view.branch.id, false, heuristics),
    };
    // A retry goes to all missing branches at the same time.
    let is_missing = match open.phase {
        Phase::Active => false,
        Phase::Preparing => view.vote.is_none(),
        Phase::Deciding => open.own_register,
        // One that waits for its turn is not tried.
        Phase::Committing => view.outcome.is_none() && view.attempts > 0,
        Phase::Aborting => view.outcome.is_none(),
    };
    let next_attempt_in = open.next_attempt_in.filter(|_| is_missing);
    v1::BranchStatus {
        next_attempt_in: next_attempt_in.and_then(|length| length.try_into().ok()),
        vote: vote.to_owned(),
        evidence,
        outcome: outcome.into(),
        attempts: view.attempts,
        last_error: view.last_error.as_deref().unwrap_or_default().to_owned(),
        ..bare_branch(&view.branch, around)
    }
}

fn stored_outcome(branch: BranchId, committed: bool, heuristics: &[HeuristicRecord]) -> v1::BranchOutcome {
    let heuristic = heuristics.iter().find(|record| record.branch.id == branch);
    match heuristic {
        Some(record) => BranchOutcome::Heuristic(record.outcome).into(),
        None if committed => v1::BranchOutcome::Committed,
        None => v1::BranchOutcome::Unspecified,
    }
}

/// The combined heuristic outcome of all branches.
pub(in crate::admin) fn heuristic(found: &Found) -> Option<HeuristicOutcome> {
    let stored = found.stored.as_ref().and_then(|stored| match &stored.state {
        StoredState::Decided { record, .. } => Some(record.decision),
        StoredState::Undecided { .. } => None,
    });
    let decision = stored.or_else(|| match found.open.as_ref()?.phase {
        Phase::Committing => Some(Decision::Commit),
        Phase::Aborting => Some(Decision::Abort),
        Phase::Active | Phase::Preparing | Phase::Deciding => None,
    })?;
    let open = found.open.iter().flat_map(|open| &open.branches).filter_map(|view| view.outcome.clone());
    let kept = || found.stored.iter().flat_map(|stored| &stored.heuristics);
    // Branches without a stored heuristic outcome count as ending as decided.
    let decided = found.stored.iter().flat_map(|stored| match &stored.state {
        StoredState::Decided { record, .. } => &record.branches[..],
        StoredState::Undecided { .. } => &[],
    });
    let as_decided = decided
        .filter(|decided| kept().all(|record| record.branch.id != decided.branch.id))
        .filter(|decided| {
            let mut open = found.open.iter().flat_map(|open| &open.branches);
            open.all(|view| view.branch.id != decided.branch.id || view.outcome.is_none())
        })
        .map(|_| BranchOutcome::Committed);
    let outcomes: Vec<BranchOutcome> =
        open.chain(kept().map(|record| BranchOutcome::Heuristic(record.outcome))).chain(as_decided).collect();
    combine(decision, &outcomes)
}
