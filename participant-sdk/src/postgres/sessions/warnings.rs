//! Sends the messages whose success a WARNING can make uncertain, on any session.
//!
//! If a session cannot see warnings, and its server waits for standbys, every answer counts as one with a warning.

use super::notices::{WAITS_FOR_STANDBY, saw};
use super::sql::{Sql, run};
use crate::postgres::driver::{Answer, Message, Session};

/// Sends a message. The answer has the first warning that came with it, or may have come.
pub(crate) async fn listen(session: &mut dyn Session, sql: Sql) -> Result<Answer, sqlx::Error> {
    let answer = session.run(Message::new(&sql, true)).await?;
    heard(session, answer).await
}

/// The same for the answer to a message that was sent otherwise.
pub(crate) async fn heard(session: &mut dyn Session, mut answer: Answer) -> Result<Answer, sqlx::Error> {
    if !answer.has_listened {
        // Ask afterwards, since the standby may have been configured meanwhile.
        let asked = run(session, Sql::default().ask("SELECT ").text(WAITS_FOR_STANDBY)).await?;
        let waits = saw(&asked.last_row()?.get::<String>(0)?);
        answer.warning =
            waits.then(|| String::from("the server has a synchronous standby, and warnings were not read"));
    }
    Ok(answer)
}

/// Sends a message to which only the server itself can add a warning. A warning becomes an error that
/// [`is_lost`](super::sql::is_lost) counts as unknown.
pub(crate) async fn unwarned(session: &mut dyn Session, sql: Sql) -> Result<Answer, sqlx::Error> {
    let answer = listen(session, sql).await?;
    match &answer.warning {
        None => Ok(answer),
        Some(warning) => Err(sqlx::Error::Protocol(format!("the server answered with a warning: {warning}"))),
    }
}
