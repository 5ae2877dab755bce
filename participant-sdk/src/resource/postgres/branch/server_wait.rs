//! Lets a transaction catch up when it borrows a connection. A borrow cannot await, so the server waits instead.
//!
//! The loop in `server_wait.sql` is sent ahead of the service's statement, and ends when the branches that are prepared now have
//! ended. That is always enough, and usually takes no longer than one commit. But the server does not know the decisions. It also
//! waits for an undecided branch, whose transaction may need our locks, and for a commit that an unrelated outage holds up.
//!
//! So a task watches the loop, which holds an advisory lock with a random *ticket*. If the task finds that lock, it applies the
//! exact [rule](crate::resource::waiting), and then asks for the lock. The loop takes that request as the signal to end. The ticket
//! keeps a late signal from ending a later wait, and a lost signal is repeated.

use std::sync::{Arc, Weak};
use std::time::Duration;

use pactum_core::id::PreparedName;
use pactum_timers::sdk::{CATCH_UP_ANSWER, CATCH_UP_WATCH};
use tokio::time::sleep;

use crate::context::Context;
use crate::context::sightings::Used;
use crate::resource::limits::prompt;
use crate::resource::postgres::state::Inner;
use crate::resource::waiting::in_transaction::wait_or_abort;
use crate::session::resource::HookError;

/// The loop, inside a savepoint that frees its locks. `time_left` is that of the transaction.
///
/// A service could take a timeout of the loop for one of its own statement, and go on from a savepoint with old rows. So the
/// loop's time limit ends only after the transaction's. It is in whole minutes, so that `pg_stat_statements` keeps few entries.
pub(crate) fn wait_sql(time_left: Duration) -> String {
    const LOOP: &str = include_str!("server_wait.sql");
    /// The longest limit that PostgreSQL accepts.
    const MINUTES_MAX: u64 = i32::MAX as u64 / 60_000;

    let minutes = (time_left.as_secs() / 60 + 1).min(MINUTES_MAX);
    format!(
        "SAVEPOINT pactum_wait; SET LOCAL statement_timeout = '{minutes}min'; {LOOP}; \
         ROLLBACK TO pactum_wait; RELEASE pactum_wait"
    )
}

/// The ticket of each of these branches, or null if it does not wait.
const TICKETS: &str = "\
WITH held AS MATERIALIZED (SELECT classid::int, objid::int FROM pg_catalog.pg_lock_status() WHERE locktype = 'advisory' AND granted)
SELECT (SELECT min(objid) FROM held WHERE classid = hashtext(name))
FROM unnest($1::text[]) WITH ORDINALITY AS asked (name, place) ORDER BY place";

const SIGNAL: &str = "SELECT pg_advisory_xact_lock(hashtext($1), $2)";

/// The task that watches a branch's latest wait stops when this is dropped. It finishes its query first, since a connection
/// with a cancelled query would be closed.
#[derive(Debug, Default)]
pub(crate) struct Watcher(Arc<()>);

impl Watcher {
    pub(in crate::resource::postgres) fn start(
        inner: &Arc<Inner>,
        name: &PreparedName,
        context: &Context,
        used: Used,
    ) -> Self {
        let watcher = Self::default();
        // On a thread without a runtime, the loop ends only by itself.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(watch(
                Arc::downgrade(&watcher.0),
                Arc::clone(inner),
                name.to_string(),
                context.clone(),
                used,
            ));
        }
        watcher
    }
}

/// No driver tells when the loop has begun or ended. So this goes on looking, less and less often.
async fn watch(watcher: Weak<()>, inner: Arc<Inner>, branch: String, context: Context, used: Used) {
    let mut pause = CATCH_UP_WATCH.get();
    loop {
        sleep(pause).await;
        if watcher.strong_count() == 0 {
            return;
        }
        pause = (pause * 2).min(CATCH_UP_ANSWER.get());

        let ticket = inner.tickets.ask(&branch, |branches| tickets(&inner, branches)).await;
        // If the watcher was replaced meanwhile, the ticket may be of a later wait, which has used more databases.
        if let Ok(Some(ticket)) = ticket
            && watcher.strong_count() > 0
        {
            wait_or_abort(&inner, &context, used.clone()).await;
            if let Err(error) = Box::pin(signal(&inner, &branch, ticket)).await {
                tracing::debug!(branch, %error, "a branch goes on waiting for other commits");
            }
        }
    }
}

async fn tickets(inner: &Inner, branches: Vec<String>) -> Result<Vec<Option<i32>>, HookError> {
    let mut control = inner.looking().or(&inner.ending().connections).acquire().await?;
    let found = prompt(sqlx::query_scalar(TICKETS).bind(branches).fetch_all(control.session())).await;
    Ok(control.conclude(found, "looking for branches that catch up")?)
}

async fn signal(inner: &Inner, branch: &str, ticket: i32) -> Result<(), HookError> {
    let mut control = inner.looking().or(&inner.ending().connections).acquire().await?;
    let sent = prompt(sqlx::query(SIGNAL).bind(branch).bind(ticket).execute(control.session())).await;
    control.conclude(sent, "ending the wait of a branch")?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loop_outlasts_its_transaction() {
        for (seconds, limit) in [(0, "'1min'"), (59, "'1min'"), (60, "'2min'"), (3600, "'61min'")] {
            assert!(wait_sql(Duration::from_secs(seconds)).contains(limit), "{seconds}");
        }
    }
}
