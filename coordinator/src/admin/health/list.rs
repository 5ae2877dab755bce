//! Builds the list of problems. It collects the causes, and assigns each waiting transaction to the cause that it is
//! waiting for. This module does no I/O.

pub(crate) mod causes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use pactum_core::id::Gid;
use pactum_proto::advice::{self, Act, Step};
use pactum_proto::v1::{self, Concern, WaitingKind};

use super::{onsets, vanished};
use crate::status::kind::{self, LOG, ProblemKind, time};
use crate::status::note::Cluster;

/// The maximum number of transactions that a problem lists.
const TRANSACTIONS_MAX: usize = 1000;

/// If more than this many databases of one server are down, they are merged into a single problem of that server.
const DATABASES_APART_MAX: usize = 3;

/// The kinds of problem that can keep a resource from taking part in transactions, in order of priority. One cause
/// often shows up as several kinds, so only the first kind that applies is listed.
const OF_RESOURCE: [ProblemKind; 6] = [
    kind::DATABASE_DOWN,
    kind::DATABASE_UNFIT,
    kind::PARTICIPANT_ABSENT,
    kind::BRANCHES_FAILING,
    kind::TRANSACTIONS_FAILING,
    kind::DRAINED,
];

/// The kinds of problem that can affect the log, in order of priority. Only the first that applies is listed.
const OF_LOG: [ProblemKind; 5] =
    [kind::LOG_STANDBY, kind::LOG_UNAVAILABLE, kind::UNANSWERED, kind::NOTES_MISSING, kind::LOG_SLOW];

/// The kinds of problem that keep a prepared branch from ending: `BLOCKING` at its resource, and `BLOCKING_AT_LOG` at
/// the log.
const BLOCKING: [ProblemKind; 4] =
    [kind::DATABASE_DOWN, kind::DATABASE_UNFIT, kind::PARTICIPANT_ABSENT, kind::BRANCHES_FAILING];
const BLOCKING_AT_LOG: [ProblemKind; 2] = [kind::LOG_STANDBY, kind::LOG_UNAVAILABLE];

/// The kinds of problem that concern a resource, besides those in `OF_RESOURCE`.
const ALSO_OF_RESOURCE: [ProblemKind; 7] = [
    kind::UNANSWERED,
    kind::TRANSACTIONS_STUCK,
    kind::QUARANTINED,
    kind::HEURISTIC,
    kind::ROWS_SUSPECT,
    kind::MESSAGES_WAITING,
    kind::OTHER_CLUSTER,
];

/// What this coordinator has found by asking the log and the participants.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// The transactions that wait, are in quarantine, or have a heuristic outcome. Each is paired with its name, which may be
    /// empty.
    pub(crate) waiting: Vec<(v1::Waiting, String)>,
    /// The transactions that are in doubt (their prepared branches wait for the decision), by transaction id.
    pub(crate) transactions: BTreeMap<Vec<u8>, v1::Transaction>,
    /// The committed transactions whose branches wait for their turn to commit. An operator can unblock them, which
    /// commits those branches out of order.
    pub(crate) blocked: BTreeSet<Gid>,
    /// The transactions that an operator can abort here.
    pub(crate) undecided: BTreeSet<Gid>,
    /// Problems that the caller has already put into their final form. They are added to those that this file derives
    /// from the other fields.
    pub(crate) problems: Vec<v1::Problem>,
    pub(crate) log_host: String,
}

#[derive(Debug, Default)]
pub(crate) struct List {
    pub(crate) problems: Vec<v1::Problem>,
    /// The ids of each resource's problems.
    pub(crate) of_resources: BTreeMap<String, Vec<String>>,
}

/// Problems by id.
#[derive(Debug, Default)]
struct Problems(BTreeMap<String, v1::Problem>);

impl Problems {
    /// Adds a problem. If its id is already listed, the existing entry keeps its texts, and takes the higher severity
    /// (`concern`), the earlier start, and the transactions of both.
    fn add(&mut self, problem: v1::Problem) -> &mut v1::Problem {
        let empty = || v1::Problem { transactions_affected: 0, transactions: Vec::new(), ..problem.clone() };
        let known = self.0.entry(problem.id.clone()).or_insert_with(empty);
        known.concern = known.concern.max(problem.concern);
        known.since = Some(time(known.since).min(time(problem.since)).into());
        known.transactions_affected += problem.transactions_affected;
        known.transactions.extend(problem.transactions);
        known
    }

    /// Returns the id of the first problem among `kinds` that is listed for `part` (a resource or the log).
    fn first(&self, kinds: &[ProblemKind], part: &str) -> Option<String> {
        kinds.iter().map(|kind| kind.id(part)).find(|id| self.0.contains_key(id))
    }

    /// Among the problems of these kinds that concern `part` (a resource or the log), keeps only the first. That
    /// problem takes over the transactions of the others.
    fn keep_first(&mut self, kinds: &[ProblemKind], part: &str) {
        let mut found = kinds.iter().filter_map(|kind| self.0.remove(&kind.id(part)));
        let Some(mut first) = found.next() else { return };
        for other in found {
            first.concern = first.concern.max(other.concern);
            first.transactions_affected += other.transactions_affected;
            first.transactions.extend(other.transactions);
        }
        self.add(first);
    }
}

pub(crate) fn list(findings: &Findings, cluster: &Cluster) -> List {
    let mut problems = Problems::default();
    for cause in causes::all(findings, cluster) {
        problems.add(cause);
    }

    let participants = cluster.participants();
    let is_attached = |resource: &str| participants.contains_key(resource);
    let waiting = || findings.waiting.iter().filter(|(one, _)| one.id.is_some());
    for (one, _) in waiting().filter(|(one, _)| one.kind() == WaitingKind::Transaction) {
        for cause in causes::of_transaction(one, findings, is_attached) {
            problems.add(cause);
        }
    }
    for (one, name) in waiting() {
        add_transaction(&mut problems, one, name);
    }

    let parts: BTreeSet<String> = problems.0.values().map(|problem| problem.part.clone()).collect();
    for part in &parts {
        problems.keep_first(&OF_RESOURCE, part);
        problems.keep_first(&[&BLOCKING[..], &[kind::UNANSWERED]].concat(), part);
    }
    problems.keep_first(&OF_LOG, LOG);
    add_vanished(&mut problems, cluster);

    let mut list = with_hosts(problems, findings, cluster);
    for problem in &mut list.problems {
        add_actions(problem, findings);
    }
    onsets::set_starts(&mut list.problems, cluster);
    list
}

/// Assigns a waiting transaction to the problem that explains its wait. If there is none, the transaction gets a
/// problem of its own, unless it is so young that its wait is normal.
fn add_transaction(problems: &mut Problems, one: &v1::Waiting, name: &str) {
    let resource = one.resources.first().map_or("unknown", String::as_str);
    let started = |problem| v1::Problem { since: Some(kind::began(one).into()), ..problem };

    let (explained_by, own) = if one.kind() == WaitingKind::Heuristic {
        (None, Some(started(kind::HEURISTIC.at(resource, &one.text))))
    } else if one.kind() == WaitingKind::Quarantined {
        (problems.first(&[kind::LOG_HISTORY], LOG), Some(started(kind::QUARANTINED.at(resource, &one.text))))
    } else {
        let at_resource =
            |kind: &ProblemKind| one.resources.iter().find_map(|resource| problems.first(&[*kind], resource));
        let blocker = BLOCKING.iter().find_map(at_resource).or_else(|| problems.first(&BLOCKING_AT_LOG, LOG));
        let stuck = (one.concern() > Concern::None).then(|| {
            let cause = format!("a transaction at {resource} is stuck: {}", one.text);
            v1::Problem { next: one.next.clone(), ..started(kind::TRANSACTIONS_STUCK.at(resource, &cause)) }
        });
        (blocker, stuck)
    };

    let problem = match (explained_by, own) {
        (Some(id), _) => problems.0.get_mut(&id),
        (None, own) => own.map(|own| problems.add(own)),
    };
    if let Some(problem) =
        problem.filter(|problem| problem.transactions.iter().all(|other| other.id != one.id))
    {
        problem.transactions_affected += 1;
        problem.transactions.push(v1::AffectedTransaction {
            id: one.id.clone(),
            name: name.to_owned(),
            branches_only: one.branches_only,
        });
    }
}

/// Adds a problem for each process that has vanished (disappeared without a clean shutdown). If one of its resources
/// already has the problem that no participant is attached, the process is mentioned in that problem instead.
fn add_vanished(problems: &mut Problems, cluster: &Cluster) {
    for note in vanished::listed(cluster) {
        let mut is_named = false;
        for resource in note.content.participants.keys() {
            if let Some(absent) = problems.0.get_mut(&kind::PARTICIPANT_ABSENT.id(resource)) {
                absent.cause =
                    format!("{}; its process {} has vanished", absent.cause, note.content.node.name);
                is_named = true;
            }
        }
        if !is_named && let Some(problem) = vanished::problem(&note.content, cluster) {
            problems.add(problem);
        }
    }
}

/// Fills in the host of each problem. If many databases of one server are down, merges their problems into one.
fn with_hosts(problems: Problems, findings: &Findings, cluster: &Cluster) -> List {
    let hosts = cluster.database_hosts();
    let host = |resource: &str| hosts.get(resource).copied().unwrap_or_default();
    let mut down: BTreeMap<&str, usize> = BTreeMap::new();
    for problem in problems.0.values().filter(|problem| kind::DATABASE_DOWN.includes(problem)) {
        *down.entry(host(&problem.part)).or_default() += 1;
    }

    let (mut joined, mut of_resources) = (Problems::default(), BTreeMap::<_, Vec<_>>::new());
    for mut problem in problems.0.into_values() {
        let is_of_log = problem.part == LOG && !hosts.contains_key(LOG) || problem.kind.starts_with("log_");
        if is_of_log && problem.host.is_empty() {
            problem.host = kind::plain_name(&findings.log_host);
        } else if OF_RESOURCE.iter().chain(&ALSO_OF_RESOURCE).any(|kind| kind.includes(&problem)) {
            let (resource, host) = (problem.part.clone(), host(&problem.part));
            let count = down.get(host).copied().filter(|_| !host.is_empty()).unwrap_or(0);
            if kind::DATABASE_DOWN.includes(&problem) && count > DATABASES_APART_MAX {
                problem.cause = format!(
                    "{count} databases of the server {host} are down. For example, {}",
                    problem.cause
                );
                (problem.id, problem.part) = (kind::DATABASE_DOWN.id(host), host.to_owned());
            }
            host.clone_into(&mut problem.host);
            of_resources.entry(resource).or_default().push(problem.id.clone());
        }
        joined.add(problem);
    }
    List { problems: joined.0.into_values().collect(), of_resources }
}

/// Sorts and limits a problem's transactions, and lists the actions that an operator can apply to the problem as a
/// whole.
fn add_actions(problem: &mut v1::Problem, findings: &Findings) {
    let gid = |one: &v1::AffectedTransaction| Gid::from_slice(&one.id.as_ref()?.gid).ok();
    problem.transactions.sort_by_key(gid);
    problem.transactions.truncate(TRANSACTIONS_MAX);

    let is = |kinds: &[ProblemKind]| kinds.iter().any(|kind| kind.includes(problem));
    let can_retry = is(&OF_RESOURCE) || is(&[kind::TRANSACTIONS_STUCK, kind::UNANSWERED]);
    let has_one_of =
        |gids: &BTreeSet<Gid>| problem.transactions.iter().filter_map(gid).any(|gid| gids.contains(&gid));
    let has_blocked = has_one_of(&findings.blocked);
    let offered = [
        ("resolve", can_retry && has_one_of(&findings.undecided)),
        ("retry", can_retry && !problem.transactions.is_empty() && !is(&[kind::PARTICIPANT_ABSENT])),
        ("unblock", can_retry && has_blocked),
        ("forget", is(&[kind::HEURISTIC])),
        ("dismiss", is(&[kind::ROWS_SUSPECT, kind::VIOLATION, kind::PROCESS_VANISHED])),
    ];
    problem.actions =
        offered.iter().filter(|(_, is_so)| *is_so).map(|(action, _)| (*action).to_owned()).collect();

    if kind::PARTICIPANT_ABSENT.includes(problem)
        && let Some(step) = next_step(problem, findings)
    {
        problem.next = step.to_string();
    }
    if can_retry && has_blocked {
        problem.next = format!(
            "{}. If the locks in other databases cannot wait, `pactum problem unblock {} --reason TEXT` frees them, at the risk of \
             a lost update",
            problem.next, problem.id
        );
    }
}

/// The next step of the oldest transaction. If that ends branches in their databases, it ends those of the others too.
fn next_step(problem: &v1::Problem, findings: &Findings) -> Option<Step> {
    let known =
        problem.transactions.iter().filter_map(|one| findings.transactions.get(&one.id.as_ref()?.gid));
    let mut steps = known.filter_map(|transaction| advice::steps(transaction).into_iter().next());
    let first = steps.next()?;
    let Act::Finish(mut resources) = first.act.clone() else { return Some(first) };
    let mut is_alone = true;
    for step in steps {
        if let Act::Finish(more) = step.act {
            resources.extend(more);
            is_alone = false;
        }
    }
    Some(if is_alone { first } else { advice::finish(&problem.part, resources, "--all") })
}

/// How long ago a problem began.
pub(crate) fn age(problem: &v1::Problem) -> Duration {
    SystemTime::now().duration_since(time(problem.since)).unwrap_or_default()
}

#[cfg(test)]
mod tests;
