//! The services of a coordinator for an SDK in the same process.
//!
//! The participant's stream and the application's stream carry all messages of a transaction, so they pass Rust values
//! without encoding them. All other calls are rare, and go through the usual gRPC routes, only without a socket.

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use pactum_proto::v1;
use pactum_proto::values::{Batch, CoordinatorMessage, ParticipantMessage};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::{Response, Status};

use crate::service::participants::Participants;
use crate::service::transactions::Transactions;
use crate::wire;

/// The answer to a call that opens a stream.
type Opened<T> = Result<Response<BoxStream<'static, Result<T, Status>>>, Status>;

/// The coordinator's services for an SDK in the same process.
/// [`Coordinator::in_process`](super::Coordinator::in_process) creates it. This type is not part of the supported
/// interface.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct InProcess {
    pub(super) routes: Routes,
    pub(super) transactions: Transactions,
    pub(super) participants: Participants,
}

impl InProcess {
    /// All services for applications and participants.
    pub fn routes(&self) -> Routes {
        self.routes.clone()
    }

    /// Opens a participant's stream, like the gRPC call `Attach`.
    ///
    /// # Errors
    /// The coordinator is not accepting calls.
    pub fn attach(
        &self,
        requests: mpsc::Receiver<Vec<ParticipantMessage>>,
    ) -> Opened<Vec<CoordinatorMessage>> {
        let inbound = ReceiverStream::new(requests).map(|messages| Ok(Batch::Values(messages)));
        let response = self.participants.open(inbound.boxed(), String::new(), None)?;
        Ok(response.map(|drain| drain.err_into().boxed()))
    }

    /// Opens an application's stream, like the gRPC call `Pipeline`. If the coordinator is stopping, the application
    /// must tell it when the application's open transactions have ended.
    ///
    /// # Errors
    /// The coordinator is not accepting calls.
    pub fn pipeline(&self, requests: mpsc::Receiver<v1::PipelineRequest>) -> Opened<v1::PipelineResponse> {
        let inbound = ReceiverStream::new(requests).map(|request| Ok(Batch::Values(request.calls)));
        let response = self.transactions.open_pipeline(inbound.boxed(), None, true)?;
        Ok(response.map(|drain| drain.map_ok(wire::to_application).err_into().boxed()))
    }
}
