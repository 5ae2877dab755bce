//! Calls to a coordinator that runs in this process.
//!
//! The two streams to the coordinator, that of the participant and that of the application, pass Rust
//! [values](pactum_proto::values) without encoding them. Both sides handle these with the same code as messages from
//! the network. All other calls are rare, so they are encoded as usual and skip only HTTP/2.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use http::header::{AUTHORIZATION, HeaderValue};
use http::uri::PathAndQuery;
use pactum_guards::last_branch::LastBranches;
use pactum_proto::batches::Entries;
use pactum_proto::headers::RELEASES_HEADER;
use pactum_proto::v1;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use pactum_proto::values::{CoordinatorMessage, ParticipantMessage};
use prost::Message as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;
use tower_service::Service;

use crate::error::BoxError;

/// The placeholder that is used as the address of the coordinator in this process.
pub(crate) const HERE: &str = "this process";

/// The size limit for one response on an application's stream. It fits 1024 answers that each list 64 unfinished
/// branches.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

pub(crate) type Answer = Result<http::Response<Body>, BoxError>;

/// What a coordinator sends on a stream.
pub(crate) type Responses<T> = BoxStream<'static, Result<T, Status>>;

/// The answer to a call that opens a stream.
pub(crate) type Opened<T> = Result<Response<Responses<T>>, Status>;

/// The services of the coordinator in this process.
pub(crate) trait Services: Send + Sync + UnwindSafe + RefUnwindSafe {
    /// Handles an encoded gRPC request, as the coordinator's network server would.
    fn call(&self, request: http::Request<Body>) -> BoxFuture<'static, Answer>;

    fn attach(&self, requests: mpsc::Receiver<Vec<ParticipantMessage>>) -> Opened<Vec<CoordinatorMessage>>;

    fn pipeline(&self, requests: mpsc::Receiver<v1::PipelineRequest>) -> Opened<v1::PipelineResponse>;
}

/// A handle for calling the coordinator in this process.
#[derive(Clone)]
pub(crate) struct Calls {
    services: Arc<dyn Services>,
    /// Set when the coordinator is asked to stop. Its clients then know that losing the connection is expected.
    pub(crate) stopping: Arc<AtomicBool>,
    /// Whether the coordinator was started for a test. Its participants then accept databases whose commits are not
    /// durable.
    pub(crate) for_tests: bool,
    pub(crate) last_branches: LastBranches,
}

impl Calls {
    #[cfg_attr(
        not(feature = "embedded-lean"),
        expect(dead_code, reason = "no coordinator can run in this process")
    )]
    pub(crate) fn new(last_branches: LastBranches, services: Arc<dyn Services>) -> Self {
        Self { services, stopping: Arc::default(), for_tests: false, last_branches }
    }
}

impl fmt::Debug for Calls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Calls(..)")
    }
}

/// An open connection to a coordinator.
#[derive(Clone, Debug)]
pub(crate) enum Connection {
    Remote {
        channel: Channel,
        /// The `authorization` header that is sent with each call.
        authorization: Option<HeaderValue>,
    },
    Here(Calls),
}

/// Decodes each entry by itself. One that cannot be decoded becomes a message of no kind, which the participant refuses.
fn split(Entries { entries }: Entries) -> Vec<CoordinatorMessage> {
    let decode = |entry| v1::CoordinatorMessage::decode(entry).unwrap_or_default();
    entries.into_iter().map(|entry| CoordinatorMessage::Other(Box::new(decode(entry)))).collect()
}

impl Connection {
    /// Opens the stream of a participant.
    pub(crate) async fn attach(
        &self,
        requests: mpsc::Receiver<Vec<ParticipantMessage>>,
    ) -> Opened<Vec<CoordinatorMessage>> {
        if let Self::Here(calls) = self {
            return calls.services.attach(requests);
        }

        let requests = ReceiverStream::new(requests)
            .map(|batch| v1::AttachRequest { messages: batch.into_iter().map(Into::into).collect() });
        // The generated client would decode a batch as a whole.
        let mut client = tonic::client::Grpc::new(self.clone());
        client.ready().await.map_err(Status::from_error)?;
        let path = PathAndQuery::from_static("/pactum.v1.ParticipantsService/Attach");
        let response = client.streaming(Request::new(requests), path, ProstCodec::default()).await?;
        Ok(response.map(|batches| batches.map_ok(split).boxed()))
    }

    /// Opens the stream of an application.
    pub(crate) async fn pipeline(
        &self,
        requests: mpsc::Receiver<v1::PipelineRequest>,
    ) -> Opened<v1::PipelineResponse> {
        if let Self::Here(calls) = self {
            return calls.services.pipeline(requests);
        }

        let mut request = Request::new(ReceiverStream::new(requests));
        request.metadata_mut().insert(RELEASES_HEADER, 1.into());
        let mut client =
            TransactionsServiceClient::new(self.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX);
        Ok(client.pipeline(request).await?.map(futures::StreamExt::boxed))
    }
}

impl Service<http::Request<Body>> for Connection {
    type Response = http::Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Answer>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        match self {
            Self::Remote { channel, .. } => channel.poll_ready(context).map_err(Into::into),
            Self::Here(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        match self {
            Self::Remote { channel, authorization } => {
                if let Some(value) = authorization {
                    request.headers_mut().insert(AUTHORIZATION, value.clone());
                }
                let answer = channel.call(request);
                Box::pin(async move { Ok(answer.await?) })
            }
            Self::Here(calls) => calls.services.call(request),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_that_cannot_be_decoded_spares_those_beside_it() {
        let good = v1::CoordinatorMessage::from(CoordinatorMessage::Enlisted(7));
        let entries = [good.encode_to_vec(), vec![0xff], good.encode_to_vec()].map(Into::into).into();
        let read: Vec<v1::CoordinatorMessage> =
            split(Entries { entries }).into_iter().map(Into::into).collect();
        assert_eq!(read, [good.clone(), v1::CoordinatorMessage::default(), good]);
    }
}
