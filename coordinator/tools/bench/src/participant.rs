//! A participant without a database, and what all participants have in common.

pub mod bank;

use pactum::resource::{
    BranchContext, BranchOutcome, Evidence, HookError, Operation, Prepared, PreparedBranch, Registration,
};
use pactum::{AbortReason, Cluster, Participant, Resource, ResourceName};
use pactum_process::{Parent, report};
use pactum_terminal::{Context as _, Failure};

use crate::harness::identity::Identity;
use crate::harness::wire::{IdleOrders, Report};

/// Runs a participant that does nothing until its parent ends.
pub(super) async fn idle(orders: IdleOrders, parent: &mut Parent) -> Result<(), Failure> {
    let name = ResourceName::new(&orders.resource).context(NOT_STARTED)?;
    participate(orders.identity, Idle { name }, orders.coordinator, parent).await
}

/// Attaches a participant with this resource, reports that it is ready, and serves until its parent ends.
pub async fn participate(
    identity: Option<Identity>,
    resource: impl Resource,
    coordinator: String,
    parent: &mut Parent,
) -> Result<(), Failure> {
    let mut builder = Participant::builder_strict([coordinator]);
    if let Some(identity) = identity {
        builder = builder.tls(identity.tls());
    }
    let started = builder.resource(resource).start().await;
    let participant = started.context(NOT_STARTED)?;
    participant.attached().await;
    report(&Report::READY);
    parent.gone().await;
    participant.shutdown().await;
    Ok(())
}

/// The error if the participant does not start.
pub const NOT_STARTED: &str = "the participant could not be started";

/// This operation votes no.
pub const REFUSE: &str = "refuse";
/// This operation only reads.
pub const READ: &str = "read";
/// This operation votes yes and does nothing.
pub const NOTHING: &str = "nothing";

/// A resource without a database, so that only Pactum is measured.
struct Idle {
    name: ResourceName,
}

impl Resource for Idle {
    fn name(&self) -> &ResourceName {
        &self.name
    }

    async fn check(&self) -> Result<Registration, HookError> {
        Ok(Registration::new(format!("idle:{}", self.name)))
    }

    async fn prepare(
        &self,
        _branch: &BranchContext,
        operation: Option<&Operation>,
    ) -> Result<Prepared, AbortReason> {
        match operation.map(|operation| operation.name.as_ref()) {
            Some(REFUSE) => Err(AbortReason::new(pactum::AbortKind::VotedNo, "refused, as it was asked to")),
            Some(READ) => Ok(Prepared::ReadOnly),
            // As long as PostgreSQL's, so that the row in the log has a realistic size.
            _ => Ok(Prepared::Yes(Evidence::new("18446744073", "7412345678901234567/1/0-1A2B3C4D"))),
        }
    }

    async fn commit(
        &self,
        _branch: &BranchContext,
        _decided: &Evidence,
        _prepared: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        Ok(BranchOutcome::Committed)
    }

    async fn abort(
        &self,
        _branch: &BranchContext,
        _prepared: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        Ok(BranchOutcome::Aborted)
    }

    async fn recover(&self, _cluster: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        Ok(Vec::new())
    }
}
