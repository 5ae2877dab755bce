//! The start of a connection: the client logs in at the database itself, through the gateway.
//!
//! The server sees the gateway's address and user, not the client's. So a login counts only if the client has answered a
//! request for its password. Until then nothing else of the client reaches the server.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use crate::database::{CANCEL_REQUEST, Cancel, SSL_REQUEST, Server};
use crate::link::{Link, Socket};
use crate::protocol::message::{Backend, Encryption, Field, Frontend};
use crate::protocol::wire::{self, Reader};
use crate::protocol::{Fault, Report};
use crate::refusals;
use crate::session::Session;
use crate::shared::{Served, Shared};

const GSS_REQUEST: i32 = 80_877_104;

/// The server's own limits for the first message, and for one that carries a password.
const START_MAX: usize = 10_000;
const PASSWORD_MAX: usize = 65_535;

/// How long the first message may take, and the rest of the login. The second is the server's default.
const START_WITHIN: Duration = Duration::from_secs(10);
const LOGIN_WITHIN: Duration = Duration::from_mins(1);

/// The codes of the server's requests.
const OK: i32 = 0;
const PASSWORD: i32 = 3;
const MD5: i32 = 5;
const SASL: i32 = 10;
const SASL_CONTINUE: i32 = 11;
const SASL_FINAL: i32 = 12;

/// Why a login has ended.
enum Failed {
    /// The client must be told.
    Refused(Report),
    /// The client has left, or the server has told it.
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
pub(crate) async fn serve(shared: Arc<Shared>, mut client: Box<dyn Socket>, arriving: OwnedSemaphorePermit) {
    let admitted = async {
        let too_late = |_elapsed| Report::error("08P01", "the login took too long");
        let start = timeout(START_WITHIN, start(&mut *client)).await.map_err(too_late)??;
        drop(arriving);
        if let Some(key) = start.strip_prefix(&CANCEL_REQUEST.to_be_bytes()) {
            let session = shared.keys().get(key).cloned();
            if let Some(cancel) = session {
                cancel.send().await;
            }
            return Err(Failed::Over);
        }
        let (chosen, start) = choose(&shared, &start)?;
        let place = shared.places.try_acquire().map_err(|_full| {
            Report::error("53300", "the gateway has too many clients")
                .hint("Raise its setting connections_max.")
        })?;
        let host = chosen.database.server();
        let logging_in = Box::pin(log_in(&mut *client, &chosen, &host, &start, shared.options.unsafe_trust));
        let (server, key) = timeout(LOGIN_WITHIN, logging_in).await.map_err(too_late)??;
        Ok((chosen, place, host, server, key))
    };
    match admitted.await {
        Ok((chosen, _place, host, server, key)) => {
            let (cancel, _counted) = (Cancel::new(&chosen.database, host, &key), chosen.metrics.connected());
            shared.keys().insert(key.clone(), cancel.clone());
            Session::new(Link::new(client, server), Arc::clone(&shared), chosen, cancel).run().await;
            shared.keys().remove(&key);
        }
        Err(Failed::Refused(error)) => {
            shared.metrics.refused();
            tracing::info!(error = error.field(Field::Message), "a connection is refused");
            let mut message = BytesMut::new();
            error.fatal().put(&mut message);
            timeout(START_WITHIN, client.write_all(&message)).await.ok();
        }
        Err(Failed::Over) => {}
    }
}

/// Reads the first message that is no request for encryption. The gateway offers none, since it is on the client's machine.
async fn start(client: &mut dyn Socket) -> Result<Vec<u8>, Failed> {
    // One request of each kind may come first.
    for _ in 0..3 {
        let length =
            usize::try_from(client.read_i32().await?).ok().filter(|length| (8..=START_MAX).contains(length));
        let mut body =
            vec![0; length.ok_or_else(|| Fault(String::from("this is not PostgreSQL's protocol")))? - 4];
        client.read_exact(&mut body).await?;
        if !matches!(Reader(&body).number(), Some(SSL_REQUEST | GSS_REQUEST)) {
            return Ok(body);
        }
        client.write_u8(Encryption::Declined.into()).await?;
    }
    Err(Fault(String::from("encryption was requested again")).into())
}

/// Finds the database that the client names. Returns the first message for its server, which has the server's name of it.
fn choose(shared: &Shared, start: &[u8]) -> Result<(Arc<Served>, Vec<u8>), Failed> {
    let malformed = || Fault(String::from("the first message is malformed"));
    let mut reader = Reader(start);
    let version = reader.number().filter(|version| version >> 16 == 3);
    let version =
        version.ok_or_else(|| Report::error("0A000", "only version 3 of the protocol is supported"))?;
    let (mut user, mut name, mut others) = (None, None, Vec::new());
    while let key @ [_, ..] = reader.text().ok_or_else(malformed)? {
        let value = reader.text().ok_or_else(malformed)?;
        if key == b"database" {
            name = Some(value).filter(|name| !name.is_empty());
            continue;
        }
        user = if key == b"user" { Some(value) } else { user };
        others.extend([key, &[0], value, &[0]].concat());
    }
    let name = name.or(user).unwrap_or_default();
    let Some(chosen) = shared.databases.iter().find(|chosen| chosen.name().as_bytes() == name) else {
        let problem =
            format!("the gateway has no database \"{}\"", name[..name.len().min(64)].escape_ascii());
        return Err(Report::error("3D000", &problem)
            .hint("Use the name before the = in its option --database.")
            .into());
    };
    let database = chosen.database.name_at_server();
    let body = [&version.to_be_bytes()[..], &others, b"database\0", database.as_bytes(), &[0, 0]].concat();
    Ok((Arc::clone(chosen), [&wire::length(4 + body.len()).to_be_bytes()[..], &body].concat()))
}

/// Passes the login on, up to the server's first ReadyForQuery. Returns the connection, and the key that cancels its statements.
async fn log_in(
    client: &mut dyn Socket,
    chosen: &Served,
    host: &Server,
    start: &[u8],
    may_trust: bool,
) -> Result<(Box<dyn Socket>, Vec<u8>), Failed> {
    let unreachable = |error: io::Error| {
        tracing::warn!(database = chosen.name(), %error, "the database cannot be reached");
        Report::error("08001", &format!("the gateway cannot reach database {}: {error}", chosen.name()))
    };
    let mut server = host.connect().await.map_err(unreachable)?;
    send(&mut *server, start).await.map_err(unreachable)?;
    let (mut is_proved, mut key, mut shown) = (may_trust, Vec::new(), BytesMut::new());
    loop {
        let (kind, mut body) = receive::<Backend>(&mut *server).await.map_err(unreachable)??;
        let request = Reader(&body).number().filter(|_| kind == Backend::Authentication);
        match request {
            Some(OK) if !is_proved => return Err(trusted().into()),
            Some(SASL) => body = without_binding(&body),
            Some(OK | PASSWORD | MD5 | SASL_CONTINUE | SASL_FINAL) | None => {}
            Some(_) => {
                return Err(
                    Report::error("28000", "the gateway passes on only logins with a password").into()
                );
            }
        }
        wire::put(&mut shown, kind, &[&body]);
        let is_question = matches!(request, Some(PASSWORD | MD5 | SASL | SASL_CONTINUE));
        if is_question || matches!(kind, Backend::Error | Backend::ReadyForQuery | Backend::Notice) {
            send(client, &shown.split()).await?;
        }
        match kind {
            Backend::KeyData => key = body,
            Backend::ParameterStatus if !chosen.database.accepts(&body) => {
                let problem = format!("database {} has no primary at the moment", chosen.name());
                return Err(Report::error("57P03", &problem).into());
            }
            Backend::ReadyForQuery if is_proved => return Ok((server, key)),
            Backend::Error | Backend::ReadyForQuery => return Err(Failed::Over),
            Backend::Authentication if is_question => {
                let (Frontend::Password, answer) = receive(client).await?? else {
                    return Err(Fault(String::from("a password was expected")).into());
                };
                wire::put(&mut shown, Frontend::Password, &[&answer]);
                send(&mut *server, &shown.split()).await.map_err(unreachable)?;
                is_proved = true;
            }
            _ => {}
        }
    }
}

fn trusted() -> Report {
    Report::error("28000", "the database asks for no password, because it trusts the gateway's address or user").hint(
        "Require scram-sha-256 for the gateway's connections in pg_hba.conf. If everyone who reaches the gateway may use \
         every login, start it with --unsafe-trust.",
    )
}

/// Takes channel binding out of the server's offer. It would bind to the gateway's TLS connection, which the client does not
/// have.
fn without_binding(offer: &[u8]) -> Vec<u8> {
    let (code, names) = offer.split_at(4);
    let names = names.split_inclusive(|byte| *byte == 0).filter(|name| !name.ends_with(b"-PLUS\0"));
    [code].into_iter().chain(names).flatten().copied().collect()
}

async fn send(to: &mut dyn Socket, bytes: &[u8]) -> io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

/// Reads exactly one message.
async fn receive<K: From<u8>>(from: &mut dyn Socket) -> io::Result<Result<(K, Vec<u8>), Fault>> {
    let mut head = [0; wire::HEAD];
    from.read_exact(&mut head).await?;
    let Ok(Some((kind, length @ ..=PASSWORD_MAX))) = wire::head(&head) else {
        return Ok(Err(Fault(String::from("a message of the login has an invalid length"))));
    };
    let mut body = vec![0; length];
    from.read_exact(&mut body).await?;
    Ok(Ok((kind, body)))
}
