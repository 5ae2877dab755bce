//! Prepares a batch of proposals for the database: checks and sorts them, and separates repeated gids.

use pactum_core::id::Incarnation;
use pactum_core::outcome::Decision;

use super::Proposal;
use super::codec::DecisionColumns;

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
