//! Sentences that tell people what waits, and what they can do about it.

use std::collections::BTreeMap;
use std::time::Duration;

use pactum_core::id::Gid;
use pactum_proto::{advice, v1};
use v1::BranchVerdict;

use crate::admin::inspect::blocked::Blocked;
use crate::decision_log::{ServerState, waits_for_release};

pub(super) const LOG_HISTORY_NEXT: &str = "if this log is a copy for tests, run `pactum log fork`; otherwise look for the \
     transactions of `pactum quarantine list` in the other databases, and commit those that are there with `pactum tx overrule`; \
     then `pactum quarantine release`";
const LOG_SERVER_REFUSED_NEXT: &str = "correct its address. Of two copies, find out which is the original before you empty the other: docs/databases/majority.md";
const LOG_SERVER_AWAY_NEXT: &str =
    "start it; if its data is lost, give an empty database at the same address, and it joins by itself";
const LOG_SERVER_NOT_READY_NEXT: &str = "do what the reason says, and it joins by itself; `pactum log migrate` needs the addresses of all servers";
pub(super) const LOG_SERVERS_TOGETHER_NEXT: &str =
    "replace them one by one, each by a database on a server of its own";
pub(super) const LOG_SERVER_VOTE_NEXT: &str =
    "it gets its votes by itself; do not replace another server before that";
pub(super) const UNANSWERED_NEXT: &str =
    "ask again; if there is still no answer, check the database itself: `pactum branch list --database URL`";

/// A prepared branch, and how long it has been prepared.
pub(super) type Held<'a> = (&'a v1::PreparedBranch, Option<Duration>);

/// What is wrong with a server, and the next step.
pub(super) fn log_server_away(
    server: &v1::LogServer,
    answering: usize,
    count: usize,
) -> (String, &'static str) {
    let answer = if answering == 1 { "answers" } else { "answer" };
    let (is, why, next) = match server.problem.strip_prefix(ServerState::REFUSED) {
        Some(why) => ("refused", why, LOG_SERVER_REFUSED_NEXT),
        None if server.problem.starts_with(ServerState::NOT_READY) => {
            ("down", server.problem.as_str(), LOG_SERVER_NOT_READY_NEXT)
        }
        None => ("down", server.problem.as_str(), LOG_SERVER_AWAY_NEXT),
    };
    (format!("server {} of the log is {is} ({answering} of {count} {answer}): {why}", server.address), next)
}

pub(super) fn log_servers_together(addresses: &[String]) -> String {
    format!(
        "servers {} of the log are databases of one PostgreSQL server, and fail together",
        addresses.join(", ")
    )
}

pub(super) fn log_server_without_vote(server: &v1::LogServer) -> String {
    format!(
        "server {} of the log has no vote on transactions of {}",
        server.address,
        counted(server.without_vote, "coordinator", "coordinators")
    )
}

fn counted(count: u64, one: &str, several: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { several })
}

pub(super) fn log_history(doubted: u64) -> String {
    format!(
        "the log went back in time: commits of {} may be missing",
        counted(doubted, "coordinator", "coordinators")
    )
}

/// What a transaction waits for, and which sessions it blocks.
pub(super) fn transaction(transaction: &v1::Transaction, held: &[Held<'_>]) -> String {
    let waits_for = if transaction.waits_for.is_empty() {
        "has ended".to_owned()
    } else {
        format!("waits for {}", transaction.waits_for)
    };
    match holders(held) {
        None => waits_for,
        Some(holders) => format!("{holders}; {waits_for}"),
    }
}

/// Where it is prepared, and which sessions that blocks.
fn holders(held: &[Held<'_>]) -> Option<String> {
    if held.is_empty() {
        return None;
    }
    let mut resources: Vec<&str> = held.iter().map(|(branch, _)| branch.resource.as_str()).collect();
    resources.sort_unstable();
    resources.dedup();
    let findings = held.iter().filter_map(|(branch, _)| branch.finding.as_ref());
    let blocked = match findings.map(|finding| finding.blocked.len()).sum::<usize>() {
        0 => String::new(),
        1 => ", 1 session waits for its locks".to_owned(),
        several => format!(", {several} sessions wait for its locks"),
    };
    Some(format!("prepared at {}{blocked}", resources.join(", ")))
}

/// The sentence for prepared branches without a known transaction.
pub(super) fn prepared_only(held: &[Held<'_>]) -> String {
    let explained = held.first().map_or("", |(branch, _)| branch.explanation.as_str());
    format!("{}; {explained}", holders(held).unwrap_or_default())
}

pub(super) fn quarantined(branch: &v1::PreparedBranch) -> String {
    format!("prepared at {}; {}", branch.resource, branch.explanation)
}

fn gid(id: Option<&v1::TransactionId>) -> Option<Gid> {
    Gid::from_slice(&id?.gid).ok()
}

/// The next step for a transaction that is open or recorded.
pub(super) fn transaction_next(transaction: &v1::Transaction, blocked: &BTreeMap<Gid, Blocked>) -> String {
    let Some(gid) = gid(transaction.id.as_ref()) else { return String::new() };
    let next = match advice::steps(transaction).first() {
        _ if waits_for_release(&transaction.waits_for) => LOG_HISTORY_NEXT.to_owned(),
        Some(step) => step.to_string(),
        None => format!("`pactum tx show {gid}` has the details"),
    };
    let Some(blocked) = blocked.get(&gid) else { return next };
    format!(
        "{next}. If {} cannot wait, `pactum tx unblock {gid} --reason TEXT` frees its locks. But {}",
        blocked.branch.resource,
        blocked.risk()
    )
}

/// The next step for prepared branches without a known transaction, which therefore has no page.
pub(super) fn prepared_next(held: &[Held<'_>]) -> String {
    let verdicts = || held.iter().map(|(branch, _)| branch.verdict());
    let finding = held.first().and_then(|(branch, _)| branch.finding.as_ref());
    match gid(finding.and_then(|finding| finding.id.as_ref())) {
        Some(gid) if verdicts().all(|verdict| verdict == BranchVerdict::Orphan) => {
            format!("`pactum tx resolve {gid} --reason TEXT`")
        }
        _ if verdicts().any(|verdict| verdict == BranchVerdict::Quarantined) => {
            "`pactum quarantine list`".to_owned()
        }
        _ => "`pactum quarantine list --all`".to_owned(),
    }
}

pub(super) fn other_cluster(resource: &str, other: &v1::OtherCluster) -> String {
    format!(
        "the database of {resource} holds {} of cluster {}, which the log of this cluster cannot decide",
        counted(other.count, "prepared branch", "prepared branches"),
        other.cluster
    )
}

pub(super) fn other_cluster_next(cluster: &str) -> String {
    format!(
        "if cluster {cluster} still runs, its own coordinators end them; otherwise `pactum branch list --database URL \
         --cluster {cluster}` shows them, and `pactum branch finish` ends them by the log of that cluster, or by hand \
         if that log is gone (`--log-lost`)"
    )
}
