//! Give up: an operator stops the commit of a branch whose store is lost.
//!
//! It is requested as an overrule with rollback. No participant can say how the branch has ended, so its outcome is a
//! hazard, just as if a successor of the store had reported that. The decision stays, and the other branches commit.

use pactum_core::coordinator::Event;
use pactum_core::id::{Branch, TransactionId};
use pactum_core::outcome::{BranchOutcome, Decision, HeuristicOutcome};
use pactum_proto::error::ErrorCode;

use super::super::Admin;
use super::gather::{SeenBranch, SeenPresence, Subject, Verdict};
use super::plan::{Work, named};
use super::{End, Proposal};
use crate::decision_log::HeuristicRecord;

const OUTCOME: HeuristicOutcome = HeuristicOutcome::Hazard;

impl Admin {
    /// What giving up would do. `None` unless a commit waits for this branch, and its store is absent, is down, or has
    /// answered without it. A store that is only slow may still commit the branch.
    pub(super) fn propose_giving_up(&self, subject: &Subject, seen: &SeenBranch) -> Option<Proposal> {
        let Branch { id, resource, .. } = &seen.branch;
        let label = subject.record.as_ref()?.branch(*id)?.evidence.store_label()?;
        let is_slow = matches!(seen.presence, SeenPresence::Silent(_))
            && self.registry.sessions().of_resource(resource).any(|it| it.works_on(resource, label))
            && self.lifecycle.outages.subscribe().borrow().of_branch(&seen.branch).is_none();
        if is_slow || matches!(seen.presence, SeenPresence::Prepared(_)) {
            return None;
        }

        let title = format!("Give up {} of {}: no store lists it as prepared", named(seen), subject.name());
        let Some(open) = &subject.found.open else {
            let message = "another coordinator is finishing this commit: send the command to that one";
            return (subject.verdict == Verdict::Committed { finished: false })
                .then(|| Proposal::refused(title, ErrorCode::ParticipantSilent, message));
        };
        open.branches.iter().find(|view| view.branch.id == *id && view.outcome.is_none())?;

        Some(Proposal {
            title,
            steps: vec![
                format!("stop waiting for the store with the label {label}, and commit the other branches"),
                String::from(
                    "record a heuristic outcome (hazard), which is kept until an operator forgets it",
                ),
            ],
            risk: String::from(
                "do this only if the store is lost for good. Its changes may be missing, and Pactum will not repair \
                 that. If the store comes back, it may still commit them, after later changes",
            ),
            heuristic: subject.combined(Decision::Commit, Some((*id, OUTCOME))),
            work: Ok(Work::GiveUp { id: subject.id, branch: seen.branch.clone() }),
        })
    }

    /// The outcome is stored first, so that no crash can let the commit finish without it.
    pub(super) async fn give_up(&self, id: TransactionId, branch: Branch) -> End {
        let done = format!("branch {} at {} was given up", branch.id, branch.resource);
        self.keep_heuristic(HeuristicRecord { id, branch: branch.clone(), outcome: OUTCOME }).await;
        self.shards
            .tell(id.gid, Event::BranchFinished { id, branch, outcome: BranchOutcome::Heuristic(OUTCOME) });
        End::Done(done)
    }
}
