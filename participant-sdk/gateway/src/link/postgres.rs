//! Lends a session of PostgreSQL to the SDK.

use std::future::poll_fn;
use std::task::Poll;

use pactum::SqlError;
use pactum::resource::postgres::driver::{Answer, Message, Row, Session, SqlFuture};

use super::Link;
use crate::protocol::message::Field;
use crate::protocol::{Event, Proxy, Replay, Reply};

impl Link<Proxy> {
    /// Waits for the answer to a message of the gateway. If the future is dropped, the session stays lost.
    pub(crate) async fn ask(&mut self, send: impl FnOnce(&mut Proxy)) -> Result<Reply, SqlError> {
        let reply = match self.exchange(send).await.map_err(SqlError::lost)? {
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

    /// Sends the client its answers, and returns once it sends more, or either side has left. The future may be dropped.
    pub(crate) async fn until_needed(&mut self) {
        poll_fn(|context| {
            while !(self.proxy.is_needed() || self.client.has_ended || self.server.has_ended) {
                if !(self.write(context) || self.read(context)) {
                    return Poll::Pending;
                }
            }
            Poll::Ready(())
        })
        .await;
    }

    /// Runs statements of the client again.
    pub(crate) async fn replay(&mut self, replay: &Replay) -> Result<(), SqlError> {
        let Replay { texts, are_single } = replay;
        // A Query would end the client's unnamed statement.
        let send = |proxy: &mut Proxy| {
            if *are_single { proxy.run(texts.iter().map(|text| &**text)) } else { proxy.run_texts(texts) }
        };
        self.proxy.is_replaying = true;
        let answered = self.ask(send).await;
        self.proxy.is_replaying = false;
        answered.map(drop)
    }

    /// Runs commands of the gateway, up to the first that fails.
    pub(crate) async fn commands(&mut self, commands: &[&str]) -> Result<(), SqlError> {
        self.ask(|proxy| proxy.run(commands.iter().copied())).await.map(drop)
    }
}

/// The rules for lent sessions need neither `execute` nor `count`.
impl Session for Link<Proxy> {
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
