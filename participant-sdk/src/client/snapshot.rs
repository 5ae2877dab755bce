//! Does the steps of a snapshot, as a coordinator orders them.

use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use pactum_proto::v1::snapshots_service_client::SnapshotsServiceClient;
use pactum_proto::v1::{self, SnapshotStep};
use pactum_timers::sdk::{SNAPSHOT_CALL, SNAPSHOT_STEP};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::pipeline::Pipeline;
use super::{ClientState, Pactum};
use crate::error::Unreachable;
use crate::snapshot::gather::gather;
use crate::snapshot::source::Viewer;
use crate::snapshot::{Databases, SnapshotError};

impl Pactum {
    /// Returns a read-only transaction on each database. Each transaction of Pactum is in all of them or in none, and those
    /// that had committed before this call are in all. The [module](crate::snapshot) has an example.
    ///
    /// # Errors
    /// Names why there is no such view.
    pub fn snapshot<'a, D: Databases + 'a>(
        &'a self,
        databases: D,
    ) -> BoxFuture<'a, Result<D::Views, SnapshotError>> {
        Box::pin(async move {
            let opened = gather(databases.sources()).await?;
            let mut views = databases.views(&mut opened.into_iter());
            take(&self.shared, D::viewers(&mut views)).await?;
            Ok(views)
        })
    }
}

/// Tries one coordinator after the other.
fn take<'a>(
    shared: &'a ClientState,
    mut viewers: Vec<&'a mut dyn Viewer>,
) -> BoxFuture<'a, Result<(), SnapshotError>> {
    Box::pin(async move {
        let connected = || {
            let up: Vec<Arc<Pipeline>> = shared.pipelines().iter().filter(|it| it.is_up()).cloned().collect();
            (!up.is_empty()).then_some(up)
        };
        let connected = shared.find(shared.end_of_patience(), connected).await;
        let mut problems = Vec::new();
        for pipeline in connected.ok_or_else(|| shared.unreachable())? {
            let problem = match follow(&pipeline, &mut viewers).await {
                Ok(ended) => return ended,
                Err(status) if status.code() == Code::PermissionDenied => {
                    return Err(SnapshotError::Denied(status.message().to_owned()));
                }
                Err(status) => status.message().to_owned(),
            };
            problems.push(format!("{}: {problem}", pipeline.address()));
        }
        Err(Unreachable { problems }.into())
    })
}

/// The outer error is that of the call.
async fn follow(
    pipeline: &Pipeline,
    viewers: &mut [&mut dyn Viewer],
) -> Result<Result<(), SnapshotError>, Status> {
    let silent = |_elapsed| Status::deadline_exceeded("it did not answer in time");
    let connection = pipeline.connection().ok_or_else(|| Status::unavailable("it is not connected"))?;
    let (mut client, (answers, stream)) = (SnapshotsServiceClient::new(connection), mpsc::channel(1));
    let call = timeout(SNAPSHOT_STEP.get(), client.take_snapshot(ReceiverStream::new(stream)));
    let mut steps = call.await.map_err(silent)??.into_inner();
    while let Some(next) = timeout(SNAPSHOT_CALL.get(), steps.message()).await.map_err(silent)?? {
        match next.step() {
            SnapshotStep::List | SnapshotStep::Take => {}
            SnapshotStep::Proved => return Ok(Ok(())),
            SnapshotStep::Refused => {
                return Ok(Err(SnapshotError::Refused {
                    problem: next.problem,
                    is_temporary: next.temporary,
                }));
            }
            SnapshotStep::Unspecified => break,
        }
        let each: Vec<_> = viewers.iter_mut().map(|viewer| run(next.step(), *viewer)).collect();
        match join_all(each).await.into_iter().collect() {
            Ok(databases) => drop(answers.send(v1::TakeSnapshotRequest { done: next.step, databases }).await),
            Err(error) => return Ok(Err(error)),
        }
    }
    Err(Status::unavailable("it has ended the call without a result"))
}

fn run(
    step: SnapshotStep,
    viewer: &mut dyn Viewer,
) -> BoxFuture<'_, Result<v1::SnapshotDatabase, SnapshotError>> {
    Box::pin(async move {
        let running = async {
            if step == SnapshotStep::List {
                viewer.list().await
            } else {
                viewer.take().await.map(|()| Vec::new())
            }
        };
        match timeout(SNAPSHOT_STEP.get(), running).await {
            Ok(Ok(prepared)) => {
                Ok(v1::SnapshotDatabase { resource: viewer.resource().to_string(), prepared })
            }
            Ok(Err(error)) => Err(SnapshotError::of(viewer.resource(), error)),
            Err(_elapsed) => Err(SnapshotError::of(viewer.resource(), "it did not answer in time")),
        }
    })
}
