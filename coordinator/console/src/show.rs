//! Turns messages into words and tones for the pages, without adding conclusions.

use pactum_access::link::encode;
use pactum_proto::advice::may_overrule;
use pactum_proto::v1;
use pactum_proto::v1::{BranchOutcome, BranchPresence, BranchVerdict, TransactionState};

use super::text;

/// How urgent something is: a class of the style sheet.
pub(super) type Tone = &'static str;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Word {
    pub(super) text: &'static str,
    pub(super) tone: Tone,
}

const fn word(text: &'static str, tone: Tone) -> Word {
    Word { text, tone }
}

pub(super) fn state(state: TransactionState) -> Word {
    match state {
        TransactionState::Unspecified => word("unknown", "warn"),
        TransactionState::Active => word("active", "plain"),
        TransactionState::Preparing => word("preparing", "plain"),
        TransactionState::Deciding => word("deciding", "warn"),
        TransactionState::Committing => word("committing", "warn"),
        TransactionState::Aborting => word("aborting", "warn"),
        TransactionState::Committed => word("committed", "good"),
        TransactionState::Aborted => word("aborted", "plain"),
        TransactionState::Undecided => word("undecided", "warn"),
    }
}

/// How a branch ended, or how a whole transaction ended compared with its decision; `None` if it has not ended.
pub(super) fn outcome(outcome: BranchOutcome) -> Option<Word> {
    Some(match outcome {
        BranchOutcome::Unspecified => return None,
        BranchOutcome::Committed => word("committed", "good"),
        BranchOutcome::Aborted => word("aborted", "plain"),
        BranchOutcome::HeuristicCommitted => word("heuristic: committed", "bad"),
        BranchOutcome::HeuristicAborted => word("heuristic: aborted", "bad"),
        BranchOutcome::HeuristicMixed => word("heuristic: mixed", "bad"),
        BranchOutcome::HeuristicHazard => word("heuristic: hazard", "bad"),
    })
}

fn presence(presence: BranchPresence) -> Word {
    match presence {
        BranchPresence::Unspecified => word("not asked", "plain"),
        BranchPresence::Open => word("open, not prepared", "plain"),
        BranchPresence::Prepared => word("prepared", "warn"),
        BranchPresence::Committed => word("gone, committed", "good"),
        BranchPresence::Aborted => word("gone, aborted", "plain"),
        BranchPresence::Unknown => word("unknown, perhaps prepared", "bad"),
    }
}

/// What is known about the transaction of a prepared branch.
pub(super) fn verdict(verdict: BranchVerdict) -> Word {
    match verdict {
        BranchVerdict::Unspecified | BranchVerdict::Unknown => word("not known", "bad"),
        BranchVerdict::Owned => word("not decided yet", "plain"),
        BranchVerdict::Commit => word("commit", "good"),
        BranchVerdict::Abort => word("abort", "plain"),
        BranchVerdict::Orphan => word("orphan", "warn"),
        BranchVerdict::Quarantined => word("quarantined", "bad"),
    }
}

/// How serious something is, as the coordinator has judged it; `None` for ordinary work.
pub(super) fn concern(concern: v1::Concern) -> Option<Word> {
    match concern {
        v1::Concern::None => None,
        v1::Concern::Warning | v1::Concern::Unspecified => Some(word("warning", "warn")),
        v1::Concern::Critical => Some(word("critical", "bad")),
    }
}

/// Splits text at backquotes. Each part says whether it is a command.
pub(super) fn commands(text: &str) -> Vec<(bool, String)> {
    let parts = text.split('`').enumerate().map(|(place, part)| (place % 2 == 1, part.to_owned()));
    parts.filter(|(_, part)| !part.is_empty()).collect()
}

/// One of several servers that keep the log.
#[derive(Clone, Debug)]
pub(super) struct LogServer {
    pub(super) address: String,
    pub(super) state: Word,
    /// Since when and why it does not answer, or on how many coordinators' transactions it has no vote.
    pub(super) more: String,
}

pub(super) fn log_server(server: &v1::LogServer) -> LogServer {
    let (state, more) = match (server.down_for, server.without_vote) {
        (Some(_), _) => {
            (word("down", "bad"), format!("for {}: {}", text::age(server.down_for), server.problem))
        }
        (None, 0) => (word("votes", "good"), String::new()),
        (None, without) => {
            let owners = usize::try_from(without).unwrap_or(usize::MAX);
            let owners = text::count(owners, "coordinator", "coordinators");
            (word("no vote", "warn"), format!("on transactions of {owners}"))
        }
    };
    LogServer { address: server.address.clone(), state, more }
}

/// A transaction in a list.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) gid: String,
    pub(super) short: String,
    pub(super) name: String,
    pub(super) labels: Vec<(String, String)>,
    pub(super) state: Word,
    pub(super) heuristic: Option<Word>,
    pub(super) age: String,
    pub(super) branches: Vec<Chip>,
    pub(super) waits_for: String,
    pub(super) next_try: String,
}

/// A branch in a list of transactions.
#[derive(Clone, Debug)]
pub(super) struct Chip {
    pub(super) resource: String,
    pub(super) state: Word,
}

/// The labels, in a fixed order.
pub(super) fn labels(details: Option<&v1::Details>) -> Vec<(String, String)> {
    let mut labels: Vec<_> = details
        .into_iter()
        .flat_map(|details| &details.labels)
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect();
    labels.sort();
    labels
}

/// The full gid of a transaction.
pub(super) fn gid(id: Option<&v1::TransactionId>) -> String {
    id.map_or_default(|id| text::id(&id.gid))
}

pub(super) fn row(transaction: &v1::Transaction) -> Row {
    let gid = gid(transaction.id.as_ref());
    Row {
        short: text::short(&gid),
        gid,
        name: transaction.details.as_ref().map_or_default(|details| details.name.clone()),
        labels: labels(transaction.details.as_ref()),
        state: state(transaction.state()),
        heuristic: outcome(transaction.heuristic()),
        age: text::age(transaction.age),
        branches: transaction
            .branches
            .iter()
            .map(|branch| Chip { resource: resource(branch).to_owned(), state: here(branch) })
            .collect(),
        waits_for: transaction.waits_for.clone(),
        next_try: text::age(transaction.next_attempt_in),
    }
}

fn resource(branch: &v1::BranchStatus) -> &str {
    branch.branch.as_ref().map_or("", |branch| &branch.resource)
}

/// The state of a branch at this coordinator, in a word.
fn here(branch: &v1::BranchStatus) -> Word {
    if let Some(ended) = outcome(branch.outcome()) {
        return ended;
    }
    match branch.vote.as_str() {
        "commit" => word("in doubt", "warn"),
        "read-only" => word("read-only", "plain"),
        "abort" => word("voted no", "plain"),
        _ => word("no vote", "plain"),
    }
}

/// A branch on the page of its transaction.
#[derive(Clone, Debug)]
pub(super) struct Branch {
    pub(super) id: String,
    pub(super) resource: String,
    pub(super) vote: String,
    pub(super) evidence: String,
    pub(super) anchor: String,
    pub(super) here: Word,
    pub(super) attempts: u32,
    pub(super) last_error: String,
    pub(super) next_try: String,
    pub(super) attached: bool,
    pub(super) there: There,
    /// How an operator could end it by hand.
    pub(super) may_commit: bool,
    pub(super) may_roll_back: bool,
    pub(super) act_query: String,
}

/// What a branch's database reports about it.
#[derive(Clone, Debug)]
pub(super) enum There {
    /// The participant was not asked.
    NotAsked,
    /// There was no answer, so nothing is known.
    Silent { problem: String },
    /// The participant answered.
    Found(Box<Finding>),
}

/// What was found in a database.
#[derive(Clone, Debug)]
pub(super) struct Finding {
    pub(super) presence: Word,
    pub(super) problem: String,
    pub(super) evidence: String,
    pub(super) prepared_for: String,
    pub(super) locks: u32,
    pub(super) blocked: Vec<Blocked>,
    pub(super) pinned: u64,
    pub(super) note: String,
}

/// A session that waits for a lock of a branch.
#[derive(Clone, Debug)]
pub(super) struct Blocked {
    pub(super) pid: i32,
    pub(super) user: String,
    pub(super) application: String,
    pub(super) waits: String,
}

pub(super) fn branch(gid: &str, transaction: &v1::Transaction, status: &v1::BranchStatus) -> Branch {
    let name = status.branch.clone().unwrap_or_default();
    let evidence = status.evidence.clone().unwrap_or_default();
    Branch {
        id: text::branch(name.id),
        act_query: act_query(gid, &name.resource, name.id),
        resource: name.resource,
        vote: if status.vote.is_empty() { "none yet".to_owned() } else { status.vote.clone() },
        evidence: evidence.execution,
        anchor: evidence.anchor,
        here: here(status),
        attempts: status.attempts,
        last_error: status.last_error.clone(),
        next_try: text::age(status.next_attempt_in),
        attached: status.attached,
        there: status.report.as_ref().map_or(There::NotAsked, there),
        may_commit: may_overrule(transaction, status, true),
        may_roll_back: may_overrule(transaction, status, false),
    }
}

/// The query parameters that name a branch in the URL of an act.
fn act_query(gid: &str, resource: &str, branch: u64) -> String {
    format!("gid={}&resource={}&branch={}", encode(gid), encode(resource), text::branch(branch))
}

fn there(report: &v1::BranchReport) -> There {
    match &report.finding {
        Some(found) if report.answered => There::Found(Box::new(finding(found, &report.problem))),
        _ => There::Silent {
            problem: match report.problem.as_str() {
                "" => "no participant answered".to_owned(),
                problem => problem.to_owned(),
            },
        },
    }
}

fn finding(found: &v1::BranchFinding, problem: &str) -> Finding {
    Finding {
        presence: presence(found.presence()),
        problem: problem.to_owned(),
        evidence: found.evidence.as_ref().map_or_default(|evidence| evidence.execution.clone()),
        prepared_for: text::age(found.prepared_for),
        locks: found.locks,
        blocked: found
            .blocked
            .iter()
            .map(|session| Blocked {
                pid: session.pid,
                user: session.user.clone(),
                application: session.application.clone(),
                waits: text::age(session.waits),
            })
            .collect(),
        pinned: found.pinned_transactions,
        note: found.note.clone(),
    }
}

/// A branch in the list of prepared ones.
#[derive(Clone, Debug)]
pub(super) struct Prepared {
    pub(super) gid: String,
    pub(super) short: String,
    pub(super) incarnation: String,
    pub(super) branch: String,
    pub(super) resource: String,
    pub(super) verdict: Word,
    pub(super) explanation: String,
    pub(super) known: BranchVerdict,
    /// An undecided branch cannot be committed, and a decided one is ended by hand only against its decision.
    pub(super) may_commit: bool,
    pub(super) may_roll_back: bool,
    pub(super) finding: Finding,
    pub(super) act_query: String,
}

impl Prepared {
    /// A transaction has no page if neither the log nor a coordinator knows it.
    pub(super) fn has_page(&self) -> bool {
        !matches!(self.known, BranchVerdict::Orphan | BranchVerdict::Quarantined)
    }

    pub(super) fn is_quarantined(&self) -> bool {
        self.known == BranchVerdict::Quarantined
    }
}

pub(super) fn prepared(prepared: &v1::PreparedBranch) -> Prepared {
    let found = prepared.finding.clone().unwrap_or_default();
    let gid = gid(found.id.as_ref());
    Prepared {
        short: text::short(&gid),
        act_query: act_query(&gid, &prepared.resource, found.branch),
        gid,
        incarnation: found.id.as_ref().map_or_default(|id| text::id(&id.incarnation)),
        branch: text::branch(found.branch),
        resource: prepared.resource.clone(),
        verdict: verdict(prepared.verdict()),
        explanation: prepared.explanation.clone(),
        known: prepared.verdict(),
        may_commit: matches!(prepared.verdict(), BranchVerdict::Abort | BranchVerdict::Quarantined),
        may_roll_back: matches!(
            prepared.verdict(),
            BranchVerdict::Commit | BranchVerdict::Orphan | BranchVerdict::Quarantined
        ),
        finding: finding(&found, ""),
    }
}
