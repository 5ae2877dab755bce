//! Applies the fault that a test has ordered for a commit.
//!
//! The transaction really commits or aborts at its coordinator, and only the answer is withheld. So the databases and
//! later questions agree with the fault.

use std::time::Duration;

use pactum_core::coordinator::TransactionOutcome;
use pactum_core::id::Branch;
use pactum_proto::v1;
use pactum_proto::v1::pipeline_call::Call;
use tokio::time::{Instant, sleep};

use super::ask::{Ask, AskResult, query, wire_branches};
use super::faults::{Fault, Faults};

const INJECTED: &str = "a test has injected this fault";

/// The pause between two questions whether the branches have ended.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

impl Ask<'_> {
    /// [Runs](Self::run) a Commit or a Submit, unless a test has ordered a fault.
    pub(super) async fn commit(&self, branches: &[Branch], make: impl Fn(Duration) -> Call) -> AskResult {
        match self.shared.faults.get().and_then(Faults::take) {
            None => self.run(make).await,
            // In a box, so that other commits do not have its size.
            Some(fault) => Box::pin(self.inject(fault, branches, make)).await,
        }
    }

    async fn inject(&self, fault: Fault, branches: &[Branch], make: impl Fn(Duration) -> Call) -> AskResult {
        let commits = fault == Fault::UnknownCommitted;
        let abort = v1::AbortRequest {
            id: Some(self.id.into()),
            branches: wire_branches(branches),
            message: INJECTED.into(),
        };
        let mut asked = self.run(|left| if commits { make(left) } else { Call::Abort(abort.clone()) }).await;
        // The test may look at the databases at once.
        while is_unfinished(&asked) && Instant::now() + LOOK_AGAIN < self.deadline {
            sleep(LOOK_AGAIN).await;
            let AskResult::Known(outcome) = self.run(|_| query(self.id, branches)).await else { break };
            asked = AskResult::Known(outcome);
        }
        match (fault, &asked) {
            (Fault::UnknownCommitted, AskResult::Known(TransactionOutcome::Committed { .. }))
            | (Fault::UnknownAborted, AskResult::Known(TransactionOutcome::Aborted { .. })) => {
                AskResult::GaveUp { problem: INJECTED.into(), may_have_arrived: true }
            }
            _ => asked,
        }
    }
}

fn is_unfinished(asked: &AskResult) -> bool {
    matches!(
        asked,
        AskResult::Known(TransactionOutcome::Committed { unfinished, .. } | TransactionOutcome::Aborted { unfinished, .. })
            if !unfinished.is_empty()
    )
}
