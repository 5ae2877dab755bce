//! Sends one order to end a prepared branch, and interprets the answer.
//!
//! ```text
//! COMMIT PREPARED ─▶ done
//!                 ├▶ no such branch        (42704): the evidence decides, see `finish.rs`
//!                 ├▶ not this role's       (42501): once more as the role that prepared it
//!                 ├▶ busy                  (55000): another session is ending it
//!                 ├▶ wrong server          (25006): the connection is closed; the next one is new
//!                 └▶ nothing for 3 seconds: the same order on a new connection. Busy: the first is at work,
//!                    and waits for a standby or a disk. Anything else: the first connection is dead.
//! ```
//! An order can be repeated, because it names its branch, and a branch ends only once.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pactum_core::id::PreparedName;
use pactum_timers::sdk::{END_CHECK_PERIOD, END_SILENCE, END_UNREACHABLE};
use sqlx::Row as _;
use sqlx::postgres::PgRow;
use tokio::time::timeout;

use crate::participant::hook_error::HookError;
use crate::postgres::sessions::connections::Control;
use crate::postgres::sessions::sql::{Identifier, KnownError, Sql, code, column, is_lost, refusal, simple};
use crate::postgres::sessions::warnings::unwarned;
use crate::postgres::state::PostgresDatabase;
use crate::sql::ending::{Ended, Failed, Verb};
use crate::sql::errors::unsettled;
use crate::sql::limits::bounded;

/// Pause between further attempts to reach the database.
const REACH_AGAIN: Duration = Duration::from_secs(1);

fn text(verb: Verb) -> &'static str {
    match verb {
        Verb::Commit => "COMMIT PREPARED",
        Verb::RollBack => "ROLLBACK PREPARED",
    }
}

fn order(verb: Verb, name: &PreparedName) -> Sql {
    Sql::default().splice(&text(verb)).text(" '").splice(name).text("'")
}

/// The answer to an order, and the [place](pactum_guards::place) of the session that gave it.
type Answer = (Ended, Arc<str>);

/// Sends COMMIT PREPARED or ROLLBACK PREPARED.
pub(crate) async fn attempt(
    inner: &PostgresDatabase,
    name: &PreparedName,
    verb: Verb,
) -> Result<Answer, Failed> {
    // The semaphore is never closed.
    let _turn = inner.phase_two().turns.acquire().await;
    let _at_server = inner.phase_two().connections.long_turn().await;
    // In a box, made only now: after an outage thousands of orders wait for their turn, and should need
    // little memory.
    let ended = Box::pin(attempt_now(inner, name, verb)).await?;
    inner.declared.turns.ended(name);
    Ok(ended)
}

async fn attempt_now(inner: &PostgresDatabase, name: &PreparedName, verb: Verb) -> Result<Answer, Failed> {
    let mut control = inner.control().await.map_err(Failed::Refused)?;
    let result = {
        let mut answer = pin!(unwarned(control.session(), order(verb, name)));
        let (sent, mut patience, mut told) = (Instant::now(), END_SILENCE.get(), false);
        loop {
            if let Ok(answer) = timeout(patience, answer.as_mut()).await {
                break answer.map(drop);
            }
            patience = REACH_AGAIN;
            match Box::pin(repeat(inner, name, verb)).await {
                Ok(Some(done @ (Ended::Done, _))) => return Ok(done),
                Ok(Some((Ended::Missing, _))) => {
                    return Err(Failed::Lost(HookError::new(format!(
                        "{} of {name} was not answered: its connection is dead",
                        text(verb)
                    ))));
                }
                // It is working. Giving up would cost the server a session for each attempt.
                Ok(None) => {
                    patience = END_CHECK_PERIOD.get();
                    if !std::mem::replace(&mut told, true) {
                        tracing::warn!(
                            branch = %name,
                            "{} is waiting at the server: check that the synchronous standby answers",
                            text(verb)
                        );
                    }
                }
                Err(error) if sent.elapsed() >= END_UNREACHABLE.get() => return Err(Failed::Lost(error)),
                Err(error) => tracing::debug!(branch = %name, %error, "the database does not answer"),
            }
        }
    };
    judge(control, name, verb, result).await
}

/// Repeats an order on a new connection. `None` if another session is carrying it out.
async fn repeat(
    inner: &PostgresDatabase,
    name: &PreparedName,
    verb: Verb,
) -> Result<Option<Answer>, HookError> {
    let phase_two = inner.phase_two();
    let _one_at_a_time = phase_two.doubting.lock().await;
    let mut control = phase_two.connections.one_more().await?;
    let answer = timeout(END_SILENCE.get(), unwarned(control.session(), order(verb, name))).await;
    match answer {
        Ok(Err(error)) if refusal(&error) == Some(KnownError::Busy) => {
            control.answered();
            Ok(None)
        }
        // The branch was not busy, so the first order never arrived. This one did and is working.
        Err(_silence) => Ok(None),
        Ok(answer) => Ok(Some(judge(control, name, verb, answer.map(drop)).await?)),
    }
}

/// Interprets an answer.
async fn judge(
    mut control: Control,
    name: &PreparedName,
    verb: Verb,
    answer: Result<(), sqlx::Error>,
) -> Result<Answer, Failed> {
    let place = Arc::clone(&control.known().place);
    let Err(error) = &answer else {
        control.answered();
        return Ok((Ended::Done, place));
    };
    if refusal(error) == Some(KnownError::Missing) {
        control.answered();
        return Ok((Ended::Missing, place));
    }
    let hint = match code(error).as_deref() {
        Some("55000") => {
            // Busy with this branch, so it is the right server: one that takes no writes answers 25006.
            control.answered();
            " (another session is ending it, or waits for a standby)"
        }
        Some("42501") => return Ok((Box::pin(as_its_owner(control, name, verb)).await?, place)),
        Some("25006") => " (this server is read-only: it is a standby, or was the primary)",
        Some("0A000") => " (it belongs to another database of this server)",
        _ => "",
    };
    control.conclude(answer, &format!("{} of {name}{hint}", text(verb))).map(|()| (Ended::Done, place))
}

/// Only a superuser or the role that prepared a branch may end it. After a change of logins, branches of the
/// old login's role remain. A member of that role may act as it.
async fn as_its_owner(mut control: Control, name: &PreparedName, verb: Verb) -> Result<Ended, Failed> {
    let owner = sqlx::query(
        "SELECT owner::text, session_user::text, \
                coalesce((SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = owner), false) \
           FROM pg_catalog.pg_prepared_xacts WHERE gid = $1 AND database = current_database()",
    )
    .bind(name.to_string())
    .fetch_optional(control.session());
    let read = bounded(owner).await.and_then(|row| {
        let read = |row: PgRow| Ok((row.try_get::<Option<String>, _>(0)?, column(&row, 1)?, row.try_get(2)?));
        row.map(read).transpose()
    });
    let Some((owner, login, is_superuser)) =
        control.conclude(read, "reading which role prepared the branch")?
    else {
        return Ok(Ended::Missing);
    };
    let login = Identifier::new(&login);
    let Some(owner) = owner else {
        return Err(Failed::Refused(HookError::new(format!(
            "{name} was prepared by a role that has been dropped (SQLSTATE 42501): only a superuser may end it. \
             Run `pactum branch finish` as one, for this database"
        )).with_sqlstate("42501")));
    };
    let owner = Identifier::new(&owner);
    let done = bounded(async {
        simple(control.session(), Sql::default().text("SET ROLE ").splice(&owner)).await?;
        unwarned(control.session(), order(verb, name)).await
    })
    .await;
    let done = match done {
        Ok(_) => Ok(Ended::Done),
        Err(error) if refusal(&error) == Some(KnownError::Missing) => Ok(Ended::Missing),
        Err(error) if code(&error).as_deref() == Some("42501") => {
            // A member of a superuser's role can become a superuser.
            let cure = if is_superuser {
                String::from("connect as that role")
            } else {
                format!("run GRANT {owner} TO {login}, or connect as that role")
            };
            Err(Failed::Refused(HookError::new(format!(
                "{name} was prepared by role {owner}, but {login} may not act as it (SQLSTATE 42501): {cure}; or \
                 end the branch as a superuser by `pactum branch finish`"
            )).with_sqlstate("42501")))
        }
        Err(error) => {
            let failed = unsettled(&format!("{} of {name} as {owner}", text(verb)), &error);
            return Err(if is_lost(&error) { Failed::Lost(failed) } else { Failed::Refused(failed) });
        }
    };
    // The connection now has another role.
    control.close();
    done
}
