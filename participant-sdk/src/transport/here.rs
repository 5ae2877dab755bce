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
use pactum_guards::last_branch::LastBranches;
use pactum_proto::headers::RELEASES_HEADER;
use pactum_proto::v1;
use pactum_proto::v1::participants_service_client::ParticipantsServiceClient;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use pactum_proto::values::{CoordinatorMessage, ParticipantMessage};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};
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
        let split = |batch: v1::AttachResponse| {
            batch.messages.into_iter().map(|message| CoordinatorMessage::Other(Box::new(message))).collect()
        };
        let response = ParticipantsServiceClient::new(self.clone()).attach(requests).await?;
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
