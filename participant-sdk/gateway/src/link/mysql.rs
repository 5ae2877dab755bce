//! Lends a session of MySQL or MariaDB to the SDK.

use std::io;

use futures::future::BoxFuture;
use pactum::__private::{Answer, ClientSession, ServerError};

use super::Link;
use crate::protocol::mysql::{Event, Proxy};

impl ClientSession for Link<Proxy> {
    fn send<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<Answer, sqlx::Error>> {
        Box::pin(async move {
            let event = self.exchange(|proxy| proxy.run(sql)).await.map_err(io::Error::other)?;
            let Some(Event::Replied(reply)) = event else {
                return Err(io::Error::other("the server has answered something else").into());
            };
            self.is_lost = false;
            match reply.error {
                Some(error) => Err(ServerError { number: error.number, message: error.message }.into()),
                None => Ok(Answer { rows: reply.rows, is_read_only: self.proxy.is_read_only() }),
            }
        })
    }

    fn abandon(&mut self) {
        (self.server.socket, self.is_lost) = (Box::new(tokio::io::empty()), true);
    }
}
