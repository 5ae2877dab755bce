//! Turns the facts of a look into findings: which of them are problems, and how severe. This module does no I/O.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use pactum_core::id::Gid;
use pactum_core::majority::majority;
use pactum_core::outcome::{Decision, HeuristicOutcome};
use pactum_proto::v1::{self, BranchVerdict, Concern, WaitingKind};
use pactum_timers::coordinator::{ORDINARY_DOUBT, STUCK_AFTER};

use super::in_doubt::InDoubt;
use super::list::{Findings, causes};
use super::words::{self, Held};
use crate::admin::inspect::branches::Answer;
use crate::decision_log::StoredHeuristic;
use crate::examiner::Silent;
use crate::lifecycle::LogFacts;
use crate::status::kind::{self, LOG, plain_name};
use crate::status::note::{Cluster, Driven};

/// What a look has found.
#[derive(Debug, Default)]
pub(super) struct Facts {
    /// Why this coordinator accepts no new transactions, or only some.
    pub(super) problems: Vec<v1::Problem>,
    pub(super) log: LogFacts,
    pub(super) log_host: String,
    /// The log's servers, if it has several. With each, for how long it has been without a vote on something.
    pub(super) servers: Vec<(v1::LogServer, Duration)>,
    /// Those of them that are databases of one PostgreSQL server.
    pub(super) servers_together: Vec<String>,
    /// Two hosts of the log that take writes.
    pub(super) rival_primaries: Option<String>,
    /// The problems of databases and outboxes.
    pub(super) reported: Vec<v1::Waiting>,
    /// What the notes in the log say.
    pub(super) cluster: Cluster,
    pub(super) in_doubt: InDoubt,
    /// What participants reported about their databases. The branches are in `prepared`.
    pub(super) answers: Vec<Answer>,
    /// Each prepared branch with what is known of it.
    pub(super) prepared: Vec<v1::PreparedBranch>,
    pub(super) heuristics: Vec<StoredHeuristic>,
    /// The names of transactions with a heuristic outcome, as far as the log has them.
    pub(super) names: BTreeMap<Gid, String>,
    /// What could not be read from the log, and why.
    pub(super) unread: Vec<String>,
}

/// Also counts the transactions in doubt, including those that are too young to be a finding.
pub(super) fn judge(facts: &Facts) -> (Findings, v1::InDoubt) {
    let mut waiting = Vec::new();
    let ages = transactions(facts, &mut waiting);
    waiting.extend(facts.heuristics.iter().map(heuristic));
    let names = names(facts);
    let with_name = |one: v1::Waiting| {
        let name = one.id.as_ref().and_then(|id| names.get(id.gid.as_slice())).cloned();
        (one, name.unwrap_or_default())
    };

    let mut problems = facts.problems.clone();
    problems.extend(
        of_log(facts).chain(log_servers(facts)).chain(other_clusters(facts)).chain(unanswered(facts)),
    );
    problems.extend(reported(facts).filter_map(|one| causes::reported(&one)));
    let listed = facts.in_doubt.listed.iter();
    let mut findings = Findings {
        waiting: waiting.into_iter().map(with_name).collect(),
        transactions: listed.filter_map(|(it, _)| Some((it.id.as_ref()?.gid.clone(), it.clone()))).collect(),
        blocked: facts.in_doubt.blocked.keys().copied().collect(),
        undecided: facts.in_doubt.undecided(),
        problems,
        log_host: facts.log_host.clone(),
    };
    for driven in facts.cluster.others.iter().flat_map(|note| &note.driven) {
        add_unrecorded(&mut findings, driven);
    }
    // A problem takes its texts from its first entry, so the worst and oldest come first.
    findings.waiting.sort_by_key(|(one, _)| (-one.concern, one.id.as_ref().map(|id| id.gid.clone())));
    findings.problems.sort_by_key(|problem| -problem.concern);

    let prepared = prepared(facts);
    let totals = v1::InDoubt {
        transactions_in_doubt: ages.len() as u64 + facts.in_doubt.ordinary,
        at_least: facts.in_doubt.more || prepared.iter().any(|total| total.at_least),
        in_doubt_oldest: ages.into_iter().max().and_then(|oldest| oldest.try_into().ok()),
        prepared,
    };
    (findings, totals)
}

/// The names that applications gave their transactions, by gid. Control characters are left out.
fn names(facts: &Facts) -> BTreeMap<&[u8], String> {
    let listed = facts.in_doubt.listed.iter().filter_map(|(transaction, _)| {
        Some((transaction.id.as_ref()?.gid.as_slice(), &transaction.details.as_ref()?.name))
    });
    let recorded = facts.names.iter().map(|(gid, name)| (gid.as_uuid().as_bytes().as_slice(), name));
    let named = listed.chain(recorded).filter(|(_, name)| !name.is_empty());
    named.map(|(gid, name)| (gid, name.replace(char::is_control, ""))).collect()
}

fn length(length: Option<prost_types::Duration>) -> Option<Duration> {
    length.and_then(|length| Duration::try_from(length).ok())
}

/// A transaction that has been in doubt for this long.
fn waiting(kind: WaitingKind, age: Option<Duration>, text: String) -> v1::Waiting {
    let concern = if age >= Some(STUCK_AFTER.get()) { Concern::Critical } else { Concern::None };
    v1::Waiting {
        kind: kind.into(),
        concern: concern.into(),
        age: age.and_then(|age| age.try_into().ok()),
        text,
        ..v1::Waiting::default()
    }
}

fn ago(age: Duration) -> Option<prost_types::Timestamp> {
    SystemTime::now().checked_sub(age).map(Into::into)
}

fn of_log(facts: &Facts) -> impl Iterator<Item = v1::Problem> {
    let history = (facts.log.doubted > 0).then(|| v1::Problem {
        next: words::LOG_HISTORY_NEXT.to_owned(),
        ..kind::LOG_HISTORY.at(LOG, &words::log_history(facts.log.doubted))
    });
    let standbys =
        facts.log.replication.as_ref().filter(|it| it.visible && it.confirmed < it.required).map(|it| {
            let cause = format!(
                "all commits are blocked: the log has {} of {} synchronous standbys",
                it.confirmed, it.required
            );
            kind::LOG_STANDBY.at(LOG, &cause)
        });
    let rivals = facts
        .rival_primaries
        .as_ref()
        .map(|rivals| kind::LOG_PRIMARIES.at(LOG, &format!("the log has {rivals}")));
    [history, standbys, rivals].into_iter().flatten()
}

/// The log's servers that are away, that have had no vote on something for a while, or that would fail together.
fn log_servers(facts: &Facts) -> impl Iterator<Item = v1::Problem> {
    let problem = |address: &str, age: Duration, cause: &str, next: &str| v1::Problem {
        host: plain_name(address),
        since: ago(age),
        next: next.to_owned(),
        ..kind::LOG_SERVER.at(address, cause)
    };
    let count = facts.servers.len();
    let answering = facts.servers.iter().filter(|(server, _)| server.down_for.is_none()).count();
    let together = (!facts.servers_together.is_empty()).then(|| {
        let cause = words::log_servers_together(&facts.servers_together);
        problem(&facts.servers_together.join(","), Duration::ZERO, &cause, words::LOG_SERVERS_TOGETHER_NEXT)
    });
    let each = facts.servers.iter().filter_map(move |(server, without_vote_for)| {
        if let Some(age) = length(server.down_for) {
            let (cause, next) = words::log_server_away(server, answering, count);
            let concern = if answering >= majority(count) { Concern::Warning } else { Concern::Critical };
            return Some(v1::Problem {
                concern: concern.into(),
                ..problem(&server.address, age, &cause, next)
            });
        }
        (*without_vote_for >= STUCK_AFTER.get()).then(|| {
            problem(
                &server.address,
                *without_vote_for,
                &words::log_server_without_vote(server),
                words::LOG_SERVER_VOTE_NEXT,
            )
        })
    });
    each.chain(together)
}

/// Lists the transactions that wait. Returns how long each transaction has been in doubt, including the young ones.
fn transactions(facts: &Facts, all: &mut Vec<v1::Waiting>) -> Vec<Duration> {
    let mut held: BTreeMap<&[u8], Vec<Held<'_>>> = BTreeMap::new();
    for branch in &facts.prepared {
        let finding = branch.finding.as_ref();
        let gid = finding.and_then(|finding| finding.id.as_ref()).map_or(&[][..], |id| &id.gid);
        let age = length(finding.and_then(|finding| finding.prepared_for));
        held.entry(gid).or_default().push((branch, age));
    }
    let mut ages = Vec::new();
    for (transaction, age) in &facts.in_doubt.listed {
        let gid = transaction.id.as_ref().map_or(&[][..], |id| &id.gid);
        let held = held.remove(gid).unwrap_or_default();
        let age = held.iter().filter_map(|(_, age)| *age).fold(*age, Duration::max);
        ages.push(age);
        let text = words::transaction(transaction, &held);
        let one = v1::Waiting {
            id: transaction.id.clone(),
            resources: resources(transaction, &held),
            ..waiting(WaitingKind::Transaction, Some(age), text)
        };
        let next = words::transaction_next(transaction, &facts.in_doubt.blocked);
        list(v1::Waiting { next, ..one }, Some(age), &held, all);
    }
    // Branches whose transaction is neither open at a coordinator nor recorded.
    for held in held.into_values() {
        let age = held.iter().filter_map(|(_, age)| *age).max();
        ages.push(age.unwrap_or_default());
        let text = words::prepared_only(&held);
        let one = v1::Waiting {
            branches_only: true,
            next: words::prepared_next(&held),
            id: held.first().and_then(|(branch, _)| branch.finding.as_ref()?.id.clone()),
            resources: held.iter().map(|(branch, _)| branch.resource.clone()).collect(),
            ..waiting(WaitingKind::Transaction, age, text)
        };
        list(one, age, &held, all);
    }
    ages
}

/// Lists a transaction, unless it is young. One that needs an operator is always listed.
fn list(one: v1::Waiting, age: Option<Duration>, held: &[Held<'_>], all: &mut Vec<v1::Waiting>) {
    let quarantined = held.iter().find(|(branch, _)| branch.verdict() == BranchVerdict::Quarantined);
    if let Some((branch, _)) = quarantined {
        all.push(v1::Waiting {
            kind: WaitingKind::Quarantined.into(),
            concern: Concern::Critical.into(),
            text: words::quarantined(branch),
            ..one
        });
    } else if age.is_none_or(|age| age >= ORDINARY_DOUBT.get()) {
        all.push(one);
    }
}

/// Whether a branch still has to end.
fn is_unfinished(branch: &v1::BranchStatus) -> bool {
    branch.outcome() == v1::BranchOutcome::Unspecified && !matches!(&*branch.vote, "read-only" | "abort")
}

/// The resources at which it waits: as the databases report, or, without a report, as the votes say.
fn resources(transaction: &v1::Transaction, held: &[Held<'_>]) -> Vec<String> {
    let voted = transaction.branches.iter().filter(|branch| is_unfinished(branch));
    let voted = voted.filter_map(|branch| Some(branch.branch.as_ref()?.resource.clone()));
    let mut resources: Vec<String> = held.iter().map(|(branch, _)| branch.resource.clone()).collect();
    resources.extend(voted);
    resources.sort();
    resources.dedup();
    resources
}

fn heuristic(stored: &StoredHeuristic) -> v1::Waiting {
    let record = &stored.record;
    let how = match record.outcome {
        HeuristicOutcome::Committed => "was committed",
        HeuristicOutcome::Aborted => "was rolled back",
        HeuristicOutcome::Mixed => "was committed in part",
        HeuristicOutcome::Hazard => "ended, and nothing can tell how",
    };
    let decision = match stored.decision {
        Some(Decision::Commit) => "the decision is commit",
        Some(Decision::Abort) => "the decision is abort",
        None => "nothing is decided",
    };
    let resource = record.branch.resource.as_str().to_owned();
    let age = SystemTime::now().duration_since(stored.recorded_at).ok();
    let text = format!("branch {} at {resource} {how}, and {decision}", record.branch.id);
    v1::Waiting {
        id: Some(record.id.into()),
        resources: vec![resource],
        ..waiting(WaitingKind::Heuristic, age, text)
    }
}

/// Adds a transaction from another coordinator's note, unless the log has shown it. For example, an aborted transaction whose
/// branches cannot be rolled back has no record.
fn add_unrecorded(findings: &mut Findings, Driven { transaction, in_doubt_seconds }: &Driven) {
    let Some(id) = &transaction.id else { return };
    findings.transactions.entry(id.gid.clone()).or_insert_with(|| transaction.clone());

    let is_listed = |one: &v1::Waiting| one.id.as_ref() == Some(id) && one.kind() != WaitingKind::Heuristic;
    if !findings.waiting.iter().any(|(one, _)| is_listed(one)) {
        let (age, text) = (Duration::from_secs(*in_doubt_seconds), words::transaction(transaction, &[]));
        let one = v1::Waiting {
            id: Some(id.clone()),
            resources: resources(transaction, &[]),
            ..waiting(WaitingKind::Transaction, Some(age), text)
        };
        let name = transaction.details.as_ref().map(|details| details.name.replace(char::is_control, ""));
        findings.waiting.push((one, name.unwrap_or_default()));
    }
}

/// Another cluster may share a database, but its own coordinators end its branches as quickly as ours do. So old ones mean that
/// its log is gone, which may have been ours.
fn other_clusters(facts: &Facts) -> impl Iterator<Item = v1::Problem> {
    let others = facts.answers.iter().flat_map(|(resource, found)| {
        found.iter().flat_map(|found| &found.others).map(move |other| (resource.as_str(), other))
    });
    others.filter_map(|(resource, other)| {
        let age = length(other.oldest).filter(|age| *age >= STUCK_AFTER.get())?;
        let problem = kind::OTHER_CLUSTER.at(resource, &words::other_cluster(resource, other));
        Some(v1::Problem { since: ago(age), next: words::other_cluster_next(&other.cluster), ..problem })
    })
}

fn unanswered(facts: &Facts) -> impl Iterator<Item = v1::Problem> {
    let silent = facts.answers.iter().filter_map(|(resource, answer)| match answer {
        // It disconnected after it was asked. Its branches are listed with the transactions.
        Ok(_) | Err(Silent::NotAttached) => None,
        Err(why) => Some(v1::Problem {
            next: words::UNANSWERED_NEXT.to_owned(),
            ..kind::UNANSWERED
                .at(resource.as_str(), &format!("the prepared branches of {resource} are not known: {why}"))
        }),
    });
    silent.chain(facts.unread.iter().map(|why| kind::UNANSWERED.at(LOG, why)))
}

/// What participants have reported. Messages hold no locks, so they may wait longer than branches.
pub(super) fn reported(facts: &Facts) -> impl Iterator<Item = v1::Waiting> {
    facts.reported.iter().map(|one| {
        let by_age = match length(one.age).unwrap_or_default() {
            age if age >= 5 * STUCK_AFTER.get() => Concern::Critical,
            age if age >= STUCK_AFTER.get() => Concern::Warning,
            _ => Concern::None,
        };
        v1::Waiting { concern: one.concern().max(by_age).into(), ..one.clone() }
    })
}

/// The prepared branches of each resource. Two databases can have the same name.
fn prepared(facts: &Facts) -> Vec<v1::PreparedTotal> {
    let mut totals: BTreeMap<&str, (u64, bool, Option<Duration>)> = BTreeMap::new();
    for (resource, answer) in &facts.answers {
        let Ok(found) = answer else { continue };
        let (count, more, oldest) = totals.entry(resource.as_str()).or_default();
        *count += found.findings.len() as u64;
        *more |= found.more;
        *oldest =
            found.findings.iter().filter_map(|finding| length(finding.prepared_for)).chain(*oldest).max();
    }
    let total =
        |(resource, (count, at_least, oldest)): (&str, (u64, bool, Option<Duration>))| v1::PreparedTotal {
            resource: resource.to_owned(),
            count,
            at_least,
            oldest: oldest.and_then(|oldest| oldest.try_into().ok()),
        };
    totals.into_iter().map(total).collect()
}

#[cfg(test)]
mod tests;
