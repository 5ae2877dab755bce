//! Workers that each repeat a piece of work, and the latencies of that.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use pactum::BoxError;
use pactum_process::report;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::wire::{Measured, Report};
use crate::participant::bank::Transfers;
use crate::report::conflicts::Conflicts;
use crate::report::latencies::Latencies;

/// The number of histograms that workers share: enough to avoid contention, and few enough to save memory.
const PARTS: usize = 16;

/// How much longer than asked the warm-up may last until each worker has done its work once, and has its connections.
const FIRST_MAX: Duration = Duration::from_secs(30);
/// A measurement that is past its time ends if nothing was done for this long.
const STANDSTILL_MAX: Duration = Duration::from_secs(30);

/// A piece of work that is repeated. Each task of a load has a worker of its own.
pub(crate) trait Worker: Send + 'static {
    /// Does the work once. Returns the number of units done: transactions, calls or rows. A worker that moves money draws
    /// its accounts from `transfers`.
    fn once(&mut self, transfers: Transfers) -> impl Future<Output = Result<u64, BoxError>> + Send;

    /// How many runs this worker has repeated, and how many of its transfers have failed.
    fn conflicts(&self) -> Conflicts {
        Conflicts::default()
    }
}

/// State that all workers of a run write to.
struct Tally {
    /// [`WARMING`], [`MEASURING`] or [`ENDING`].
    phase: AtomicU8,
    /// A permit for each worker that has done its work once.
    warm: Semaphore,
    done: AtomicU64,
    done_in_all: AtomicU64,
    errors: AtomicU64,
    first_error: Mutex<Option<String>>,
    latencies: Vec<Mutex<Latencies>>,
}

const WARMING: u8 = 0;
const MEASURING: u8 = 1;
const ENDING: u8 = 2;

/// How long a run lasts. The fields are those of [`Run`](crate::harness::wire::Run).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Length {
    pub(crate) warm_up: Duration,
    pub(crate) measure: Duration,
    pub(crate) done_min: u64,
}

impl Tally {
    /// Waits until this much is done. Ends early after an error, or if the workers hang; the results show both.
    async fn until_done(&self, done_min: u64) {
        let (mut done, mut since) = (self.done.load(Ordering::SeqCst), Instant::now());
        while done < done_min && self.errors.load(Ordering::SeqCst) == 0 && since.elapsed() < STANDSTILL_MAX {
            sleep(Duration::from_millis(10)).await;
            let now = self.done.load(Ordering::SeqCst);
            if now > done {
                (done, since) = (now, Instant::now());
            }
        }
    }
}

/// Runs the workers until the time is over and enough is done. Reports the begin and the end of the measured time.
pub(crate) async fn drive<W: Worker>(workers: Vec<W>, length: Length) -> Measured {
    let Length { warm_up, measure, done_min } = length;
    let tally = Arc::new(Tally {
        phase: AtomicU8::new(WARMING),
        warm: Semaphore::new(0),
        done: AtomicU64::new(0),
        done_in_all: AtomicU64::new(0),
        errors: AtomicU64::new(0),
        first_error: Mutex::default(),
        latencies: (0..PARTS).map(|_| Mutex::default()).collect(),
    });
    let (mut tasks, count) = (JoinSet::new(), workers.len());
    for (place, worker) in workers.into_iter().enumerate() {
        tasks.spawn(work(worker, Transfers::new(place, count), place % PARTS, Arc::clone(&tally)));
    }
    sleep(warm_up).await;
    let all = u32::try_from(tasks.len()).unwrap_or(u32::MAX);
    if done_min > 0 {
        // If some hang, the results show it.
        drop(timeout(FIRST_MAX, tally.warm.acquire_many(all)).await);
    }
    report(&Report::Began);
    let began = Instant::now();
    let began_at = SystemTime::now();
    tally.phase.store(MEASURING, Ordering::SeqCst);
    sleep(measure).await;
    tally.until_done(done_min).await;
    tally.phase.store(ENDING, Ordering::SeqCst);
    let lasted = began.elapsed();
    let done = tally.done.load(Ordering::SeqCst);
    report(&Report::Ending);
    let mut conflicts = Conflicts::default();
    while let Some(ended) = tasks.join_next().await {
        conflicts.add(ended.unwrap_or_default());
    }
    conflicts.committed = tally.done_in_all.load(Ordering::SeqCst);

    let mut all = Latencies::default();
    for part in &tally.latencies {
        all.add(&part.lock());
    }
    let first_error = tally.first_error.lock().take();
    Measured {
        period: Some(began_at..began_at + lasted),
        seconds: lasted.as_secs_f64(),
        done,
        done_in_all: tally.done_in_all.load(Ordering::SeqCst),
        errors: tally.errors.load(Ordering::SeqCst),
        first_error,
        p50_ms: all.quantile_ms(0.5),
        p99_ms: all.quantile_ms(0.99),
        p999_ms: all.quantile_ms(0.999),
        conflicts,
    }
}

async fn work<W: Worker>(mut worker: W, transfers: Transfers, place: usize, tally: Arc<Tally>) -> Conflicts {
    let (mut is_warm, mut longest) = (false, Duration::ZERO);
    while tally.phase.load(Ordering::Relaxed) != ENDING {
        let began = Instant::now();
        let result = worker.once(transfers).await;
        let took = began.elapsed();
        longest = longest.max(took);
        match result {
            Ok(units) => {
                tally.done_in_all.fetch_add(units, Ordering::Relaxed);
                if tally.phase.load(Ordering::Relaxed) == MEASURING {
                    tally.done.fetch_add(units, Ordering::Relaxed);
                    let latencies = &tally.latencies[place];
                    latencies.lock().record(took);
                }
            }
            Err(error) => {
                tally.errors.fetch_add(1, Ordering::Relaxed);
                tally.first_error.lock().get_or_insert_with(|| error.to_string());
                // Errors may come at once. Without a pause this loop would take all processor time.
                sleep(Duration::from_millis(10)).await;
            }
        }
        if !std::mem::replace(&mut is_warm, true) {
            tally.warm.add_permits(1);
        }
    }
    Conflicts { longest_ms: longest.as_micros() as f64 / 1000.0, ..worker.conflicts() }
}
