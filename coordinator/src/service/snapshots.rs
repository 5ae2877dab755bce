//! The service for snapshots: carries the steps of [`Snapshots`] to a reader in another process.

use std::collections::BTreeSet;
use std::sync::Arc;

use pactum_core::id::ResourceName;
use pactum_proto::limits::BRANCHES_MAX;
use pactum_proto::v1::snapshots_service_server::SnapshotsService;
use pactum_proto::v1::{self, SnapshotStep};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::access::caller::Caller;
use crate::decision_log::DecisionLog;
use crate::decision_log::snapshots::{Prepared, Reader, SnapshotError, Snapshots};
use crate::error::ServiceError;
use crate::lifecycle::Lifecycle;
use crate::metrics::Metrics;
use crate::tasks::Tasks;

/// The most calls at once.
const READERS_MAX: usize = 256;

type Step = Result<v1::TakeSnapshotResponse, Status>;

#[derive(Clone)]
pub(crate) struct Readers {
    pub(crate) snapshots: Snapshots,
    places: Arc<Semaphore>,
    lifecycle: Arc<Lifecycle>,
    metrics: Metrics,
    tasks: Tasks,
}

impl Readers {
    pub(crate) fn new(
        log: &Arc<dyn DecisionLog>,
        lifecycle: &Arc<Lifecycle>,
        metrics: &Metrics,
        tasks: &Tasks,
    ) -> Self {
        let measured = metrics.clone();
        Self {
            snapshots: Snapshots::new(Arc::clone(log), move |length| measured.held(length)),
            places: Arc::new(Semaphore::new(READERS_MAX)),
            lifecycle: Arc::clone(lifecycle),
            metrics: metrics.clone(),
            tasks: tasks.clone(),
        }
    }

    async fn serve(self, mut reader: Remote) {
        let taken = self.snapshots.take(&mut reader).await;
        self.metrics.snapshot_ended(taken.is_ok());
        let last = match taken {
            Ok(()) => response(SnapshotStep::Proved),
            Err(error) => {
                tracing::info!(%error, "a snapshot was refused");
                v1::TakeSnapshotResponse {
                    problem: error.to_string(),
                    temporary: error.is_temporary(),
                    ..response(SnapshotStep::Refused)
                }
            }
        };
        reader.steps.try_send(Ok(last)).ok();
    }
}

#[tonic::async_trait]
impl SnapshotsService for Readers {
    type TakeSnapshotStream = ReceiverStream<Step>;

    async fn take_snapshot(
        &self,
        request: Request<Streaming<v1::TakeSnapshotRequest>>,
    ) -> Result<Response<Self::TakeSnapshotStream>, Status> {
        request.extensions().get::<Caller>().map_or(Ok(()), Caller::takes_snapshots)?;
        self.lifecycle.serves()?;
        let place = Arc::clone(&self.places)
            .try_acquire_owned()
            .map_err(|_full| ServiceError::shed("too many snapshots"))?;
        // Room for a step that was not answered, and for the last one.
        let (steps, stream) = mpsc::channel(2);
        let serving =
            self.clone().serve(Remote { steps, answers: request.into_inner(), resources: BTreeSet::new() });
        self.tasks.spawn(async move {
            serving.await;
            drop(place);
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

fn response(step: SnapshotStep) -> v1::TakeSnapshotResponse {
    v1::TakeSnapshotResponse { step: step.into(), ..Default::default() }
}

struct Remote {
    steps: mpsc::Sender<Step>,
    answers: Streaming<v1::TakeSnapshotRequest>,
    /// Those of its last list.
    resources: BTreeSet<ResourceName>,
}

impl Remote {
    async fn ask(&mut self, step: SnapshotStep) -> Result<v1::TakeSnapshotRequest, SnapshotError> {
        self.steps.send(Ok(response(step))).await.ok();
        let problem = match self.answers.message().await {
            Ok(Some(answer)) if answer.done() == step => return Ok(answer),
            Ok(Some(_)) => String::from("the reader has answered another step"),
            Ok(None) => String::from("the reader has left"),
            Err(status) => ServiceError::from_stream(&status).to_string(),
        };
        Err(SnapshotError::Reader(problem))
    }
}

#[tonic::async_trait]
impl Reader for Remote {
    async fn list(&mut self) -> Result<Prepared, SnapshotError> {
        let databases = self.ask(SnapshotStep::List).await?.databases;
        if !(1..=BRANCHES_MAX).contains(&databases.len()) {
            return Err(SnapshotError::Reader(format!("a snapshot needs 1 to {BRANCHES_MAX} databases")));
        }
        self.resources.clear();
        let mut prepared = Prepared::new();
        for database in databases {
            let resource = ResourceName::new(&database.resource)
                .map_err(|error| SnapshotError::Reader(error.to_string()))?;
            // Pactum has not written the other names.
            prepared.extend(
                database.prepared.iter().filter_map(|name| Some((resource.clone(), name.parse().ok()?))),
            );
            self.resources.insert(resource);
        }
        Ok(prepared)
    }

    async fn take(&mut self) -> Result<(), SnapshotError> {
        self.ask(SnapshotStep::Take).await.map(drop)
    }

    fn reads(&self, resource: &ResourceName) -> bool {
        self.resources.contains(resource)
    }
}
