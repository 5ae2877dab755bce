//! The state that all pages share.

use std::fmt;
use std::sync::Arc;

use futures::stream::BoxStream;
use pactum_access::gate::{Gate, Visitor};
use pactum_proto::v1;
use pactum_proto::v1::admin_service_server::AdminService;
use pactum_proto::v1::problems_service_server::ProblemsService;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// Limit of streams, for all browsers together. Further pages show a link for reloading instead.
const STREAMS_MAX: usize = 64;

/// The service that the pages call: the coordinator's own, or a scripted one in tests.
pub type Service = dyn AdminService<
        WatchTransactionStream = BoxStream<'static, Result<v1::WatchTransactionResponse, Status>>,
        WatchTransactionsStream = BoxStream<'static, Result<v1::WatchTransactionsResponse, Status>>,
    >;

/// The admin address, as a set of routes.
#[derive(Clone)]
pub struct Console {
    pub(crate) service: Arc<Service>,
    /// `None` if the caller has given none. The pages then say that they cannot know the problems.
    problems: Option<Arc<dyn ProblemsService>>,
    pub(crate) gate: Arc<Gate>,
    /// Cancelled when the coordinator closes its connections. Event streams end then.
    pub(crate) let_go: CancellationToken,
    /// Limits the event streams of open pages.
    pub(crate) streams: Arc<Semaphore>,
}

impl fmt::Debug for Console {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Console").field("gate", &self.gate).finish_non_exhaustive()
    }
}

impl Console {
    /// Serves pages from this service. `let_go` is cancelled when all streams must end.
    pub fn new(service: Arc<Service>, gate: Gate, let_go: CancellationToken) -> Self {
        let streams = Arc::new(Semaphore::new(STREAMS_MAX));
        Self { service, problems: None, gate: Arc::new(gate), let_go, streams }
    }

    /// Takes incidents, nodes, databases, aborts and outboxes from this service. Without it, the pages say that these are
    /// not known, and show the rest.
    #[must_use]
    pub fn with_problems(self, problems: Arc<dyn ProblemsService>) -> Self {
        Self { problems: Some(problems), ..self }
    }

    /// The service of problems, or the error that a page shows instead.
    pub(crate) fn problems(&self) -> Result<&dyn ProblemsService, Status> {
        self.problems.as_deref().ok_or_else(|| {
            Status::unimplemented("this program has not given its console the list of problems")
        })
    }

    /// The state of the cluster.
    pub(crate) async fn overview(&self, visitor: &Visitor) -> Result<v1::GetOverviewResponse, Status> {
        let request = visitor.ask(v1::GetOverviewRequest::default());
        Ok(self.problems()?.get_overview(request).await?.into_inner())
    }
}
