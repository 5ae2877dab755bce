//! Opens the connection to the database server for a client's login. If the server is restarting, the login keeps
//! retrying until the patience (the time for which requests wait out an outage) is over.

use std::io;
use std::time::Duration;

use tokio::time::sleep;

use super::LoginEnd;
use super::password::{receive, send};
use crate::database::postgres::{Postgres, Server};
use crate::protocol::message::{Backend, Field};
use crate::protocol::{Fault, Report};
use crate::shared::Served;
use crate::socket::Socket;

const TRY_AGAIN: Duration = Duration::from_millis(100);

/// A connection to a server, and the server's answer to the client's startup message. The answer has not been forwarded
/// to the client yet.
pub(super) struct Greeting {
    pub(super) socket: Box<dyn Socket>,
    pub(super) answer: (Backend, Vec<u8>),
}

pub(super) async fn greet(
    chosen: &Served,
    database: &Postgres,
    start: &[u8],
    patience: Duration,
) -> Result<(Server, Greeting), LoginEnd> {
    let greet = || async {
        database.resource().give_way().await;
        // Look the host up on each attempt, because a failover changes it.
        let host = database.server();
        let mut socket = host.connect().await?;
        send(&mut *socket, start).await?;
        let answer = receive::<Backend>(&mut *socket).await?;
        Ok(answer.map(|answer| (host, Greeting { socket, answer })))
    };
    let is_starting = |(_, Greeting { answer: (kind, body), .. }): &(Server, Greeting)| {
        *kind == Backend::Error && Report::read(body).field(Field::Sqlstate).as_deref() == Some("57P03")
    };
    with_patience(chosen, patience, greet, is_starting).await
}

/// Runs `greet`, which opens a connection and reads the server's first message, until the server is there.
pub(super) async fn with_patience<T, F: Future<Output = io::Result<Result<T, Fault>>>>(
    chosen: &Served,
    patience: Duration,
    greet: impl Fn() -> F,
    is_starting: impl Fn(&T) -> bool,
) -> Result<T, LoginEnd> {
    chosen.database.resource().check_available().await.map_err(|outage| Report::error("08001", &outage))?;
    loop {
        let greeted = greet().await;
        let is_away = match &greeted {
            Ok(greeting) => greeting.as_ref().is_ok_and(&is_starting),
            // The TLS library reports a rejected certificate as `InvalidData`. The server is then running, so retrying
            // would not help.
            Err(error) => error.kind() != io::ErrorKind::InvalidData,
        };
        if chosen.watch.note_login(is_away).is_none_or(|away_for| away_for >= patience) {
            return Ok(greeted.map_err(|error| unreachable(chosen, &error))??);
        }
        sleep(TRY_AGAIN).await;
    }
}

pub(super) fn unreachable(chosen: &Served, error: &io::Error) -> Report {
    tracing::warn!(database = chosen.name(), %error, "the database cannot be reached");
    Report::error("08001", &format!("the gateway cannot reach database {}: {error}", chosen.name()))
}
