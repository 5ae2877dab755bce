//! Decides when to listen for the WARNINGs of a server, which make a result unknown (`pactum_guards::notices`).
//!
//! In a program without a subscriber, listening has a side effect: `tracing` stops sending events to the `log` crate.
//! So if that crate has a logger, listening does not begin until a server has a synchronous standby. Until then each
//! PREPARE and commit costs another round trip (`warnings.rs`).

use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) use pactum_guards::notices::{can_hear, with_warning};
use tracing::dispatcher;
use tracing::instrument::WithSubscriber as _;
use tracing::subscriber::NoSubscriber;

/// Whether any server of this process has a synchronous standby, so that a commit's wait may be cancelled.
static HAS_STANDBY: AtomicBool = AtomicBool::new(false);

/// Whether commits on this server wait for a standby: `true` or `false`.
macro_rules! waits_for_standby {
    () => {
        "(current_setting('synchronous_standby_names') <> '')::text"
    };
}
pub(crate) use waits_for_standby;

/// The same as a constant.
pub(crate) const WAITS_FOR_STANDBY: &str = waits_for_standby!();

/// Stores the answer to [`WAITS_FOR_STANDBY`].
pub(crate) fn saw(waits_for_standby: &str) -> bool {
    let waits = waits_for_standby == "true";
    if waits {
        HAS_STANDBY.store(true, Ordering::Relaxed);
    }
    waits
}

/// Whether a connection of sqlx may listen for warnings.
pub(crate) fn may_listen() -> bool {
    HAS_STANDBY.load(Ordering::Relaxed)
        || log::max_level() == log::LevelFilter::Off
        || dispatcher::get_default(|current| !current.is::<NoSubscriber>())
}

/// Keeps a statement whose text contains the service's values out of sqlx's log.
pub(crate) async fn unlogged<T>(statement: impl Future<Output = T>) -> T {
    if !may_listen() {
        return statement.await;
    }
    // `with_warning` ensures that `tracing` does not switch the event off for all later statements.
    with_warning(statement).with_subscriber(tracing::Dispatch::none()).await.0
}

#[cfg(test)]
mod tests {
    use sqlx::{Connection as _, PgConnection};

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
