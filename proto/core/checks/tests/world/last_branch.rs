//! The branch in the log's database that commits together with the record.
//!
//! It is *offered* from its vote until the record is handed to it. From then on its statement is under way: neither an
//! abort hook nor the death of its process stops it. If the log goes back in time, the model keeps the work that was
//! committed: a database that loses a commit is beyond any protocol.

use pactum_core_checked::commit_order::CommitOrder;
use pactum_core_checked::outcome::{DecisionRecord, ProposalResult};
use pactum_core_checked::participant::BranchKey;
use pactum_core_checked::time::Timestamp;
use pactum_core_checked::vote::Evidence;

use super::database::Database;
use super::{Held, World};

/// How far a last branch is, as long as it is open.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Last {
    Offered { until: Timestamp },
    Committing,
}

/// Faults of the last branch, for the checkers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum LastBranchMutant {
    /// The record is written although the branch is gone, as a repeated write would be.
    RecordWithoutWork,
    /// The branch commits although its record was not inserted, as with `ON CONFLICT DO NOTHING`.
    WorkWithoutRecord,
    /// The branch commits first, and the record follows.
    WorkFirst,
    /// An outer branch becomes the last one (D20).
    OutOfTurn,
}

impl Database {
    /// The branch stays open, unless its transaction has a last branch already.
    pub(super) fn offer(&mut self, key: BranchKey, until: Timestamp) -> Option<Evidence> {
        if self.branches.get(&key) != Some(&Held::Open) || self.last.keys().any(|last| last.id == key.id) {
            return None;
        }
        self.last.insert(key, Last::Offered { until });
        Some(Evidence::of_last_branch("x0", ""))
    }

    /// Rolls back the offered branches for which `ends` is true.
    pub(super) fn withdraw(&mut self, ends: impl Fn(BranchKey, Timestamp) -> bool) {
        let is_due =
            |key: &BranchKey, last: &mut Last| matches!(last, Last::Offered { until } if ends(*key, *until));
        for (key, _) in self.last.extract_if(.., is_due) {
            self.branches.insert(key, Held::Aborted);
        }
    }
}

impl World {
    /// The log's database, and the record's last branch in it.
    fn last_of(&mut self, record: &DecisionRecord) -> Option<(&mut Database, BranchKey, Evidence)> {
        let last = record.last_branch()?;
        let key = BranchKey { id: record.id, branch: last.branch.id };
        Some((&mut self.participants[self.scope.log_home?].database, key, last.evidence.clone()))
    }

    /// Whether a branch in this database may be the last one. Its owner must run in the same process.
    pub(super) fn may_offer(&self, home: usize, BranchKey { id, branch }: BranchKey) -> bool {
        let is_free = self.scope.commit_order == CommitOrder::None
            || self.scope.last_branch_mutant == Some(LastBranchMutant::OutOfTurn);
        let is_owner = |node: &super::CoordinatorNode| {
            node.core.as_ref().is_some_and(|core| is_free || core.commits_first(id.gid, branch))
                && super::incarnation(node.run) == id.incarnation
        };
        self.scope.log_home == Some(home) && self.coordinators.iter().any(is_owner)
    }

    /// Gives a record to its last branch, if that is still offered.
    pub(super) fn hand_to_last(&mut self, record: &DecisionRecord) {
        let is_early = self.scope.last_branch_mutant == Some(LastBranchMutant::WorkFirst);
        if let Some((database, key, evidence)) = self.last_of(record)
            && let Some(last) = database.last.get_mut(&key)
        {
            *last = Last::Committing;
            if is_early {
                database.branches.insert(key, Held::Committed(evidence));
            }
        }
    }

    /// Writes a record. A last branch ends with that.
    pub(super) fn write(&mut self, record: &DecisionRecord) -> ProposalResult {
        let mutant = self.scope.last_branch_mutant;
        let Some((database, key, evidence)) = self.last_of(record) else { return self.log.apply(record) };
        if database.last.remove(&key).is_none() {
            let writes = mutant == Some(LastBranchMutant::RecordWithoutWork);
            return if writes { self.log.apply(record) } else { ProposalResult::Unknown };
        }
        let result = self.log.apply(record);
        let commits = result == ProposalResult::Won || mutant == Some(LastBranchMutant::WorkWithoutRecord);
        let (database, ..) = self.last_of(record).unwrap();
        database.branches.insert(key, if commits { Held::Committed(evidence) } else { Held::Aborted });
        // A plain insert fails, and does not tell which record is there.
        if matches!(result, ProposalResult::Lost(_)) { ProposalResult::Unknown } else { result }
    }

    /// The log has gone back in time, so its server has ended all sessions. No open last branch can commit any more.
    pub fn lose_last_branches(&mut self) {
        let Some(home) = self.scope.log_home else { return };
        let database = &mut self.participants[home].database;
        for key in std::mem::take(&mut database.last).into_keys() {
            database.branches.insert(key, Held::Aborted);
        }
    }

    /// The log loses the writes for which no coordinator waits. Their last branches are rolled back.
    pub fn lose_unanswered_writes(&mut self) {
        let lost: Vec<_> = self.log.writes.extract_if(.., |write| write.run.is_none()).collect();
        for write in lost {
            if let Some((database, key, _)) = self.last_of(&write.record)
                && database.last.remove(&key).is_some()
            {
                database.branches.insert(key, Held::Aborted);
            }
        }
    }
}
