//! The state that an act was planned for. It is part of the plan's hash, and is stored in the audit as JSON.
//!
//! It does not depend on the time or on the coordinator: it has no ages and no attempt counts, only what the log and
//! the databases show. So the same state has the same hash everywhere, except for branches that only the owner knows so
//! far.

use pactum_core::outcome::Decision;
use pactum_core::vote::Evidence;
use serde::Serialize;
use sha2::{Digest as _, Sha256};

use super::gather::{SeenBranch, SeenPresence, Subject, Verdict};
pub(super) use crate::shard::log_client::forgotten::heuristic_name;

/// The state. Its JSON is stored in the audit: keys may be added, but never renamed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub(super) enum PlannedState {
    Transaction(TransactionState),
    Doubt(DoubtState),
    Participants(ParticipantsState),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct TransactionState {
    /// Its owner. Together with the gid, it identifies the transaction.
    pub(super) incarnation: String,
    /// undecided, committing, committed, aborted or quarantined.
    pub(super) state: &'static str,
    /// commit, abort, or null.
    pub(super) decision: Option<&'static str>,
    /// Why the decision cannot be known; empty if it can.
    pub(super) quarantine: String,
    /// Ordered by number.
    pub(super) branches: Vec<BranchState>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct BranchState {
    pub(super) branch: String,
    pub(super) resource: String,
    /// What its database reports: prepared, committed, aborted, open, unknown, or silent.
    pub(super) presence: &'static str,
    /// The execution that is prepared; empty if none is.
    pub(super) prepared: String,
    /// The anchor of that execution's evidence. It may differ at each look, and is not hashed.
    pub(super) anchor: String,
    /// The execution that is decided; empty if none is.
    pub(super) decided: String,
    /// The stored heuristic outcome; empty if there is none.
    pub(super) heuristic: &'static str,
}

/// Incarnations whose commits may be lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct DoubtState {
    /// Incarnations, sorted.
    pub(super) doubted: Vec<String>,
    /// Whether owners without a row are in doubt too.
    pub(super) absent_doubted: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct ParticipantsState {
    /// Ordered by instance.
    pub(super) participants: Vec<ParticipantState>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct ParticipantState {
    pub(super) instance: String,
    pub(super) draining: bool,
}

impl PlannedState {
    /// As JSON on one line.
    pub(super) fn json(&self) -> String {
        // Strings, booleans and lists of them can always be serialised.
        serde_json::to_string(self).unwrap_or_default()
    }

    fn timeless(&self) -> Self {
        let mut state = self.clone();
        if let Self::Transaction(transaction) = &mut state {
            transaction.branches.iter_mut().for_each(|branch| branch.anchor.clear());
        }
        state
    }

    /// The hash of an act in this state: 64 hexadecimal digits. Each part is preceded by its length.
    pub(super) fn hash(&self, act: &str, target: &str) -> String {
        let mut hash = Sha256::new();
        for part in ["pactum plan 1", act, target, &self.timeless().json()] {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part.as_bytes());
        }
        hex::encode(hash.finalize())
    }
}

impl From<&Subject> for TransactionState {
    fn from(subject: &Subject) -> Self {
        let (state, quarantine) = match subject.verdict {
            Verdict::Committed { finished: true } => ("committed", String::new()),
            Verdict::Committed { finished: false } => ("committing", String::new()),
            Verdict::Aborted => ("aborted", String::new()),
            Verdict::Undecided => ("undecided", String::new()),
            Verdict::Quarantined(why) => ("quarantined", why.to_string()),
        };
        let decision = subject.verdict.decision().map(|decision| match decision {
            Decision::Commit => "commit",
            Decision::Abort => "abort",
        });
        let branches = subject.branches.values().map(|seen| branch(subject, seen)).collect();
        let incarnation = subject.id.incarnation.to_string();
        Self { incarnation, state, decision, quarantine, branches }
    }
}

fn branch(subject: &Subject, seen: &SeenBranch) -> BranchState {
    let decided = subject.record.as_ref().and_then(|record| record.branch(seen.branch.id));
    let kept = subject.heuristics.iter().find(|record| record.branch.id == seen.branch.id);
    let prepared = if let SeenPresence::Prepared(evidence) = &seen.presence {
        evidence.clone()
    } else {
        Evidence::default()
    };
    BranchState {
        branch: seen.branch.id.to_string(),
        resource: seen.branch.resource.to_string(),
        presence: seen.presence.name(),
        prepared: prepared.execution.as_ref().to_owned(),
        anchor: prepared.anchor.as_ref().to_owned(),
        decided: decided.map_or_default(|decided| decided.evidence.execution.as_ref().to_owned()),
        heuristic: kept.map_or_default(|record| heuristic_name(record.outcome)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(presence: &'static str) -> PlannedState {
        let branch = BranchState {
            branch: "00000000000000ab".to_owned(),
            resource: "bank-a".to_owned(),
            presence,
            prepared: "7".to_owned(),
            anchor: "here".to_owned(),
            decided: "7".to_owned(),
            heuristic: "",
        };
        PlannedState::Transaction(TransactionState {
            incarnation: "0199c3d0-0000-7000-8000-000000000001".to_owned(),
            state: "committing",
            decision: Some("commit"),
            quarantine: String::new(),
            branches: vec![branch],
        })
    }

    /// The JSON is stored in audits, and coordinators of different versions compare it.
    #[test]
    fn the_json_of_a_transaction_keeps_its_keys() {
        assert_eq!(
            state("prepared").json(),
            r#"{"incarnation":"0199c3d0-0000-7000-8000-000000000001","state":"committing","decision":"commit","quarantine":"","branches":[{"branch":"00000000000000ab","resource":"bank-a","presence":"prepared","prepared":"7","anchor":"here","decided":"7","heuristic":""}]}"#
        );
    }

    #[test]
    fn an_anchor_that_moves_on_changes_no_hash() {
        let (before, mut after) = (state("prepared"), state("prepared"));
        if let PlannedState::Transaction(transaction) = &mut after {
            transaction.branches[0].anchor = "further on".to_owned();
        }
        assert_eq!(before.hash("retry", "a"), after.hash("retry", "a"));
        assert_ne!(before.json(), after.json());
    }

    #[test]
    fn a_hash_names_the_act_its_target_and_the_state() {
        let hash = state("prepared").hash("retry", "a");
        assert_eq!(hash.len(), 64);
        assert_eq!(hash, state("prepared").hash("retry", "a"));
        for other in [
            state("prepared").hash("resolve", "a"),
            state("prepared").hash("retry", "b"),
            state("prepared").hash("retrya", ""),
            state("committed").hash("retry", "a"),
        ] {
            assert_ne!(hash, other);
        }
    }
}
