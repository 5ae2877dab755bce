//! Notices the branches that `pactum branch finish` has ended, so that their transactions and problems end too.
//!
//! That command reaches no coordinator, but it writes its result to the audit, after the database has confirmed it. Such an
//! entry takes the place of the participant's acknowledgement. It counts only if it agrees with the decision.

use std::collections::BTreeSet;
use std::sync::Arc;

use pactum_core::coordinator::{Event, Phase};
use pactum_core::id::{BranchId, Gid};
use pactum_core::outcome::{BranchOutcome, Decision};
use pactum_proto::audit::finished_by_hand;
use pactum_timers::coordinator::LOG_PATIENCE;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::admin::Admin;
use crate::decision_log::{AuditPage, DecisionLogError};

/// How many entries are read at once. The first reading goes no further back.
const PAGE: u32 = 1000;

/// What the audit has said so far.
#[derive(Debug, Default)]
pub(crate) struct ByHand(Mutex<AuditProgress>);

#[derive(Debug, Default)]
struct AuditProgress {
    newest: Option<u64>,
    committed: BTreeSet<(Gid, BranchId)>,
    rolled_back: BTreeSet<(Gid, BranchId)>,
}

impl Admin {
    /// Reads the audit only while a branch waits for its end. If that fails, the next call tries again.
    pub(in crate::admin) async fn notice_finished_by_hand(&self) {
        if self.lifecycle.is_log_available() {
            drop(timeout(LOG_PATIENCE.get(), Box::pin(self.acknowledge())).await);
        }
    }

    async fn acknowledge(&self) -> Result<(), DecisionLogError> {
        let shards = self.shards.in_doubt(Arc::from([])).await.unwrap_or_default();
        let mut open: Vec<_> =
            shards.into_iter().flat_map(|shard| shard.shown).map(|(view, _)| view).collect();
        open.retain(|view| matches!(view.phase, Phase::Committing | Phase::Aborting));
        if open.is_empty() && self.registry.left_prepared.all().is_empty() {
            return Ok(());
        }

        let mut read = self.notes.by_hand.0.lock().await;
        let page = read.newest.map_or(AuditPage::Before(None), AuditPage::After);
        for entry in self.log.audit(page, PAGE).await? {
            read.newest = read.newest.max(Some(entry.number));
            match finished_by_hand(&entry.draft) {
                Some((gid, branch, Decision::Commit)) => read.committed.insert((gid, branch)),
                Some((gid, branch, Decision::Abort)) => read.rolled_back.insert((gid, branch)),
                None => continue,
            };
        }

        self.registry.left_prepared.remove(&read.rolled_back);
        for view in open {
            let (ended, outcome) = if view.phase == Phase::Committing {
                (&read.committed, BranchOutcome::Committed)
            } else {
                (&read.rolled_back, BranchOutcome::Aborted)
            };
            let unfinished = view.branches.into_iter().filter(|it| it.outcome.is_none()).map(|it| it.branch);
            for branch in unfinished.filter(|branch| ended.contains(&(view.id.gid, branch.id))) {
                self.shards.tell(
                    view.id.gid,
                    Event::BranchFinished { id: view.id, branch, outcome: outcome.clone() },
                );
            }
        }
        Ok(())
    }
}
