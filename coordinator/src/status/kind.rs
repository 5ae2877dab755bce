//! The kinds of problem, with their names, urgency and next steps. `docs/operations/problems.md` has the same table.

use std::time::{Duration, SystemTime};

use pactum_proto::v1::{self, Concern};

/// The value of a problem's `part` if the problem concerns the decision log.
pub(crate) const LOG: &str = "log";

/// The maximum length of a name in a problem, such as that of the affected resource, process or host.
const NAME_BYTES_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProblemKind {
    pub(crate) name: &'static str,
    concern: Concern,
    /// What the operator should do next, unless the problem has its own advice. `{id}` is replaced by the problem's id.
    next: &'static str,
}

const fn critical(name: &'static str, next: &'static str) -> ProblemKind {
    ProblemKind { name, concern: Concern::Critical, next }
}

const fn warning(name: &'static str, next: &'static str) -> ProblemKind {
    ProblemKind { name, concern: Concern::Warning, next }
}

pub(crate) const LOG_UNAVAILABLE: ProblemKind = critical(
    "log_unavailable",
    "check the log's server: whether it runs, and its disk, connections, rights and read-only mode. Transactions then go on by \
     themselves",
);
pub(crate) const LOG_HISTORY: ProblemKind = critical("log_history", "");
pub(crate) const LOG_STANDBY: ProblemKind =
    critical("log_standby", "start the missing standbys, or name others in synchronous_standby_names");
pub(crate) const LOG_SERVER: ProblemKind = warning("log_server", "");
pub(crate) const LOG_SLOW: ProblemKind = warning(
    "log_slow",
    "check the log's disk, network and standbys, and look for long transactions in its database",
);
pub(crate) const LOG_PRIMARIES: ProblemKind = critical("log_primaries", pactum_guards::survey::RIVALS_CURE);
pub(crate) const NOTES_MISSING: ProblemKind = warning(
    "notes_missing",
    "run `pactum log migrate --log URL` as the log's owner; the coordinators notice it within a minute",
);
pub(crate) const NODE_NOT_READY: ProblemKind =
    critical("node_not_ready", "send new transactions to another coordinator, and read this one's output");
pub(crate) const NODE_STALLING: ProblemKind = warning(
    "node_stalling",
    "give it more processor time, or repair its network to the log. A longer `lease` helps too, but delays each takeover",
);
pub(crate) const RECOVERY_STUCK: ProblemKind = critical(
    "recovery_stuck",
    "the coordinator's output names the record; repair it as docs/monitoring/runbooks.md describes",
);
pub(crate) const RELOAD_FAILED: ProblemKind = warning(
    "reload_failed",
    "correct the file, which is read again by itself. Until then its previous content is in force",
);
pub(crate) const DATABASE_DOWN: ProblemKind = critical(
    "database_down",
    "start the database, or repair the network to it. Transactions then go on by themselves",
);
pub(crate) const DATABASE_UNFIT: ProblemKind = critical("database_unfit", "");
pub(crate) const TRANSACTIONS_FAILING: ProblemKind = critical(
    "transactions_failing",
    "remove the cause that the error names. The problem ends with the next commit there, or when the failures stop",
);
pub(crate) const DRAINED: ProblemKind = warning("drained", "");
pub(crate) const PARTICIPANT_ABSENT: ProblemKind = critical("participant_absent", "");
pub(crate) const BRANCHES_FAILING: ProblemKind = critical(
    "branches_failing",
    "remove the cause that the error names. Pactum keeps trying, and `pactum problem retry {id} --reason TEXT` tries at once. If a \
     branch can never commit, `pactum tx overrule` ends it",
);
pub(crate) const TRANSACTIONS_STUCK: ProblemKind = critical("transactions_stuck", "");
pub(crate) const QUARANTINED: ProblemKind =
    critical("quarantined", "`pactum quarantine list` shows the branches, and how to end each");
pub(crate) const HEURISTIC: ProblemKind = critical(
    "heuristic",
    "each transaction's page, or `pactum tx show ID`, helps to find its rows. Set the data right; then `pactum problem forget {id} --reason TEXT`",
);
pub(crate) const ROWS_SUSPECT: ProblemKind = critical(
    "rows_suspect",
    "when these transactions have finished, check the rows that they have changed (docs/operations/problems.md shows how to find them); then `pactum problem dismiss {id} --reason TEXT`",
);
pub(crate) const VIOLATION: ProblemKind = critical(
    "violation",
    "the coordinator's output has the details; keep it, and report the fault. Then `pactum problem dismiss {id} --reason TEXT`",
);
pub(crate) const MESSAGES_WAITING: ProblemKind = warning("messages_waiting", "");
pub(crate) const OTHER_CLUSTER: ProblemKind = critical("other_cluster", "");
pub(crate) const UNANSWERED: ProblemKind =
    warning("unanswered", "ask again; if there is still no answer, check its server");
pub(crate) const PROCESS_VANISHED: ProblemKind = warning(
    "process_vanished",
    "find out why it has ended, and start it again. If it is gone for good: `pactum problem dismiss {id} --reason TEXT`",
);

pub(crate) const UNEXPECTED: ProblemKind =
    critical("unexpected", "correct the cluster, or the option of `pactum check` that says what to expect");

impl ProblemKind {
    /// Creates a problem of this kind. `part` names what it concerns: the log, a resource or a process. The problem
    /// begins now, and has no affected transactions yet.
    pub(crate) fn at(self, part: &str, cause: &str) -> v1::Problem {
        let id = self.id(part);
        v1::Problem {
            kind: self.name.to_owned(),
            concern: self.concern.into(),
            part: plain_name(part),
            since: Some(SystemTime::now().into()),
            cause: cause.replace(char::is_control, " "),
            next: self.next.replace("{id}", &id),
            id,
            ..v1::Problem::default()
        }
    }

    pub(crate) fn id(self, part: &str) -> String {
        format!("{}:{}", self.name, plain_name(part))
    }

    pub(crate) fn includes(self, problem: &v1::Problem) -> bool {
        problem.kind == self.name
    }
}

/// Sanitises a name that a participant has sent, so that it is safe as an argument of a command and as a metric's
/// label.
pub(crate) fn plain_name(name: &str) -> String {
    let plain = |letter: char| {
        if letter.is_ascii_alphanumeric() || "-_.:/,@".contains(letter) { letter } else { '_' }
    };
    name.chars().map(plain).take(NAME_BYTES_MAX).collect()
}

/// Returns the host of a process name of the form `host/pid`.
pub(crate) fn host_of(process: &str) -> String {
    process.rsplit_once('/').map_or("", |(host, _)| host).to_owned()
}

/// Converts a timestamp so that it can be compared. A missing timestamp becomes the earliest possible time.
pub(crate) fn time(stamp: Option<prost_types::Timestamp>) -> SystemTime {
    stamp.and_then(|stamp| stamp.try_into().ok()).unwrap_or(SystemTime::UNIX_EPOCH)
}

/// Returns when a transaction or other entry began to wait, or the current time if that is unknown.
pub(crate) fn began(one: &v1::Waiting) -> SystemTime {
    let age = one.age.and_then(|age| Duration::try_from(age).ok()).unwrap_or_default();
    SystemTime::now().checked_sub(age).unwrap_or(SystemTime::UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_from_a_participant_cannot_leave_a_command_or_a_label() {
        let problem = PROCESS_VANISHED.at("a\"} $(b)\n/7", "one\ntwo");
        assert_eq!(
            (problem.id.as_str(), problem.cause.as_str()),
            ("process_vanished:a_____b__/7", "one two")
        );
        assert!(problem.next.contains("dismiss process_vanished:a_____b__/7 --reason"), "{}", problem.next);
    }
}
