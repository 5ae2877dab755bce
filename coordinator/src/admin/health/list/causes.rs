//! Collects the causes of problems. `list.rs` then assigns the waiting transactions to them.

use std::collections::{BTreeMap, BTreeSet};

use pactum_proto::advice;
use pactum_proto::v1::{self, Concern, ReportKind};

use super::Findings;
use crate::status::kind::{self, ProblemKind, began};
use crate::status::note::{Cluster, NodeNote};

/// The kinds of problem that a coordinator can find only by asking a participant of the resource. So it finds them only
/// for resources whose participants are connected to it.
const FOUND_BY_ASKING: [ProblemKind; 5] =
    [kind::DATABASE_UNFIT, kind::MESSAGES_WAITING, kind::OTHER_CLUSTER, kind::QUARANTINED, kind::UNANSWERED];

/// Collects the causes from three sources: what this coordinator has found, the status notes that all coordinators
/// write to the log, and the marks (one-time events that stay in the log until an operator dismisses them).
pub(super) fn all(findings: &Findings, cluster: &Cluster) -> Vec<v1::Problem> {
    let mut all = findings.problems.clone();
    all.extend(cluster.marks.iter().map(|mark| mark.content.clone()));

    all.extend(drained(cluster));

    let participants = cluster.participants();
    let is_back = |problem: &v1::Problem| {
        kind::PARTICIPANT_ABSENT.includes(problem) && participants.contains_key(problem.part.as_str())
    };
    let observed = cluster.nodes().into_iter().flat_map(|note| &note.observed);
    all.extend(observed.filter(|problem| !is_back(problem)).cloned());

    // Take over another coordinator's problems only for resources that have no participant connected to this
    // coordinator. The connected participants were just asked, so their answers are newer than the other coordinator's
    // note.
    let mut asked = resources(&cluster.own);
    for note in &cluster.others {
        let only_there: BTreeSet<&str> = resources(note).difference(&asked).copied().collect();
        let is_only_there = |problem: &&v1::Problem| {
            only_there.contains(problem.part.as_str())
                && FOUND_BY_ASKING.iter().any(|kind| kind.includes(problem))
        };
        all.extend(note.listed.iter().filter(is_only_there).map(|problem| v1::Problem {
            // Reset the number of affected transactions, because this coordinator counts the waiting transactions
            // itself.
            transactions_affected: 0,
            ..problem.clone()
        }));
        if !note.listed.is_empty() {
            asked.extend(only_there);
        }
    }
    all
}

/// The resources whose participants are all drained. A balancer sends no clients to such gateways, so no failure would show it.
fn drained(cluster: &Cluster) -> Vec<v1::Problem> {
    let mut all: BTreeMap<&str, bool> = BTreeMap::new();
    for attached in cluster.nodes().into_iter().flat_map(|note| &note.attached) {
        *all.entry(&attached.resource).or_insert(true) &= attached.is_drained;
    }
    let problem = |(resource, _): (&str, bool)| v1::Problem {
        next: format!(
            "when its maintenance is over, run `pactum participant resume {resource}` where you have drained it"
        ),
        ..kind::DRAINED.at(
            resource,
            &format!("{resource} takes no new transactions, because all its participants are drained"),
        )
    };
    all.into_iter().filter(|(_, is_drained)| *is_drained).map(problem).collect()
}

fn resources(note: &NodeNote) -> BTreeSet<&str> {
    note.attached.iter().map(|attached| attached.resource.as_str()).collect()
}

/// Converts a participant's report of its database or its outbox. Returns `None` if the report is harmless.
pub(crate) fn reported(one: &v1::Waiting) -> Option<v1::Problem> {
    let kind =
        if one.kind == ReportKind::Messages as i32 { kind::MESSAGES_WAITING } else { kind::DATABASE_UNFIT };
    let problem = kind.at(one.resources.first()?, &one.text);
    (one.concern() > Concern::None).then(|| v1::Problem {
        concern: one.concern,
        since: Some(began(one).into()),
        next: one.next.clone(),
        ..problem
    })
}

/// Finds the causes that only a waiting transaction reveals: a branch's resource has no participant at any coordinator,
/// or the participant keeps failing to commit or roll back the branch.
pub(super) fn of_transaction(
    one: &v1::Waiting,
    findings: &Findings,
    is_attached: impl Fn(&str) -> bool,
) -> Vec<v1::Problem> {
    let transaction = one.id.as_ref().and_then(|id| findings.transactions.get(&id.gid));
    let branches = transaction.into_iter().flat_map(|transaction| &transaction.branches);

    let cause = |status: &v1::BranchStatus| {
        let resource = &status.branch.as_ref()?.resource;
        if status.outcome() != v1::BranchOutcome::Unspecified || !one.resources.contains(resource) {
            return None;
        }

        let problem = if !is_attached(resource) {
            absent(resource)
        } else if !status.last_error.is_empty() {
            let cause = format!("branches at {resource} cannot be finished: {}", status.last_error);
            kind::BRANCHES_FAILING.at(resource, &cause)
        } else {
            return None;
        };
        Some(v1::Problem { since: Some(began(one).into()), ..problem })
    };
    branches.filter_map(cause).collect()
}

pub(crate) fn absent(resource: &str) -> v1::Problem {
    let cause = format!("{resource} has unfinished branches, and no participant is attached for it");
    // This is for aborts, which have no record. A listed transaction has a step of its own.
    let step = advice::finish(resource, [resource.to_owned()].into(), "--all --close-owned");
    v1::Problem {
        next: format!("{step}. That works for PostgreSQL, MySQL and MariaDB"),
        ..kind::PARTICIPANT_ABSENT.at(resource, &cause)
    }
}
