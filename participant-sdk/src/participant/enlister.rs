//! How a resource adds a branch to a global transaction.

use std::sync::Arc;
use std::time::Duration;

use pactum_core::id::{Branch, BranchId, Cluster, InstanceId, PreparedName, ResourceName, TransactionId};
use pactum_core::outcome::HeuristicOutcome;
use pactum_core::vote::{AbortKind, AbortReason, Evidence};
use pactum_guards::last_branch::LastBranches;
use pactum_proto::failure::is_urgent;
use pactum_proto::v1::evidence_service_client::EvidenceServiceClient;
use pactum_proto::v1::{self, FailureKind};
use pactum_timers::sdk::{PING_USUAL, REPORT_ANSWER};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use super::shutdown::Origin;
use super::state::{Input, ParticipantState};
use super::streams::status::SessionStatus;
use super::turns::OwnResources;
use crate::context::Context;
use crate::error::Refusal;
use crate::observe::Step;
use crate::transport::here::Connection;

/// Adds branches to global transactions. A resource gets it by
/// [`Resource::bind`](crate::participant::resource::Resource::bind). Cheap to clone.
#[derive(Clone, Debug)]
pub struct Enlister {
    shared: Arc<ParticipantState>,
}

impl Enlister {
    pub(crate) fn new(shared: Arc<ParticipantState>) -> Self {
        Self { shared }
    }

    /// Adds a new branch to the context's transaction. The caller chooses a random id for it. For work that may change the same
    /// data twice, use [`begin`](Self::begin), which gives a transaction one branch.
    ///
    /// Usually call it when the branch can be prepared. If you call it earlier, the resource must vote no until
    /// then, because Prepare or Abort can arrive even before this returns. On success commit will name the
    /// branch. Nothing is durable yet. This waits for a connection to the transaction's coordinator, and repeats
    /// unanswered requests until the deadline.
    ///
    /// If you drop the future, the branch may have been added. The transaction then aborts, because commit does
    /// not name it.
    ///
    /// # Errors
    /// The branch is not part of the transaction, or the transaction can no longer commit. In both cases the
    /// branch's abort hook runs.
    pub async fn enlist(
        &self,
        context: &Context,
        resource: &ResourceName,
        branch: BranchId,
    ) -> Result<Branch, EnlistError> {
        self.shared.observer.see(&Step::WorkDone { gid: context.id().gid, branch });
        self.add(context, resource, branch).await
    }

    /// Adds a branch in the order of these calls, which becomes the commit order. This runs in a task, so that the context names
    /// the branch even if the future is dropped. Otherwise the transaction could not commit. `then` learns there whether it has failed.
    pub(crate) async fn add_in_task<T: Send + 'static>(
        &self,
        context: &Context,
        resource: &ResourceName,
        branch: BranchId,
        then: impl FnOnce(bool) -> T + Send + 'static,
    ) -> Result<T, EnlistError> {
        let turn = context.turn_to_enlist();
        let (enlister, context, resource) = (self.clone(), context.clone(), resource.clone());
        let adding = tokio::spawn(async move {
            let _turn = turn.await;
            let added = enlister.add(&context, &resource, branch).await;
            let is_unreached = matches!(added, Err(EnlistError::NotAttached | EnlistError::Unanswered));
            if is_unreached && !context.time_left().is_zero() {
                // Another run has another coordinator.
                context.set_rollback_only_by_conflict("its coordinator has ended");
            }
            let value = then(added.is_err());
            added.map(|_| value)
        });
        adding.await.unwrap_or(Err(EnlistError::Stopping))
    }

    /// A call continues the work of an earlier one. If its answer is lost, it may be repeated. An empty branch, which the commit
    /// would not name, makes the transaction abort then, instead of working twice.
    pub(crate) async fn add_for_call(
        &self,
        context: &Context,
        resource: &ResourceName,
    ) -> Result<(), EnlistError> {
        if context.would_be_missed() {
            return Ok(());
        }
        let (calls, id) = (self.shared.calls.clone(), context.id());
        let branch = calls.add_empty(context);
        let forget_if_failed = move |has_failed| {
            if has_failed {
                calls.take(id, branch);
            }
        };
        self.add_in_task(context, resource, branch, forget_if_failed).await
    }

    pub(super) fn own_resources(&self) -> &OwnResources {
        &self.shared.calls.own_resources
    }

    /// The same as [`enlist`](Self::enlist), for a branch whose work has not begun.
    pub(crate) async fn add(
        &self,
        context: &Context,
        resource: &ResourceName,
        branch: BranchId,
    ) -> Result<Branch, EnlistError> {
        self.check_alive()?;
        if self.is_draining() {
            return Err(self.refuse_in_drain(resource));
        }
        let deadline = context.deadline();
        // A branch's name contains the cluster's. Without it, no hook could end the branch.
        if self.cluster_by(deadline).await.is_none() {
            return Err(EnlistError::NotAttached);
        }
        let (reply, answer) = oneshot::channel();
        let deadline = Instant::from_std(deadline);
        let enlist = Input::Enlist {
            id: context.id(),
            resource: resource.clone(),
            branch,
            deadline,
            origin: Origin::of(context),
            reply,
        };
        let Ok(room) = self.shared.inputs.reserve().await else { return Err(EnlistError::Stopping) };
        self.shared.calls.add(context, branch);
        room.send(enlist);
        let added = answer.await.unwrap_or(Err(EnlistError::Stopping));
        match &added {
            Ok(branch) => context.record_own(branch.clone()),
            Err(EnlistError::BranchInUse) => {}
            Err(_) => {
                self.shared.calls.take(context.id(), branch);
                context.work_refused();
            }
        }
        added
    }

    /// Adds a branch that does all its work at its vote. If the transaction was begun in this process, the coordinator
    /// learns of the branch by the commit. Otherwise it must know it before: if the answer to this service's caller is
    /// lost, the commit does not name the branch.
    pub(crate) async fn declare(
        &self,
        context: &Context,
        resource: &ResourceName,
        branch: BranchId,
    ) -> Result<(), EnlistError> {
        if !context.is_own() {
            return self.add(context, resource, branch).await.map(drop);
        }
        self.check_alive()?;
        let Some(marker) = self.shared.has_marker(resource) else {
            return Err(EnlistError::UnknownResource { resource: resource.clone() });
        };
        let instance = self.shared.instance;
        let branch = Branch { id: branch, resource: resource.clone(), instance, marker };
        let deadline = Instant::from_std(context.deadline());
        let declare = Input::Declare {
            id: context.id(),
            branch: branch.clone(),
            deadline,
            origin: Origin::of(context),
        };
        if self.shared.inputs.send(declare).await.is_err() {
            return Err(EnlistError::Stopping);
        }
        let in_time = context.record_declared(branch);
        if in_time { Ok(()) } else { Err(EnlistError::Refused(Refusal::transaction_ended())) }
    }

    /// Returns when the participant has stopped.
    pub(crate) async fn stopped(&self) {
        self.shared.inputs.closed().await;
    }

    fn check_alive(&self) -> Result<(), EnlistError> {
        if self.shared.failure.get().is_some() { Err(EnlistError::Failed) } else { Ok(()) }
    }

    /// Reports that the work of a branch that was [added](Self::add) is done.
    pub(crate) fn work_done(&self, name: &PreparedName) {
        self.shared.observer.see(&Step::WorkDone { gid: name.id.gid, branch: name.branch });
    }

    /// Tells a coordinator that the resource has lost a branch whose commit was acknowledged. The message can be lost.
    pub(crate) async fn report_lost(
        &self,
        resource: &ResourceName,
        name: &PreparedName,
        outcome: HeuristicOutcome,
    ) {
        let branch =
            Branch { id: name.branch, resource: resource.clone(), instance: InstanceId::NIL, marker: false };
        self.shared.inputs.send(Input::Lost { id: name.id, branch, outcome }).await.ok();
    }

    /// The resource's latest commits in the log. `None` if no coordinator has answered. One of version 0.6 knows none.
    pub(crate) async fn latest_commits(
        &self,
        resource: &ResourceName,
    ) -> Option<Vec<(PreparedName, Evidence)>> {
        let cluster = self.shared.cluster()?;
        for connection in self.shared.connections.all() {
            let (mut client, request) = (
                EvidenceServiceClient::new(connection),
                v1::GetLatestCommitsRequest { resource: resource.to_string() },
            );
            let branches =
                match timeout(REPORT_ANSWER.get(), Box::pin(client.get_latest_commits(request))).await {
                    Ok(Ok(answer)) => answer.into_inner().branches,
                    Ok(Err(status)) if status.code() == tonic::Code::Unimplemented => Vec::new(),
                    _ => continue,
                };
            let read = |one: v1::CommittedBranch| {
                let name = PreparedName {
                    cluster: cluster.clone(),
                    id: one.id?.try_into().ok()?,
                    branch: BranchId::new(one.branch),
                };
                Some((name, one.evidence?.try_into().ok()?))
            };
            return Some(branches.into_iter().filter_map(read).collect());
        }
        None
    }

    /// Asks all coordinators to abort the transactions of these branches, unless they are decided. One that does not answer has
    /// probably ended, and its undecided transactions abort too.
    #[cfg(feature = "mysql")]
    pub(crate) async fn report_lost_locks(&self, resource: &ResourceName, names: &[PreparedName]) {
        let to_wire =
            |name: &PreparedName| v1::NamedBranch { id: Some(name.id.into()), branch: name.branch.number() };
        for names in names.chunks(pactum_proto::limits::BATCH_MESSAGES_MAX) {
            let request = v1::ReportLostLocksRequest {
                resource: resource.to_string(),
                branches: names.iter().map(to_wire).collect(),
            };
            let report = async |connection| {
                let mut client = EvidenceServiceClient::new(connection);
                timeout(REPORT_ANSWER.get(), client.report_lost_locks(request.clone())).await.ok();
            };
            futures::future::join_all(self.shared.connections.all().into_iter().map(report)).await;
        }
    }

    pub(crate) fn availability(
        &self,
        resource: &ResourceName,
    ) -> Arc<super::health::availability::Availability> {
        self.shared.availabilities.of(resource)
    }

    /// Reports a failed statement. One that would page is sent at once, since a short job may end before the next report.
    pub(crate) async fn note_failure(
        &self,
        resource: &ResourceName,
        kind: FailureKind,
        reason: &AbortReason,
    ) {
        let failures = &self.availability(resource).failures;
        failures.add(kind, reason);
        if is_urgent(kind, reason) {
            let reporting = self.shared.connections.report(self.shared.instance, failures.take(resource));
            timeout(PING_USUAL.get(), reporting).await.ok();
        }
    }

    /// The error for work that this participant refuses because it drains. Coordinators hear of it, since a drain may be forgotten.
    pub(crate) fn refuse_in_drain(&self, resource: &ResourceName) -> EnlistError {
        let why =
            format!("{resource} is drained or stops; `pactum participant resume {resource}` ends a drain");
        self.availability(resource)
            .failures
            .add(FailureKind::Pactum, &AbortReason::new(AbortKind::NotAttached, &why));
        EnlistError::Draining
    }

    /// Whether the resource is registered with a marker table.
    pub(crate) fn has_marker(&self, resource: &ResourceName) -> bool {
        self.shared.has_marker(resource) == Some(true)
    }

    /// How long an interruption is bridged.
    pub(crate) fn patience(&self) -> Duration {
        self.shared.availabilities.patience.get()
    }

    /// The connections to the attached coordinators.
    pub(crate) fn connections(&self) -> Vec<Connection> {
        self.shared.connections.all()
    }

    /// Whether any coordinator is attached.
    pub(crate) fn is_attached(&self) -> bool {
        self.shared.sessions.borrow().values().any(SessionStatus::is_attached)
    }

    /// Where branches wait to commit with their decision, if a coordinator runs in this process.
    pub(crate) fn last_branches(&self) -> Option<LastBranches> {
        self.shared.last_branches.clone()
    }

    /// Whether the participant takes no new branches. Do not begin any then.
    pub fn is_draining(&self) -> bool {
        self.shared.is_draining()
    }

    /// The cluster's name. `None` until a coordinator is attached. It never changes afterwards.
    pub fn cluster(&self) -> Option<Cluster> {
        self.shared.cluster()
    }

    /// Waits until a coordinator is attached, and returns the cluster's name. Limit the wait to the context's
    /// time left, since it lasts forever if there is no coordinator.
    pub async fn wait_for_cluster(&self) -> Cluster {
        let mut known = self.shared.cluster.subscribe();
        loop {
            let cluster = known.borrow_and_update().clone();
            if let Some(cluster) = cluster {
                return cluster;
            }
            if known.changed().await.is_err() {
                // Cannot happen: `self` holds the sender.
                std::future::pending::<()>().await;
            }
        }
    }

    /// The same with a limit.
    pub(crate) async fn cluster_by(&self, deadline: std::time::Instant) -> Option<Cluster> {
        match self.cluster() {
            Some(cluster) => Some(cluster),
            None => Box::pin(timeout_at(deadline.into(), self.wait_for_cluster())).await.ok(),
        }
    }

    /// The branch's name inside a database. `None` until the cluster is known.
    pub fn prepared_name(&self, id: TransactionId, branch: BranchId) -> Option<PreparedName> {
        Some(PreparedName { cluster: self.cluster()?, id, branch })
    }
}

/// A branch could not be enlisted. It has no effect, and its abort hook runs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EnlistError {
    /// The transaction's coordinator has ended, or was not connected before the deadline. It does not know
    /// the branch.
    #[error("not attached to the coordinator that owns the transaction")]
    NotAttached,
    /// The transaction's coordinator has ended, or did not answer before the deadline. It may know the
    /// branch, which will vote no.
    #[error("the deadline has passed, or the coordinator that owns the transaction did not answer")]
    Unanswered,
    /// The coordinator refused the branch. The transaction is committing, has ended, or is too old.
    #[error("the coordinator refused the branch: {0}")]
    Refused(Refusal),
    /// The resource does not belong to this participant.
    #[error("resource {resource} does not belong to this participant")]
    UnknownResource {
        /// The resource.
        resource: ResourceName,
    },
    /// A branch with this id is being enlisted already.
    #[error("a branch with this id is already being enlisted")]
    BranchInUse,
    /// The participant takes no new branches, because the service or an operator drains it. Run the whole
    /// transaction again with another participant.
    #[error("the participant is draining and takes no new branches: repeat the transaction at another one")]
    Draining,
    /// The participant is shutting down.
    #[error("the participant is shutting down")]
    Stopping,
    /// The participant has stopped by itself. [`Participant::failure`](crate::participant::lifecycle::Participant::failure) says why.
    #[error("the participant has stopped, because one of its tasks panicked: restart its process")]
    Failed,
    /// Other work of the transaction does not give up its [`Turn`](crate::participant::turns::Turn). No hook runs.
    #[error("other work of this transaction still holds the resource: drop its turn before the next begin")]
    TurnHeld,
    /// The work comes from a task whose end the transaction would not see. No hook runs, and the transaction aborts.
    #[error(
        "the transaction does not know this task: start it with `tx.spawn`, or wrap its work in `with(&tx)`"
    )]
    UnknownTask,
}

impl EnlistError {
    /// How long to wait before running the whole transaction again, if the coordinator said so.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Refused(refusal) => refusal.retry_after(),
            Self::NotAttached
            | Self::Unanswered
            | Self::UnknownResource { .. }
            | Self::BranchInUse
            | Self::Draining
            | Self::Stopping
            | Self::TurnHeld
            | Self::UnknownTask
            | Self::Failed => None,
        }
    }
}
