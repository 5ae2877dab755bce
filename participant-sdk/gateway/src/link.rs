//! Moves bytes between the two sockets of a session and its [`Protocol`]. The files in `link/` lend the session to the SDK.
//!
//! Both directions flow at once, and each stops reading when its buffer is full. So a slow reader slows its own server
//! process down, and costs no memory.

mod mysql;
mod postgres;

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf as _, BytesMut};
use futures::future::{BoxFuture, MaybeDone, maybe_done};
use pactum_timers::gateway::LAST_BYTES_WITHIN;
use tokio::io::AsyncWrite as _;
use tokio_util::io::poll_read_buf;

use crate::database::Database;
use crate::protocol::{BUFFER_MAX, Buffers, Fault, Protocol, Report};
use crate::socket::Socket;

/// The least room for one read.
const READ_MIN: usize = 8 * 1024;

/// Why a session cannot go on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Closed {
    #[error("the client has closed the connection")]
    Client,
    #[error("the connection to the database is lost")]
    Server,
    /// The client waits for a database that is down.
    #[error("{0}")]
    Down(Arc<str>),
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// One of the two sockets.
struct Side {
    socket: Box<dyn Socket>,
    /// Nothing more will arrive.
    has_ended: bool,
    /// TLS may be keeping bytes back.
    needs_flush: bool,
}

impl Side {
    /// Returns whether anything has changed. What cannot be written is dropped: the next read shows the end.
    fn write(&mut self, context: &mut Context<'_>, bytes: &mut BytesMut) -> bool {
        let before = bytes.len();
        if before > 0
            && let Poll::Ready(written) = Pin::new(&mut self.socket).poll_write(context, bytes)
        {
            bytes.advance(written.ok().filter(|written| *written > 0).unwrap_or(before));
            self.needs_flush = true;
        }
        self.needs_flush = self.needs_flush && Pin::new(&mut self.socket).poll_flush(context).is_pending();
        bytes.len() < before
    }

    /// Returns whether anything has changed.
    fn read(&mut self, context: &mut Context<'_>, bytes: &mut BytesMut) -> bool {
        if self.has_ended {
            return false;
        }
        bytes.reserve(READ_MIN);
        let Poll::Ready(read) = poll_read_buf(Pin::new(&mut self.socket), context, bytes) else {
            return false;
        };
        self.has_ended = !read.is_ok_and(|read| read > 0);
        true
    }
}

/// A session after its login.
pub(crate) struct Link<P> {
    pub(crate) proxy: P,
    client: Side,
    server: Side,
    /// Whether a statement of the gateway was not answered. The session cannot go on then.
    is_lost: bool,
    /// The first error of the gateway's statements since this was taken.
    pub(crate) error: Option<Report>,
    /// Returns when the database is down. An idle session does not look at it, and may outlast the outage.
    outage: MaybeDone<BoxFuture<'static, Arc<str>>>,
    vanished: MaybeDone<BoxFuture<'static, ()>>,
}

impl<P: Protocol> Link<P> {
    /// `vanished` returns when the session's server process is known to be gone.
    pub(crate) fn new(
        proxy: P,
        [client, server]: [Box<dyn Socket>; 2],
        database: &Database,
        vanished: BoxFuture<'static, ()>,
    ) -> Self {
        let side = |socket| Side { socket, has_ended: false, needs_flush: false };
        Self {
            proxy,
            client: side(client),
            server: side(server),
            is_lost: false,
            error: None,
            outage: maybe_done(database.resource().outage()),
            vanished: maybe_done(vanished),
        }
    }

    /// Forwards up to the next event. With `until_idle` it returns `None` once the session is idle. The future may be dropped.
    pub(crate) async fn next(&mut self, until_idle: bool) -> Result<Option<P::Event>, Closed> {
        poll_fn(|context| {
            loop {
                // Plain work that has begun is never cut. New work is refused before it is sent.
                let may_cut = self.is_lost || !self.proxy.has_plain_work();
                if let Some(event) = self.proxy.advance()? {
                    return Poll::Ready(Ok(Some(event)));
                }
                if may_cut && let Some(outage) = self.awaited_outage(context) {
                    // A silent server would run these statements when it is back.
                    self.proxy.buffers().to_server.clear();
                    self.error.get_or_insert_with(|| crate::refusals::down(&outage));
                    return Poll::Ready(Err(Closed::Down(outage)));
                }
                if self.write(context) || self.read(context) {
                    continue;
                }
                return Poll::Ready(match self.closed() {
                    Some(closed) => Err(closed),
                    None if until_idle && self.proxy.is_idle() => Ok(None),
                    None if self.waits_in_vain(context) => Err(Closed::Server),
                    None => return Poll::Pending,
                });
            }
        })
        .await
    }

    /// The outage of the database, if an answer of the database is due.
    fn awaited_outage(&mut self, context: &mut Context<'_>) -> Option<Arc<str>> {
        if !self.proxy.awaits_server() || Pin::new(&mut self.outage).poll(context).is_pending() {
            return None;
        }
        Pin::new(&mut self.outage).output_mut().cloned()
    }

    /// Whether an answer is due from a process that is gone. A slow client first gets what has arrived.
    fn waits_in_vain(&mut self, context: &mut Context<'_>) -> bool {
        self.proxy.awaits_server()
            && self.proxy.buffers().to_client.is_empty()
            && Pin::new(&mut self.vanished).poll(context).is_ready()
    }

    /// What has arrived before the end is still passed on, and a statement of the gateway needs no client.
    fn closed(&mut self) -> Option<Closed> {
        if self.server.has_ended && self.proxy.buffers().to_client.len() < BUFFER_MAX {
            return Some(Closed::Server);
        }
        (self.client.has_ended && !self.is_lost && !self.proxy.has_waiting_input()).then_some(Closed::Client)
    }

    fn write(&mut self, context: &mut Context<'_>) -> bool {
        let Buffers { to_server, to_client, .. } = self.proxy.buffers();
        self.server.write(context, to_server) | self.client.write(context, to_client)
    }

    fn read(&mut self, context: &mut Context<'_>) -> bool {
        let has_room = self.proxy.has_room_for_client();
        let Buffers { from_client, from_server, .. } = self.proxy.buffers();
        let of_server = from_server.len() < BUFFER_MAX && self.server.read(context, from_server);
        let of_client = has_room && self.client.read(context, from_client);
        of_server || of_client
    }

    /// Whether a statement of the gateway has left the session in an unknown state.
    pub(crate) fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// Writes what is left, and closes both sockets. The server's goes first, so that a slow client keeps no locks.
    pub(crate) async fn close(self) {
        let Self { mut proxy, mut client, server, .. } = self;
        let flush = async |side: &mut Side, bytes: &mut BytesMut| {
            let written = poll_fn(|context| {
                while side.write(context, bytes) {}
                // Some frameworks reconnect only if TLS has ended in order.
                if bytes.is_empty() {
                    Pin::new(&mut side.socket).poll_shutdown(context).map(drop)
                } else {
                    Poll::Pending
                }
            });
            tokio::time::timeout(LAST_BYTES_WITHIN.get(), written).await.ok();
        };
        flush(&mut { server }, proxy.buffers().to_server).await;
        flush(&mut client, proxy.buffers().to_client).await;
    }

    /// Sends a message of the gateway, and waits for the next event. The session is lost until the caller has found its answer there.
    async fn exchange(&mut self, send: impl FnOnce(&mut P)) -> Result<Option<P::Event>, Closed> {
        if std::mem::replace(&mut self.is_lost, true) {
            return Err(Closed::Server);
        }
        send(&mut self.proxy);
        self.next(false).await
    }
}
