//! The gRPC service for participants. Each participant has one stream, which carries the messages of all its
//! transactions.

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use pactum_proto::batches::Entries;
use pactum_proto::batches::participants_service_server::ParticipantsService;
use pactum_proto::v1;
use pactum_proto::values::{Batch, ParticipantMessage};
use tonic::{Request, Response, Status, Streaming};

use super::attach::SessionContext;
use crate::access::caller::Caller;
use crate::send_queue::{Drain, SendQueue, SendQueueLimits};
use crate::serve::connection::peer;
use crate::tasks::Tasks;
use crate::wire::{Inbound, ToParticipant};

#[derive(Clone, Debug)]
pub(crate) struct Participants {
    pub(crate) sessions: SessionContext,
    pub(crate) limits: SendQueueLimits,
    pub(crate) tasks: Tasks,
}

impl Participants {
    /// Serves a participant's stream, and returns the batches of messages to it.
    pub(crate) fn open(
        &self,
        inbound: Inbound<ParticipantMessage>,
        peer: String,
        caller: Option<Caller>,
    ) -> Result<Response<Drain<ToParticipant>>, Status> {
        self.sessions.lifecycle.serves()?;
        let (send_queue, drain) = SendQueue::new(self.limits);
        self.tasks.spawn(self.sessions.clone().serve(inbound, send_queue, peer, caller));
        Ok(self.sessions.lifecycle.outages.with_patience(drain))
    }
}

#[tonic::async_trait]
impl ParticipantsService for Participants {
    type AttachStream = BoxStream<'static, Result<v1::AttachResponse, Status>>;

    async fn attach(
        &self,
        request: Request<Streaming<Entries>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        let peer = peer(&request).map_or_else(String::new, |address| address.to_string());
        let caller = request.extensions().get::<Caller>().cloned();
        let response = self.open(request.into_inner().map_ok(Batch::Encoded).boxed(), peer, caller)?;
        let join = |batch: Vec<ToParticipant>| v1::AttachResponse {
            messages: batch.into_iter().map(Into::into).collect(),
        };
        Ok(response.map(|drain| drain.map_ok(join).err_into().boxed()))
    }
}
