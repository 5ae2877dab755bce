//! A connection on which a relay reads or changes its outbox.

use pactum_guards::no_time_limits;
use pactum_guards::session::{self, Pooler};
use sqlx::PgConnection;
use sqlx::postgres::{PgConnectOptions, PgRow};
use tokio::sync::Mutex;

use crate::statement::{Statement, in_time, run};

/// The table is usually empty, so its statistics are wrong just when it is large. These settings leave the planner only the
/// plans whose cost does not grow with the backlog. A lost delete causes no more than a repetition. A relay that stands still
/// must not keep rows locked for its successor.
const BEGIN: &str = concat!(
    "BEGIN ISOLATION LEVEL READ COMMITTED; ",
    no_time_limits!(is_local = true),
    "; SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL enable_sort = off; \
     SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off; SET LOCAL enable_material = off; SET LOCAL jit = off; \
     SET LOCAL plan_cache_mode = force_generic_plan; SET LOCAL max_parallel_workers_per_gather = 0; \
     SET LOCAL synchronous_commit = off; SET LOCAL idle_in_transaction_session_timeout = '5s'; \
     SET LOCAL statement_timeout = '25s'"
);

pub(crate) struct Link {
    connection: Mutex<PgConnection>,
    options: PgConnectOptions,
}

impl Link {
    pub(crate) async fn open(options: &PgConnectOptions) -> sqlx::Result<Self> {
        let connection = in_time(session::open(options, Pooler::Tolerated)).await?;
        Ok(Self { connection: Mutex::new(connection), options: options.clone() })
    }

    pub(crate) fn options(&self) -> &PgConnectOptions {
        &self.options
    }

    /// Runs the statements in one transaction, and returns the rows of the last.
    pub(crate) async fn run(
        &self,
        statements: impl Fn() -> Vec<Statement<'static>>,
    ) -> sqlx::Result<Vec<PgRow>> {
        let mut connection = self.connection.lock().await;
        match run(&mut connection, BEGIN, statements()).await {
            // No transaction can lift `idle_session_timeout`. If the relay failed for it, a slow receiver would get the same
            // messages again and again.
            Err(error) if was_closed_while_idle(&error) => {
                *connection = Self::open(&self.options).await?.connection.into_inner();
                run(&mut connection, BEGIN, statements()).await
            }
            found => found,
        }
    }
}

/// On a Unix socket the request fails before the server's reason is read.
fn was_closed_while_idle(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Io(error) if error.kind() == std::io::ErrorKind::BrokenPipe)
        || error.as_database_error().is_some_and(|error| error.code().as_deref() == Some("57P05"))
}
