//! Moves bytes between the two sockets of a session and its [`Proxy`], and lends the session to the SDK.
//!
//! Both directions flow at once, and each stops reading when its buffer is full. So a slow reader slows its own server
//! process down, and costs no memory.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf as _, BytesMut};
use futures::future::{BoxFuture, MaybeDone, maybe_done};
use pactum::SqlError;
use pactum::resource::postgres::driver::{Answer, Message, Row, Session, SqlFuture};
use pactum_timers::gateway::LAST_BYTES_WITHIN;
use tokio::io::AsyncWrite as _;
use tokio_util::io::poll_read_buf;

use crate::database::Database;
use crate::protocol::message::Field;
use crate::protocol::wire::Reader;
use crate::protocol::{BUFFER_MAX, Event, Fault, Proxy, Reply, Report};
use crate::socket::Socket;
use crate::vanished::vanished;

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
pub(crate) struct Link {
    pub(crate) proxy: Proxy,
    client: Side,
    server: Side,
    /// Whether a statement of the gateway was not answered. The session cannot go on then.
    is_lost: bool,
    /// The first error of the gateway's statements since this was taken.
    pub(crate) error: Option<Report>,
    /// Returns when the database is down. An idle session does not look at it, and may outlast the outage.
    outage: MaybeDone<BoxFuture<'static, Arc<str>>>,
    /// Returns when the session's server process is known to be gone.
    vanished: MaybeDone<BoxFuture<'static, ()>>,
    /// The server process that the login has named. A pooler makes this number up.
    announced_process: Option<i32>,
    /// The server process that had the session's first branch.
    first_process: Option<i32>,
}

impl Link {
    /// `key` is what the server gave the session for cancelling its statements.
    pub(crate) fn new(
        client: Box<dyn Socket>,
        server: Box<dyn Socket>,
        key: &[u8],
        database: &Database,
        login: &str,
    ) -> Self {
        let announced_process = Reader(key).number();
        let mut proxy = Proxy::default();
        proxy.may_be_shared = true;

        let side = |socket| Side { socket, has_ended: false, needs_flush: false };
        Self {
            proxy,
            client: side(client),
            server: side(server),
            is_lost: false,
            error: None,
            announced_process,
            first_process: None,
            outage: maybe_done(database.resource().outage()),
            vanished: maybe_done(vanished(
                database.clone(),
                announced_process.unwrap_or_default(),
                login.into(),
            )),
        }
    }

    /// Notes the server process of a new branch. Returns `false` if a pooler has moved the connection to another process.
    ///
    /// A pooler can have another mode for each login, and the gateway cannot use a client's login for a check of its own.
    pub(crate) fn stays_on(&mut self, process: i32) -> bool {
        self.proxy.may_be_shared = self.announced_process != Some(process);
        *self.first_process.get_or_insert(process) == process
    }

    /// Forwards up to the next event. With `until_idle` it returns `None` once the session is idle. The future may be dropped.
    pub(crate) async fn next(&mut self, until_idle: bool) -> Result<Option<Event>, Closed> {
        poll_fn(|context| {
            loop {
                // Plain work that has begun is never cut. New work is refused before it is sent.
                let may_cut = self.is_lost || !self.proxy.has_plain_work();
                if let Some(event) = self.proxy.advance()? {
                    return Poll::Ready(Ok(Some(event)));
                }
                if may_cut && let Some(outage) = self.awaited_outage(context) {
                    // A silent server would run these statements when it is back.
                    self.proxy.to_server.clear();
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
            && self.proxy.to_client.is_empty()
            && Pin::new(&mut self.vanished).poll(context).is_ready()
    }

    /// What has arrived before the end is still passed on, and a statement of the gateway needs no client.
    fn closed(&self) -> Option<Closed> {
        if self.server.has_ended && self.proxy.to_client.len() < BUFFER_MAX {
            return Some(Closed::Server);
        }
        (self.client.has_ended && !self.is_lost && !self.proxy.has_waiting_input()).then_some(Closed::Client)
    }

    fn write(&mut self, context: &mut Context<'_>) -> bool {
        self.server.write(context, &mut self.proxy.to_server)
            | self.client.write(context, &mut self.proxy.to_client)
    }

    fn read(&mut self, context: &mut Context<'_>) -> bool {
        let proxy = &mut self.proxy;
        let of_server =
            proxy.from_server.len() < BUFFER_MAX && self.server.read(context, &mut proxy.from_server);
        let of_client = proxy.has_room_for_client() && self.client.read(context, &mut proxy.from_client);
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
        flush(&mut { server }, &mut proxy.to_server).await;
        flush(&mut client, &mut proxy.to_client).await;
    }

    /// Waits for the answer to a message of the gateway. If the future is dropped, the session stays lost.
    async fn ask(&mut self, send: impl FnOnce(&mut Proxy)) -> Result<Reply, SqlError> {
        if std::mem::replace(&mut self.is_lost, true) {
            return Err(SqlError::lost(Closed::Server));
        }
        send(&mut self.proxy);
        let reply = match self.next(false).await.map_err(SqlError::lost)? {
            Some(Event::Replied(reply)) => reply,
            Some(Event::NotBegun(_)) => return Err(SqlError::lost("the server has refused BEGIN")),
            _ => return Err(SqlError::lost("the server has answered something else")),
        };
        self.is_lost = false;
        let Some(error) = reply.error else { return Ok(reply) };
        let [sqlstate, message, hint, constraint] =
            [Field::Sqlstate, Field::Message, Field::Hint, Field::Constraint].map(|code| error.field(code));
        self.error.get_or_insert(error);
        let (sqlstate, message) = (sqlstate.unwrap_or_default(), message.unwrap_or_default());
        Err(SqlError::refused(&sqlstate, &message, hint.as_deref(), constraint.as_deref()))
    }

    /// Runs commands of the gateway, up to the first that fails.
    pub(crate) async fn commands(&mut self, commands: &[&str]) -> Result<(), SqlError> {
        self.ask(|proxy| proxy.run(commands.iter().copied())).await.map(drop)
    }
}

/// The rules for lent sessions need neither `execute` nor `count`.
impl Session for Link {
    fn execute<'a>(&'a mut self, commands: &'a str) -> SqlFuture<'a, ()> {
        Box::pin(async move { self.commands(&[commands]).await })
    }

    fn count<'a>(&'a mut self, _: &'a str) -> SqlFuture<'a, u64> {
        Box::pin(async { Err(SqlError::lost("the gateway runs no statements of a service")) })
    }

    fn query<'a>(&'a mut self, query: &'a str, values: &'a [Option<&'a str>]) -> SqlFuture<'a, Vec<Row>> {
        Box::pin(async move {
            let reply = self.ask(|proxy| proxy.query(query, values)).await?;
            Ok(reply.rows.into_iter().map(Row::from_iter).collect())
        })
    }

    fn run<'a>(&'a mut self, message: Message<'a>) -> SqlFuture<'a, Answer> {
        Box::pin(async move { self.ask(|proxy| proxy.run(message.commands())).await.map(answer) })
    }

    fn query_and_run<'a>(
        &'a mut self,
        query: &'a str,
        values: &'a [Option<&'a str>],
        message: Message<'a>,
    ) -> SqlFuture<'a, Answer> {
        Box::pin(async move {
            self.ask(|proxy| proxy.query_and_run(query, values, message.commands())).await.map(answer)
        })
    }
}

fn answer(reply: Reply) -> Answer {
    let mut answer = Answer::default();
    reply.rows.into_iter().for_each(|row| answer.add_row(Row::from_iter(row)));
    answer.set_warning(reply.warning);
    answer
}
