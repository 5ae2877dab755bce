//! Decides which messages the relay sends next, so that messages that fail or hang cannot crowd out the others.
//!
//! Messages with the same *key* are sent in order, so keys are what waits here. A *call* hands a batch to the sink. A
//! *lane* is the queue of the keys that have the same topic and [`Kind`]. Each message sent costs one *credit*, and a
//! delivery earns up to two. Lanes wait in four *pools*, ranked from most to least likely to succeed. The first pool
//! has the lanes with credit of their own. In each other pool, the lanes share the pool's credit. A pool without credit
//! may still send single messages, called *trials*. The *window* limits the messages in flight, and a *probe* is one
//! message that is sent beyond that limit after a long silence (`window.rs`).
//!
//! # Rules
//!
//! **Working keys do not wait behind failing ones.** A topic has a separate lane for each kind of key. For example, a
//! message that has already failed waits in another lane than a message that was never tried.
//!
//! **A lane that works speeds up.** A delivery returns its credit, and earns a second one if more keys wait. So the
//! lane sends 2, 4, 8 messages in successive round trips. A lane whose messages fail or hang soon has no credit.
//!
//! **Many small topics are as fast as one large topic.** A pool earns credit in the same way as a lane. So even if each
//! message has a topic of its own, the pool of these lanes doubles its pace with each round trip.
//!
//! **A pool without credit keeps trying.** It sends a trial after each failure, and at intervals while its calls hang.
//! Every second trial takes the newest key, because the oldest is likely to fail like those before it. For example, a
//! good message that is published after 1000 bad ones does not have to wait until all of them were tried.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use super::Time;
use super::rows::{Hasher, Source, hash};
use super::window::{Flight, START, Window};
use crate::sink::{Delivery, Limits};

/// This many failed calls in a row count as a problem of the receiver. Fewer may be caused by single bad messages.
const SEVERAL: usize = 5;

/// After a retried message has failed again, its pool waits this long before its next trial. This limits such trials to
/// about 50 a second.
const GAP: Duration = Duration::from_millis(20);

/// When there are more lanes than this, those with no waiting key and no message in flight are removed. This many lanes
/// take about 3 MB.
const LANES_MAX: usize = 20_000;

/// Names the four pools, ordered from the most to the least likely to succeed. A failure that is counted against one
/// pool can pause that pool and those listed after it, but not those listed before it.
#[derive(Clone, Copy, PartialEq)]
enum Rank {
    /// The pool of the lanes that have earned credit of their own by delivering messages.
    Earned,
    /// The pool for keys that have had a message delivered, and for failed messages that stayed in memory for a retry.
    Known,
    /// The pool for messages that were never tried, and whose key has had no delivery.
    New,
    /// The pool for messages that have failed, were postponed in the outbox, and have been read again for a retry.
    Failed,
}

/// What is known about a key and its first message: where the message was read from, whether the key has had a delivery
/// (`is_known`), and whether the message has failed before (`is_repetition`).
#[derive(Clone, Copy, Default, Hash)]
pub(super) struct Kind {
    pub(super) source: Source,
    pub(super) is_known: bool,
    pub(super) is_repetition: bool,
}

#[derive(Default)]
pub(super) struct Lane {
    pub(super) keys: VecDeque<u64>,
    pub(super) kind: Kind,
    credit: usize,
    in_flight: usize,
    has_delivered: bool,
    /// The pool in which the lane is queued, or `None` if the lane has no waiting keys.
    waits_in: Option<Rank>,
    /// Whether a key was added to the lane since the lane last sent. A trial of the newest key prefers such a lane.
    is_fresh: bool,
}

#[derive(Default)]
struct Pool {
    lanes: VecDeque<u64>,
    credit: usize,
    in_flight: usize,
    trial_at: Time,
    tried_newest: bool,
    /// How many failed calls were counted against this pool, or against a pool that ranks as more likely to succeed. A
    /// delivery resets the count, unless several calls in a row that were sent after it have failed.
    failures: usize,
    paused_until: Time,
}

/// The keys whose first messages are sent together in one call, and the facts needed to account for the call's answer.
pub(super) struct Turn {
    pub(super) keys: Vec<u64>,
    flight: Flight,
    lane: u64,
    rank: Rank,
    is_trial: bool,
    took_newest: bool,
}

#[derive(Default)]
pub(super) struct Turns {
    pub(super) window: Window,
    pub(super) lanes: HashMap<u64, Lane, Hasher>,
    pools: [Pool; 4],
    batch_max: usize,
    next_pool: usize,
    /// A bit mask of the latest 128 calls, in which bit 0 is the newest call. A bit is set if that call has failed.
    failed: u128,
    last_failed_lane: u64,
    /// Whether a newly published message has already ended a pool's pause early. That is allowed only once until the
    /// recorded failures are forgotten, which normally takes a delivery.
    has_lifted: bool,
}

impl Turns {
    pub(super) fn new(limits: Limits, batch_max: usize) -> Self {
        let pools = std::array::from_fn(|_| Pool { credit: START, ..Pool::default() });
        Self { window: Window::new(limits), pools, batch_max: batch_max.max(1), ..Self::default() }
    }

    /// Adds a key to the end of the lane for its topic and kind. `is_recent` is true if the key's first message has
    /// just been published.
    pub(super) fn push(&mut self, key: u64, topic: &str, kind: Kind, is_recent: bool) {
        if self.lanes.len() > LANES_MAX {
            self.lanes.retain(|_, lane| lane.in_flight + lane.keys.len() > 0);
        }
        let id = hash((topic, kind));
        let lane = self.lanes.entry(id).or_insert_with(|| Lane { kind, ..Lane::default() });
        lane.keys.push_back(key);
        lane.is_fresh = true;
        let rank = enlist(&mut self.pools, id, lane);

        // Each unanswered probe doubles the wait for the next one. But a lane that was empty had no part in those
        // probes and may well work, so go back to the shortest wait.
        if lane.keys.len() == 1 && rank != Rank::Failed {
            self.window.probes = 0;
        }
        // A pool is paused after several failures if the receiver asks for a pause. But the cause may have been only a
        // burst of bad messages. So the first new message that arrives during the pause ends it, and is tried at once.
        let pool = &mut self.pools[rank as usize];
        if is_recent && !pool.paused_until.is_zero() && !std::mem::replace(&mut self.has_lifted, true) {
            (pool.paused_until, pool.trial_at, pool.tried_newest) = (Time::ZERO, Time::ZERO, false);
        }
    }

    /// Chooses the keys for the next call, or returns `None` if nothing may be sent now. The pools are served round
    /// robin. If the window is full, the call is a probe, and comes from the highest-ranked pool that can send.
    pub(super) fn next(&mut self, now: Time) -> Option<Turn> {
        let room = Some(self.window.room(now).min(self.batch_max)).filter(|room| *room > 0)?;
        let first = if self.window.is_full() { 0 } else { self.next_pool };
        (first..first + self.pools.len())
            .find_map(|number| self.next_of(number % self.pools.len(), room, now))
    }

    fn next_of(&mut self, number: usize, room: usize, now: Time) -> Option<Turn> {
        // Divide the limit for messages in flight equally among the waiting lanes and pools that have credit. Keep 1/64
        // of the limit free for a message that arrives later. For example, a limit of 128 gives three lanes 42 each.
        let [earned, others @ ..] = &self.pools;
        let pools_with_credit =
            others.iter().filter(|pool| pool.credit > 0 && !pool.lanes.is_empty()).count();
        let places = self.window.size_max - self.window.size_max / 64;
        let share = places.div_ceil((earned.lanes.len() + pools_with_credit).max(1));

        let (pool, is_earned) = (&mut self.pools[number], number == Rank::Earned as usize);
        let is_trial = !is_earned && pool.credit == 0;
        let must_wait = !is_earned && pool.in_flight >= share || is_trial && now < pool.trial_at;
        if must_wait || now < pool.paused_until {
            return None;
        }

        let took_newest = is_trial && !pool.tried_newest;
        let newest = took_newest.then(|| pool.lanes.iter().rposition(|id| self.lanes[id].is_fresh)).flatten();
        let place = newest.or_else(|| pool.lanes.iter().position(|id| self.lanes[id].in_flight < share))?;
        let id = pool.lanes.remove(place)?;
        let lane = self.lanes.get_mut(&id)?;
        let count = if is_earned { lane.credit } else { pool.credit }.clamp(1, room).min(lane.keys.len());
        let first = if took_newest { lane.keys.len() - count } else { 0 };
        let (keys, rank) = (lane.keys.drain(first..first + count).collect(), lane.waits_in.take()?);

        // Space the trials so that, even if each hangs until the timeout, they fill only a third of the limit for
        // messages in flight. The trials of the pool `Failed` may fill only a sixth.
        let fraction = if rank == Rank::Failed { 6 } else { 3 };
        pool.trial_at = now + self.window.timeout * fraction / u32::try_from(places.max(3)).ok()?;
        pool.tried_newest ^= is_trial;
        (lane.credit, pool.credit) = (lane.credit.saturating_sub(count), pool.credit.saturating_sub(count));
        (lane.in_flight, pool.in_flight) = (lane.in_flight + count, pool.in_flight + count);
        (lane.is_fresh, self.next_pool, self.failed) = (false, number + 1, self.failed << 1);
        enlist(&mut self.pools, id, lane);
        Some(Turn { keys, flight: self.window.enter(count, now), lane: id, rank, is_trial, took_newest })
    }

    /// Updates the window, the credits and the failure counts with the sink's answer to a call. Returns true if a
    /// failure in this call is unexpected, for example because the key has had deliveries, so that an early retry may
    /// succeed.
    pub(super) fn answered(&mut self, turn: &Turn, deliveries: &[Delivery], now: Time) -> bool {
        let delivered = deliveries.iter().filter(|it| **it == Delivery::Delivered).count();
        let is_timeout = self.window.leave(turn.flight, turn.keys.len(), delivered, now);
        let (is_only_failure, kind) = (self.failed == 0, self.lanes[&turn.lane].kind);
        let age = u32::try_from(self.window.sent - turn.flight.number).unwrap_or(u32::MAX);
        let bit = 1_u128.checked_shl(age).unwrap_or(0);
        if delivered > 0 {
            self.forget_failures(bit.wrapping_sub(1));
        } else if turn.flight.number > self.window.delivered {
            self.failed |= bit;
            self.count_failure(turn, kind, deliveries.iter().filter_map(Delivery::pause).max(), now);
        }
        if delivered == 0 && !is_timeout {
            self.plan_trial(turn, kind, now);
        }

        let Some(lane) = self.lanes.get_mut(&turn.lane) else { return false };
        let (pool, count) = (&mut self.pools[turn.rank as usize], turn.keys.len());
        (lane.in_flight, pool.in_flight) = (lane.in_flight - count, pool.in_flight - count);
        if delivered > 0 {
            let earned = |has_more| if has_more { 2 * delivered } else { delivered };
            let has_more = lane.credit == 0 || !lane.keys.is_empty() || kind.is_known;
            lane.credit = self.window.size_max.min(lane.credit + earned(has_more));
            pool.credit = self.window.size_max.min(pool.credit + earned(!pool.lanes.is_empty()));
            lane.has_delivered = true;
            // A trial of the newest key has succeeded, after older keys did not. Other new keys probably work too, so
            // reverse the queues to send the newest first.
            if turn.took_newest {
                lane.keys.make_contiguous().reverse();
                pool.lanes.make_contiguous().reverse();
            }
        } else if is_timeout || has_several(self.failed) {
            (lane.credit, pool.credit) = (0, 0);
        }
        enlist(&mut self.pools, turn.lane, lane);

        let has_good_record = kind.is_known || kind.is_repetition || lane.has_delivered || is_only_failure;
        if is_timeout { kind.is_known && !kind.is_repetition } else { has_good_record }
    }

    /// Schedules a pool's next trial after one of its calls has failed. While lanes with credit are sending, the pool
    /// first waits twice as long as the failed call took, times the number of waiting pools. So the failing trials of
    /// all pools together use at most a third of the time of one of the receiver's workers.
    fn plan_trial(&mut self, turn: &Turn, kind: Kind, now: Time) {
        let [earned, others @ ..] = &self.pools;
        let waiting: u32 = others.iter().map(|pool| u32::from(!pool.lanes.is_empty())).sum();
        let rest = now.saturating_sub(turn.flight.sent_at) * if earned.in_flight > 0 { 2 } else { 0 };
        let rest = if kind.is_repetition { rest.max(GAP) } else { rest };
        let pool = &mut self.pools[turn.rank as usize];
        pool.trial_at = pool.trial_at.min(now + rest * waiting.max(1));
    }

    /// Counts a failed call against a pool and all pools of lower rank. After several failures in a row, these pools
    /// are paused for as long as the receiver has asked, and the window may shrink.
    ///
    /// The pool of the lanes with credit is charged only if the previous failure was in a different lane. So a single
    /// failing lane cannot pause the lanes that work.
    fn count_failure(&mut self, turn: &Turn, kind: Kind, pause: Option<Duration>, now: Time) {
        let rank = match std::mem::replace(&mut self.last_failed_lane, turn.lane) {
            _ if kind.is_repetition => Rank::Failed,
            _ if turn.is_trial => turn.rank,
            last if last != turn.lane && turn.rank == Rank::Earned => Rank::Earned,
            _ => Rank::Known,
        };
        for pool in &mut self.pools[rank as usize..] {
            pool.failures += 1;
            if has_several(self.failed) && pool.failures >= SEVERAL && now >= pool.paused_until {
                pool.paused_until = pause.map_or(Time::ZERO, |pause| now + pause);
            }
        }
        if has_several(self.failed) && self.pools[Rank::Known as usize].failures > 0 {
            self.window.overloaded(pause.unwrap_or_default(), now);
        }
    }

    /// Forgets the recorded failures, except those of the calls whose bits are set in the mask `kept`. Unless several
    /// failures in a row remain, also resets the failure counts of all pools and ends their pauses.
    pub(super) fn forget_failures(&mut self, kept: u128) {
        self.failed &= kept;
        if !has_several(self.failed) {
            self.has_lifted = false;
            self.pools.iter_mut().for_each(|pool| (pool.failures, pool.paused_until) = (0, Time::ZERO));
        }
    }

    pub(super) fn trial_times(&self) -> impl Iterator<Item = Time> {
        self.pools.iter().filter(|pool| !pool.lanes.is_empty()).map(|pool| pool.trial_at)
    }
}

/// Returns whether the mask has `SEVERAL` adjacent bits set, which means that so many calls in a row have failed.
fn has_several(failed: u128) -> bool {
    (0..SEVERAL).fold(u128::MAX, |run, shift| run & failed >> shift) != 0
}

/// Works out from a lane's credit and kind which pool it belongs to, and returns that pool's rank. If the lane has
/// waiting keys, also queues the lane in that pool, and takes it out of its previous one.
fn enlist(pools: &mut [Pool; 4], id: u64, lane: &mut Lane) -> Rank {
    let rank = match lane.kind {
        _ if lane.credit > 0 => Rank::Earned,
        Kind { source: Source::Held, is_repetition: true, .. } => Rank::Failed,
        Kind { is_known: false, is_repetition: false, .. } => Rank::New,
        _ => Rank::Known,
    };
    if !lane.keys.is_empty() && lane.waits_in != Some(rank) {
        if let Some(old) = lane.waits_in.replace(rank) {
            pools[old as usize].lanes.retain(|other| *other != id);
        }
        pools[rank as usize].lanes.push_back(id);
    }
    rank
}
