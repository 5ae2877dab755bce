//! One tower layer for clients and servers. It works with tonic and axum, which both use `http::Request`.
//!
//! [`ContextLayer::client`] wraps a client, such as a tonic `Channel`. It adds the current context to each
//! request and reads the enlisted branches from each response. [`ContextLayer::server`] wraps a server, by
//! tonic's `Server::layer` or axum's `Router::layer`. It reads the context, runs the handler in it, and adds
//! the branches that enlisted to the response.
//!
//! The branches are sent in headers, because trailers are not available everywhere. So work must be finished
//! before a streaming response sends its first message. Branches that enlist later cannot be reported, and
//! the transaction aborts (law 9).

use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{self, Poll, ready};

use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use http::{Request, Response, StatusCode};
use pin_project_lite::pin_project;
use tokio::task::JoinHandle;
use tonic::Code;
use tower_layer::Layer;
use tower_service::Service;

use super::state::{CURRENT, Context};
use super::{CONTEXT_HEADER, HeaderError, InTransaction, WithTransaction};
use crate::error::answers::is_server_code;

const CONTEXT: HeaderName = HeaderName::from_static(CONTEXT_HEADER);
const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// The response header that says why an HTTP request was refused.
const ERROR: HeaderName = HeaderName::from_static("pactum-error");

/// Passes transactions along with calls. See the [module](super)'s documentation.
///
/// ```
/// # use pactum::ContextLayer;
/// # fn layers<C>(channel: C, router: axum::Router) -> (impl Sized, axum::Router) {
/// use tower::Layer as _;
/// let client = ContextLayer::client().layer(channel); // BankClient::new(client)
/// let router = router.layer(ContextLayer::server());  // handlers call `pactum.participate`
/// # (client, router)
/// # }
/// ```
#[derive(Debug)]
pub struct ContextLayer<Side> {
    side: PhantomData<fn() -> Side>,
}

/// The client side of a [`ContextLayer`].
#[derive(Debug)]
pub enum Client {}

/// The server side of a [`ContextLayer`].
#[derive(Debug)]
pub enum Server {}

impl<Side> Clone for ContextLayer<Side> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Side> Copy for ContextLayer<Side> {}

impl ContextLayer<Client> {
    /// For clients. Calls inside [`WithTransaction::with`] carry the transaction, and so do calls inside a
    /// handler behind [`Self::server`]. Other calls are not changed.
    pub fn client() -> Self {
        Self { side: PhantomData }
    }
}

impl ContextLayer<Server> {
    /// For servers. Handlers find the transaction in the request's extensions and in [`Context::current`]. A
    /// request without a context is not changed. One with an invalid context is answered with 400 (gRPC:
    /// `INVALID_ARGUMENT`).
    pub fn server() -> Self {
        Self { side: PhantomData }
    }
}

impl<S> Layer<S> for ContextLayer<Client> {
    type Service = ClientService<S>;

    fn layer(&self, inner: S) -> ClientService<S> {
        ClientService { inner }
    }
}

impl<S> Layer<S> for ContextLayer<Server> {
    type Service = ServerService<S>;

    fn layer(&self, inner: S) -> ServerService<S> {
        ServerService { inner }
    }
}

/// A client whose calls carry the current transaction.
#[derive(Clone, Debug)]
pub struct ClientService<S> {
    inner: S,
}

impl<S, B, R> Service<Request<B>> for ClientService<S>
where
    S: Service<Request<B>, Response = Response<R>>,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = ClientFuture<S::Future>;

    fn poll_ready(&mut self, cx: &mut task::Context<'_>) -> Poll<Result<(), S::Error>> {
        // The called service may need the rows and locks of statements that were given to `at_commit`.
        if let Some(context) = Context::current() {
            ready!(context.poll_statements(cx));
        }
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> ClientFuture<S::Future> {
        let context = Context::current();
        if let Some(context) = &context {
            let headers = request.headers_mut();
            // From here on the call counts as unanswered until its response arrives.
            if let Ok(value) = HeaderValue::try_from(context.header_value()) {
                headers.insert(CONTEXT, value);
            }
            context.lessons().write(headers);
            // A tracing layer above this one has the more precise span, so its header is kept.
            if let Some(Ok(value)) = context.traceparent().map(HeaderValue::from_str) {
                headers.entry(TRACEPARENT).or_insert(value);
            }
        }
        ClientFuture { response: self.inner.call(request), context, catching_up: None }
    }
}

pin_project! {
    /// The future of a call through a [`ClientService`].
    #[must_use = "futures do nothing unless awaited"]
    pub struct ClientFuture<F: Future> {
        #[pin]
        response: F,
        context: Option<Context>,
        // The response is kept back while the caller catches up with what the service may have seen.
        catching_up: Option<(JoinHandle<Vec<()>>, F::Output)>,
    }
}

impl<F: Future> fmt::Debug for ClientFuture<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientFuture").field("context", &self.context).finish_non_exhaustive()
    }
}

impl<F, R, E> Future for ClientFuture<F>
where
    F: Future<Output = Result<Response<R>, E>>,
{
    type Output = Result<Response<R>, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let (mut wait, response) = if let Some(catching_up) = this.catching_up.take() {
            catching_up
        } else {
            let response = ready!(this.response.poll(cx))?;
            let wait = this.context.take().and_then(|context| {
                context.read_response(response.headers());
                context.spawn_catch_up_where_held()
            });
            let Some(wait) = wait else { return Poll::Ready(Ok(response)) };
            (wait, Ok(response))
        };

        if Pin::new(&mut wait).poll(cx).is_ready() {
            return Poll::Ready(response);
        }
        *this.catching_up = Some((wait, response));
        Poll::Pending
    }
}

/// A server whose handlers run inside the caller's transaction.
#[derive(Clone, Debug)]
pub struct ServerService<S> {
    inner: S,
}

impl<S, B, R> Service<Request<B>> for ServerService<S>
where
    S: Service<Request<B>, Response = Response<R>>,
    R: Default,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = ServerFuture<S::Future>;

    fn poll_ready(&mut self, cx: &mut task::Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> ServerFuture<S::Future> {
        let stage = match read(&request) {
            Ok(None) => Stage::Outside { response: self.inner.call(request) },
            Ok(Some(context)) => {
                request.extensions_mut().insert(context.clone());
                let inner = &mut self.inner;
                // `call` itself may already do some of the handler's work.
                let response = CURRENT.sync_scope(context.clone(), || inner.call(request));
                Stage::Inside { response: response.with(&context), context }
            }
            Err(error) => {
                let grpc = is_grpc(&request);
                Stage::Refused { error, grpc }
            }
        };
        ServerFuture { stage }
    }
}

pin_project! {
    /// The future of a call to a [`ServerService`].
    #[derive(Debug)]
    #[must_use = "futures do nothing unless awaited"]
    pub struct ServerFuture<F> {
        #[pin]
        stage: Stage<F>,
    }
}

pin_project! {
    #[project = StageProjection]
    #[derive(Debug)]
    enum Stage<F> {
        Outside { #[pin] response: F },
        Inside { #[pin] response: InTransaction<F>, context: Context },
        Refused { error: HeaderError, grpc: bool },
    }
}

impl<F, R, E> Future for ServerFuture<F>
where
    F: Future<Output = Result<Response<R>, E>>,
    R: Default,
{
    type Output = Result<Response<R>, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Self::Output> {
        match self.project().stage.project() {
            StageProjection::Outside { response } => response.poll(cx),
            StageProjection::Inside { response, context } => {
                let mut response = ready!(response.poll(cx))?;
                for (name, value) in &context.respond(is_server_error(&response)) {
                    // Append: the handler may have passed on the header of another response.
                    response.headers_mut().append(name, value.clone());
                }
                Poll::Ready(Ok(response))
            }
            StageProjection::Refused { error, grpc } => Poll::Ready(Ok(refuse(error, *grpc))),
        }
    }
}

/// Reads a request's context. More than one header is an error, since it is unclear which is meant.
fn read<B>(request: &Request<B>) -> Result<Option<Context>, HeaderError> {
    let malformed = |rule| HeaderError { header: CONTEXT_HEADER, rule };
    let mut values = request.headers().get_all(CONTEXT).iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    if values.next().is_some() {
        return Err(malformed("it may occur only once"));
    }
    let text = value.to_str().map_err(|_no_more_to_say| malformed("only visible ASCII is allowed"))?;
    let (id, time_left) = pactum_proto::headers::parse_context(text)?;
    let traceparent = request.headers().get(TRACEPARENT).and_then(|value| value.to_str().ok());
    let context = Context::with_traceparent(id, time_left, traceparent);
    context.lock().lessons.read(request.headers());
    Ok(Some(context))
}

fn is_grpc<B>(request: &Request<B>) -> bool {
    let content_type = request.headers().get(CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

/// Whether the handler has failed, and does not blame the request.
fn is_server_error<R>(response: &Response<R>) -> bool {
    let code = response.headers().get("grpc-status").map(|value| Code::from_bytes(value.as_bytes()));
    response.status().is_server_error() || code.is_some_and(is_server_code)
}

fn refuse<R: Default>(error: &HeaderError, grpc: bool) -> Response<R> {
    if grpc {
        return pactum_proto::error::invalid_argument(error.header, error.rule).into_http();
    }
    let mut response = Response::new(R::default());
    *response.status_mut() = StatusCode::BAD_REQUEST;
    if let Ok(value) = HeaderValue::try_from(error.to_string()) {
        response.headers_mut().insert(ERROR, value);
    }
    response
}
