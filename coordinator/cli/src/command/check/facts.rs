//! Gets from a coordinator what a check needs.

use std::collections::BTreeSet;

use pactum_proto::v1;

use crate::admin::{Admin, Effect, Look};
use crate::failure::Failure;
use crate::output::view::{ProblemView, StatusView};

/// The state of a coordinator at one moment.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) status: StatusView,
    /// What waits, after a test transaction was committed. An error if the coordinator does not answer this.
    pub(super) waiting: Result<v1::GetWaitingResponse, String>,
    /// The problems of the cluster. `None` if `waiting` is an error.
    pub(super) problems: Option<Vec<ProblemView>>,
    /// Whether a process has vanished, which may be named inside another problem.
    pub(super) has_vanished: bool,
    /// Resources with an attached participant.
    pub(super) resources: Result<BTreeSet<String>, String>,
    /// Files that have changed and are not in force.
    pub(super) failed_reloads: Result<Vec<String>, String>,
}

impl Facts {
    /// Asks the coordinator.
    pub(super) async fn ask(admin: &Admin) -> Result<Self, Failure> {
        let mut client = admin.client.clone();
        let info = admin.call(Effect::None, client.get_server_info(v1::GetServerInfoRequest {})).await?;
        let (waiting, overview) = match admin.overview(Look::WithTrialCommit).await {
            Ok(mut overview) => (Ok(overview.waiting.take().unwrap_or_default()), Some(overview)),
            Err(failure) => (Err(failure.line()), None),
        };
        let has_vanished = overview.iter().flat_map(|overview| &overview.nodes).any(|node| node.vanished);
        let problems = overview.map(|overview| ProblemView::all(overview.problems));
        let participants = client.list_participants(v1::ListParticipantsRequest {});
        let participants = admin.call(Effect::None, participants).await;
        let resources = participants
            .map(|told| told.participants.into_iter().map(|one| one.resource).collect())
            .map_err(|failure| failure.line());
        let failed_reloads = admin.failed_reloads().await.map_err(|failure| failure.line());
        Ok(Self {
            status: StatusView::from(info),
            waiting,
            problems,
            has_vanished,
            resources,
            failed_reloads,
        })
    }
}
