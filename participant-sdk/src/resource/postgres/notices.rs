//! Decides when to listen for the WARNINGs of a server, which make a result unknown (`pactum_guards::notices`).
//!
//! In a program without a subscriber, listening has a side effect: `tracing` stops sending events to the `log` crate.
//! So it does not begin there until a server has a synchronous standby.

use std::sync::atomic::{AtomicBool, Ordering};

pub(super) use pactum_guards::notices::can_hear;
use pactum_guards::notices::with_warning;
use sqlx::PgConnection;
use sqlx::postgres::PgRow;
use tracing::dispatcher;
use tracing::subscriber::NoSubscriber;

use super::sql::{Answers, Sql, column, run, simple};

/// Whether any server of this process has a synchronous standby, so that a commit's wait may be cancelled.
static HAS_STANDBY: AtomicBool = AtomicBool::new(false);

/// Whether commits on this server wait for a standby: `true` or `false`.
pub(super) const WAITS_FOR_STANDBY: &str = "(current_setting('synchronous_standby_names') <> '')::text";

/// Stores the answer to [`WAITS_FOR_STANDBY`].
pub(super) fn saw(waits_for_standby: &str) -> bool {
    let waits = waits_for_standby == "true";
    if waits {
        HAS_STANDBY.store(true, Ordering::Relaxed);
    }
    waits
}

/// Sends a message. Returns the first warning that came with the answers.
pub(super) async fn listen(
    session: &mut PgConnection,
    sql: Sql,
) -> Result<(Answers, Option<String>), sqlx::Error> {
    let has_subscriber = dispatcher::get_default(|current| !current.is::<NoSubscriber>());
    if has_subscriber || HAS_STANDBY.load(Ordering::Relaxed) {
        let (answer, warning) = with_warning(run(session, sql)).await;
        return Ok((answer?, warning));
    }
    let answers = run(&mut *session, sql).await?;
    // Ask afterwards, since the standby may have been configured meanwhile.
    let asked = simple(session, Sql::default().text("SELECT ").text(WAITS_FOR_STANDBY)).await?;
    let waits = saw(&column(asked.first().ok_or(sqlx::Error::RowNotFound)?, 0)?);
    let unheard =
        || String::from("a synchronous standby was configured before this program listened for warnings");
    Ok((answers, waits.then(unheard)))
}

/// Sends a message to which only the server itself can add a warning. A warning becomes an error that
/// [`is_lost`](super::sql::is_lost) counts as unknown. Returns the last rows.
pub(super) async fn unwarned(session: &mut PgConnection, sql: Sql) -> Result<Vec<PgRow>, sqlx::Error> {
    match listen(session, sql).await? {
        (answers, None) => Ok(answers.rows),
        (_, Some(warning)) => {
            Err(sqlx::Error::Protocol(format!("the server answered with a warning: {warning}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use sqlx::Connection as _;

    use super::*;

    #[tokio::test]
    async fn a_warning_is_heard_beside_the_answer_that_it_came_with() {
        let server = pactum_postgres_server::PostgresServer::start().unwrap();
        let mut session = PgConnection::connect(&server.url("postgres")).await.unwrap();
        // Another connection gets a warning first.
        sqlx::raw_sql("COMMIT").execute(&mut session).await.unwrap();
        // COMMIT without a transaction causes a warning.
        for (sql, is_warned) in [("SELECT 1", false), ("COMMIT", true), ("SELECT 1", false)] {
            let (answer, warning) = with_warning(sqlx::raw_sql(sql).execute(&mut session)).await;
            answer.unwrap();
            assert_eq!(warning.is_some(), is_warned, "{sql}: {warning:?}");
        }
        // The first one counts, also for a call around the one that heard it.
        let sql = "DO $$ BEGIN RAISE NOTICE 'no'; RAISE WARNING 'first'; RAISE WARNING 'second'; END $$";
        let ((answer, inner), outer) =
            with_warning(with_warning(sqlx::raw_sql(sql).execute(&mut session))).await;
        answer.unwrap();
        assert_eq!([inner.as_deref(), outer.as_deref()], [Some("first"); 2]);
    }
}
