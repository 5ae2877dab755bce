//! Turns the facts into a list: what waits, how urgent each item is, and how many there are of each kind. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use pactum_core::majority::majority;
use pactum_core::outcome::{Decision, HeuristicOutcome};
use pactum_proto::v1;
use pactum_timers::coordinator::ORDINARY_DOUBT;
use v1::{BranchVerdict, Concern, ReportKind, WaitingKind};

use super::{Facts, words};
use crate::decision_log::StoredHeuristic;
use crate::examine::Silent;

/// In a healthy system, nothing waits longer than this. `pactum check` has the same defaults.
pub(super) const WARNING_AFTER: Duration = Duration::from_mins(1);

/// After this time an operator must act, because others wait for the locks.
pub(super) const CRITICAL_AFTER: Duration = Duration::from_mins(5);

/// Another cluster may share the database. Its own coordinators normally end its branches within this time.
const OTHER_CLUSTER_AFTER: Duration = Duration::from_mins(5);

/// Limit of listed items of one kind.
const LISTED_MAX: usize = 100;

/// Each kind, with its label in metrics.
pub(crate) const LABELS: [(i32, &str); 11] = [
    (WaitingKind::NotReady as i32, "not_ready"),
    (WaitingKind::LogHistory as i32, "log_history"),
    (WaitingKind::Transaction as i32, "transaction"),
    (WaitingKind::Quarantined as i32, "quarantined"),
    (WaitingKind::Resource as i32, "resource"),
    (WaitingKind::Heuristic as i32, "heuristic"),
    (WaitingKind::OtherCluster as i32, "other_cluster"),
    (WaitingKind::Unanswered as i32, "unanswered"),
    (WaitingKind::LogServer as i32, "log_server"),
    (ReportKind::Database as i32, "database"),
    (ReportKind::Messages as i32, "messages"),
];

/// A prepared branch, and how long it has been prepared.
pub(super) type Held<'a> = (&'a v1::PreparedBranch, Option<Duration>);

/// All that waits now, in any order, and how long each transaction has been in doubt.
pub(super) fn entries(facts: &Facts) -> (Vec<v1::Waiting>, Vec<Duration>) {
    let mut all = not_ready(facts);
    all.extend(log_servers(facts).map(|(_, one)| one));
    let in_doubt = transactions(facts, &mut all);
    all.extend(facts.heuristics.iter().map(heuristic));
    all.extend(other_clusters(facts));
    all.extend(unanswered(facts));
    all.extend(reported(facts));
    (all, in_doubt)
}

pub(super) fn judge(facts: &Facts) -> v1::GetWaitingResponse {
    let (mut all, in_doubt) = entries(facts);
    all.extend_from_slice(&facts.incidents);
    let totals: Vec<v1::WaitingTotal> = LABELS.iter().map(|(kind, _)| total(*kind, &all)).collect();
    all.sort_by_key(|one| (harm(one), Reverse(one.concern), Reverse(length(one.age))));
    let names = names(facts);
    let name = |one: &v1::Waiting| names.get(one.id.as_ref()?.gid.as_slice()).map(String::as_str);
    let summary = words::summary(&totals, &all, name);
    for one in &mut all {
        if let Some(name) = name(one) {
            one.text = format!("{name}: {}", one.text);
        }
    }
    let mut listed: BTreeMap<i32, usize> = BTreeMap::new();
    all.retain(|one| {
        let count = listed.entry(one.kind).or_default();
        *count += 1;
        *count <= LISTED_MAX
    });
    let prepared = prepared(facts);
    v1::GetWaitingResponse {
        summary,
        concern: totals.iter().map(|total| total.concern).max().unwrap_or_default(),
        waiting: all,
        totals,
        transactions_in_doubt: in_doubt.len() as u64 + facts.in_doubt.ordinary,
        at_least: facts.in_doubt.more || prepared.iter().any(|total| total.at_least),
        in_doubt_oldest: in_doubt.into_iter().max().and_then(|oldest| oldest.try_into().ok()),
        prepared,
    }
}

/// The lower, the earlier it is listed: what stops the whole coordinator, then data that is or may be damaged, then what
/// only waits. Waiting is safe, however long it lasts.
fn harm(one: &v1::Waiting) -> u8 {
    use WaitingKind::{Heuristic, LogHistory, LogServer, NotReady, Quarantined};
    match (one.kind(), one.concern()) {
        (NotReady | LogHistory | LogServer, Concern::Critical) => 0,
        (Quarantined | Heuristic, _) => 1,
        _ if one.kind == ReportKind::Database as i32 => 1,
        _ => 2,
    }
}

/// The names that applications gave their transactions, by gid. Control characters are left out.
pub(super) fn names(facts: &Facts) -> BTreeMap<&[u8], String> {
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

/// The urgency of something that has waited for this long.
pub(super) fn by_age(age: Option<Duration>) -> Concern {
    match age {
        Some(age) if age >= CRITICAL_AFTER => Concern::Critical,
        Some(age) if age >= WARNING_AFTER => Concern::Warning,
        Some(_) | None => Concern::None,
    }
}

fn waiting(kind: WaitingKind, concern: Concern, age: Option<Duration>, text: String) -> v1::Waiting {
    v1::Waiting {
        kind: kind.into(),
        concern: concern.into(),
        age: age.and_then(|age| age.try_into().ok()),
        count: 1,
        text,
        ..v1::Waiting::default()
    }
}

fn not_ready(facts: &Facts) -> Vec<v1::Waiting> {
    let mut all = Vec::new();
    for reason in &facts.not_ready {
        all.push(v1::Waiting {
            next: words::NOT_READY_NEXT.to_owned(),
            ..waiting(WaitingKind::NotReady, Concern::Critical, None, reason.clone())
        });
    }
    if let Some(why) = &facts.sheds {
        all.push(v1::Waiting {
            next: words::SHEDS_NEXT.to_owned(),
            ..waiting(WaitingKind::NotReady, Concern::Warning, None, why.clone())
        });
    }
    if facts.doubted > 0 {
        all.push(v1::Waiting {
            count: facts.doubted,
            next: words::LOG_HISTORY_NEXT.to_owned(),
            ..waiting(WaitingKind::LogHistory, Concern::Critical, None, words::log_history(facts.doubted))
        });
    }
    all
}

/// The log's servers that are away, that have had no vote on something for a while, or that would fail together.
/// Each entry comes with the addresses of its servers.
pub(super) fn log_servers(facts: &Facts) -> impl Iterator<Item = (String, v1::Waiting)> {
    let count = facts.servers.len();
    let answering = facts.servers.iter().filter(|(server, _)| server.down_for.is_none()).count();
    let is_enough = answering >= majority(count);
    let together = (!facts.servers_together.is_empty()).then(|| v1::Waiting {
        next: words::LOG_SERVERS_TOGETHER_NEXT.to_owned(),
        count: facts.servers_together.len() as u64,
        ..waiting(
            WaitingKind::LogServer,
            Concern::Warning,
            None,
            words::log_servers_together(&facts.servers_together),
        )
    });
    let each = facts.servers.iter().filter_map(move |(server, without_vote_for)| {
        let (concern, age, text, next) = if server.down_for.is_some() {
            let concern = if is_enough { Concern::Warning } else { Concern::Critical };
            let (text, next) = words::log_server_away(server, answering, count);
            (concern, length(server.down_for), text, next)
        } else if server.without_vote > 0 && *without_vote_for >= ORDINARY_DOUBT.get() {
            let concern = by_age(Some(*without_vote_for)).min(Concern::Warning);
            (
                concern,
                Some(*without_vote_for),
                words::log_server_without_vote(server),
                words::LOG_SERVER_VOTE_NEXT,
            )
        } else {
            return None;
        };
        let next = next.to_owned();
        Some((
            server.address.clone(),
            v1::Waiting { next, ..waiting(WaitingKind::LogServer, concern, age, text) },
        ))
    });
    each.chain(together.map(|one| (facts.servers_together.join(","), one)))
}

/// Lists transactions, and resources without a participant. Returns how long each transaction has been in doubt,
/// including the young ones.
fn transactions(facts: &Facts, all: &mut Vec<v1::Waiting>) -> Vec<Duration> {
    let mut held: BTreeMap<&[u8], Vec<Held<'_>>> = BTreeMap::new();
    for branch in &facts.prepared {
        let finding = branch.finding.as_ref();
        let gid = finding.and_then(|finding| finding.id.as_ref()).map_or(&[][..], |id| &id.gid);
        let age = length(finding.and_then(|finding| finding.prepared_for));
        held.entry(gid).or_default().push((branch, age));
    }
    let mut ages = Vec::new();
    let mut absent: BTreeMap<&str, (u64, Duration)> = BTreeMap::new();
    for (transaction, age) in &facts.in_doubt.listed {
        let gid = transaction.id.as_ref().map_or(&[][..], |id| &id.gid);
        let held = held.remove(gid).unwrap_or_default();
        let age = held.iter().filter_map(|(_, age)| *age).fold(*age, Duration::max);
        ages.push(age);
        if age >= ORDINARY_DOUBT.get() {
            for resource in transaction.branches.iter().filter_map(without_participant) {
                let (count, oldest) = absent.entry(resource).or_default();
                *count += 1;
                *oldest = age.max(*oldest);
            }
        }
        let text = words::transaction(transaction, &held);
        let one = v1::Waiting {
            id: transaction.id.clone(),
            resources: resources(transaction, &held),
            count: transaction.branches.iter().filter(|branch| is_unfinished(branch)).count() as u64,
            ..waiting(WaitingKind::Transaction, by_age(Some(age)), Some(age), text)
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
            count: held.len() as u64,
            ..waiting(WaitingKind::Transaction, by_age(age), age, text)
        };
        list(one, age, &held, all);
    }
    // These transactions have ended here, and no participant can tell whether branches are still prepared.
    for (resource, count, age) in facts.left_prepared.iter().filter(|(.., age)| *age >= ORDINARY_DOUBT.get())
    {
        let (unfinished, oldest) = absent.entry(resource.as_str()).or_default();
        *unfinished += count;
        *oldest = (*oldest).max(*age);
    }
    all.extend(absent.into_iter().map(|(resource, (count, age))| v1::Waiting {
        resources: vec![resource.to_owned()],
        count,
        next: words::RESOURCE_NEXT.to_owned(),
        ..waiting(WaitingKind::Resource, by_age(Some(age)), Some(age), words::resource(resource, count))
    }));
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

fn without_participant(branch: &v1::BranchStatus) -> Option<&str> {
    let waits = is_unfinished(branch) && !branch.attached;
    branch.branch.as_ref().filter(|_| waits).map(|branch| branch.resource.as_str())
}

/// The resources at which it waits: as the databases report, or, without a report, as the votes say.
pub(super) fn resources(transaction: &v1::Transaction, held: &[Held<'_>]) -> Vec<String> {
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
    let age = std::time::SystemTime::now().duration_since(stored.recorded_at).ok();
    let text = format!("branch {} at {resource} {how}, and {decision}", record.branch.id);
    v1::Waiting {
        id: Some(record.id.into()),
        resources: vec![resource],
        next: words::heuristic_next(record.id.gid),
        ..waiting(WaitingKind::Heuristic, Concern::Warning, age, text)
    }
}

fn other_clusters(facts: &Facts) -> Vec<v1::Waiting> {
    let mut all = Vec::new();
    for (resource, found) in &facts.answers {
        for other in found.iter().flat_map(|found| &found.others) {
            let age = length(other.oldest).unwrap_or_default();
            if age < OTHER_CLUSTER_AFTER {
                continue;
            }
            let text = words::other_cluster(resource.as_str(), other);
            all.push(v1::Waiting {
                resources: vec![resource.as_str().to_owned()],
                cluster: other.cluster.clone(),
                count: other.count,
                next: words::other_cluster_next(&other.cluster),
                ..waiting(WaitingKind::OtherCluster, Concern::Warning, Some(age), text)
            });
        }
    }
    all
}

fn unanswered(facts: &Facts) -> Vec<v1::Waiting> {
    let silent = facts.answers.iter().filter_map(|(resource, answer)| match answer {
        // It disconnected after it was asked. Its branches are listed with the transactions.
        Ok(_) | Err(Silent::NotAttached) => None,
        Err(why) => Some(v1::Waiting {
            resources: vec![resource.as_str().to_owned()],
            next: words::UNANSWERED_NEXT.to_owned(),
            ..waiting(
                WaitingKind::Unanswered,
                Concern::Warning,
                None,
                format!("the prepared branches of {resource} are not known: {why}"),
            )
        }),
    });
    let unread =
        facts.unread.iter().map(|why| waiting(WaitingKind::Unanswered, Concern::Warning, None, why.clone()));
    silent.chain(unread).collect()
}

/// Messages become urgent with their age, like transactions.
fn reported(facts: &Facts) -> impl Iterator<Item = v1::Waiting> {
    let of_log = facts.rival_primaries.iter().map(|rivals| v1::Waiting {
        kind: ReportKind::Database.into(),
        next: pactum_guards::survey::RIVALS_CURE.to_owned(),
        ..waiting(WaitingKind::Unspecified, Concern::Critical, None, format!("the log has {rivals}"))
    });
    let aged = |one: &v1::Waiting| v1::Waiting {
        concern: one.concern().max(by_age(length(one.age))).into(),
        ..one.clone()
    };
    of_log.chain(facts.reported.iter().map(aged))
}

fn total(kind: i32, all: &[v1::Waiting]) -> v1::WaitingTotal {
    let of_kind = || all.iter().filter(|one| one.kind == kind);
    // An entry of these kinds stands for several items.
    let has_several =
        [WaitingKind::LogHistory as i32, WaitingKind::OtherCluster as i32, ReportKind::Messages as i32]
            .contains(&kind);
    v1::WaitingTotal {
        kind,
        count: of_kind().map(|one| if has_several { one.count } else { 1 }).sum(),
        oldest: of_kind().filter_map(|one| length(one.age)).max().and_then(|age| age.try_into().ok()),
        concern: of_kind().map(|one| one.concern).max().unwrap_or(Concern::None.into()),
    }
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
