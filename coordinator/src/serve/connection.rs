//! One accepted connection: counted, closed if it stays silent, and closable from outside.
//!
//! tonic's graceful shutdown waits for ever if a peer holds a silent connection, and its connection tasks outlive the
//! server's future. So every socket is wrapped: once `closed` is cancelled, reads and writes fail, and the connection's
//! task ends.
//!
//! From here on a connection's transport has no type. So the server is compiled once, in this crate, and not in each
//! one that starts a coordinator.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use pactum_access::identities::Holder;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Sleep;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::Request;
use tonic::transport::server::Connected;

use crate::access::Place;

/// The beginning of an HTTP/2 connection. Any connection must send so many bytes in time. A server needs them to tell HTTP/2
/// from HTTP/1.1, and only then do the limits of these protocols apply: pings, and 30 s for the head of a request.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Pause after a failed accept, which mostly means that file descriptors ran out. It avoids a busy loop.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Accepts connections: a bound TCP socket, or another transport such as a simulated network.
pub trait Listener: Send + 'static {
    /// One accepted connection.
    type Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static;

    /// The address on which it listens.
    ///
    /// # Errors
    /// It is not bound.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Waits for the next connection and returns it with the peer's address. Cancelling it loses no connection.
    ///
    /// # Errors
    /// This connection failed. The caller pauses, and then accepts further ones.
    fn accept(&mut self) -> impl Future<Output = io::Result<(Self::Stream, SocketAddr)>> + Send;
}

impl Listener for TcpListener {
    type Stream = TcpStream;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Self::local_addr(self)
    }

    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, peer) = Self::accept(self).await?;
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%peer, %error, "TCP_NODELAY could not be set");
        }
        Ok((stream, peer))
    }
}

/// Who is at the other end. It is an extension of each request on the connection.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    /// Whose client certificate it presented. The handshake has checked it.
    pub(crate) certificate: Option<Arc<Holder>>,
    /// Counts the connection for its identity, from the first call on.
    pub(crate) counted: Arc<OnceLock<Place>>,
    /// Cancelled to close the connection.
    pub(crate) closed: CancellationToken,
}

impl Peer {
    fn at(address: SocketAddr, closed: CancellationToken) -> Self {
        Self { address, certificate: None, counted: Arc::default(), closed }
    }
}

/// The address that a request came from.
pub(crate) fn peer<T>(request: &Request<T>) -> Option<SocketAddr> {
    peer_in(request.extensions())
}

/// As [`peer`], from a request's extensions.
pub(crate) fn peer_in(extensions: &http::Extensions) -> Option<SocketAddr> {
    extensions.get::<Peer>().map(|peer| peer.address)
}

/// Whose client certificate a request's connection has.
pub(crate) fn holder_in(extensions: &http::Extensions) -> Option<Arc<Holder>> {
    extensions.get::<Peer>()?.certificate.clone()
}

/// A connection of any transport, with or without TLS.
pub(crate) struct Connection {
    stream: Pin<Box<dyn Transport>>,
    peer: Peer,
    /// `None` once enough bytes have come.
    opening: Option<Opening>,
}

/// The bytes with which a connection begins.
struct Opening {
    bytes: [u8; PREFACE.len()],
    /// How many of them have come, and how many the server has got.
    read: usize,
    passed: usize,
    until: Pin<Box<Sleep>>,
}

impl Opening {
    /// Such bytes wait for the rest, since hyper would refuse them as a malformed request of HTTP/1.1.
    fn is_part_of_preface(&self) -> bool {
        self.read < PREFACE.len() && PREFACE.starts_with(&self.bytes[..self.read])
    }
}

/// Bytes in both directions.
trait Transport: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> Transport for T {}

impl Connection {
    /// `within` is the time for the first bytes.
    fn new(stream: impl AsyncRead + AsyncWrite + Send + 'static, peer: Peer, within: Duration) -> Self {
        let until = Box::pin(tokio::time::sleep(within));
        let opening = Opening { bytes: [0; _], read: 0, passed: 0, until };
        Self { stream: Box::pin(stream), peer, opening: Some(opening) }
    }

    /// Who is at the other end.
    pub(crate) fn peer(&self) -> &Peer {
        &self.peer
    }

    /// A connection to the same peer, inside another transport after a handshake. `within` is the time for its first
    /// bytes.
    pub(crate) fn secured(
        peer: Peer,
        stream: impl AsyncRead + AsyncWrite + Send + 'static,
        certificate: Option<Holder>,
        within: Duration,
    ) -> Self {
        Self::new(stream, Peer { certificate: certificate.map(Arc::new), ..peer }, within)
    }
}

/// A transport that ends when `closed` is cancelled, or when the peer reads nothing for too long.
struct Guarded<S> {
    stream: S,
    closed: Pin<Box<WaitForCancellationFutureOwned>>,
    /// How long the peer may read nothing while there is something for it.
    unread_max: Duration,
    /// The deadline for the bytes that wait now.
    unread_until: Option<Pin<Box<Sleep>>>,
    _permit: OwnedSemaphorePermit,
}

impl<S> Guarded<S> {
    fn check(&mut self, context: &mut Context<'_>) -> Result<(), io::Error> {
        if self.closed.as_mut().poll(context).is_ready() {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the coordinator closes the connection",
            ));
        }
        Ok(())
    }

    /// Passes the result of a write on, unless none has succeeded for too long.
    fn written(
        &mut self,
        context: &mut Context<'_>,
        result: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if result.is_ready() {
            self.unread_until = None;
            return result;
        }
        let limit = self.unread_max;
        let until = self.unread_until.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
        until.as_mut().poll(context).map(|()| Err(late("the peer does not read")))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Guarded<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Guarded<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check(context)?;
        let result = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.written(context, result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check(context)?;
        let result = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.written(context, result)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

fn late(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, what)
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, opening: Some(opening), .. } = &mut *self else {
            return self.stream.as_mut().poll_read(context, buffer);
        };
        while opening.passed == opening.read || opening.is_part_of_preface() {
            let mut rest = ReadBuf::new(&mut opening.bytes[opening.read..]);
            if stream.as_mut().poll_read(context, &mut rest)?.is_pending() {
                return opening.until.as_mut().poll(context).map(|()| Err(late("no data arrived in time")));
            }
            if rest.filled().is_empty() {
                break;
            }
            opening.read += rest.filled().len();
        }
        let end = opening.read.min(opening.passed + buffer.remaining());
        buffer.put_slice(&opening.bytes[opening.passed..end]);
        opening.passed = end;
        if end == PREFACE.len() {
            self.opening = None;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream.as_mut().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream.as_mut().poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_shutdown(context)
    }
}

impl Connected for Connection {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

/// Limits shared by all connections of one port.
#[derive(Clone, Debug)]
pub(crate) struct PortLimits {
    /// Limit of connections. Further ones wait in the listener's backlog.
    pub(crate) connections: Arc<Semaphore>,
    /// How long a connection may take to send its first bytes.
    pub(crate) handshake_timeout: Duration,
    /// How long a peer may read nothing while there is something for it.
    pub(crate) unread_max: Duration,
    /// Cancelled when all connections must end.
    pub(crate) closed: CancellationToken,
}

/// Connections until the listener is dropped. There is never an error that ends the stream: one failed accept must not
/// stop the service (RUSTSEC-2024-0376).
pub(crate) type Connections = BoxStream<'static, io::Result<Connection>>;

/// An open socket of any transport.
pub(crate) struct Socket {
    pub(crate) address: SocketAddr,
    /// Begins to accept connections.
    pub(crate) accept: Box<dyn FnOnce(PortLimits) -> Connections + Send>,
}

impl Socket {
    /// # Errors
    /// The listener has no address.
    pub(crate) fn new<L: Listener>(listener: L) -> io::Result<Self> {
        let address = listener.local_addr()?;
        Ok(Self { address, accept: Box::new(|limits| incoming(listener, limits)) })
    }
}

fn incoming<L: Listener>(listener: L, limits: PortLimits) -> Connections {
    let connections = stream::unfold((listener, limits), |(mut listener, limits)| async move {
        loop {
            let Ok(permit) = Arc::clone(&limits.connections).acquire_owned().await else {
                return None;
            };
            match listener.accept().await {
                Ok((stream, peer)) => {
                    let closed = limits.closed.child_token();
                    let guarded = Guarded {
                        stream,
                        closed: Box::pin(closed.clone().cancelled_owned()),
                        unread_max: limits.unread_max,
                        unread_until: None,
                        _permit: permit,
                    };
                    let connection =
                        Connection::new(guarded, Peer::at(peer, closed), limits.handshake_timeout);
                    return Some((Ok(connection), (listener, limits)));
                }
                Err(error) => {
                    tracing::warn!(%error, "a connection could not be accepted");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    });
    connections.boxed()
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn a_peer_that_reads_nothing_is_given_up() {
        let (stream, _peer) = tokio::io::duplex(8);
        let permit = Arc::new(Semaphore::new(1)).acquire_owned().await.unwrap();
        let mut guarded = Guarded {
            stream,
            closed: Box::pin(CancellationToken::new().cancelled_owned()),
            unread_max: Duration::from_millis(10),
            unread_until: None,
            _permit: permit,
        };
        guarded.write_all(b"answered").await.unwrap();
        let error = guarded.write_all(b"more").await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
