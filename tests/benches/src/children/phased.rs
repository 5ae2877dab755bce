//! Generates load without a pause while participants are made absent. Transactions are counted by the phase in which
//! they began: before, during or after the absence.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use pactum::Outcome;
use pactum_bench::harness::wire::{Report, UNCLEAR};
use pactum_bench::load::submit::Submitter;
use pactum_bench::report::latencies::Latencies;
use pactum_process::{Parent, report};
use pactum_terminal::{Context as _, Failure};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::children::orders::{Phase, PhaseMeasured, PhasedOrders, Turn};

/// Instead of a phase: no more transactions begin.
const ENDING: usize = usize::MAX;
/// The pause after an error, since errors may come at once.
const ERROR_PAUSE: Duration = Duration::from_millis(10);

/// Starts the load, follows the orders about phases, and reports at the end.
pub(crate) async fn run(orders: PhasedOrders, parent: &mut Parent) -> Result<(), Failure> {
    let PhasedOrders { work, in_flight } = orders;
    let application = Submitter::open(work).await?;
    let phases = Phase::ALL.iter().map(|_| Mutex::default()).collect();
    let shared = Arc::new(Shared { application, phase: AtomicUsize::new(0), phases });
    let mut workers = JoinSet::new();
    for _ in 0..in_flight {
        workers.spawn(work_on(Arc::clone(&shared)));
    }
    report(&Report::READY);
    let (mut present, mut since) = (0, Instant::now());
    loop {
        let turn = parent.order::<Turn>().await.context(UNCLEAR)?;
        // On a slow machine a phase lasts until it has a result. Each transaction has a time limit.
        while turn.is_some() && shared.tally(present).is_empty() {
            sleep(Duration::from_millis(10)).await;
        }
        shared.tally(present).measured.seconds += since.elapsed().as_secs_f64();
        since = Instant::now();
        match turn {
            Some(Turn::Phase(phase)) => {
                present = phase as usize;
                shared.phase.store(present, Ordering::SeqCst);
                report(&Report::Began);
            }
            Some(Turn::End) => break,
            // The parent has ended, so no report is needed.
            None => return Ok(()),
        }
    }
    shared.phase.store(ENDING, Ordering::SeqCst);
    while let Some(ended) = workers.join_next().await {
        ended.context("a worker failed")?;
    }
    let measured: Vec<PhaseMeasured> =
        Phase::ALL.iter().map(|phase| shared.tally(*phase as usize).measured()).collect();
    super::report_results(&measured);
    parent.gone().await;
    Ok(())
}

/// State that the workers share.
struct Shared {
    application: Submitter,
    phase: AtomicUsize,
    phases: Vec<Mutex<Tally>>,
}

impl Shared {
    fn tally(&self, phase: usize) -> parking_lot::MutexGuard<'_, Tally> {
        self.phases[phase].lock()
    }
}

/// Results of the transactions that began in one phase.
#[derive(Default)]
struct Tally {
    /// Everything except the quantiles.
    measured: PhaseMeasured,
    answers: Latencies,
}

impl Tally {
    fn is_empty(&self) -> bool {
        self.measured.committed + self.measured.errors == 0 && self.measured.aborted.is_empty()
    }

    fn add(&mut self, answer: Result<Outcome, pactum::CommitError>, took: Duration) {
        let (measured, took_ms) = (&mut self.measured, took.as_secs_f64() * 1000.0);
        let outcome = match answer {
            Ok(outcome) => outcome,
            Err(error) => {
                measured.errors += 1;
                measured.first_error.get_or_insert_with(|| error.to_string());
                return;
            }
        };
        self.answers.record(took);
        if let Some(reason) = outcome.abort_reason() {
            *measured.aborted.entry(format!("{:?}", reason.kind)).or_insert(0) += 1;
            measured.longest_abort_ms = measured.longest_abort_ms.max(took_ms);
        } else {
            measured.committed += 1;
            measured.longest_commit_ms = measured.longest_commit_ms.max(took_ms);
        }
    }

    fn measured(&self) -> PhaseMeasured {
        let quantile = |quantile| self.answers.quantile_ms(quantile);
        PhaseMeasured { p50_ms: quantile(0.5), p99_ms: quantile(0.99), ..self.measured.clone() }
    }
}

async fn work_on(shared: Arc<Shared>) {
    loop {
        let phase = shared.phase.load(Ordering::Relaxed);
        if phase == ENDING {
            return;
        }
        let began = Instant::now();
        let answer = shared.application.submit().await;
        let is_error = answer.is_err();
        shared.tally(phase).add(answer, began.elapsed());
        if is_error {
            sleep(ERROR_PAUSE).await;
        }
    }
}
