//! Carries out what the [`Scheduler`] decides.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use pactum_timers::relay::SINK_GRACE;
use tokio::task::coop::{consume_budget, unconstrained};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::progress::Progress;
use crate::queue::Queue;
use crate::scheduler::rows::{Exchange, Rows};
use crate::scheduler::{Call, Scheduler};
use crate::sink::{Delivery, Sink};

/// Sends until the stop, or until the database fails.
pub(crate) async fn send(
    queue: Queue,
    sink: &impl Sink,
    progress: Option<&Arc<dyn Progress>>,
    stop: &CancellationToken,
    warn: impl Fn(&str),
) -> sqlx::Result<()> {
    let start = Instant::now();
    let limits = sink.limits();
    let mut scheduler = Scheduler::new(limits, sink.batch_max());
    let mut calls = FuturesUnordered::new();
    let mut idle = Some(queue);
    let mut exchanging = None;
    loop {
        if stop.is_cancelled() {
            scheduler.stop();
        }
        if scheduler.has_stopped() {
            return Ok(());
        }
        let now = start.elapsed();
        while let Some(call) = scheduler.poll_call(now) {
            calls.push(deliver(sink, call, limits.timeout + SINK_GRACE.get()));
        }
        if let Some(exchange) = scheduler.poll_exchange(now)
            && let Some(queue) = idle.take()
        {
            report(&exchange, &warn);
            exchanging = Some(spawn(queue, exchange, progress.cloned()));
        }
        // A sink that never waits must not keep the thread.
        consume_budget().await;
        tokio::select! {
            biased;
            Some(ended) = OptionFuture::from(exchanging.as_mut()) => {
                let (queue, rows) = ended.unwrap_or(Err(sqlx::Error::WorkerCrashed))?;
                idle = Some(queue);
                exchanging = None;
                scheduler.exchanged(rows, start.elapsed());
            }
            // Once tokio's budget for a task is used up, all other calls would be polled in vain, again and again.
            Some(first) = unconstrained(calls.next()) => {
                let now = start.elapsed();
                let others = std::iter::from_fn(|| unconstrained(calls.next()).now_or_never().flatten());
                for (call, deliveries) in std::iter::once(first).chain(others) {
                    scheduler.answered(call, deliveries, now);
                }
            }
            () = sleep_until(start + scheduler.poll_timeout(now)) => {}
        }
    }
}

/// In a task, since each of its round trips would otherwise wait until the sink pauses.
fn spawn(
    mut queue: Queue,
    exchange: Exchange,
    progress: Option<Arc<dyn Progress>>,
) -> AbortOnDropHandle<sqlx::Result<(Queue, Option<Rows>)>> {
    AbortOnDropHandle::new(tokio::spawn(async move {
        let rows = queue.exchange(exchange, progress.as_deref()).await?;
        Ok((queue, rows))
    }))
}

fn report(exchange: &Exchange, warn: &dyn Fn(&str)) {
    for hold in exchange.holds.values() {
        if hold.pause.is_some() {
            warn(&hold.why);
        } else {
            warn(&format!(
                "a message was rejected: see `pactum outbox list` for {}: {}",
                hold.row.1, hold.why
            ));
        }
    }
}

async fn deliver(sink: &impl Sink, call: Call, limit: Duration) -> (Call, Vec<Delivery>) {
    let count = call.messages.len();
    let sent = AssertUnwindSafe(async { sink.send(&call.messages).await }).catch_unwind();
    let problem = match timeout(limit, sent).await {
        Ok(Ok(deliveries)) if deliveries.len() == count => return (call, deliveries),
        Ok(Ok(deliveries)) => format!("the sink gave {} results for {count} messages", deliveries.len()),
        Ok(Err(_panic)) => String::from("the sink panicked"),
        Err(_elapsed) => String::from("the sink did not answer in time"),
    };
    (call, vec![Delivery::Again(problem); count])
}
