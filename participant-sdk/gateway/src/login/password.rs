//! Passes the questions about a password on.
//!
//! The server sees the gateway's address and user, not the client's. So a login counts only if the client has answered a
//! request for its password. Until then nothing else of the client reaches the server.

use std::io;

use bytes::BytesMut;
use pactum_guards::lexer::Syntax;
use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::greeting::{Greeting, unreachable};
use super::{Client, LoginEnd};
use crate::database::postgres::Postgres;
use crate::protocol::message::{Backend, Field, Frontend};
use crate::protocol::wire::{self, Reader};
use crate::protocol::{Fault, Report};
use crate::shared::Served;
use crate::socket::Socket;

/// The server's own limit for a message that carries a password.
const PASSWORD_MAX: usize = 65_535;

const TOO_MANY_CONNECTIONS: &str = "53300";

/// The codes of the server's requests.
const OK: i32 = 0;
const PASSWORD: i32 = 3;
const MD5: i32 = 5;
const SASL: i32 = 10;
const SASL_CONTINUE: i32 = 11;
const SASL_FINAL: i32 = 12;

/// Passes the login on, up to the server's first ReadyForQuery. Returns the connection, the key that cancels its statements,
/// and how the server reads them.
pub(super) async fn log_in(
    Client { socket: client, has_tls }: &mut Client,
    (chosen, database): (&Served, &Postgres),
    Greeting { socket: mut server, answer: first }: Greeting,
    may_trust: bool,
) -> Result<(Box<dyn Socket>, Vec<u8>, Syntax), LoginEnd> {
    let (mut first, mut syntax) = (Some(first), Syntax::default());
    let (mut is_proved, mut key, mut shown) = (may_trust, Vec::new(), BytesMut::new());
    loop {
        let (kind, mut body) = match first.take() {
            Some(first) => first,
            None => receive::<Backend>(&mut *server).await.map_err(|error| unreachable(chosen, &error))??,
        };
        let request = Reader(&body).number().filter(|_| kind == Backend::Authentication);
        match request {
            Some(OK) if !is_proved => return Err(trusted().into()),
            Some(SASL) if *has_tls && without_binding(&body) != body => {
                wire::put(&mut shown, Backend::Authentication, &[&PASSWORD.to_be_bytes()]);
                send(client, &shown.split()).await?;
                prove(&mut *server, Reader(&answer(client).await?).text().unwrap_or_default()).await?;
                is_proved = true;
                continue;
            }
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
            Backend::ParameterStatus if !database.accepts(&body) => {
                let problem = format!("database {} has no primary at the moment", chosen.name());
                return Err(Report::error("57P03", &problem).into());
            }
            Backend::ParameterStatus => {
                let mut setting = Reader(&body);
                syntax.set(setting.text().unwrap_or_default(), setting.text().unwrap_or_default());
            }
            Backend::ReadyForQuery if is_proved => return Ok((server, key, syntax)),
            Backend::Error => {
                let error = Report::read(&body);
                if error.field(Field::Sqlstate).as_deref() == Some(TOO_MANY_CONNECTIONS) {
                    database.resource().note_full();
                }
                return Err(LoginEnd::Told(error));
            }
            Backend::ReadyForQuery => return Err(LoginEnd::Over),
            Backend::Authentication if is_question => {
                wire::put(&mut shown, Frontend::Password, &[&answer(client).await?]);
                send(&mut *server, &shown.split()).await.map_err(|error| unreachable(chosen, &error))?;
                is_proved = true;
            }
            _ => {}
        }
    }
}

async fn answer(client: &mut dyn Socket) -> Result<Vec<u8>, LoginEnd> {
    match receive(client).await?? {
        (Frontend::Password, answer) => Ok(answer),
        _ => Err(Fault(String::from("a password was expected")).into()),
    }
}

/// Runs SCRAM for a client, if both connections have TLS. The client's own messages would say that it could bind to its channel,
/// and the server would take the gateway for an attacker.
async fn prove(server: &mut dyn Socket, password: &[u8]) -> Result<(), LoginEnd> {
    let failed =
        |error: io::Error| Report::error("28000", &format!("the database's part of SCRAM is wrong: {error}"));
    let mut scram = ScramSha256::new(password, ChannelBinding::unsupported());
    let length = wire::length(scram.message().len()).to_be_bytes();
    let challenge = exchange(server, &[b"SCRAM-SHA-256\0", &length, scram.message()], SASL_CONTINUE).await?;
    let hashing = tokio::task::spawn_blocking(move || scram.update(&challenge).map(|()| scram));
    let mut scram = hashing.await.map_err(io::Error::from)?.map_err(failed)?;
    let proof = exchange(server, &[scram.message()], SASL_FINAL).await?;
    Ok(scram.finish(&proof).map_err(failed)?)
}

/// Sends one message of SCRAM. Returns the data of the answer, which must have this code.
async fn exchange(server: &mut dyn Socket, parts: &[&[u8]], code: i32) -> Result<Vec<u8>, LoginEnd> {
    let mut message = BytesMut::new();
    wire::put(&mut message, Frontend::Password, parts);
    send(server, &message).await?;
    match receive(server).await?? {
        (Backend::Authentication, body) if Reader(&body).number() == Some(code) => Ok(body[4..].to_vec()),
        (Backend::Error, body) => Err(Report::read(&body).into()),
        _ => Err(Fault(String::from("the database does not follow SCRAM")).into()),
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

pub(super) async fn send(to: &mut dyn Socket, bytes: &[u8]) -> io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

/// Reads exactly one message.
pub(super) async fn receive<K: From<u8>>(from: &mut dyn Socket) -> io::Result<Result<(K, Vec<u8>), Fault>> {
    let mut head = [0; wire::HEAD];
    from.read_exact(&mut head).await?;
    let Ok(Some((kind, length @ ..=PASSWORD_MAX))) = wire::head(&head) else {
        return Ok(Err(Fault(String::from("a message of the login has an invalid length"))));
    };
    let mut body = vec![0; length];
    from.read_exact(&mut body).await?;
    Ok(Ok((kind, body)))
}
