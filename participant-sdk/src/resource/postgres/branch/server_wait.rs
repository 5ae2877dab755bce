//! Lets a transaction catch up (wait until other transactions' commits are visible) when the service borrows its
//! PostgreSQL connection. Borrowing is synchronous and cannot await, so the server does the waiting.
//!
//! We send the loop in `server_wait.sql` ahead of the service's statement. The loop ends when all branches that were
//! prepared at its start have ended. That is always long enough, and usually takes no longer than one commit. But it
//! can be too long, because the server does not know the decisions. The loop also waits for an undecided branch, whose
//! transaction may need our locks, and for a commit that is held up by an outage that does not concern us.
//!
//! So a background task can end the loop early. The loop holds an advisory lock whose key includes a random number, the
//! *ticket*. When the task finds that lock, it applies the exact [waiting rule](crate::resource::waiting), and then
//! takes the lock with the two keys swapped, until the loop has ended. The loop tries that lock at each look, which
//! costs far less than listing all locks. Each wait has a new ticket, so a late signal cannot end
//! a later wait. If a signal is lost, the task sends it again.
//!
//! The loop is one recursive query, so that an owned session can keep its plan. It takes the lock only once it has run for
//! a while. It repeats its look by a function in a select list, because the server would cache one in a FROM clause.

use std::sync::{Arc, Weak};
use std::time::Duration;

use pactum_core::id::PreparedName;
use pactum_timers::sdk::{CATCH_UP_ANSWER, CATCH_UP_WATCH};
use tokio::time::sleep;

use crate::context::Context;
use crate::context::sightings::Used;
use crate::resource::limits::prompt;
use crate::resource::postgres::sessions::sql::loop_in;
use crate::resource::postgres::state::Inner;
use crate::resource::waiting::in_transaction::wait_or_abort;
use crate::session::resource::HookError;

/// Returns the SQL of the wait loop. The loop runs inside a savepoint, whose rollback releases the loop's locks.
/// `time_left` is the time until the transaction's deadline.
///
/// The loop's time limit ends after that deadline. If the loop timed out earlier, the service could mistake the error
/// for one of its own statement, roll back to a savepoint, and go on reading old rows. The limit is rounded up to whole
/// minutes, so that `pg_stat_statements` keeps few entries for it.
pub(crate) fn wait_sql(time_left: Duration, is_prepared: bool) -> String {
    const CURRENT: &str = "(SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database())";
    /// The longest `statement_timeout` that PostgreSQL accepts, in minutes.
    const MINUTES_MAX: u64 = i32::MAX as u64 / 60_000;

    let minutes = (time_left.as_secs() / 60 + 1).min(MINUTES_MAX);
    let wait = if is_prepared { String::from("EXECUTE pactum_wait") } else { loop_in(&CURRENT) };
    format!(
        "SAVEPOINT pactum_wait; SET LOCAL statement_timeout = '{minutes}min'; {wait}; \
         ROLLBACK TO pactum_wait; RELEASE pactum_wait"
    )
}

/// For each branch name in `$1`, returns the ticket of its running wait loop, or null if the branch is not waiting. Young
/// branches usually end sooner than a signal would arrive, so no loop is looked for while there are only those.
const TICKETS: &str = "\
WITH held AS MATERIALIZED (SELECT classid::int, objid::int FROM pg_catalog.pg_lock_status() WHERE locktype = 'advisory' AND granted
    AND EXISTS (SELECT FROM pg_catalog.pg_prepared_xact() WHERE prepared NOT BETWEEN now() - interval '100 ms' AND clock_timestamp()))
SELECT (SELECT min(objid) FROM held WHERE classid = hashtext(name))
FROM unnest($1::text[]) WITH ORDINALITY AS asked (name, place) ORDER BY place";

/// Ends several loops with one connection, which it occupies until their next looks. Commits need the other connections.
const SIGNAL: &str = "\
SELECT pg_advisory_xact_lock(ticket, hashtext(name)) FROM unnest($1::text[], $2::int[]) AS loops (name, ticket) UNION ALL
SELECT pg_advisory_xact_lock(hashtext(name), ticket) FROM unnest($1::text[], $2::int[]) AS loops (name, ticket)";

/// A handle to the task that watches a branch's latest wait loop. Dropping the handle stops the task. The task finishes
/// its current query first, because cancelling a query would close the connection.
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
        // On a thread without a Tokio runtime no task can start. Nothing then ends the server's wait loop early, so it
        // runs until the prepared branches have ended.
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

/// Polls for the branch's wait loop, and ends the loop once the commits that the transaction may have seen are visible.
/// Drivers do not report when the loop begins or ends, so the polling goes on, at growing intervals, until the watcher
/// is dropped.
async fn watch(watcher: Weak<()>, inner: Arc<Inner>, branch: String, context: Context, used: Used) {
    let mut pause = CATCH_UP_WATCH.get();
    loop {
        sleep(pause).await;
        if watcher.strong_count() == 0 {
            return;
        }
        pause = (pause * 2).min(CATCH_UP_ANSWER.get());

        let ticket = inner.tickets.ask(&branch, |branches| tickets(&inner, branches)).await;
        // Check again that the `Watcher` handle exists. If a new wait has replaced it during the query, the ticket may
        // belong to that later wait, which must cover more databases than `used` names.
        if let Ok(Some(ticket)) = ticket
            && watcher.strong_count() > 0
        {
            wait_or_abort(&inner, &context, used.clone()).await;
            let ended = (branch.clone(), ticket);
            if let Err(error) = Box::pin(inner.signals.ask(&ended, |loops| signal(&inner, loops))).await {
                tracing::debug!(branch, %error, "a branch goes on waiting for other commits");
            }
        }
    }
}

async fn tickets(inner: &Inner, branches: Vec<String>) -> Result<Vec<Option<i32>>, HookError> {
    let mut control = inner.monitoring().or(&inner.phase_two().connections).acquire().await?;
    let found = prompt(sqlx::query_scalar(TICKETS).bind(branches).fetch_all(control.session())).await;
    Ok(control.conclude(found, "looking for branches that catch up")?)
}

async fn signal(inner: &Inner, loops: Vec<(String, i32)>) -> Result<Vec<()>, HookError> {
    let (branches, tickets): (Vec<_>, Vec<_>) = loops.into_iter().unzip();
    let mut control = inner.monitoring().or(&inner.phase_two().connections).acquire().await?;
    let sent = prompt(sqlx::query(SIGNAL).bind(branches).bind(&tickets).execute(control.session())).await;
    control.conclude(sent, "ending the wait of a branch")?;
    Ok(vec![(); tickets.len()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loop_outlasts_its_transaction() {
        for (seconds, limit) in [(0, "'1min'"), (59, "'1min'"), (60, "'2min'"), (3600, "'61min'")] {
            assert!(wait_sql(Duration::from_secs(seconds), false).contains(limit), "{seconds}");
        }
    }
}
