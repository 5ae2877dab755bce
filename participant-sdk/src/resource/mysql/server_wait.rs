//! Lets a transaction catch up (wait until other transactions' commits are visible) when the service borrows its MySQL
//! connection. Borrowing is synchronous and cannot await, so the server does the waiting.
//!
//! We send a sleep loop ahead of the service's statement, which delays that statement. The loop cannot tell when to
//! stop, because MySQL has no SQL expression that lists prepared branches. So a background task applies the [waiting
//! rule](crate::resource::waiting) and then ends the loop from another session. The two sessions signal each other with
//! two user locks, "waits" and "go", whose names contain a random number:
//!
//! ```text
//! the branch:  takes "waits" ── sleeps until "go" is taken ───────── frees "waits" ── runs the statement
//! the task:    catches up ── sees "waits", takes "go", asks for "waits" ── gets it, frees both
//! ```
//!
//! A time limit or `KILL QUERY` can end the loop early without an error, and the service's statement could then read
//! old rows. So the branch votes yes only if the background task confirms that the loop ran until its signal.

use std::sync::{Arc, Mutex, PoisonError};

use pactum_core::vote::{AbortKind, AbortReason};
use pactum_timers::sdk::CATCH_UP_ANSWER;
use sqlx::{Connection as _, MySqlConnection};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::sql::{Sql, abort_reason, is_on, send};
use super::state::Inner;
use crate::context::Context;
use crate::context::sightings::Used;
use crate::resource::limits::prompt;
use crate::resource::waiting::ahead::{clear_the_way, send_ahead};
use crate::resource::waiting::in_transaction::wait_or_abort;
use crate::resource::waiting::pause;
use crate::session::resource::HookError;

/// The SQL for one of the sleep loop's 1000 rounds. It sleeps for half a millisecond plus a quarter of the time waited
/// so far, and at most for 0.1 s.
const SLEEP: &str = "SLEEP(LEAST(0.1, 0.0005 + ABS(TIMESTAMPDIFF(MICROSECOND, NOW(6), SYSDATE(6))) / 4e6))";

/// The sleep loops of one local transaction. Clones share the list.
#[derive(Clone, Debug, Default)]
pub(super) struct SentWaits(Arc<Mutex<Vec<ServerWait>>>);

impl SentWaits {
    pub(super) fn push(&self, wait: ServerWait) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(wait);
    }

    pub(super) fn take(&self) -> Vec<ServerWait> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// A sleep loop that was sent to the server. The channel fires when the background task has ended the loop.
#[derive(Debug)]
pub(super) struct ServerWait(oneshot::Receiver<()>);

impl ServerWait {
    /// Sends the sleep loop and starts the task that will end it. Returns `None` if the loop cannot be sent now.
    pub(super) fn send(
        inner: &Arc<Inner>,
        connection: &mut MySqlConnection,
        context: &Context,
        used: Used,
    ) -> Option<Self> {
        let runtime = Handle::try_current().ok()?;

        // Read the pending answers first, because sqlx sends no new command before it has read the answers to earlier
        // ones.
        let has_queued_rollback = connection.should_flush();
        match clear_the_way(connection.flush(), context.time_left()) {
            Some(Ok(())) => {}
            // An earlier statement has failed, and the flush has consumed the error that the program would have
            // received from its next statement. MySQL keeps the transaction open after an error, so we abort it here.
            Some(Err(error)) => {
                context.interrupt_for(abort_reason("a statement has failed", &error));
                return None;
            }
            None if has_queued_rollback => return None,
            // The future of the flush was dropped, perhaps in the middle of a packet, so the connection can no longer
            // be used.
            None => {
                let problem = "read all rows of a statement before you turn to another database";
                context.interrupt_for(AbortReason::new(AbortKind::LocalFailure, problem));
                return None;
            }
        }

        let ticket: u64 = rand::random();
        let sql =
            waits(Sql::default().text("DO GET_LOCK("), ticket).text(", 0), BENCHMARK(1000, IF(IS_FREE_LOCK(");
        let sql = go(sql, ticket).text("), ").text(SLEEP).text(", 0)), RELEASE_LOCK(");
        send_ahead(send(connection, waits(sql, ticket).text(")")));

        let (ended, has_ended) = oneshot::channel();
        runtime.spawn(end_when_caught_up(Arc::clone(inner), context.clone(), used, ticket, ended));
        Some(Self(has_ended))
    }

    /// Checks that the background task ended the loop, and not a time limit. Call this after the server has answered
    /// the loop.
    ///
    /// # Errors
    /// The loop may have ended before the transaction had caught up. The branch must vote no.
    pub(super) async fn confirm(self) -> Result<(), AbortReason> {
        match timeout(CATCH_UP_ANSWER.get(), self.0).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(AbortReason::new(
                AbortKind::LockTimeout,
                "its wait for the commits of others was interrupted",
            )),
        }
    }
}

async fn end_when_caught_up(
    inner: Arc<Inner>,
    context: Context,
    used: Used,
    ticket: u64,
    ended: oneshot::Sender<()>,
) {
    wait_or_abort(&inner, &context, used).await;

    // Repeat the signal until it finds the loop running, because the loop may not have reached the server yet.
    let began = Instant::now();
    while !signal(&inner, ticket).await.unwrap_or(false) {
        if ended.is_closed() && began.elapsed() >= CATCH_UP_ANSWER.get() {
            return;
        }
        pause(began).await;
    }
    ended.send(()).ok();
}

/// Tells the loop to stop. Returns true if the loop was running and has now ended.
async fn signal(inner: &Inner, ticket: u64) -> Result<bool, HookError> {
    let sql = waits(Sql::default().text("SELECT IF(IS_FREE_LOCK("), ticket).text("), 0, IF(GET_LOCK(");
    let sql = waits(go(sql, ticket).text(", 0), GET_LOCK("), ticket).text(", 1), 0)); DO RELEASE_LOCK(");
    let sql = waits(go(sql, ticket).text("), RELEASE_LOCK("), ticket).text(")");

    let mut control = inner.monitoring().or(inner.phase_two()).acquire().await?;
    let rows = prompt(send(control.session(), sql)).await;
    let has_ended = rows.and_then(|rows| is_on(rows.first().ok_or(sqlx::Error::RowNotFound)?, 0));
    Ok(control.conclude(has_ended, "ending the wait of a branch")?)
}

fn waits(sql: Sql, ticket: u64) -> Sql {
    sql.text("'pactum:waits:").splice(&ticket).text("'")
}

fn go(sql: Sql, ticket: u64) -> Sql {
    sql.text("'pactum:go:").splice(&ticket).text("'")
}
