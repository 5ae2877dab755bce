//! Calls the hooks of the SDK's resources, which have the rules for finding, judging and ending a prepared branch.

use std::time::{Duration, Instant};

use pactum::Resource;
use pactum::resource::{BranchContext, BranchPresence, HookError};
use pactum_core::outcome::Decision;
use pactum_core::verdict::ExecutionOutcome;

use super::database::{Ended, Trouble, outcome_of_execution};
use super::scan::Prepared;

/// The time between attempts to end a branch.
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(200);

/// How the hooks of one database are called.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hooks {
    pub(super) limit: Duration,
    /// What a hook's error means.
    pub(super) trouble: fn(&HookError) -> Trouble,
    /// Whether a refusal may pass, so that the order is repeated.
    pub(super) refusals_pass: bool,
}

impl Hooks {
    /// Waits for a hook's answer until the time limit.
    pub(super) async fn ask<T>(
        &self,
        hook: impl Future<Output = Result<T, HookError>>,
    ) -> Result<T, Trouble> {
        match tokio::time::timeout(self.limit, hook).await {
            Ok(answer) => answer.map_err(|error| (self.trouble)(&error)),
            Err(_elapsed) => Err(Trouble::late(self.limit)),
        }
    }

    /// Ends this execution of a branch, and no other. Tries until the time limit.
    pub(super) async fn end(
        &self,
        resource: &impl Resource,
        branch: &Prepared,
        end: Decision,
    ) -> Result<Ended, Trouble> {
        let context = BranchContext { name: branch.name.clone(), deadline: Instant::now() + self.limit };
        let ended = |execution_outcome| {
            if execution_outcome == outcome_of_execution(end) {
                Ended::Done
            } else {
                Ended::Gone(execution_outcome)
            }
        };
        let mut may_have_ended = false;
        loop {
            let trouble = match self
                .ask(resource.overrule(&context, &branch.evidence, end == Decision::Commit))
                .await
            {
                Ok(BranchPresence::Committed) => return Ok(ended(ExecutionOutcome::Committed)),
                Ok(BranchPresence::Aborted) => return Ok(ended(ExecutionOutcome::Aborted)),
                Ok(BranchPresence::Open | BranchPresence::Prepared | BranchPresence::Unknown) => {
                    Trouble::Lost(String::from("the database does not tell how the branch ended"))
                }
                Err(trouble) => trouble,
            };
            let is_refused = matches!(trouble, Trouble::Refused { .. });
            if is_refused && !self.refusals_pass || Instant::now() >= context.deadline {
                // A refusal says nothing about an earlier attempt (law 5).
                return Err(if is_refused && may_have_ended {
                    Trouble::Lost(trouble.text())
                } else {
                    trouble
                });
            }
            may_have_ended |= !is_refused;
            tokio::time::sleep(BETWEEN_ATTEMPTS).await;
        }
    }
}
