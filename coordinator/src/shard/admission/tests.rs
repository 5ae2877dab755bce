//! Tests the admission with a simulated log that answers at a fixed rate.

use std::collections::VecDeque;

use super::*;

/// The time between two turns of the shard.
const TURN: Duration = Duration::from_millis(1);

/// The intended wait if the log answers this many per turn. It is at least that of the shortest queue.
fn aim(answers: u32) -> Duration {
    WAIT_AIM.max(TURN * u32::try_from(SHORTEST).unwrap() / answers)
}

/// A simulated log with its queue, and participants and callers.
struct World {
    admission: Admission,
    now: Timestamp,
    seen: QueueLengths,
    /// Transactions that wait for votes: when these arrive, when the transactions were admitted, and how many.
    voting: VecDeque<(Timestamp, Timestamp, usize)>,
    /// Transactions that wait for the log: when they were admitted, and how many.
    queue: VecDeque<(Timestamp, usize)>,
    /// How long the last answered transaction waited.
    wait: Duration,
    /// How long participants take to vote.
    voted_after: Duration,
    /// The most votes in one turn.
    votes: usize,
    /// Transactions that wait for a participant that hangs.
    hanging: usize,
    /// The round trip time to the log.
    distance: Duration,
    shed: usize,
    admitted: usize,
    /// Shed callers, by the time at which they try again.
    outside: std::collections::BTreeMap<Timestamp, usize>,
    retry_after: Duration,
}

impl World {
    fn new() -> Self {
        Self {
            admission: Admission::new(1, 8192),
            now: Timestamp::ORIGIN,
            seen: QueueLengths::default(),
            voting: VecDeque::new(),
            queue: VecDeque::new(),
            wait: Duration::ZERO,
            voted_after: Duration::from_millis(2),
            votes: usize::MAX,
            hanging: 0,
            distance: Duration::ZERO,
            shed: 0,
            admitted: 0,
            outside: std::collections::BTreeMap::new(),
            retry_after: Duration::ZERO,
        }
    }

    fn in_flight(&self) -> usize {
        self.seen.unanswered + self.voting.iter().map(|(.., count)| count).sum::<usize>()
    }

    /// One turn: the log answers up to `answers` transactions, then `arrivals` new ones come.
    fn turn(&mut self, answers: usize, arrivals: usize) {
        self.now = self.now + TURN;
        let mut votes = self.votes;
        while votes > 0
            && let Some((until, at, count)) = self.voting.front_mut()
            && *until <= self.now
        {
            let part = votes.min(*count);
            votes -= part;
            *count -= part;
            self.seen.unanswered += part;
            self.queue.push_back((*at, part));
            if *count == 0 {
                self.voting.pop_front();
            }
        }
        let mut left = answers.min(self.seen.unanswered);
        self.seen.unanswered -= left;
        self.seen.answered += left as u64;
        while left > 0
            && let Some((at, count)) = self.queue.front_mut()
        {
            let part = left.min(*count);
            *count -= part;
            left -= part;
            self.wait = self.now.since(*at);
            self.seen.quickest = sooner(self.seen.quickest, Some(self.wait + self.distance));
            if *count == 0 {
                self.queue.pop_front();
            }
        }
        self.seen.voting = self.in_flight() - self.seen.unanswered + self.hanging;
        let seen = self.seen;
        self.seen.quickest = None;
        self.admission.turn(self.now, seen);
        let mut admitted = 0;
        for _ in 0..arrivals {
            if !self.admission.is_shedding() {
                admitted += 1;
                continue;
            }
            match self.admission.admit(self.now) {
                Ok(()) => admitted += 1,
                Err(retry_after) => {
                    self.shed += 1;
                    self.retry_after = retry_after;
                    *self.outside.entry(self.now + retry_after).or_default() += 1;
                }
            }
        }
        self.admitted += admitted;
        if admitted > 0 {
            self.voting.push_back((self.now + self.voted_after, self.now, admitted));
        }
    }

    /// The number of shed callers that try again now.
    fn come_again(&mut self) -> usize {
        let later = self.outside.split_off(&(self.now + TURN + Duration::from_nanos(1)));
        std::mem::replace(&mut self.outside, later).into_values().sum()
    }

    /// For `turns` turns, `arrivals` calls come on one stream in each, whether or not earlier ones were answered.
    fn open_loop(&mut self, turns: usize, answers: usize, arrivals: usize) {
        for _ in 0..turns {
            // A stream at its limit is not read, unless the shard sheds.
            let in_flight = self.in_flight().saturating_sub(answers.min(self.seen.unanswered));
            let room = if self.admission.is_shedding() { usize::MAX } else { 8192 - in_flight.min(8192) };
            self.seen.held_back = room < arrivals;
            self.turn(answers, arrivals.min(room));
        }
    }

    /// For `turns` turns, an application keeps `population` calls in flight.
    fn closed_loop(&mut self, turns: usize, answers: usize, population: usize) {
        for _ in 0..turns {
            self.seen.held_back = false;
            let again = self.come_again();
            let outside: usize = self.outside.values().sum();
            let arrivals = (population
                .saturating_sub(self.in_flight().saturating_sub(answers.min(self.seen.unanswered))))
            .saturating_sub(outside)
            .max(again);
            self.turn(answers, arrivals);
        }
    }
}

#[test]
fn at_twice_the_rate_the_excess_is_shed_and_the_wait_stays_where_it_is_aimed() {
    let mut world = World::new();
    // The log answers 20 000 per second. First nine tenths of that arrive.
    world.open_loop(2000, 20, 18);
    assert_eq!(world.shed, 0);
    // Then 40 000 per second arrive. After a second the overload has been noticed, and the first burst is over.
    world.open_loop(1500, 20, 40);
    assert!(world.admission.is_shedding());
    let (admitted, shed) = (world.admitted, world.shed);
    let mut longest = Duration::ZERO;
    for _ in 0..5000 {
        world.open_loop(1, 20, 40);
        longest = longest.max(world.wait);
        assert!(world.in_flight() > 40, "the log is kept busy");
    }
    assert!(longest < aim(20) * 3 / 2, "{longest:?}");
    let (admitted, shed) = (world.admitted - admitted, world.shed - shed);
    assert!((99_000..101_000).contains(&admitted), "as many as were answered: {admitted}");
    assert_eq!(admitted + shed, 5000 * 40);
}

#[test]
fn one_application_with_a_full_pipeline_in_flight_is_never_shed() {
    for population in [1, 256, 2048, 8192] {
        // From a slow log to a fast one.
        for answers in [1, 20, 500] {
            let mut world = World::new();
            world.closed_loop(5000, answers, population);
            assert_eq!(world.shed, 0, "{population} in flight, {answers} answers in a turn");
        }
    }
}

/// Even if its workers start one after another.
#[test]
fn an_application_that_starts_slowly_is_not_shed() {
    let mut world = World::new();
    for population in 1..=2048 {
        world.closed_loop(1, 1, population);
    }
    world.closed_loop(3000, 1, 2048);
    assert_eq!(world.shed, 0);
}

/// No application is at its limit, but the number of running transactions keeps growing.
#[test]
fn the_excess_of_many_applications_is_shed_before_they_wait_for_long() {
    let mut world = World::new();
    for _ in 0..500 {
        world.turn(20, 40);
    }
    assert!(world.admission.is_shedding());
    let mut longest = Duration::ZERO;
    for _ in 0..5000 {
        world.turn(20, 40);
        // Only transactions that were admitted after the first half second.
        if world.now.since(Timestamp::ORIGIN) > Duration::from_millis(500) + world.wait {
            longest = longest.max(world.wait);
        }
    }
    assert!(longest < aim(20) * 2, "{longest:?}");
}

#[test]
fn a_burst_that_the_log_works_off_is_not_shed() {
    let mut world = World::new();
    for _ in 0..5 {
        world.turn(100, 12_000);
        for _ in 0..200 {
            world.turn(100, 1);
        }
    }
    assert_eq!(world.shed, 0);
}

#[test]
fn a_log_that_answers_nothing_is_not_given_more_than_twice_what_one_application_may_have() {
    let mut world = World::new();
    world.voted_after = Duration::ZERO;
    world.turn(0, 100_000);
    // All calls of the first turn were admitted, since the queue was empty when it began.
    world.turn(0, 1);
    assert!(world.admission.is_shedding());
    assert_eq!(world.shed, 1);

    let mut world = World::new();
    for _ in 0..10_000 {
        world.turn(0, 10);
    }
    assert!(world.in_flight() <= 2 * (8192 + 4096) + 30, "{}", world.in_flight());
}

#[test]
fn a_stream_that_is_held_back_by_a_log_that_hangs_is_told_so() {
    let mut world = World::new();
    world.turn(0, 8192);
    world.seen.held_back = true;
    for _ in 0..300 {
        world.turn(0, 0);
        if world.admission.is_shedding() {
            break;
        }
    }
    assert!(world.admission.is_shedding());
    assert_eq!(world.admission.admit(world.now), Err(RETRY_MAX), "nobody knows for how long");
}

/// Transactions that wait for the hanging participant reach their stream's limit, but make no decisions for the log.
/// Others commit as usual.
#[test]
fn a_participant_that_hangs_makes_nothing_shed() {
    let mut world = World::new();
    world.hanging = 20_000;
    for _ in 0..20_000 {
        world.seen.held_back = true;
        world.turn(20, 10);
    }
    assert_eq!(world.shed, 0);
}

/// During an overload they do not take the place of transactions that commit.
#[test]
fn a_participant_that_hangs_in_an_overload_costs_no_throughput() {
    let mut world = World::new();
    world.hanging = 20_000;
    world.open_loop(4000, 20, 40);
    assert!(world.admission.is_shedding());
    let answered = world.seen.answered;
    world.open_loop(10_000, 20, 40);
    assert!(world.wait < aim(20) * 3 / 2, "{:?}", world.wait);
    assert!(world.seen.answered - answered > 199_000, "{}", world.seen.answered - answered);
}

/// Even if it is always slow and its stream is always at the limit.
#[test]
fn a_participant_that_is_slow_makes_nothing_shed() {
    let mut world = World::new();
    world.voted_after = Duration::from_secs(2);
    world.open_loop(20_000, 20, 10);
    assert!(world.seen.held_back, "10 000 per second for 2 s are more than one stream holds");
    assert_eq!(world.shed, 0);
}

/// Real logs answer in batches, with pauses.
#[test]
fn a_log_that_answers_in_batches_is_kept_busy() {
    let mut world = World::new();
    let mut longest = Duration::ZERO;
    let mut answered = 0;
    for turn in 0..10_000 {
        let answers = if turn % 25 == 0 { 500 } else { 0 };
        world.turn(answers, 40);
        if turn == 2000 {
            (answered, longest) = (world.seen.answered, Duration::ZERO);
        }
        longest = longest.max(world.wait);
    }
    assert!(world.admission.is_shedding());
    assert!(longest < aim(20) * 2, "{longest:?}");
    assert!(world.seen.answered - answered > 8000 * 20 * 97 / 100, "{}", world.seen.answered - answered);
}

/// Overloaded participants are an overload too, with the queue on their side.
#[test]
fn what_participants_can_not_do_is_shed() {
    let mut world = World::new();
    world.votes = 10;
    world.open_loop(2000, 20, 9);
    assert_eq!(world.shed, 0);
    world.open_loop(6000, 20, 20);
    let answered = world.seen.answered;
    for _ in 0..20_000 {
        world.open_loop(1, 20, 20);
        assert!(world.admission.is_shedding());
        assert!(world.wait < aim(10) * 3, "{:?}", world.wait);
    }
    assert!(world.seen.answered - answered > 199_000, "and they are kept busy");
}

/// At first this looks like an overload, and some transactions are shed. After that the slowness is recognized.
#[test]
fn a_participant_that_becomes_slow_costs_a_moment_and_not_the_throughput() {
    let mut world = World::new();
    world.open_loop(3000, 20, 18);
    world.voted_after = Duration::from_millis(700);
    world.open_loop(10_000, 20, 18);
    let (shed, answered) = (world.shed, world.seen.answered);
    world.open_loop(10_000, 20, 18);
    assert!(world.seen.held_back, "12 600 are more than one stream holds");
    assert_eq!(world.shed, shed);
    assert!(world.seen.answered - answered > 8192 * 10 * 9 / 7, "nine tenths of what fits into the stream");
}

/// Repetitions must be skipped as soon as a queue is long, since they would make everything slower.
#[test]
fn a_queue_that_is_longer_than_it_need_be_is_known_at_once() {
    let mut world = World::new();
    world.open_loop(2000, 20, 18);
    assert!(!world.admission.is_behind());
    world.turn(20, SHORTEST + 60);
    world.open_loop(3, 20, 0);
    assert!(world.admission.is_behind() && !world.admission.is_shedding());
    world.open_loop(100, 20, 10);
    assert!(!world.admission.is_behind(), "it has been worked off");
    world.open_loop(1500, 20, 40);
    assert!(world.admission.is_behind() && world.admission.is_shedding());
}

#[test]
fn after_the_overload_everything_is_taken_again() {
    let mut world = World::new();
    world.open_loop(2000, 20, 60);
    assert!(world.admission.is_shedding());
    world.open_loop(3000, 20, 10);
    assert!(!world.admission.is_shedding());
    let shed = world.shed;
    world.open_loop(3000, 20, 18);
    assert_eq!(world.shed, shed);
}

/// After an overload there may be a single application with a full pipeline, which must not be shed for ever.
#[test]
fn a_closed_loop_after_an_overload_is_taken_whole() {
    let mut world = World::new();
    world.open_loop(2000, 20, 60);
    assert!(world.admission.is_shedding());
    world.outside.clear();
    world.closed_loop(20_000, 20, 8000);
    assert!(!world.admission.is_shedding());
    let (shed, answered) = (world.shed, world.seen.answered);
    world.closed_loop(5000, 20, 8000);
    assert_eq!(world.shed, shed);
    assert_eq!(world.seen.answered - answered, 5000 * 20, "at the full rate");
}

/// A continuing overload is not forgotten between rounds, even if it is only slightly above the log's rate.
#[test]
fn an_overload_by_a_fifth_is_shed_as_long_as_it_lasts() {
    let mut world = World::new();
    world.open_loop(2000, 20, 18);
    world.open_loop(4000, 20, 24);
    for _ in 0..20_000 {
        world.open_loop(1, 20, 24);
        assert!(world.admission.is_shedding());
        assert!(world.wait < aim(20) * 3 / 2, "{:?}", world.wait);
    }
}

#[test]
fn the_pause_grows_with_the_overload_and_is_bounded() {
    let mut world = World::new();
    world.open_loop(1000, 20, 60);
    let early = world.retry_after;
    assert!(early >= RETRY_MIN && early < Duration::from_secs(1), "{early:?}");
    world.open_loop(3000, 20, 60);
    assert!(world.retry_after > early);
    world.open_loop(10_000, 20, 60);
    assert_eq!(world.retry_after, RETRY_MAX);
}

/// A distant log answers each batch after 100 ms. During an overload enough is admitted to keep it busy.
#[test]
fn a_distant_log_is_kept_busy() {
    let mut world = World::new();
    world.distance = Duration::from_millis(100);
    world.open_loop(3000, 20, 10);
    world.open_loop(3000, 20, 60);
    assert!(world.admission.is_shedding());
    // 20 000 per second at 100 ms need 2 000 in flight.
    assert!(world.admission.aim.queue > 4000.0, "{}", world.admission.aim.queue);
}

#[test]
fn a_shard_of_many_has_its_share() {
    let admission = Admission::new(8, 8192);
    assert_eq!((admission.high, admission.ordinary, admission.low), (1536, 1024, 64));
    let larger = Admission::new(1, 32_768);
    assert_eq!(larger.high, 49_152);
}
