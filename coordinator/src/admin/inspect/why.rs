//! Why a transaction waits: one sentence that is true now, and says what a person can do, if anything.
//!
//! The sentence completes "waits for …". It uses the state of the core, the log, the attached participants and, if they
//! were asked, the databases. It decides nothing.

use std::fmt;
use std::time::Duration;

use pactum_core::commit_order::Nesting;
use pactum_core::coordinator::{BranchView, Phase, TransactionView};
use pactum_core::deadlock::LockHolder;
use pactum_core::id::{Gid, ResourceName};
use pactum_core::outcome::Decision;
use pactum_core::vote::Vote;
use pactum_proto::v1;

use super::find::Found;
use super::show::Surroundings;
use crate::decision_log::SURVIVES;
use crate::decision_log::{StoredState, StoredTransaction};
use crate::registry::{LockWaited, Presence};

/// Limit of branches that a sentence names.
const NAMED_MAX: usize = 4;

/// What a transaction waits for.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::admin) enum Waits {
    /// Nothing: it has ended.
    Nothing,
    /// The application: it has asked for neither commit nor abort.
    Application { time_left: Option<Duration> },
    /// A lock, before it can commit.
    Lock { resource: ResourceName, holder: LockHolder, time_left: Option<Duration> },
    /// Answers to Prepare.
    Votes { of: Vec<Missing>, time_left: Option<Duration> },
    /// The log's acknowledgement of the decision.
    Decision { log_problem: Option<String> },
    /// The log's answer about a write whose first answer was lost.
    LogAnswer { log_problem: Option<String> },
    /// The decision of its only branch, which is in that branch's own database.
    OwnRegister { of: Vec<Missing> },
    /// Branches that have not carried out the decision.
    Finish { decision: Decision, of: Vec<Missing>, next_try: Option<Duration> },
    /// Another living coordinator, which drives it.
    Coordinator { address: String },
    /// The end record, which is written lazily. All branches have ended.
    EndRecord,
    /// A coordinator that takes it over and finishes its branches: its own has ended.
    Successor,
    /// An inquiry or an operator, to close it: its coordinator ended without a decision. `doubt_unknown`: the log did
    /// not say whether a commit may be lost.
    Closing { gid: Gid, doubt_unknown: bool },
    /// An operator: the log went back in time, so a missing record does not mean abort.
    Doubt,
    /// An operator: too few servers of the log still have its commit.
    Survivor,
}

/// A branch that has not answered yet.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::admin) struct Missing {
    pub(in crate::admin) resource: ResourceName,
    pub(in crate::admin) presence: Presence,
    /// The server at which it has voted, if its evidence names one.
    pub(in crate::admin) server: Option<String>,
    pub(in crate::admin) attempts: u32,
    pub(in crate::admin) last_error: String,
    /// The resource whose branch must commit first.
    pub(in crate::admin) after: Option<ResourceName>,
    /// What its database reports, if it was asked.
    pub(in crate::admin) report: Option<v1::BranchReport>,
}

impl Waits {
    /// What a transaction waits for. `shown` are its branches for display, in the same order.
    pub(in crate::admin) fn of(found: &Found, shown: &[v1::BranchStatus], around: &Surroundings) -> Self {
        match (&found.open, &found.stored) {
            (None, None) => Self::Nothing,
            _ if around.surviving.contains(&found.id()) => Self::Survivor,
            (Some(open), _) => Self::of_open(open, shown, around),
            (None, Some(stored)) => Self::of_stored(stored, around),
        }
    }

    fn of_open(open: &TransactionView, shown: &[v1::BranchStatus], around: &Surroundings) -> Self {
        let log_problem = || around.log_problem.as_deref().map(str::to_owned);
        let missing = |wanted: fn(&BranchView) -> bool| {
            let branches = open.branches.iter().zip(shown).filter(|(view, _)| wanted(view));
            branches.map(|(view, shown)| Missing::of(open, view, shown, around)).collect::<Vec<_>>()
        };
        if open.held.is_some() {
            return Self::Doubt;
        }
        let finish = |decision| Self::Finish {
            decision,
            of: missing(|view| view.outcome.is_none()),
            next_try: open.next_attempt_in,
        };
        if matches!(open.phase, Phase::Active | Phase::Preparing) {
            let waits = around.registry.lock_waits.of(open.id.gid);
            let own = waits.into_iter().find(|wait| wait.waiting == open.id.gid);
            if let Some(LockWaited { resource, holder, .. }) = own {
                return Self::Lock { resource, holder, time_left: open.time_left };
            }
        }
        match open.phase {
            Phase::Active => Self::Application { time_left: open.time_left },
            Phase::Preparing => {
                Self::Votes { of: missing(|view| view.vote.is_none()), time_left: open.time_left }
            }
            Phase::Deciding if open.own_register => Self::OwnRegister { of: missing(|_| true) },
            Phase::Deciding if open.log_unknown => Self::LogAnswer { log_problem: log_problem() },
            Phase::Deciding => Self::Decision { log_problem: log_problem() },
            Phase::Committing => finish(Decision::Commit),
            Phase::Aborting => finish(Decision::Abort),
        }
    }

    fn of_stored(stored: &StoredTransaction, around: &Surroundings) -> Self {
        let is_over = match &stored.state {
            StoredState::Undecided { .. } => false,
            StoredState::Decided { record, finished, .. } => *finished || record.decision == Decision::Abort,
        };
        if is_over {
            return Self::Nothing;
        }
        let owner = stored.id.incarnation;
        if around.own == Some(owner) {
            // Our own transaction that is not open has just ended.
            return Self::EndRecord;
        }
        if let Some(member) = around.member(owner) {
            return Self::Coordinator { address: member.address.as_ref().to_owned() };
        }
        match (&stored.state, around.is_doubted(owner)) {
            (StoredState::Decided { .. }, _) => Self::Successor,
            (StoredState::Undecided { .. }, Some(true)) => Self::Doubt,
            (StoredState::Undecided { .. }, doubted) => {
                Self::Closing { gid: stored.id.gid, doubt_unknown: doubted.is_none() }
            }
        }
    }
}

impl Missing {
    fn of(
        open: &TransactionView,
        view: &BranchView,
        shown: &v1::BranchStatus,
        around: &Surroundings,
    ) -> Self {
        let unfinished =
            |id| open.branches.iter().find(|inner| inner.branch.id == id && inner.outcome.is_none());
        let inner = Nesting::of(&open.details).inside(view.branch.id).find_map(unfinished);
        let is_held = open.phase == Phase::Committing && view.attempts == 0;
        Self {
            after: inner.filter(|_| is_held).map(|inner| inner.branch.resource.clone()),
            resource: view.branch.resource.clone(),
            presence: around.presence(&view.branch),
            server: match &view.vote {
                Some(Vote::Commit(evidence)) => {
                    evidence.anchor.split_once('/').map(|(server, _)| server.to_owned())
                }
                Some(Vote::ReadOnly | Vote::Abort(_)) | None => None,
            },
            attempts: view.attempts,
            last_error: shown.last_error.clone(),
            report: shown.report.clone(),
        }
    }

    /// Remarks about the branch, for the brackets after its name.
    fn remarks(&self, votes: bool) -> Vec<String> {
        let mut remarks = Vec::from_iter(self.after.as_ref().map(|inner| format!("commits after {inner}")));
        match self.presence {
            Presence::Nobody(Some(since)) => remarks.push(format!("not attached for {}", brief(since))),
            Presence::Nobody(None) => remarks.push("not attached".to_owned()),
            Presence::Others if votes => {
                remarks.push("the instance that did its work has disconnected; another one is attached".to_owned());
            }
            Presence::Elsewhere => remarks.push(format!(
                "attached, but with another database under the same name; if the database was replaced, the resource \
                 must declare that: `pactum gateway --replaces {}`, or `replaces` in an SDK",
                self.server.as_deref().unwrap_or("SYSTEM_IDENTIFIER")
            )),
            Presence::Itself | Presence::Others => {}
        }
        if let Some(report) = &self.report {
            remarks.extend(reported(report, votes));
        }
        match self.attempts {
            _ if votes => {}
            0 | 1 => {}
            attempts => remarks.push(format!("tried {attempts} times")),
        }
        if !self.last_error.is_empty() {
            remarks.push(format!("last error: {}", self.last_error));
        }
        remarks
    }
}

/// A database's report as remarks. A missing answer is also one.
fn reported(report: &v1::BranchReport, votes: bool) -> Vec<String> {
    let Some(finding) = &report.finding else {
        return vec![report.problem.clone()];
    };
    let mut remarks = Vec::new();
    let known = match (finding.presence(), votes) {
        (v1::BranchPresence::Open, _) => "its local work is still open",
        (v1::BranchPresence::Prepared, true) => "prepared; its vote has not arrived yet",
        (v1::BranchPresence::Aborted, true) => "no longer in its database: it cannot vote commit any more",
        (v1::BranchPresence::Prepared, false) => "still prepared",
        (v1::BranchPresence::Committed, false) => "committed; waiting for the acknowledgement",
        (v1::BranchPresence::Aborted, false) => "rolled back; waiting for the acknowledgement",
        (v1::BranchPresence::Unknown, true) => "not prepared in its database yet",
        (v1::BranchPresence::Unknown, false) => "its database cannot tell whether it was committed",
        (v1::BranchPresence::Committed | v1::BranchPresence::Unspecified, _) => "",
    };
    remarks.push(known.to_owned());
    match finding.blocked.len() {
        0 => {}
        1 => remarks.push("a session waits for its locks".to_owned()),
        count => remarks.push(format!("{count} sessions wait for its locks")),
    }
    remarks.push(finding.note.clone());
    remarks.retain(|remark| !remark.is_empty());
    remarks
}

impl fmt::Display for Waits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nothing => Ok(()),
            Self::Application { time_left } => {
                f.write_str("the application to commit or abort")?;
                deadline(f, *time_left)
            }
            Self::Lock { resource, holder, time_left } => {
                write!(f, "a lock in {resource}, held by {holder}")?;
                deadline(f, *time_left)
            }
            Self::Votes { of, time_left } => {
                write!(f, "votes of {}", BranchNames { of, votes: true })?;
                deadline(f, *time_left)
            }
            Self::Decision { log_problem: None } => f.write_str("the decision to become durable in the log"),
            Self::Decision { log_problem: Some(why) } => {
                write!(f, "the log, which cannot be written now: {why}")
            }
            Self::LogAnswer { log_problem } => {
                f.write_str("the log's answer to a write whose result is unknown")?;
                match log_problem {
                    Some(why) => write!(f, "; the log cannot be written now: {why}"),
                    None => Ok(()),
                }
            }
            Self::OwnRegister { of } => {
                write!(f, "the answer of {}, whose database holds the decision", BranchNames { of, votes: false })
            }
            Self::Finish { decision, of, next_try } => {
                let verb = match decision {
                    Decision::Commit => "to finish",
                    Decision::Abort => "to finish its abort",
                };
                write!(f, "{} {verb}", BranchNames { of, votes: false })?;
                match next_try {
                    Some(next_try) => write!(f, "; next try in {}", brief(*next_try)),
                    None => Ok(()),
                }
            }
            Self::Coordinator { address } if address.is_empty() => {
                f.write_str("another coordinator, which owns it and whose address is not known")
            }
            Self::Coordinator { address } => write!(f, "its coordinator at {address}, which is working on it"),
            Self::EndRecord => f.write_str("the record of its end, which is written with a delay"),
            Self::Successor => {
                f.write_str("another coordinator to finish its branches: its own has ended")
            }
            Self::Closing { gid, doubt_unknown } => {
                let gid = gid.as_uuid().simple();
                write!(
                    f,
                    "an inquiry of a participant, or for `pactum tx resolve {gid}`: either aborts it, since its \
                     coordinator ended without a decision"
                )?;
                if *doubt_unknown {
                    f.write_str("; the log cannot tell now whether it went back in time")?;
                }
                Ok(())
            }
            Self::Survivor => {
                write!(f, "an operator: {SURVIVES}; compare the databases, then `pactum quarantine release` commits it")
            }
            Self::Doubt => f.write_str(
                "an operator: the log went back in time and may have lost its commit; compare the databases, then \
                 `pactum quarantine release` allows the abort",
            ),
        }
    }
}

fn deadline(f: &mut fmt::Formatter<'_>, time_left: Option<Duration>) -> fmt::Result {
    match time_left {
        Some(time_left) => write!(f, "; otherwise it aborts by itself in {}", brief(time_left)),
        None => Ok(()),
    }
}

/// Branches by resource, with remarks.
struct BranchNames<'a> {
    of: &'a [Missing],
    /// Whether it waits for their votes, not for their ends.
    votes: bool,
}

impl fmt::Display for BranchNames<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.of.is_empty() {
            return f.write_str("no branch");
        }
        for (place, missing) in self.of.iter().take(NAMED_MAX).enumerate() {
            if place > 0 {
                f.write_str(", ")?;
            }
            write!(f, "{}", missing.resource)?;
            let remarks = missing.remarks(self.votes);
            if !remarks.is_empty() {
                write!(f, " ({})", remarks.join("; "))?;
            }
        }
        match self.of.len().saturating_sub(NAMED_MAX) {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

/// A duration for people: whole seconds, at least one.
pub(in crate::admin) fn brief(length: Duration) -> String {
    humantime::format_duration(Duration::from_secs(length.as_secs().max(1))).to_string()
}

/// Removes the numbers from a sentence, so that the same reason compares as equal at a later time.
pub(in crate::admin) fn timeless(sentence: &str) -> String {
    let is_number = |word: &&str| word.starts_with(|c: char| c.is_ascii_digit());
    sentence.split(' ').filter(|word| !is_number(word)).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests;
