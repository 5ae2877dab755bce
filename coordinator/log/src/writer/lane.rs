//! One lane: a connection and the task that owns it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pactum_core::outcome::ProposalResult;
use pactum_core::time::RetryDelay;
use pactum_guards::panics::keep_running;
use pactum_timers::log::IDLE_CHECK;
use tokio::time::Instant;

use super::WriterState;
use crate::DecisionWriter;
use crate::causes::chain;

/// The pause between two attempts to connect. The cap is how late a coordinator may notice that its log is back.
pub(crate) const RECONNECT: RetryDelay =
    RetryDelay { first: Duration::from_millis(50), cap: Duration::from_secs(2) };

/// Runs a lane, and restarts it after a panic. Its batch was answered when it was dropped.
pub(super) async fn supervise(shared: Arc<WriterState>) {
    keep_running("a lane of the log writer", || run(Arc::clone(&shared))).await;
}

async fn run(shared: Arc<WriterState>) {
    let mut attempt = 0;
    loop {
        match shared.log.open_writer().await {
            // `open_writer` has tried a write, too.
            Ok(writer) => {
                let up = Up::new(&shared);
                let served = serve(&shared, writer).await;
                drop(up);
                match served {
                    Served::ToTheEnd => return,
                    // A log that accepts connections but fails each write counts as unavailable.
                    Served::UntilSpent { of_use } => attempt = if of_use { 0 } else { attempt + 1 },
                }
            }
            Err(error) => {
                attempt += 1;
                let error = chain(&error);
                tracing::warn!(error, attempt, "the decision log cannot be reached");
                shared.failed(error);
            }
        }
        // While no lane has a connection, waiting proposals are answered unknown.
        if shared.connected.load(Ordering::Acquire) == 0 && attempt > 0 {
            shared.give_up_waiting();
        }
        if shared.queue.is_closed() && attempt > 0 {
            return;
        }
        let delay = RECONNECT.after(attempt.max(1), rand::random());
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            () = shared.queue.closed() => {}
        }
    }
}

/// Counts a lane as connected until it is dropped, even by a panic.
struct Up<'a>(&'a WriterState);

impl<'a> Up<'a> {
    fn new(shared: &'a WriterState) -> Self {
        shared.is_up();
        Self(shared)
    }
}

impl Drop for Up<'_> {
    fn drop(&mut self) {
        self.0.is_down();
    }
}

/// Why a lane stopped using a connection.
enum Served {
    /// The queue is closed and empty.
    ToTheEnd,
    /// The connection cannot be used any more.
    UntilSpent {
        /// Whether it had answered anything.
        of_use: bool,
    },
}

/// Writes batches until the connection is spent, or the queue is closed and empty.
async fn serve(shared: &WriterState, mut writer: Box<dyn DecisionWriter>) -> Served {
    let config = &shared.config;
    let mut of_use = false;
    loop {
        let next = shared.queue.next(config.batch_rows, config.batch_bytes);
        let batch = match tokio::time::timeout(IDLE_CHECK.get(), next).await {
            Ok(Some(batch)) => batch,
            Ok(None) => return Served::ToTheEnd,
            Err(_idle) => match writer.check().await {
                Ok(()) => {
                    of_use = true;
                    continue;
                }
                Err(error) => {
                    let why = problem(shared, &*writer);
                    tracing::warn!(%error, why, "an idle connection to the decision log was given up");
                    shared.failed(why.unwrap_or_else(|| chain(&error)));
                    return Served::UntilSpent { of_use };
                }
            },
        };
        if let Err(error) =
            crate::heartbeats::check_aborts(&*shared.log, batch.incarnation, &batch.proposals).await
        {
            drop(batch);
            shared.failed(chain(&error));
            return Served::UntilSpent { of_use };
        }
        shared.rows.fetch_add(batch.proposals.len() as u64, Ordering::Relaxed);
        let began = Instant::now();
        let results = writer.write(batch.incarnation, &batch.proposals).await;
        let took = began.elapsed();
        let is_spent = results.contains(&ProposalResult::Unknown) || results.len() < batch.proposals.len();
        (shared.meter)(batch.proposals.len(), took, !is_spent);
        batch.answer(results);
        if is_spent {
            let why = problem(shared, &*writer);
            shared.failed(why.unwrap_or_else(|| "the answer to a write was lost".to_owned()));
            return Served::UntilSpent { of_use };
        }
        of_use = true;
    }
}

/// Why a writer is spent. If the log refuses writes, it is marked as unavailable at once, since the other lanes would
/// fail too.
fn problem(shared: &WriterState, writer: &dyn DecisionWriter) -> Option<String> {
    let problem = writer.problem()?;
    if problem.refuses_writes {
        shared.is_refusing();
    }
    Some(problem.text)
}
