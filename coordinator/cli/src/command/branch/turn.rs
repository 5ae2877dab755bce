//! Keeps the commit order: a branch is not committed while one inside it may still be prepared.
//!
//! The command sees only the given databases. That an inner branch elsewhere has ended is known from the audit, or from a
//! running owner, whose bounded wait is over by the time that a person acts.

use std::collections::BTreeSet;

use pactum_coordinator::decision_log::{AuditKind, AuditPage};
use pactum_core::commit_order::CommitOrder;
use pactum_core::id::PreparedName;
use pactum_core::outcome::{DecidedBranch, Decision};
use pactum_core::verdict::ExecutionOutcome;
use pactum_proto::error::ErrorCode;

use super::finish::Planned;
use super::log::{CommitPosition, LogAnswer, LogReader, Owner, living};
use super::plan::{Known, Plan, Refusal};
use super::{Site, record};

/// How many of the newest entries of the audit are read.
const AUDITS_MAX: u32 = 1000;

/// `None` if it waits for no branch.
fn turn(known: &Known) -> Option<&CommitPosition> {
    let LogAnswer::Commit { turn, .. } = &known.answer else { return None };
    Some(turn).filter(|turn| !turn.inside.is_empty())
}

/// Sorts inner branches first.
pub(super) fn place((_, known, _): &Planned) -> Option<usize> {
    turn(known).map(|turn| turn.inside.len())
}

impl Site {
    /// Leaves those prepared whose turn does not come, if all are finished by their [`place`].
    pub(super) async fn keep_order(&mut self, chosen: &mut [Planned]) {
        let mut chosen: Vec<&mut Planned> = chosen.iter_mut().collect();
        chosen.sort_by_key(|planned| place(planned));
        let waiting = chosen.iter().filter(|(_, known, _)| turn(known).is_some());
        let owners: BTreeSet<_> = waiting.map(|(branch, ..)| branch.name.id.incarnation).collect();
        let (LogReader::Open { log, .. }, false) = (&self.log, owners.is_empty()) else { return };
        // What cannot be read proves nothing.
        let owners = living(log, &owners).await.unwrap_or_default();
        let audit = log.audit(AuditPage::Before(None), AUDITS_MAX).await.unwrap_or_default();
        let mut ended: BTreeSet<String> = audit
            .into_iter()
            .filter(|entry| entry.draft.kind == AuditKind::Done)
            .map(|entry| entry.draft.target)
            .collect();
        for (branch, known, plan) in
            chosen.into_iter().filter(|(.., plan)| *plan == Plan::AsDecided(Decision::Commit))
        {
            let is_owned = matches!(owners.get(&branch.name.id.incarnation), Some(Owner::Alive { .. }));
            let has_waited = is_owned && turn(known).is_some_and(|turn| turn.order == CommitOrder::Bounded);
            for inner in turn(known).into_iter().flat_map(|turn| &turn.inside).filter(|_| !has_waited) {
                let name = PreparedName { branch: inner.branch.id, ..branch.name.clone() };
                if !ended.contains(&record::target(&name))
                    && !matches!(
                        self.execution_outcome(&name, &inner.evidence).await,
                        Ok(ExecutionOutcome::Committed | ExecutionOutcome::Aborted)
                    )
                {
                    *plan = Plan::Leave(refusal(inner));
                }
            }
            if !matches!(plan, Plan::Leave(_)) {
                ended.insert(record::target(&branch.name));
            }
        }
    }
}

fn refusal(inner: &DecidedBranch) -> Refusal {
    let resource = &inner.branch.resource;
    Refusal {
        code: ErrorCode::ConfirmationNeeded,
        why: format!("it commits after the branch in {resource}, which may still be prepared"),
        next: format!(
            "add the database of {resource} with another --database; if nothing is prepared there, add --out-of-order; otherwise that \
             option can lose updates"
        ),
    }
}
