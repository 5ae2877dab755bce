//! Says what an operator can do about a transaction. The command, the console and the list of problems all show this.
//!
//! A command names a database's URL by a variable, such as `$DB_STOCK`, since no coordinator knows the passwords.

use std::collections::BTreeSet;
use std::fmt;

use pactum_core::commit_order::CommitOrder;
use pactum_core::id::Gid;
use pactum_core::vote::Evidence;

use crate::v1::{self, BranchOutcome, TransactionState as State};

/// After so many failed attempts, a branch may never end as decided.
const ATTEMPTS_OFTEN: u32 = 20;

/// One thing that an operator can do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub act: Act,
    /// What it is for, as a sentence without its capital and full stop.
    pub why: String,
    pub command: String,
}

/// What a step does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act {
    Retry,
    Resolve,
    Forget,
    /// Commits this branch before its turn.
    Unblock(u64),
    /// Ends the branches directly in the databases of these resources.
    Finish(BTreeSet<String>),
    /// Only shows something.
    Look,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: `{}`", self.why, self.command)
    }
}

fn step(act: Act, why: impl Into<String>, command: impl Into<String>) -> Step {
    Step { act, why: why.into(), command: command.into() }
}

/// The steps that fit a transaction's state. The first is the next one, and is safe. Empty if nothing is left to do.
pub fn steps(transaction: &v1::Transaction) -> Vec<Step> {
    let Some(gid) = transaction.id.as_ref().and_then(|id| Gid::from_slice(&id.gid).ok()) else {
        return Vec::new();
    };
    match transaction.state() {
        _ if is_held(transaction) => vec![
            step(Act::Look, "see its prepared branches, and compare the databases", "pactum quarantine list"),
            step(
                Act::Look,
                "see what a release would commit; everything else in doubt then aborts",
                "pactum quarantine release --all --reason TEXT --dry-run",
            ),
        ],
        State::Active | State::Preparing | State::Undecided => {
            let why = match names(unfinished(transaction).filter(|it| !it.attached)) {
                absent if absent.is_empty() => String::from("if its application has given up, abort it"),
                absent => format!("it is not decided, and {absent} has no participant, so abort it"),
            };
            vec![step(Act::Resolve, why, format!("pactum tx resolve {gid} --reason TEXT"))]
        }
        State::Deciding => vec![step(Act::Look, "see whether the log can be written", "pactum status")],
        State::Committing | State::Aborting => {
            [safe_end(transaction, gid)].into_iter().chain(last_resorts(transaction, gid)).collect()
        }
        State::Committed | State::Aborted if transaction.heuristic() != BranchOutcome::Unspecified => {
            let why = "after you have corrected the data in every database, remove the report";
            let forget = step(Act::Forget, why, format!("pactum tx forget {gid} --reason TEXT"));
            transaction.branches.iter().filter_map(find_rows).chain([forget]).collect()
        }
        State::Committed | State::Aborted | State::Unspecified => Vec::new(),
    }
}

/// The step that ends branches in these resources' databases. `which` is an id or `--all`, with further options.
pub fn finish(absent: &str, resources: BTreeSet<String>, which: &str) -> Step {
    let why = format!(
        "start a process of {absent}, which finishes by itself. If you cannot, set the variables to the URLs of the databases \
         and the log, and this finishes safely, as the log says"
    );
    let databases: Vec<_> = resources.iter().map(|it| format!("--database \"${}\"", variable(it))).collect();
    let command =
        format!("pactum branch finish {which} {} --log \"$LOG\" --reason TEXT", databases.join(" "));
    step(Act::Finish(resources), why, command)
}

/// The name of the variable for a resource's URL.
pub fn variable(resource: &str) -> String {
    format!(
        "DB_{}",
        resource.to_ascii_uppercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
    )
}

/// Whether an operator could commit this branch by hand, or else roll it back. That is possible only against a decision, or if
/// the decision may be lost. A store that does not answer can be given up.
pub fn may_overrule(transaction: &v1::Transaction, branch: &v1::BranchStatus, commit: bool) -> bool {
    let is_store =
        branch.evidence.as_ref().is_some_and(|it| Evidence::new(&*it.execution, "").store_label().is_some());
    let is_allowed = match transaction.state() {
        _ if is_held(transaction) => !is_silent(branch),
        State::Committing => !commit && (is_store || !is_silent(branch)),
        State::Aborting => commit && branch.vote == "commit" && !is_silent(branch),
        State::Unspecified
        | State::Active
        | State::Preparing
        | State::Deciding
        | State::Committed
        | State::Aborted
        | State::Undecided => false,
    };
    is_allowed && is_unfinished(branch)
}

fn safe_end(transaction: &v1::Transaction, gid: Gid) -> Step {
    let absent = names(unfinished(transaction).filter(|it| !it.attached));
    let failing = names(
        unfinished(transaction).filter(|it| it.attached && (is_silent(it) || !it.last_error.is_empty())),
    );
    let is_aborting = transaction.state() == State::Aborting;

    if !absent.is_empty() && failing.is_empty() && unfinished(transaction).all(|it| anchor_parts(it) > 1) {
        let resources = unfinished(transaction).map(|it| resource(it).to_owned()).collect();
        // An abort has no record, so its running coordinator must be overtaken.
        return finish(
            &absent,
            resources,
            &format!("{gid}{}", if is_aborting { " --close-owned" } else { "" }),
        );
    }
    if !absent.is_empty() {
        let why = format!(
            "start a process of {absent}, which finishes by itself. Waiting is safe, and this follows it"
        );
        return step(Act::Look, why, format!("pactum tx watch {gid}"));
    }
    let repair = if failing.is_empty() {
        String::new()
    } else {
        format!("remove the cause of the error at {failing}; ")
    };
    if is_aborting && !transaction.driven_by.is_empty() {
        return step(
            Act::Look,
            format!("{repair}its coordinator keeps trying"),
            format!("pactum tx show {gid}"),
        );
    }
    step(
        Act::Retry,
        format!("{repair}Pactum keeps trying, and this tries at once"),
        format!("pactum tx retry {gid}"),
    )
}

/// The steps that give up a guarantee.
fn last_resorts(transaction: &v1::Transaction, gid: Gid) -> Vec<Step> {
    let mut steps = Vec::new();
    if let Some(blocked) = transaction.steps.last().filter(|it| it.step == CommitOrder::BLOCKED_STEP) {
        let is_it = |it: &&v1::BranchStatus| it.branch.as_ref().is_some_and(|it| it.id == blocked.branch);
        steps.extend(transaction.branches.iter().find(is_it).filter(|it| !is_silent(it)).map(|branch| {
            let why = format!("commit out of order: {} {}", resource(branch), blocked.detail);
            step(
                Act::Unblock(blocked.branch),
                why,
                format!("pactum tx unblock {gid} --reason TEXT --dry-run"),
            )
        }));
    }
    if unfinished(transaction).any(is_silent) {
        steps.push(step(
            Act::Look,
            "read what to do if a database is lost for good",
            "pactum explain PACTUM-0028",
        ));
    }

    let commit = transaction.state() == State::Aborting;
    let is_stuck = |it: &&v1::BranchStatus| it.attempts >= ATTEMPTS_OFTEN && !it.last_error.is_empty();
    for branch in unfinished(transaction).filter(is_stuck).filter(|it| may_overrule(transaction, it, commit))
    {
        let (resource, way) = (resource(branch), if commit { "--commit" } else { "--rollback" });
        steps.push(step(
            Act::Look,
            "see what would break if you ended the branch against the decision",
            format!("pactum tx overrule {gid} --resource {resource} {way} --reason TEXT --dry-run"),
        ));
    }
    steps
}

/// The query for the rows that a branch in PostgreSQL has written, unless it is known to be rolled back.
fn find_rows(branch: &v1::BranchStatus) -> Option<Step> {
    let is_undone = matches!(branch.outcome(), BranchOutcome::Aborted | BranchOutcome::HeuristicAborted);
    let xid = branch.evidence.as_ref()?.execution.parse::<u64>().ok()?;
    let why = format!(
        "find the rows that it has committed in {}. The query reads every table that your role may read. It misses rows that \
         were deleted, written under a savepoint, or changed since",
        resource(branch)
    );
    let query = format!(
        "SELECT * FROM (SELECT oid::regclass AS relation, query_to_xml(format('SELECT * FROM ONLY %s WHERE xmin = ''{}''', \
         oid::regclass), false, true, '')::text AS found FROM pg_class WHERE relkind = 'r' AND relpersistence <> 't' AND NOT \
         relnamespace::regnamespace::text ~ '^(pg_|pactum|information_schema)' AND has_schema_privilege(relnamespace, 'USAGE') \
         AND has_table_privilege(oid, 'SELECT') OFFSET 0) AS tables WHERE found <> ''",
        xid % (1 << 32)
    );
    let command = format!("psql \"${}\" -At -c \"{query}\"", variable(resource(branch)));
    (!is_undone && anchor_parts(branch) > 2).then(|| step(Act::Look, why, command))
}

/// The anchor of a vote has four parts in PostgreSQL and two in MySQL. Other resources have no number as their execution, or no
/// such anchor.
fn anchor_parts(branch: &v1::BranchStatus) -> usize {
    let of_sql = branch.evidence.as_ref().filter(|it| it.execution.parse::<u64>().is_ok());
    of_sql.map_or(0, |it| it.anchor.split('/').count())
}

/// Whether the log may have lost its decision, so that nothing ends it before a release.
fn is_held(transaction: &v1::Transaction) -> bool {
    transaction.waits_for.starts_with("an operator: ")
}

/// Whether its database cannot be asked.
fn is_silent(branch: &v1::BranchStatus) -> bool {
    !branch.attached || branch.report.as_ref().is_some_and(|report| report.finding.is_none())
}

fn is_unfinished(branch: &v1::BranchStatus) -> bool {
    branch.outcome() == BranchOutcome::Unspecified && !matches!(&*branch.vote, "read-only" | "abort")
}

fn unfinished(transaction: &v1::Transaction) -> impl Iterator<Item = &v1::BranchStatus> {
    transaction.branches.iter().filter(|branch| is_unfinished(branch))
}

fn resource(branch: &v1::BranchStatus) -> &str {
    branch.branch.as_ref().map_or("", |branch| &branch.resource)
}

fn names<'a>(branches: impl Iterator<Item = &'a v1::BranchStatus>) -> String {
    Vec::from_iter(branches.map(resource).collect::<BTreeSet<_>>()).join(" and ")
}

#[cfg(test)]
mod tests;
