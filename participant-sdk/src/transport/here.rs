//! Calls to a coordinator that runs in this process.
//!
//! The messages are the same as on a network, and so is the code on both sides. Only HTTP/2 is left out. Encoding them
//! costs too little to pay for a second path.

use std::fmt;
use std::future::Future;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::header::{AUTHORIZATION, HeaderValue};
use pactum_guards::last_branch::LastBranches;
use tonic::body::Body;
use tonic::transport::Channel;
use tower_service::Service;

use crate::error::BoxError;

/// Stands for the address of the coordinator in this process.
pub(crate) const HERE: &str = "this process";

type Answer = Result<http::Response<Body>, BoxError>;

/// The coordinator in this process.
#[derive(Clone)]
pub(crate) struct Calls {
    call: Arc<Call>,
    /// Set when it is asked to stop. Its clients then expect to lose it.
    pub(crate) stopping: Arc<AtomicBool>,
    /// Whether it was started for a test. Its participants then accept databases that are not durable.
    pub(crate) for_tests: bool,
    pub(crate) last_branches: LastBranches,
}

type Call =
    dyn Fn(http::Request<Body>) -> BoxFuture<'static, Answer> + Send + Sync + UnwindSafe + RefUnwindSafe;

impl Calls {
    /// Makes calls by `call`, which gets the same requests as a server.
    #[cfg_attr(
        not(feature = "embedded-lean"),
        expect(dead_code, reason = "no coordinator can run in this process")
    )]
    pub(crate) fn new<C, F>(last_branches: LastBranches, call: C) -> Self
    where
        C: Fn(http::Request<Body>) -> F + Send + Sync + UnwindSafe + RefUnwindSafe + 'static,
        F: Future<Output = Answer> + Send + 'static,
    {
        Self {
            call: Arc::new(move |request| Box::pin(call(request))),
            stopping: Arc::default(),
            for_tests: false,
            last_branches,
        }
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
        /// Sent with each call.
        authorization: Option<HeaderValue>,
    },
    Here(Calls),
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
            Self::Here(calls) => (calls.call)(request),
        }
    }
}
