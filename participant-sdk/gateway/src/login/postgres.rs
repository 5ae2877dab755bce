//! The start of a connection to PostgreSQL, whose first message names the database.

use std::sync::Arc;

use futures::future::join_all;
use pactum_proto::v1::FailureKind;
use pactum_timers::gateway::START_WITHIN;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::password::log_in;
use super::{Client, ClientTls, LoginEnd, greeting, peer_of, place, refuse, too_late, unless_down};
use crate::database::postgres::{CANCEL_REQUEST, Cancel, Postgres, SSL_REQUEST};
use crate::link::Link;
use crate::protocol::message::Encryption;
use crate::protocol::wire::{self, Reader};
use crate::protocol::{Fault, Proxy, Report};
use crate::session::Session;
use crate::session::postgres::AtPostgres;
use crate::shared::{Peer, Served, Shared};
use crate::socket::Socket;
use crate::vanished::vanished;

const GSS_REQUEST: i32 = 80_877_104;

/// The first byte of a TLS handshake. No first message is so long that it begins with this.
const HANDSHAKE: u8 = 0x16;

/// The name of the protocol in that handshake.
const ALPN: &[u8] = b"postgresql";

/// The server's own limit for the first message.
const START_MAX: usize = 10_000;

/// What a client has asked for.
struct Choice {
    served: Arc<Served>,
    database: Postgres,
    is_strict: bool,
    /// The first message for the server, with the server's name of the database.
    start: Vec<u8>,
}

/// Serves one connection. `arriving` is held until its first message is read.
pub(crate) async fn serve(
    shared: Arc<Shared>,
    socket: Box<dyn Socket>,
    tls: Option<ClientTls>,
    arriving: OwnedSemaphorePermit,
) {
    let mut client = Client { socket, has_tls: false };
    let (mut wanted, mut peer) = (None, peer_of(&*client.socket));
    let admitted = async {
        let start =
            timeout(START_WITHIN.get(), start(&mut client, tls.as_ref())).await.map_err(too_late)??;
        drop(arriving);
        if let Some(key) = start.strip_prefix(&CANCEL_REQUEST.to_be_bytes()) {
            Box::pin(cancel(&shared, key)).await;
            return Err(LoginEnd::Over);
        }
        if !client.has_tls && tls.as_ref().is_some_and(|tls| tls.is_required) {
            return Err(Report::error("28000", "the gateway needs TLS")
                .hint("Connect with sslmode=verify-full.")
                .into());
        }
        let Choice { served: chosen, database, is_strict, start } = choose(&shared, &start, &mut peer)?;
        wanted = Some(Arc::clone(&chosen));
        database.user_timeout.apply(&*client.socket)?;
        let place = place(&shared)?;
        let logging_in = Box::pin(async {
            let (host, greeting) =
                greeting::greet(&chosen, &database, &start, shared.pactum.patience()).await?;
            log_in(&mut client, (&chosen, &database), greeting, shared.options.unsafe_trust)
                .await
                .map(|session| (host, session))
        });
        let (host, (server, key, syntax)) = unless_down(&chosen, logging_in).await?;
        Ok((chosen, database, is_strict, place, host, server, key, syntax))
    };
    let admitted = admitted.await;
    if wanted.is_none() && matches!(admitted, Err(LoginEnd::Told(_))) {
        wanted = shared.databases().first().cloned();
    }
    let (chosen, database, is_strict, _place, host, server, key, syntax) = match admitted {
        Ok(admitted) => admitted,
        Err(failed) => {
            let put = |error: &Report, out: &mut _| error.fatal().put(out);
            return refuse(&shared, wanted.as_deref(), &peer, failed, client.socket, put).await;
        }
    };

    let (cancel, _counted) = (Cancel::new(&database, host.clone(), &key), chosen.metrics.connected());
    shared.keys().insert(key.clone(), cancel.clone());
    let (mut proxy, process) = (Proxy::default(), Reader(&key).number());
    (proxy.is_strict, proxy.may_be_shared, proxy.syntax) = (is_strict, true, syntax);
    let vanished = vanished(database.clone(), process.unwrap_or_default(), peer.login.clone());
    let link = Link::new(proxy, [client.socket, server], &chosen.database, vanished);
    let (signals, dialect) = (cancel.signals.clone(), AtPostgres::new(database.clone(), cancel, process));
    // Whatever the session does: at a former primary, a PREPARE can wait for a standby without end.
    tokio::select! {
        biased;
        () = chosen.database.retired() => {}
        () = database.left(&host) => {
            tracing::info!(database = chosen.name(), "a connection to the former primary is closed");
        }
        () = Session::new((link, dialect), Arc::clone(&shared), Arc::clone(&chosen), peer, signals).run() => {}
    }
    shared.keys().remove(&key);
}

/// `is_direct`: the client has not asked for TLS, and the first byte of its handshake is read.
async fn shake_hands(tls: &ClientTls, client: &mut Client, is_direct: bool) -> Result<(), LoginEnd> {
    let mut config = (tls.config)();
    config.alpn_protocols = vec![ALPN.into()];
    let protocol = tls.accept(client, config, if is_direct { &[HANDSHAKE] } else { &[] }).await?;
    // Only that name shows that the handshake was not meant for another service with the same certificate.
    if is_direct && protocol != ALPN {
        return Err(Fault(String::from("direct TLS needs the ALPN protocol postgresql")).into());
    }
    Ok(())
}

/// Behind a balancer, the session may be at another gateway. Then each server gets the key, and checks it.
async fn cancel(shared: &Shared, key: &[u8]) {
    let session = shared.keys().get(key).cloned();
    if let Some(cancel) = session {
        cancel.send().await;
        // Only now, or the server's signal could hit the client's next statement.
        cancel.signals.requested.notify_waiters();
    } else if let Ok(_permit) = shared.foreign_cancels.try_acquire() {
        let all: Vec<_> =
            shared.one_of_each_host().iter().map(|it| Cancel::new(it, it.server(), key)).collect();
        join_all(all.iter().map(Cancel::send)).await;
    }
}

/// Reads the first message that is no request for encryption. Nothing is read ahead, so no plain text gets into a TLS session.
async fn start(client: &mut Client, tls: Option<&ClientTls>) -> Result<Vec<u8>, LoginEnd> {
    // One request of each kind may come first.
    for _ in 0..3 {
        let mut length = [client.socket.read_u8().await?, 0, 0, 0];
        if length[0] == HANDSHAKE && !client.has_tls {
            let tls = tls.ok_or_else(|| {
                Report::error("08P01", "the client begins with TLS, and this address has none")
            })?;
            shake_hands(tls, client, true).await?;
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
                shake_hands(tls, client, false).await?;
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
fn choose(shared: &Shared, start: &[u8], peer: &mut Peer) -> Result<Choice, LoginEnd> {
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
    let database = chosen.postgres()?.clone();
    let is_strict = chosen.name().as_bytes() != name;
    if is_strict {
        // Unlike a SET, this is also what RESET and DISCARD return to.
        others.extend(b"default_transaction_read_only\0on\0");
    }
    // Of two values the server takes the later, which is the client's.
    let of_url = database.options();
    let options: Vec<_> = of_url.get_options().map(str::as_bytes).into_iter().chain(options).collect();
    if !options.is_empty() {
        others.extend([b"options\0", &options.join(&b' ')[..], &[0]].concat());
    }
    if let Some(name) = of_url.get_application_name() {
        others.splice(..0, [b"application_name\0", name.as_bytes(), &[0]].concat());
    }
    let name = database.name_at_server();
    let body = [&version.to_be_bytes()[..], &others, b"database\0", name.as_bytes(), &[0, 0]].concat();
    let start = [&wire::length(4 + body.len()).to_be_bytes()[..], &body].concat();
    Ok(Choice { served: chosen, database, is_strict, start })
}
