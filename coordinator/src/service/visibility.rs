//! Tells a program which parts of a committed transaction it may have seen. The program needs this for the
//! [waiting rule](pactum_core::catch_up): once it has seen one part of a transaction, it must wait until the other
//! parts are visible. It cannot find out by itself, because other services work in its own transaction too, and only
//! those services can reach their databases.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use pactum_core::coordinator::{Phase, TransactionView};
use pactum_core::id::{Branch, BranchId, Gid, ResourceName, TransactionId};
use pactum_proto::limits::DECIDED_IDS_MAX;
use pactum_proto::v1;
use pactum_proto::v1::visibility_service_server::VisibilityService;
use pactum_timers::sdk::CATCH_UP_ANSWER;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use crate::error::ServiceError;
use crate::examiner::Examiner;
use crate::lifecycle::Lifecycle;
use crate::shard::{Inspect, Selection, Shards};

#[derive(Debug)]
pub(crate) struct Visibility {
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) shards: Arc<Shards>,
    pub(crate) examiner: Examiner,
}

/// The branch id that a caller sends if it could not read a transaction's record, and so does not know the real id.
/// This id matches any branch that the transaction has at the resource.
const ANY_BRANCH: BranchId = BranchId::new(0);

type Asked = (TransactionId, Branch);
type Commit = (TransactionId, Vec<Branch>);

#[tonic::async_trait]
impl VisibilityService for Visibility {
    async fn get_hidden(
        &self,
        request: Request<v1::GetHiddenRequest>,
    ) -> Result<Response<v1::GetHiddenResponse>, Status> {
        let commits = read_commits(request.into_inner().transactions)?;
        let prepared = self.prepared(&commits).await;

        let hidden = commits.into_iter().map(|(id, mut branches)| {
            branches.retain(|branch| prepared.contains(&(id, branch.clone())));
            v1::DecidedTransaction {
                id: Some(id.into()),
                branches: branches.into_iter().map(Into::into).collect(),
            }
        });
        Ok(Response::new(v1::GetHiddenResponse { hidden: hidden.collect() }))
    }

    async fn get_enlisted(
        &self,
        request: Request<v1::GetEnlistedRequest>,
    ) -> Result<Response<v1::GetEnlistedResponse>, Status> {
        let id = read_id(request.into_inner().id)?;
        let views = self.shards.inspect(|reply| Inspect::Transactions(Selection::One(id.gid), reply)).await?;

        // Answer only for a transaction that began at this coordinator and is still undecided. Only then is our list of
        // its branches sure to be complete.
        let is_open =
            |view: &TransactionView| view.id == id && matches!(view.phase, Phase::Active | Phase::Preparing);
        let Some(view) = views.into_iter().flatten().find(is_open) else {
            return Err(Status::not_found("the transaction is not open at this coordinator"));
        };

        let branches = view.branches.iter().map(|it| &it.branch).filter(|branch| !branch.id.is_remote());
        let resources: BTreeSet<_> = branches.map(|branch| branch.resource.to_string()).collect();
        Ok(Response::new(v1::GetEnlistedResponse { resources: Vec::from_iter(resources) }))
    }
}

impl Visibility {
    /// Asks the participants which of these branches are still prepared. A resource that is down is not asked, because
    /// that would only delay the answer.
    async fn prepared(&self, commits: &[Commit]) -> BTreeSet<Asked> {
        let outages = self.lifecycle.outages.subscribe().borrow().clone();
        let mut questions: BTreeMap<&ResourceName, Vec<Asked>> = BTreeMap::new();
        for (id, branches) in commits {
            for branch in branches.iter().filter(|branch| outages.of_branch(branch).is_none()) {
                questions.entry(&branch.resource).or_default().push((*id, branch.clone()));
            }
        }

        // Stop before the caller's own timeout, so that the caller gets the answers of the other resources even if one
        // resource is slow.
        let limit = CATCH_UP_ANSWER.get() * 3 / 4;
        let asking: Vec<_> = questions
            .into_iter()
            .map(|(resource, all)| timeout(limit, self.prepared_in(resource, all)))
            .collect();
        join_all(asking).await.into_iter().flat_map(Result::unwrap_or_default).collect()
    }

    async fn prepared_in(&self, resource: &ResourceName, branches: Vec<Asked>) -> Vec<Asked> {
        // If the caller does not know a branch's id, find the id in the resource's list of prepared branches.
        let mut listed = BTreeMap::new();
        if branches.iter().any(|(_, branch)| branch.id == ANY_BRANCH) {
            let findings = self
                .examiner
                .prepared(resource, u32::MAX)
                .await
                .into_iter()
                .flatten()
                .flat_map(|it| it.findings);
            listed.extend(
                findings
                    .filter_map(|it| Some((Gid::from_slice(&it.id?.gid).ok()?, BranchId::new(it.branch)))),
            );
        }

        let real = |gid: Gid, asked: BranchId| {
            listed.get(&gid).copied().filter(|_| asked == ANY_BRANCH).unwrap_or(asked)
        };

        // Ask about each branch separately. A listing is not enough, because it may still include a branch whose rows
        // have just become visible.
        let question = |(id, branch): &Asked| v1::BranchQuestion {
            id: Some((*id).into()),
            branch: Some(Branch { id: real(id.gid, branch.id), ..branch.clone() }.into()),
            evidence: None,
        };
        let findings = self.examiner.each(resource, branches.iter().map(question).collect()).await;

        let is_prepared = |(id, branch): &Asked| {
            let finding = findings.get(&(id.gid, real(id.gid, branch.id)));
            matches!(finding, Some(Ok(found)) if found.presence() == v1::BranchPresence::Prepared)
        };
        branches.into_iter().filter(is_prepared).collect()
    }
}

fn read_commits(transactions: Vec<v1::DecidedTransaction>) -> Result<Vec<Commit>, ServiceError> {
    if transactions.len() > DECIDED_IDS_MAX {
        return Err(ServiceError::malformed(
            "transactions",
            format!("there are more than {DECIDED_IDS_MAX}"),
        ));
    }
    let read = |transaction: v1::DecidedTransaction| {
        let branches = transaction.branches.into_iter().map(Branch::try_from).collect::<Result<_, _>>()?;
        Ok((read_id(transaction.id)?, branches))
    };
    transactions.into_iter().map(read).collect()
}

fn read_id(id: Option<v1::TransactionId>) -> Result<TransactionId, ServiceError> {
    Ok(id.unwrap_or_default().try_into()?)
}
