//! Opens the connection to the database server for a client's login. If the server is restarting, the login keeps
//! retrying until the patience (the time for which requests wait out an outage) is over.

use std::io;
use std::time::Duration;

use tokio::time::sleep;

use super::Failed;
use super::password::{receive, send};
use crate::database::Server;
use crate::protocol::Report;
use crate::protocol::message::{Backend, Field};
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
    start: &[u8],
    patience: Duration,
) -> Result<(Server, Greeting), Failed> {
    let resource = chosen.database.resource();
    resource.check_available().await.map_err(|outage| Report::error("08001", &outage))?;
    resource.give_way().await;

    loop {
        // Look the host up on each attempt, because a failover changes it.
        let host = chosen.database.server();
        let greeted = async {
            let mut socket = host.connect().await?;
            send(&mut *socket, start).await?;
            let answer = receive::<Backend>(&mut *socket).await?;
            io::Result::Ok(answer.map(|answer| Greeting { socket, answer }))
        };
        let greeted = greeted.await;

        let is_away = match &greeted {
            Ok(Ok(Greeting { answer: (Backend::Error, body), .. })) => {
                Report::read(body).field(Field::Sqlstate).as_deref() == Some("57P03")
            }
            Ok(_) => false,
            // The TLS library reports a rejected certificate as `InvalidData`. The server is then running, so retrying
            // would not help.
            Err(error) => error.kind() != io::ErrorKind::InvalidData,
        };
        if chosen.watch.note_login(is_away).is_none_or(|away_for| away_for >= patience) {
            return Ok((host, greeted.map_err(|error| unreachable(chosen, &error))??));
        }
        sleep(TRY_AGAIN).await;
    }
}

pub(super) fn unreachable(chosen: &Served, error: &io::Error) -> Report {
    tracing::warn!(database = chosen.name(), %error, "the database cannot be reached");
    Report::error("08001", &format!("the gateway cannot reach database {}: {error}", chosen.name()))
}
