//! Decides whether a new transaction is admitted, or shed because it would only wait behind others.
//!
//! A short queue absorbs a burst. A *standing* queue only makes all transactions wait longer (Nichols and Jacobson,
//! *Controlling Queue Delay*, ACM Queue 10(5), 2012). The shortest length within an interval tells them apart. Two
//! things are measured:
//!
//! * **our own queues**: decisions that the log has not answered, and calls and other inputs that the shard has not
//!   taken;
//! * **the quickest commit**, which shows queues elsewhere that all transactions share: processors, the network,
//!   overloaded participants. A single participant that hangs, is gone or is slow does not count, since transactions
//!   without it commit as quickly as before.
//!
//! ```text
//!  Open ── the queue stands, and more is asked for than one application has in flight ──▶ Shedding
//!    ▲                                                                                      │
//!    └── no standing queue and nothing shed for a second, or one application alone waits ───◀┘
//! ```
//!
//! **When.** A standing queue alone is no overload. An application with 8 192 calls in flight makes one of that length,
//! gets the full throughput, and would gain nothing from shedding. So there must also be more demand: the number of
//! running transactions keeps growing, a stream is at its limit of calls in flight and wants more, or the queue is
//! longer than one such stream can make.
//!
//! **How many.** While shedding, a new transaction enters when an old one is decided (conservation, as in Jacobson,
//! *Congestion Avoidance and Control*, SIGCOMM 1988, section 1). Deviations from the aim are corrected over [`SETTLE`].
//! The aim is the log's rate of answers times the intended wait (Little's law). This wait is [`WAIT_AIM`], or three
//! times the quickest commit before the overload, so that a distant log is kept as busy as a near one. Transactions
//! that the quickest commit does not explain are not counted: they wait for something of their own. Everything is
//! measured, so there is nothing to tune.
//!
//! **Limits.** If a single participant is overloaded while transactions without it are quick, nothing is shed. Its
//! transactions wait for it, up to their deadlines.
//!
//! The admission gets times and counts once per turn of its shard and reads no clock. Without an overload it costs one
//! comparison per transaction. It does not know what a transaction is.

use std::time::Duration;

use pactum_core::time::Timestamp;

/// The interval over which the shortest queue is measured: several writes of the log, and several answers of
/// participants. In `CoDel` it is the longest usual round trip.
const INTERVAL: Duration = Duration::from_millis(100);

/// The wait in our queues at which shedding aims, if commits are usually much quicker. It is long enough for batches
/// with which the log works best. All transactions wait this much longer. A machine that is fastest with a thousand in
/// flight commits them in about this time.
const WAIT_AIM: Duration = Duration::from_millis(15);

/// The same as a multiple of the quickest recent commit without overload.
const WAIT_FACTOR: u32 = 3;

/// The quickest commit is remembered for once to twice this time.
const MEMORY: Duration = Duration::from_secs(5);

/// The time over which a queue that is too short is corrected. Several times the delay between an admission and its
/// arrival in the log's queue, to prevent oscillation.
const SETTLE: Duration = Duration::from_millis(200);

/// The same for a queue that is too long. Short, since every new transaction waits for the whole queue.
const SETTLE_LONG: Duration = Duration::from_millis(50);

/// Calls that one application may have in flight, for all shards together: a full pipeline of the default size.
const ONE_APPLICATION: usize = 8192;

/// With more running transactions than this (all shards), steady growth counts as overload.
const GROWING: usize = 3072;

/// How many intervals in a row must show growth, each by at least a fifth of the decided transactions.
const GROWN_IN_TURN: u8 = 2;

/// The shortest queue at which shedding aims, for all shards together: two batches of a size that the log writes
/// efficiently.
const SHORTEST: usize = 512;

/// Inputs of a transaction with two branches, besides its call: votes and ends. With a lower number, a queue of votes
/// would count as more transactions than there are.
const INPUTS_PER_TRANSACTION: usize = 4;

/// The overload is over if nothing was shed for this long.
const CALM: Duration = Duration::from_secs(1);

/// The limits of the time after which a shed caller may try again. In a round of the upper limit, each waiting caller
/// is counted about once.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// The weight of the newest interval in the average rate.
const NEWEST: f64 = 0.3;

/// The state of a shard's queues at one turn.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct QueueLengths {
    /// Inputs of open transactions that waited before this turn.
    pub(super) inputs: usize,
    /// Calls that waited before this turn. 0 while new transactions are shed, since each call is then answered at once.
    pub(super) calls: usize,
    /// Transactions that wait for votes.
    pub(super) voting: usize,
    /// Decisions that the log has not answered.
    pub(super) unanswered: usize,
    /// How many answers the log has given so far.
    pub(super) answered: u64,
    /// The quickest commit since the last turn, from its first Prepare until it was durable.
    pub(super) quickest: Option<Duration>,
    /// Whether a stream wants more calls in flight than its limit.
    pub(super) held_back: bool,
}

/// The admission of one shard.
#[derive(Debug)]
pub(crate) struct Admission {
    /// A queue in this shard that is longer than one application makes.
    high: usize,
    /// This shard's part of [`SHORTEST`].
    low: usize,
    /// This shard's part of [`ONE_APPLICATION`].
    ordinary: usize,
    /// This shard's part of [`GROWING`].
    growing: usize,
    /// The time, the answers and the queue at the last turn.
    turned: Timestamp,
    answered: u64,
    backlog: usize,
    interval: Interval,
    /// Decisions per second, smoothed.
    rate: f64,
    best: Best,
    aim: Aim,
    growth: Growth,
    shedding: Option<Shedding>,
}

/// Measurements of the current interval.
#[derive(Debug)]
struct Interval {
    began: Timestamp,
    /// The shortest queue, and the fewest running transactions.
    least: usize,
    least_under_way: usize,
    answered: u64,
    quickest: Option<Duration>,
    held_back: bool,
}

/// The results of the last interval.
#[derive(Clone, Copy, Debug)]
struct Aim {
    /// The intended length of the queue.
    queue: f64,
    /// How many transactions were running, from the first Prepare to the decision, calculated from the quickest commit.
    /// This leaves out those that wait for a participant that hangs.
    under_way: f64,
    /// The length of the queue as a waiting time.
    wait: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Shedding {
    since: Timestamp,
    /// How many transactions may enter now. If negative, as many must finish first.
    credit: f64,
    /// When the last one was shed.
    last: Timestamp,
    round: Timestamp,
    shed_in_round: usize,
}

impl Interval {
    fn new(began: Timestamp) -> Self {
        Self {
            began,
            least: usize::MAX,
            least_under_way: usize::MAX,
            answered: 0,
            quickest: None,
            held_back: false,
        }
    }
}

impl Admission {
    /// The admission of one of `shards` shards. `pipeline_in_flight_max` is a stream's limit of calls in flight.
    pub(crate) fn new(shards: usize, pipeline_in_flight_max: usize) -> Self {
        let ordinary = ONE_APPLICATION.max(pipeline_in_flight_max.min(usize::MAX / 2));
        // Gids are distributed at random, so a shard may get more than its share. The extra half leaves room for this.
        let share = |all: usize, least: usize| all.div_ceil(shards.max(1)).max(least);
        Self {
            high: share(ordinary + ordinary / 2, 64),
            low: share(SHORTEST, 16),
            ordinary: share(ordinary, 32),
            growing: share(GROWING, 24),
            growth: Growth::default(),
            turned: Timestamp::ORIGIN,
            answered: 0,
            backlog: 0,
            interval: Interval::new(Timestamp::ORIGIN),
            rate: 0.0,
            best: Best::default(),
            aim: Aim { queue: 0.0, under_way: 0.0, wait: Duration::ZERO },
            shedding: None,
        }
    }

    /// Whether some new transactions are shed.
    pub(super) fn is_shedding(&self) -> bool {
        self.shedding.is_some()
    }

    /// Whether our queues are longer than needed. Missing answers then most likely wait in one of them.
    pub(super) fn is_behind(&self) -> bool {
        self.is_shedding() || self.backlog > self.low
    }

    /// How long the queue is, in transactions.
    pub(super) fn backlog(&self) -> usize {
        self.backlog
    }

    /// When to look again even if nothing happens: the log may have stopped answering.
    pub(super) fn next_look(&self) -> Option<Timestamp> {
        self.is_behind().then(|| self.interval.began + INTERVAL)
    }

    /// Takes the measurements of a turn, before anything is admitted in it.
    pub(super) fn turn(&mut self, now: Timestamp, seen: QueueLengths) {
        let backlog = seen.unanswered + seen.calls + seen.inputs / INPUTS_PER_TRANSACTION;
        let answered = seen.answered.saturating_sub(self.answered);
        let interval = &mut self.interval;
        interval.least = interval.least.min(backlog);
        interval.least_under_way = interval.least_under_way.min(backlog + seen.voting);
        interval.answered += answered;
        interval.quickest = sooner(interval.quickest, seen.quickest);
        interval.held_back |= seen.held_back;
        if let Some(shedding) = &mut self.shedding {
            let turn = now.since(self.turned).min(INTERVAL).as_secs_f64();
            let under_way = real(backlog + seen.voting).min(self.aim.under_way);
            let too_few = self.aim.queue - real(backlog).max(under_way);
            let settle = if too_few < 0.0 { SETTLE_LONG } else { SETTLE };
            let credit = shedding.credit + real_u64(answered) + too_few * turn / settle.as_secs_f64();
            // The log answers in batches no larger than the queue. A higher credit would cause a burst, and a lower one
            // would keep transactions out because of an old backlog.
            shedding.credit = credit.clamp(-self.aim.queue, self.aim.queue);
        } else if backlog > self.high.saturating_mul(2) {
            self.shed_from(now);
        }
        self.turned = now;
        self.answered = seen.answered;
        self.backlog = backlog;
        if now.since(self.interval.began) >= INTERVAL {
            self.judge(now);
        }
    }

    /// Whether one more transaction is admitted. Always so unless [shedding](Self::is_shedding).
    ///
    /// # Errors
    /// Not admitted: the pause before its next attempt.
    pub(super) fn admit(&mut self, now: Timestamp) -> Result<(), Duration> {
        let Some(shedding) = &mut self.shedding else { return Ok(()) };
        if shedding.credit >= 1.0 {
            shedding.credit -= 1.0;
            return Ok(());
        }
        shedding.last = now;
        shedding.shed_in_round += 1;
        // An overload is expected to last as long again as it has lasted, with ever more callers waiting outside.
        let lasted = now.since(shedding.since);
        Err(self.aim.wait.max(lasted).clamp(RETRY_MIN, RETRY_MAX))
    }

    /// Admits a transaction in any case. It takes the place of another one.
    pub(super) fn enter(&mut self) {
        if let Some(shedding) = &mut self.shedding {
            shedding.credit -= 1.0;
        }
    }

    /// Evaluates an interval at its end.
    fn judge(&mut self, now: Timestamp) {
        let over = std::mem::replace(&mut self.interval, Interval::new(now));
        let elapsed = now.since(over.began).as_secs_f64();
        let rate = real_u64(over.answered) / elapsed;
        self.rate = if self.rate > 0.0 { self.rate + (rate - self.rate) * NEWEST } else { rate };
        let wait_aim = |best: &Best| best.time().map_or(WAIT_AIM, |best| (best * WAIT_FACTOR).max(WAIT_AIM));
        if self.shedding.is_none() {
            self.best.observe(over.quickest, now);
        }
        let mut aimed_at = wait_aim(&self.best);
        self.aim.queue = (self.rate * aimed_at.as_secs_f64()).clamp(real(self.low), real(self.high));
        let stands_here = real(over.least) > self.aim.queue;
        self.aim.wait = wait(over.least, self.rate).max(over.quickest.unwrap_or_default());
        self.aim.under_way = over.quickest.map_or(0.0, |quickest| self.rate * quickest.as_secs_f64());
        if let (Some(quickest), Some(shedding), false) = (over.quickest, self.shedding, stands_here)
            && self.aim.under_way > self.aim.queue * 2.0
            && now.since(shedding.since) > quickest * 2 + CALM
        {
            // Commits are still slow, although few transactions were admitted. So a participant, or something that it
            // depends on, has become slow by itself.
            self.best.is_now(quickest, now);
            aimed_at = wait_aim(&self.best);
        }
        let stands = stands_here || over.quickest.is_some_and(|quickest| quickest > aimed_at);
        match &mut self.shedding {
            None => {
                let grows = self.growth.of(&over) && over.least_under_way > self.growing;
                if over.least > self.high || (stands && (over.held_back || grows)) {
                    self.shed_from(now);
                }
            }
            Some(shedding) => {
                let round_is_over = now.since(shedding.round) >= RETRY_MAX;
                // Each waiting caller tries about once per round. If there are no more than one application may have in
                // flight, they would make a queue of that length, which is no overload.
                let outside = shedding.shed_in_round;
                let is_ordinary = over.answered > 0 && outside + over.least <= self.ordinary;
                let is_calm = !stands && now.since(shedding.last) >= CALM;
                if is_calm || (round_is_over && is_ordinary) {
                    self.shedding = None;
                } else if round_is_over {
                    (shedding.round, shedding.shed_in_round) = (now, 0);
                }
            }
        }
    }

    fn shed_from(&mut self, now: Timestamp) {
        self.shedding = Some(Shedding { since: now, credit: 0.0, last: now, round: now, shed_in_round: 0 });
    }
}

/// Whether ever more transactions are running, unlike with an application that waits for answers.
#[derive(Debug, Default)]
struct Growth {
    before: usize,
    in_turn: u8,
}

impl Growth {
    /// Adds an interval, and returns whether there is growth.
    fn of(&mut self, over: &Interval) -> bool {
        let more = over.least_under_way.saturating_sub(self.before);
        let is_growth = more > 0 && real(more) > real_u64(over.answered) / 5.0;
        self.in_turn = if is_growth { self.in_turn.saturating_add(1) } else { 0 };
        self.before = over.least_under_way;
        self.in_turn >= GROWN_IN_TURN
    }
}

/// The quickest recent commit without overload. During an overload all commits are slow, and measuring them would raise
/// the intended wait further and further.
#[derive(Debug, Default)]
struct Best {
    now: Option<Duration>,
    before: Option<Duration>,
    began: Timestamp,
}

impl Best {
    fn observe(&mut self, quickest: Option<Duration>, now: Timestamp) {
        if now.since(self.began) >= MEMORY {
            (self.before, self.now, self.began) = (self.now, None, now);
        }
        self.now = sooner(self.now, quickest);
    }

    /// Commits have become slower for good.
    fn is_now(&mut self, quickest: Duration, now: Timestamp) {
        *self = Self { now: Some(quickest), before: None, began: now };
    }

    fn time(&self) -> Option<Duration> {
        sooner(self.now, self.before)
    }
}

fn sooner(a: Option<Duration>, b: Option<Duration>) -> Option<Duration> {
    a.into_iter().chain(b).min()
}

/// How long a queue of this length waits at this rate.
fn wait(queue: usize, rate: f64) -> Duration {
    if queue == 0 {
        Duration::ZERO
    } else {
        Duration::try_from_secs_f64(real(queue) / rate).unwrap_or(RETRY_MAX)
    }
}

/// Converts a length for calculations. Greater numbers than fit are treated as equal.
fn real(count: usize) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}

fn real_u64(count: u64) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests;
