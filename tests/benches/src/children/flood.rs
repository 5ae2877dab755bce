//! Generates a given load. It is closed (each answer starts the next call) or open (calls start at a fixed rate).
//! Latencies count from when a call was *due*, so that they include the delay of a call that could not be sent in time.

use std::collections::HashMap;
use std::time::Duration;

use pactum_bench::harness::wire::{Report, UNCLEAR};
use pactum_bench::report::latencies::Latencies;
use pactum_process::{Parent, report};
use pactum_terminal::{Context as _, Failure};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use super::pipeline::{Answered, Pipeline};
use crate::children::orders::{Amount, Flood, FloodMeasured, FloodOrders};

/// The interval at which due calls are sent.
const TICK: Duration = Duration::from_millis(1);
/// Calls without an answer this long after the end count as unanswered. Transactions have 30 s, and 5 s more to end.
const ANSWER_WITHIN: Duration = Duration::from_secs(40);

/// Connects, and carries out commands until stdin ends.
pub(crate) async fn run(orders: FloodOrders, parent: &mut Parent) -> Result<(), Failure> {
    let mut streams = Vec::new();
    for _ in 0..orders.applications {
        streams.push(Pipeline::open(&orders.work).await?);
    }
    report(&Report::READY);
    while let Some(flood) = parent.order::<Flood>().await.context(UNCLEAR)? {
        let mut tasks = JoinSet::new();
        let (count, began) = (streams.len(), Instant::now());
        for (place, stream) in streams.drain(..).enumerate() {
            tasks.spawn(Course::new(share(flood, place, count), began).run(stream));
        }
        let mut all = Tally::default();
        while let Some(ended) = tasks.join_next().await {
            let (stream, tally) = ended.context("a stream failed")??;
            streams.push(stream);
            all.add(tally);
        }
        super::report_results(&all.measured(flood.measure));
    }
    Ok(())
}

/// One stream's share of the load.
fn share(flood: Flood, place: usize, count: usize) -> Flood {
    let amount = match flood.amount {
        Amount::InFlight(all) => Amount::InFlight(all / count + usize::from(place < all % count)),
        Amount::PerSecond(all) => Amount::PerSecond(all / count as f64),
    };
    Flood { amount, ..flood }
}

/// One run on one stream.
struct Course {
    amount: Amount,
    began: Instant,
    measured_from: Instant,
    ends: Instant,
    waiting: HashMap<u64, Instant>,
    tally: Tally,
}

impl Course {
    fn new(flood: Flood, began: Instant) -> Self {
        let measured_from = began + flood.warm_up;
        Self {
            amount: flood.amount,
            began,
            measured_from,
            ends: measured_from + flood.measure,
            waiting: HashMap::new(),
            tally: Tally::default(),
        }
    }

    async fn run(mut self, mut stream: Pipeline) -> Result<(Pipeline, Tally), Failure> {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut sent = 0;
        if let Amount::InFlight(count) = self.amount {
            self.send(&mut stream, &vec![Instant::now(); count])?;
        }
        loop {
            tokio::select! {
                _ = ticks.tick() => {
                    let now = Instant::now();
                    if let Amount::PerSecond(rate) = self.amount {
                        let due = self.due(rate, sent, now.min(self.ends));
                        sent += due.len();
                        self.send(&mut stream, &due)?;
                    }
                    if now >= self.ends {
                        break;
                    }
                }
                answers = stream.answers() => {
                    let count = self.hear(answers?);
                    let now = Instant::now();
                    if matches!(self.amount, Amount::InFlight(_)) && now < self.ends {
                        self.send(&mut stream, &vec![now; count])?;
                    }
                }
            }
        }
        let until = Instant::now() + ANSWER_WITHIN;
        while !self.waiting.is_empty() {
            match timeout_at(until, stream.answers()).await {
                Ok(answers) => drop(self.hear(answers?)),
                Err(_elapsed) => break,
            }
        }
        self.tally.counts.unanswered += self.waiting.len() as u64;
        Ok((stream, self.tally))
    }

    /// The times at which calls were due until now, without those that are already sent.
    fn due(&self, rate: f64, sent: usize, now: Instant) -> Vec<Instant> {
        let at = |number: usize| self.began + Duration::from_secs_f64(number as f64 / rate);
        (sent..usize::MAX).map(at).take_while(|at| *at <= now).collect()
    }

    fn send(&mut self, stream: &mut Pipeline, due: &[Instant]) -> Result<(), Failure> {
        let first = stream.submit(due.len())?;
        for (at, call) in due.iter().zip(first..) {
            self.waiting.insert(call, *at);
            self.tally.counts.offered += u64::from(self.is_measured(*at));
        }
        Ok(())
    }

    fn is_measured(&self, at: Instant) -> bool {
        (self.measured_from..self.ends).contains(&at)
    }

    /// Records answers. Returns how many calls they belong to.
    fn hear(&mut self, answers: Vec<(u64, Answered)>) -> usize {
        let now = Instant::now();
        let mut count = 0;
        for (call, answer) in answers {
            // An unknown call belongs to an earlier run, where it counted as unanswered.
            let Some(due) = self.waiting.remove(&call) else { continue };
            count += 1;
            let (is_due_in_time, is_in_time) = (self.is_measured(due), u64::from(self.is_measured(now)));
            let tally = &mut self.tally;
            let latencies = match answer {
                Answered::Committed => {
                    tally.counts.committed_in_all += 1;
                    tally.counts.committed += is_in_time;
                    &mut tally.commit_latencies
                }
                Answered::Shed => {
                    tally.counts.shed += is_in_time;
                    &mut tally.shed_latencies
                }
                Answered::Otherwise(error) => {
                    tally.counts.errors += 1;
                    tally.counts.first_error.get_or_insert(error);
                    continue;
                }
            };
            if is_due_in_time {
                latencies.record(now.duration_since(due));
            }
        }
        count
    }
}

/// The results of the calls.
#[derive(Default)]
struct Tally {
    /// Everything except the times.
    counts: FloodMeasured,
    /// Latencies of calls that were due in the measured time, however late their answers came.
    commit_latencies: Latencies,
    shed_latencies: Latencies,
}

impl Tally {
    fn add(&mut self, other: Self) {
        let (own, more) = (&mut self.counts, other.counts);
        own.offered += more.offered;
        own.committed += more.committed;
        own.shed += more.shed;
        own.committed_in_all += more.committed_in_all;
        own.errors += more.errors;
        own.unanswered += more.unanswered;
        own.first_error = own.first_error.take().or(more.first_error);
        self.commit_latencies.add(&other.commit_latencies);
        self.shed_latencies.add(&other.shed_latencies);
    }

    fn measured(self, measure: Duration) -> FloodMeasured {
        FloodMeasured {
            seconds: measure.as_secs_f64(),
            p50_ms: self.commit_latencies.quantile_ms(0.5),
            p99_ms: self.commit_latencies.quantile_ms(0.99),
            shed_p99_ms: self.shed_latencies.quantile_ms(0.99),
            ..self.counts
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up_to_the_whole() {
        let flood = |amount| Flood { amount, warm_up: Duration::ZERO, measure: Duration::ZERO };
        let in_flight: usize = (0..4)
            .map(|place| match share(flood(Amount::InFlight(10)), place, 4).amount {
                Amount::InFlight(count) => count,
                Amount::PerSecond(_) => 0,
            })
            .sum();
        assert_eq!(in_flight, 10);
    }

    #[test]
    fn calls_are_due_by_the_clock_and_each_once() {
        let flood = Flood {
            amount: Amount::PerSecond(1000.0),
            warm_up: Duration::ZERO,
            measure: Duration::from_secs(1),
        };
        let began = Instant::now();
        let course = Course::new(flood, began);
        let ms = Duration::from_millis;
        assert_eq!(course.due(1000.0, 0, began + ms(2)), [began, began + ms(1), began + ms(2)]);
        assert_eq!(course.due(1000.0, 3, began + ms(2)), []);
        assert_eq!(course.due(1000.0, 3, began + ms(4)), [began + ms(3), began + ms(4)]);
    }
}
