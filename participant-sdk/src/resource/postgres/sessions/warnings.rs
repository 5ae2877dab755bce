//! Sends the messages whose success a WARNING can make uncertain, on any session.
//!
//! If a session cannot see warnings, and its server waits for standbys, every answer counts as one with a warning.

use super::driver::{Answer, Message, Session};
use super::notices::{WAITS_FOR_STANDBY, saw};
use super::sql::{Sql, run};

/// Sends a message. The answer has the first warning that came with it, or may have come.
pub(super) async fn listen(session: &mut dyn Session, sql: Sql) -> Result<Answer, sqlx::Error> {
    let mut answer = session.run(Message::new(&sql, true)).await?;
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
pub(super) async fn unwarned(session: &mut dyn Session, sql: Sql) -> Result<Answer, sqlx::Error> {
    let answer = listen(session, sql).await?;
    match &answer.warning {
        None => Ok(answer),
        Some(warning) => Err(sqlx::Error::Protocol(format!("the server answered with a warning: {warning}"))),
    }
}
