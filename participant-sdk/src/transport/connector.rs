//! Connecting to coordinators by something other than TCP.
//!
//! HTTP/2, its keep-alive and TLS work as usual on top of it.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use hyper_util::rt::TokioIo;
use pactum_proto::port::{Checked, Heard};
use tokio::io::{AsyncRead, AsyncWrite};

/// Opens the connections to coordinators in place of TCP, for instance over a simulated network. Cheap to
/// clone.
#[derive(Clone)]
pub struct Connector {
    dial: Arc<dyn Fn(String) -> Dialling + Send + Sync>,
}

type Dialling = Pin<Box<dyn Future<Output = io::Result<Box<dyn Bytes>>> + Send>>;

/// A byte stream in both directions.
pub(super) trait Bytes: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Bytes for S {}

impl Connector {
    /// Connects by calling `dial` with `host:port`, also to reconnect. The future of `dial` is dropped when
    /// the connect timeout has passed.
    pub fn new<F, S>(dial: impl Fn(String) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<S>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let dial = move |authority| {
            let stream = dial(authority);
            let boxed = async move { Ok(Box::new(stream.await?) as Box<dyn Bytes>) };
            Box::pin(boxed) as Dialling
        };
        Self { dial: Arc::new(dial) }
    }

    /// The connector in the form that tonic needs.
    pub(super) fn service(&self, heard: Heard) -> Service {
        Service(self.clone(), heard)
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}

/// Hides tonic's and hyper's types from the public API.
pub(super) struct Service(Connector, Heard);

impl tower_service::Service<http::Uri> for Service {
    type Response = TokioIo<Checked<Box<dyn Bytes>>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: http::Uri) -> Self::Future {
        let authority = uri.authority().map_or_default(ToString::to_string);
        let (dialling, heard) = ((self.0.dial)(authority), self.1.clone());
        Box::pin(async move { Ok(TokioIo::new(Checked::new(dialling.await?, &uri, heard))) })
    }
}
