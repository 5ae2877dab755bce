//! The start of a connection: the client logs in at the database itself, through the gateway.

mod greeting;
mod password;

use std::fmt;
use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use futures::future::join_all;
use pactum_proto::v1::FailureKind;
use pactum_timers::gateway::{LOGIN_WITHIN, START_WITHIN};
use rustls::ServerConfig;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use self::password::{log_in, send};
use crate::database::{CANCEL_REQUEST, Cancel, SSL_REQUEST};
use crate::link::Link;
use crate::protocol::message::{Encryption, Field};
use crate::protocol::wire::{self, Reader};
use crate::protocol::{Fault, Report};
use crate::refusals;
use crate::session::Session;
use crate::shared::{Peer, Served, Shared};
use crate::socket::Socket;

const GSS_REQUEST: i32 = 80_877_104;

/// The first byte of a TLS handshake. No first message is so long that it begins with this.
const HANDSHAKE: u8 = 0x16;

/// The name of the protocol in that handshake.
const ALPN: &[u8] = b"postgresql";

/// The server's own limit for the first message.
const START_MAX: usize = 10_000;

/// TLS for the clients of one listener. Cheap to clone.
#[derive(Clone)]
pub struct ClientTls {
    config: Arc<dyn Fn() -> ServerConfig + Send + Sync>,
    is_required: bool,
}

impl ClientTls {
    /// `config` is called for each connection, so the certificate can change. Clients without TLS are refused.
    pub fn new(config: impl Fn() -> ServerConfig + Send + Sync + 'static) -> Self {
        Self { config: Arc::new(config), is_required: true }
    }

    /// Also lets clients in that do not ask for TLS.
    #[must_use]
    pub fn optional(self) -> Self {
        Self { is_required: false, ..self }
    }

    /// `is_direct`: the client has not asked for TLS, and the first byte of its handshake is read.
    async fn shake_hands(&self, client: &mut Client, is_direct: bool) -> Result<(), Failed> {
        let mut config = (self.config)();
        config.alpn_protocols = vec![ALPN.into()];
        let plain = std::mem::replace(&mut client.socket, Box::new(tokio::io::empty()));
        let shaking = TlsAcceptor::from(Arc::new(config)).accept_with(plain, |connection| {
            if is_direct {
                // Its buffer is empty, so this cannot fail.
                connection.read_tls(&mut [HANDSHAKE].as_slice()).ok();
            }
        });
        let socket = Box::pin(shaking).await.map_err(|error| {
            tracing::info!(%error, "a TLS handshake has failed");
            // A client sends an alert if it rejects our certificate. A check of the port just leaves.
            let alert = error.downcast().ok().filter(|it| matches!(it, rustls::Error::AlertReceived(_)));
            alert.map_or(Failed::Over, |it| Failed::Told(Report::error("08001", &format!("TLS: {it}"))))
        })?;
        let names_protocol = socket.get_ref().1.alpn_protocol() == Some(ALPN);
        *client = Client { socket: Box::new(socket), has_tls: true };
        // Only that name shows that the handshake was not meant for another service with the same certificate.
        if is_direct && !names_protocol {
            return Err(Fault(String::from("direct TLS needs the ALPN protocol postgresql")).into());
        }
        Ok(())
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").field("is_required", &self.is_required).finish_non_exhaustive()
    }
}

struct Client {
    socket: Box<dyn Socket>,
    has_tls: bool,
}

/// What a client has asked for.
struct Choice {
    served: Arc<Served>,
    is_strict: bool,
    /// The first message for the server, with the server's name of the database.
    start: Vec<u8>,
}

/// Why a login has ended.
enum Failed {
    /// The client must be told.
    Refused(Report),
    /// The client knows the error already.
    Told(Report),
    /// The client has left.
    Over,
}

impl From<Report> for Failed {
    fn from(error: Report) -> Self {
        Self::Refused(error)
    }
}

impl From<Fault> for Failed {
    fn from(fault: Fault) -> Self {
        Self::Refused(refusals::malformed(&fault))
    }
}

impl From<io::Error> for Failed {
    fn from(_: io::Error) -> Self {
        Self::Over
    }
}

/// Serves one connection. `arriving` is held until its first message is read.
pub(crate) async fn serve(
    shared: Arc<Shared>,
    socket: Box<dyn Socket>,
    tls: Option<ClientTls>,
    arriving: OwnedSemaphorePermit,
) {
    let mut client = Client { socket, has_tls: false };
    let address = client.socket.tcp().and_then(|tcp| tcp.peer_addr().ok()).map(|it| it.ip());
    let (mut wanted, mut peer) = (None, Peer { address, ..Peer::default() });
    let admitted = async {
        let too_late = |_elapsed| Report::error("08P01", "the login took too long");
        let start =
            timeout(START_WITHIN.get(), start(&mut client, tls.as_ref())).await.map_err(too_late)??;
        drop(arriving);
        if let Some(key) = start.strip_prefix(&CANCEL_REQUEST.to_be_bytes()) {
            Box::pin(cancel(&shared, key)).await;
            return Err(Failed::Over);
        }
        if !client.has_tls && tls.as_ref().is_some_and(|tls| tls.is_required) {
            return Err(Report::error("28000", "the gateway needs TLS")
                .hint("Connect with sslmode=verify-full.")
                .into());
        }
        let Choice { served: chosen, is_strict, start } = choose(&shared, &start, &mut peer)?;
        wanted = Some(Arc::clone(&chosen));
        chosen.database.user_timeout.apply(&*client.socket)?;
        let place = shared.places.try_acquire().map_err(|_full| {
            Report::error("53300", "the gateway has too many clients")
                .hint("Raise its setting connections_max.")
        })?;
        let logging_in = Box::pin(async {
            let (host, greeting) = greeting::greet(&chosen, &start, shared.pactum.patience()).await?;
            log_in(&mut client, &chosen, greeting, shared.options.unsafe_trust)
                .await
                .map(|session| (host, session))
        });
        let (host, (server, key)) = tokio::select! {
            biased;
            outage = chosen.database.resource().outage() => return Err(Report::error("08001", &outage).into()),
            logged_in = timeout(LOGIN_WITHIN.get(), logging_in) => logged_in.map_err(too_late)??,
        };
        Ok((chosen, is_strict, place, host, server, key))
    };
    let admitted = admitted.await;
    if wanted.is_none() && matches!(admitted, Err(Failed::Told(_))) {
        wanted = shared.databases().first().cloned();
    }
    if let (Some(chosen), Err(Failed::Refused(error) | Failed::Told(error))) = (wanted, &admitted) {
        chosen.note_failure(FailureKind::Application, &peer, error);
    }
    match admitted {
        Ok((chosen, is_strict, _place, host, server, key)) => {
            let (cancel, _counted) =
                (Cancel::new(&chosen.database, host.clone(), &key), chosen.metrics.connected());
            shared.keys().insert(key.clone(), cancel.clone());
            let mut link = Link::new(client.socket, server, &key, &chosen.database, &peer.login);
            link.proxy.is_strict = is_strict;
            // Whatever the session does: at a former primary, a PREPARE can wait for a standby without end.
            tokio::select! {
                biased;
                () = chosen.database.left(&host) => {
                    tracing::info!(database = chosen.name(), "a connection to the former primary is closed");
                }
                () = Session::new(link, Arc::clone(&shared), Arc::clone(&chosen), peer, cancel).run() => {}
            }
            shared.keys().remove(&key);
        }
        Err(failed) => {
            let mut message = BytesMut::new();
            if let Failed::Refused(error) = failed {
                shared.metrics.refused();
                log_refusal(&error);
                error.fatal().put(&mut message);
            }
            let ending = async {
                send(&mut client.socket, &message).await?;
                // libpq takes a cancel request for failed unless its TLS ends in order.
                client.socket.shutdown().await
            };
            timeout(START_WITHIN.get(), ending).await.ok();
        }
    }
}

/// Health checks such as `pg_isready` give any database and login, and may lack TLS. So only the client is told of such a refusal.
fn log_refusal(refusal: &Report) {
    let error = refusal.field(Field::Message);
    if matches!(refusal.field(Field::Sqlstate).as_deref(), Some("3D000" | "28000")) {
        tracing::debug!(error, "a connection is refused");
    } else {
        tracing::info!(error, "a connection is refused");
    }
}

/// Behind a balancer, the session may be at another gateway. Then each server gets the key, and checks it.
async fn cancel(shared: &Shared, key: &[u8]) {
    let session = shared.keys().get(key).cloned();
    if let Some(cancel) = session {
        cancel.send().await;
        // Only now, or the server's signal could hit the client's next statement.
        cancel.requested.notify_waiters();
    } else if let Ok(_permit) = shared.foreign_cancels.try_acquire() {
        let all: Vec<_> = shared
            .one_of_each_host()
            .iter()
            .map(|it| Cancel::new(&it.database, it.database.server(), key))
            .collect();
        join_all(all.iter().map(Cancel::send)).await;
    }
}

/// Reads the first message that is no request for encryption. Nothing is read ahead, so no plain text gets into a TLS session.
async fn start(client: &mut Client, tls: Option<&ClientTls>) -> Result<Vec<u8>, Failed> {
    // One request of each kind may come first.
    for _ in 0..3 {
        let mut length = [client.socket.read_u8().await?, 0, 0, 0];
        if length[0] == HANDSHAKE && !client.has_tls {
            let tls = tls.ok_or_else(|| {
                Report::error("08P01", "the client begins with TLS, and this address has none")
            })?;
            tls.shake_hands(client, true).await?;
            continue;
        }
        client.socket.read_exact(&mut length[1..]).await?;
        let length = usize::try_from(i32::from_be_bytes(length))
            .ok()
            .filter(|length| (8..=START_MAX).contains(length));
        let mut body =
            vec![0; length.ok_or_else(|| Fault(String::from("this is not PostgreSQL's protocol")))? - 4];
        client.socket.read_exact(&mut body).await?;
        match (Reader(&body).number(), tls) {
            (Some(SSL_REQUEST | GSS_REQUEST), _) if client.has_tls => break,
            (Some(SSL_REQUEST), Some(tls)) => {
                client.socket.write_u8(Encryption::Accepted.into()).await?;
                tls.shake_hands(client, false).await?;
            }
            (Some(SSL_REQUEST | GSS_REQUEST), _) => {
                client.socket.write_u8(Encryption::Declined.into()).await?;
            }
            _ => return Ok(body),
        }
    }
    Err(Fault(String::from("encryption was requested again")).into())
}

/// Finds the database that the client names.
fn choose(shared: &Shared, start: &[u8], peer: &mut Peer) -> Result<Choice, Failed> {
    let malformed = || Fault(String::from("the first message is malformed"));
    let mut reader = Reader(start);
    let version = reader.number().filter(|version| version >> 16 == 3);
    let version =
        version.ok_or_else(|| Report::error("0A000", "only version 3 of the protocol is supported"))?;
    let (mut user, mut name, mut options, mut others) = (None, None, None, Vec::new());
    while let key @ [_, ..] = reader.text().ok_or_else(malformed)? {
        let value = reader.text().ok_or_else(malformed)?;
        if key == b"database" {
            name = Some(value).filter(|name| !name.is_empty());
            continue;
        }
        if key == b"options" {
            options = Some(value);
            continue;
        }
        user = if key == b"user" { Some(value) } else { user };
        others.extend([key, &[0], value, &[0]].concat());
    }
    let name = name.or(user).unwrap_or_default();
    peer.login = String::from_utf8_lossy(user.unwrap_or_default()).into();
    let chosen = shared.database(name).inspect_err(|error| {
        // Health checks use these default names. Operators hear of any other through the first database.
        if Some(name) != user
            && name != b"postgres"
            && let Some(first) = shared.databases().first()
        {
            first.note_failure(FailureKind::Application, peer, error);
        }
    })?;
    let is_strict = chosen.name().as_bytes() != name;
    if is_strict {
        // Unlike a SET, this is also what RESET and DISCARD return to.
        others.extend(b"default_transaction_read_only\0on\0");
    }
    // Of two values the server takes the later, which is the client's.
    let of_url = chosen.database.options();
    let options: Vec<_> = of_url.get_options().map(str::as_bytes).into_iter().chain(options).collect();
    if !options.is_empty() {
        others.extend([b"options\0", &options.join(&b' ')[..], &[0]].concat());
    }
    if let Some(name) = of_url.get_application_name() {
        others.splice(..0, [b"application_name\0", name.as_bytes(), &[0]].concat());
    }
    let database = chosen.database.name_at_server();
    let body = [&version.to_be_bytes()[..], &others, b"database\0", database.as_bytes(), &[0, 0]].concat();
    let start = [&wire::length(4 + body.len()).to_be_bytes()[..], &body].concat();
    Ok(Choice { served: chosen, is_strict, start })
}
