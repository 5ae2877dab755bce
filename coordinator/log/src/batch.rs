//! Prepares a batch of proposals for the database: checks and sorts them, and separates repeated gids. Also tells why
//! the database did not insert a proposal.

use std::collections::BTreeSet;

use pactum_core::id::{Gid, Incarnation, TransactionId};
use pactum_core::outcome::{Decision, ProposalResult};

use super::Proposal;
use super::codec::DecisionColumns;
use super::row::Records;

/// A proposal with its columns, and its place in the original batch.
pub(super) type Placed<'a> = (usize, (&'a Proposal, DecisionColumns));

/// Splits the proposals into rounds, each sorted and without repeated gids. There is one round unless a gid comes
/// twice; the second proposal of a gid is then written after the first. Invalid proposals are logged and left out.
pub(super) fn rounds(incarnation: Incarnation, proposals: &[Proposal]) -> Vec<Vec<Placed<'_>>> {
    let mut rounds: Vec<Vec<Placed<'_>>> = Vec::new();
    let mut order: Vec<usize> = (0..proposals.len()).collect();
    order.sort_by_key(|place| proposals[*place].record.id.gid);
    let (mut last, mut depth) = (None, 0);
    for place in order {
        let proposal = &proposals[place];
        let gid = proposal.record.id.gid;
        let columns = match DecisionColumns::of(proposal) {
            Ok(columns) => columns,
            Err(problem) => {
                tracing::error!(id = %proposal.record.id, problem, "contract broken: a proposal cannot be written");
                continue;
            }
        };
        if proposal.record.decision == Decision::Commit && proposal.record.id.incarnation != incarnation {
            let id = proposal.record.id;
            tracing::error!(%id, %incarnation, "contract broken: only the owner proposes commit");
            continue;
        }
        depth = if last == Some(gid) { depth + 1 } else { 0 };
        last = Some(gid);
        if rounds.len() == depth {
            rounds.push(Vec::new());
        }
        rounds[depth].push((place, (proposal, columns)));
    }
    rounds
}

/// What the log has stored, read after some proposals of a batch were not inserted.
pub(super) struct Found {
    pub(super) floor: Gid,
    /// Whether the writer's incarnation has not ended.
    pub(super) live: bool,
    /// The owners of the proposals that are in doubt.
    pub(super) doubted: BTreeSet<Incarnation>,
    pub(super) records: Records,
}

impl Found {
    /// The result of a proposal that was not inserted.
    pub(super) fn result(&self, proposal: &Proposal) -> ProposalResult {
        let TransactionId { incarnation, gid } = proposal.record.id;
        match (self.records.get(&gid), proposal.record.decision) {
            // At or below the floor the answer is always *forgotten*, even if the row is not deleted yet.
            _ if gid <= self.floor => ProposalResult::Forgotten,
            (Some(Some(record)), _) => ProposalResult::Lost(Box::new(record.clone())),
            (None, Decision::Commit) if !self.live => ProposalResult::Fenced,
            (None, Decision::Abort) if self.doubted.contains(&incarnation) => ProposalResult::Doubted,
            // The row cannot be read. Or the insert conflicted with a row that has been deleted since, or whose writer
            // failed. The next attempt will find out.
            (Some(None) | None, _) => ProposalResult::Unknown,
        }
    }
}
