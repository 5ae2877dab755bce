//! The questions that a program asks the coordinators while it *catches up*, that is, while it waits until a database
//! shows the commits that it may have seen in other databases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::BoxFuture;
use pactum_core::id::{Branch, Cluster, ResourceName, TransactionId};
use pactum_proto::limits::DECIDED_IDS_MAX;
use pactum_proto::v1;
use pactum_proto::v1::decisions_service_client::DecisionsServiceClient;
use pactum_proto::v1::outages_service_client::OutagesServiceClient;
use pactum_proto::v1::visibility_service_client::VisibilityServiceClient;
use pactum_timers::sdk::CATCH_UP_ANSWER;
use tonic::{Response, Status};

use crate::error::Unreachable;
use crate::participant::enlister::Enlister;
use crate::sql::backlog::{Branches, Decided, Hidden};
use crate::transport::ask_any::{Candidates, ask_any, malformed};
use crate::transport::here::Connection;

/// Access to the coordinators, through the connections of either an application or a participant.
pub(crate) trait Coordinators: Send + Sync {
    fn cluster(&self) -> Option<Cluster>;

    /// How long requests wait during an outage before they fail.
    fn patience(&self) -> Duration;

    /// The coordinators to ask about this transaction, in order. The list is never empty.
    fn candidates(&self, id: &TransactionId) -> Result<Candidates, Unreachable>;

    /// Describes the outage that keeps this transaction from ending, if there is one.
    fn stalled_by(&self, id: TransactionId) -> BoxFuture<'_, Option<String>>;
}

impl Coordinators for Enlister {
    fn cluster(&self) -> Option<Cluster> {
        Enlister::cluster(self)
    }

    fn patience(&self) -> Duration {
        Enlister::patience(self)
    }

    fn candidates(&self, _: &TransactionId) -> Result<Candidates, Unreachable> {
        let mut connections = self.connections();
        if connections.is_empty() {
            return Err(Unreachable { problems: vec![String::from("no coordinator is attached")] });
        }
        let first = rand::random_range(..connections.len());
        connections.rotate_left(first);
        Ok(connections.into_iter().map(|connection| (String::from("a coordinator"), connection)).collect())
    }

    fn stalled_by(&self, id: TransactionId) -> BoxFuture<'_, Option<String>> {
        let call = move |connection| async move {
            let gids = vec![id.gid.as_uuid().as_bytes().to_vec()];
            OutagesServiceClient::new(connection).get_stalled(v1::GetStalledRequest { gids }).await
        };
        Box::pin(async move { Some(ask(self, &id, call).await.ok()?.stalled.pop()?.outage) })
    }
}

/// Asks which of these transactions were decided to commit, or may have been. The others are missing from the result.
pub(super) async fn decided(
    coordinators: &dyn Coordinators,
    ids: &[TransactionId],
    with_branches: bool,
) -> Result<BTreeMap<TransactionId, Decided>, Unreachable> {
    let mut found = BTreeMap::new();
    for ids in ids.chunks(DECIDED_IDS_MAX) {
        let call = |connection| {
            let request =
                v1::GetDecidedRequest { ids: ids.iter().copied().map(Into::into).collect(), with_branches };
            async { DecisionsServiceClient::new(connection).get_decided(request).await }
        };

        let answer = ask(coordinators, &ids[0], call).await?;
        for id in answer.unclear {
            found.insert(id.try_into().map_err(malformed)?, Decided::Unclear);
        }
        for commit in answer.committed {
            let id = commit.id.unwrap_or_default().try_into().map_err(malformed)?;
            let branches: Result<Vec<_>, _> = commit.branches.into_iter().map(Branch::try_from).collect();
            let branches = branches.map_err(malformed)?;
            found.insert(id, Decided::Commit((!branches.is_empty()).then(|| branches.into())));
        }
    }
    Ok(found)
}

/// Asks which of these branches are still *hidden*: they hold their locks, and their rows are not visible yet. If no
/// coordinator answers, no branch counts as hidden, so the program keeps waiting.
pub(super) async fn hidden(coordinators: &dyn Coordinators, branches: Branches) -> Hidden {
    let mut found = BTreeSet::new();
    for branches in Vec::from_iter(branches).chunks(DECIDED_IDS_MAX) {
        let question = |(id, branch): &(TransactionId, Branch)| v1::DecidedTransaction {
            id: Some((*id).into()),
            branches: vec![branch.clone().into()],
        };
        let request = v1::GetHiddenRequest { transactions: branches.iter().map(question).collect() };
        let call = |connection| {
            let request = request.clone();
            async { VisibilityServiceClient::new(connection).get_hidden(request).await }
        };

        for commit in ask(coordinators, &branches[0].0, call).await.unwrap_or_default().hidden {
            if let Some(Ok(id)) = commit.id.map(TransactionId::try_from) {
                found.extend(
                    commit.branches.into_iter().filter_map(|branch| Some((id, branch.try_into().ok()?))),
                );
            }
        }
    }
    Hidden::new(found)
}

/// Asks which resources an open transaction has used, across all services. Returns `None` if there is no answer.
pub(super) async fn enlisted(
    coordinators: &dyn Coordinators,
    id: TransactionId,
) -> Option<BTreeSet<ResourceName>> {
    let call = |connection| async move {
        VisibilityServiceClient::new(connection)
            .get_enlisted(v1::GetEnlistedRequest { id: Some(id.into()) })
            .await
    };
    let names = ask(coordinators, &id, call).await.ok()?.resources;
    names.iter().map(|name| ResourceName::new(name).ok()).collect()
}

async fn ask<T, F: Future<Output = Result<Response<T>, Status>>>(
    coordinators: &dyn Coordinators,
    about: &TransactionId,
    call: impl Fn(Connection) -> F,
) -> Result<T, Unreachable> {
    ask_any(coordinators.candidates(about)?, CATCH_UP_ANSWER.get(), call).await
}
