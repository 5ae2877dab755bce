//! The beginning and the end of a transaction's progress.

use std::sync::Arc;

use pactum_core::coordinator::TransactionOutcome;
use pactum_core::id::{Gid, TransactionId};
use pactum_core::outcome::Details;
use pactum_core::time::Timestamp;
use pactum_core::vote::AbortReason;

use super::{Progress, Stage, TransactionProgress};
use crate::metrics::{Ended, Phase};
use crate::shard::history::{Detail, StepKind};

impl TransactionProgress {
    /// A transaction is open. `recovered` is what the application said, if its commit was read from the log.
    pub(super) fn opened(
        &mut self,
        id: TransactionId,
        own: bool,
        recovered: Option<&Details>,
        now: Timestamp,
    ) {
        if let Some(details) = recovered {
            self.trace_recovered(id.gid, &details.traceparent);
        }
        self.open.insert(id.gid, Box::new(Progress::new(own, now)));
        let detail = if own { "" } else { "taken over from another coordinator" };
        self.note(id.gid, StepKind::Begun, None, Detail::Plain(detail), now);
    }

    fn aborted(&self, reason: &AbortReason, progress: &Progress) {
        self.meter.aborted(reason);
        self.metrics.aborts().aborted(reason, progress.failed_at.as_deref());
        self.metrics.failures().aborted(reason, progress.failed_at.as_ref(), &progress.aborted_at);
    }

    /// A transaction has ended; `outcome` is `None` if that was only a question that no caller waits for any more.
    pub(super) fn ended(&mut self, gid: Gid, outcome: Option<&TransactionOutcome>, now: Timestamp) {
        let Some(progress) = self.open.remove(&gid) else { return };
        if let Some(second) = progress.in_doubt {
            self.doubts.leave(second);
        }
        self.voting -= usize::from(progress.stage == Stage::Preparing);
        if progress.stage == Stage::Committing {
            self.meter.took(Phase::Finish, now.since(progress.since));
        }
        if let Some(TransactionOutcome::Committed { read_only, .. }) = outcome {
            // These had no second phase. The others have left the list at their end.
            for branch in &progress.branches {
                branch.meter.committed(!read_only && progress.has_written());
            }
        }
        let (ended, detail) = match outcome {
            Some(TransactionOutcome::Committed { read_only: true, .. }) => {
                (Some(Ended::ReadOnly), Detail::Plain("committed, read-only"))
            }
            Some(TransactionOutcome::Committed { .. }) => {
                if progress.own && progress.stage == Stage::Preparing {
                    self.meter.took(Phase::Commit, now.since(progress.prepared));
                }
                (Some(Ended::Committed), Detail::Plain("committed"))
            }
            Some(TransactionOutcome::Aborted { reason, .. }) => {
                let reason = &reason.without_values();
                if progress.own {
                    self.aborted(reason, &progress);
                }
                (None, Detail::Text(Arc::clone(&reason.message)))
            }
            Some(TransactionOutcome::Forgotten) => (Some(Ended::Forgotten), Detail::Plain("forgotten")),
            None
            | Some(
                TransactionOutcome::Pending | TransactionOutcome::Unknown | TransactionOutcome::NoRecord,
            ) => return,
        };
        // A commit was counted when it was decided.
        if let Some(ended) = ended
            && progress.own
            && !progress.counted
        {
            self.meter.ended(ended);
        }
        if !progress.own {
            self.meter.recovered();
        }
        self.note(gid, StepKind::Finished, None, detail, now);
    }
}
