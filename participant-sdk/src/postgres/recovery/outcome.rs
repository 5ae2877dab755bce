//! Tells `pactum branch` what became of an execution. The hook `examine` says this only in a note if another execution
//! is prepared under the same name.

use futures::future::BoxFuture;
use pactum_core::id::PreparedName;
use pactum_core::verdict::ExecutionOutcome;
use pactum_core::vote::Evidence;

use super::evidence;
use crate::participant::hook_error::HookError;
use crate::postgres::PostgresResource;
use crate::postgres::branch::finish;
use crate::sql::ending;
use crate::sql::limits::bounded;

impl PostgresResource {
    /// What became of the execution that voted with this evidence. Changes nothing. No part of the SDK's interface.
    #[doc(hidden)]
    pub fn execution_outcome<'a>(
        &'a self,
        name: &'a PreparedName,
        voted: &'a Evidence,
    ) -> BoxFuture<'a, Result<ExecutionOutcome, HookError>> {
        Box::pin(async move {
            let Some((xid, anchor)) = evidence::read(voted) else { return Ok(ExecutionOutcome::Unprovable) };
            let mut control = self.inner.monitoring().acquire().await?;
            let seen =
                bounded(finish::read_outcome(&self.inner, control.session(), name, xid, &anchor)).await;
            Ok(match control.conclude(seen, "finding out how the branch ended")?.execution_outcome {
                ending::EvidenceOutcome::Committed => ExecutionOutcome::Committed,
                ending::EvidenceOutcome::Aborted => ExecutionOutcome::Aborted,
                ending::EvidenceOutcome::InProgress => ExecutionOutcome::InProgress,
                ending::EvidenceOutcome::Unprovable | ending::EvidenceOutcome::Elsewhere => {
                    ExecutionOutcome::Unprovable
                }
            })
        })
    }
}
