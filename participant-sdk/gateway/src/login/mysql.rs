//! The start of a connection to MySQL or MariaDB.
//!
//! The server speaks first, so the listener says which database a client means. TLS is on both sides or on neither: a client
//! sends its password in another form without TLS, and the server would expect the form for TLS.

use std::future::pending;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::BytesMut;
use futures::FutureExt as _;
use pactum_timers::gateway::RESPONSE_WITHIN;
use tokio::io::AsyncReadExt as _;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::greeting::{unreachable, with_patience};
use super::password::send;
use super::{Client, ClientTls, LoginEnd, accounts, peer_of, place, refuse, too_late, unless_down};
use crate::cancellable::Signals;
use crate::database::mysql::Mysql;
use crate::link::{Closed, Link};
use crate::protocol::mysql::handshake::{Response, narrow_greeting};
use crate::protocol::mysql::packet::{self, ERROR, HEAD, Head, ServerError};
use crate::protocol::mysql::{Event, Proxy};
use crate::protocol::{Fault, Protocol as _, Report};
use crate::refusals;
use crate::session::Session;
use crate::session::mysql::AtMysql;
use crate::shared::{Served, Shared};
use crate::socket::Socket;

/// A response may carry 64 KiB of attributes.
const PACKET_MAX: usize = 80 * 1024;

/// Serves one connection to this database. `arriving` is held until the client's response is read.
pub(crate) async fn serve(
    shared: Arc<Shared>,
    (served, database): (Arc<Served>, Mysql),
    socket: Box<dyn Socket>,
    tls: Option<ClientTls>,
    arriving: OwnedSemaphorePermit,
) {
    let mut peer = peer_of(&*socket);
    let mut login = Login {
        client: Client { socket, has_tls: false },
        sequence: 0,
        served: &served,
        database: &database,
    };
    let begun = async {
        database.user_timeout.apply(&*login.client.socket)?;
        let place = place(&shared)?;
        Ok((place, unless_down(&served, Box::pin(login.begin(&shared, tls.as_ref()))).await?))
    };
    let begun = begun.await;
    drop(arriving);
    let (_place, (upstream, response)) = match begun {
        Ok(begun) => begun,
        Err(failed) => {
            let put = |error: &Report, out: &mut BytesMut| packet::put_error(out, login.sequence, error);
            return refuse(&shared, Some(&served), &peer, failed, login.client.socket, put).await;
        }
    };

    peer.login = response.user.as_str().into();
    let proxy = Proxy::new(&response, shared.options.unsafe_trust);
    let mut link = Link::new(proxy, [login.client.socket, upstream], &served.database, pending().boxed());
    let remote = accounts::remote(peer.address).filter(|_| !shared.options.unsafe_trust);
    if let Err(failed) =
        timeout(RESPONSE_WITHIN.get(), verdict(&mut link, remote)).await.map_err(too_late).flatten()
    {
        super::note_failure(&shared, Some(&served), &peer, &failed);
        if let LoginEnd::Refused(error) = &failed {
            link.proxy.end_with(error);
        }
        return match failed {
            LoginEnd::Told(_) => link.close().await,
            LoginEnd::Refused(_) | LoginEnd::Over => database.close_unfinished(link.close()).await,
        };
    }

    let (_counted, retired) = (served.metrics.connected(), served.database.retired());
    let session = Session::new(
        (link, AtMysql::new(database.resource, remote)),
        Arc::clone(&shared),
        served,
        peer,
        Signals::default(),
    );
    tokio::select! {
        biased;
        () = retired => {}
        () = session.run() => {}
    }
}

/// Passes the questions about the password on, up to the server's verdict.
async fn verdict(link: &mut Link<Proxy>, remote: Option<IpAddr>) -> Result<(), LoginEnd> {
    match link.next(false).await {
        Ok(Some(Event::LoggedIn(Ok(())))) if let Some(client) = remote => {
            accounts::check(link, client).await.map_err(LoginEnd::Told)
        }
        Ok(Some(Event::LoggedIn(verdict))) => verdict.map_err(LoginEnd::Told),
        Ok(_) => Err(refusals::no_password().into()),
        Err(Closed::Fault(fault)) => Err(fault.into()),
        Err(Closed::Down(outage)) => Err(Report::error("08001", &outage).into()),
        Err(Closed::Client | Closed::Server) => Err(LoginEnd::Over),
    }
}

struct Login<'a> {
    client: Client,
    /// The sequence number that the client expects next.
    sequence: u8,
    served: &'a Served,
    database: &'a Mysql,
}

impl Login<'_> {
    /// Passes the greeting and the client's response on. Returns the connection to the server.
    async fn begin(
        &mut self,
        shared: &Shared,
        tls: Option<&ClientTls>,
    ) -> Result<(Box<dyn Socket>, Response), LoginEnd> {
        let Self { served, database, .. } = *self;
        let greet = || async {
            let mut server = database.connect().await?;
            let greeting = receive(&mut server).await?;
            Ok(greeting.map(|(_, greeting)| (server, greeting)))
        };
        let (mut server, mut greeting) =
            with_patience(served, shared.pactum.patience(), greet, |_| false).await?;
        if greeting.first() == Some(&ERROR) {
            put(&mut self.client.socket, 0, &greeting).await?;
            return Err(LoginEnd::Told(ServerError::read(&greeting).report()));
        }

        let responding = timeout(RESPONSE_WITHIN.get(), self.response(&mut greeting, tls));
        let response = match responding.await.map_err(too_late).flatten() {
            Ok(response) => response,
            Err(failed) => {
                tokio::spawn(database.clone().close_unfinished(async { drop(server) }));
                return Err(failed);
            }
        };

        let passing = async {
            let mut server: Box<dyn Socket> = match database.tls.as_ref().filter(|_| self.client.has_tls) {
                Some(tls) => {
                    put(&mut server, 1, response.request_for_tls()).await?;
                    Box::new(tls.connect(&database.host(), server).await?)
                }
                None => Box::new(server),
            };
            put(&mut *server, response.sequence, &response.body).await.map(|()| server)
        };
        Ok((passing.await.map_err(|error| unreachable(served, &error))?, response))
    }

    /// Nothing is read ahead, so no plain text gets into a TLS session.
    async fn response(&mut self, greeting: &mut [u8], tls: Option<&ClientTls>) -> Result<Response, LoginEnd> {
        let name = self.served.name();
        let has_tls = narrow_greeting(greeting, tls.is_some() && self.database.tls.is_some())?;
        let needs_tls = tls.is_some_and(|tls| tls.is_required) || self.database.needs_tls();
        if needs_tls && !has_tls {
            let problem =
                format!("TLS is required, so both the gateway's address and the server of {name} need it");
            return Err(Report::error("08004", &problem).hint("Turn TLS on at that server.").into());
        }
        put(&mut self.client.socket, 0, greeting).await?;

        let mut response = self.read(1).await?;
        if response.asks_for_tls() {
            let tls = tls.filter(|_| has_tls).ok_or_else(|| Fault(String::from("TLS was not offered")))?;
            tls.accept(&mut self.client, (tls.config)(), &[]).await?;
            response = self.read(2).await?;
        }
        if response.asks_for_tls() != self.client.has_tls || needs_tls && !self.client.has_tls {
            return Err(Report::error("28000", "the gateway needs TLS")
                .hint("Turn it on in your driver.")
                .into());
        }
        if response.asks_for_compression {
            return Err(Report::error("08004", "the gateway offers no compression")
                .hint("Turn it off in your driver.")
                .into());
        }
        response.keep_offered(greeting);
        Ok(response)
    }

    async fn read(&mut self, sequence: u8) -> Result<Response, LoginEnd> {
        self.sequence = sequence + 1;
        let (found, body) = receive(&mut self.client.socket).await??;
        let body = if found == sequence { body } else { Vec::new() };
        Ok(Response::read(body, sequence)?)
    }
}

async fn put(to: &mut dyn Socket, sequence: u8, body: &[u8]) -> io::Result<()> {
    let mut bytes = BytesMut::new();
    packet::put(&mut bytes, sequence, &[body]);
    send(to, &bytes).await
}

/// Reads exactly one packet, and returns it with its sequence number.
async fn receive(from: &mut dyn Socket) -> io::Result<Result<(u8, Vec<u8>), Fault>> {
    let mut head = [0; HEAD];
    from.read_exact(&mut head).await?;
    let Some(Head { length: length @ ..=PACKET_MAX, sequence }) = Head::of(&head) else {
        return Ok(Err(Fault(String::from("this is not the protocol of MySQL"))));
    };
    let mut body = vec![0; length];
    from.read_exact(&mut body).await?;
    Ok(Ok((sequence, body)))
}
