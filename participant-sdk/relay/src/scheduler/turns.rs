//! Whose turn it is to send.
//!
//! Keys wait in *lanes*. A topic has a lane for each [`Kind`] of key, so that its good keys do not wait behind its bad ones. A lane
//! spends one *credit* on each message. A delivery returns that credit, and earns a second one if more keys wait. So a lane that
//! works doubles its pace with each round trip, and a lane that fails or hangs soon has no credit.
//!
//! The lanes without credit wait in *pools*, and share credit that they earn in the same way. So a topic for each message is as
//! fast as a single topic. A pool without credit sends a *trial* after each failure, and at intervals while its calls hang. Every
//! other trial takes the newest key, since the oldest is likely to fail like those before it.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use super::Time;
use super::rows::{Hasher, Source, hash};
use super::window::{Flight, START, Window};
use crate::sink::{Delivery, Limits};

/// So many failed calls in a row are no chance.
const SEVERAL: usize = 5;

/// The least time from a failed repetition to the next, which allows 50 in a second.
const GAP: Duration = Duration::from_millis(20);

/// With more lanes, the idle ones are forgotten. So many take about 3 MB.
const LANES_MAX: usize = 20_000;

/// The pools, from the most promising to the least. The failures in one pool can pause it and the later pools, but no earlier one.
#[derive(Clone, Copy, PartialEq)]
enum Rank {
    /// The lane has credit of its own.
    Earned,
    /// The key has had a delivery, or its message has only slept.
    Known,
    New,
    /// The message has failed, and was held.
    Failed,
}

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
    /// The pool in which the lane waits, and whether the lane has got a key since its last turn.
    waits_in: Option<Rank>,
    is_fresh: bool,
}

#[derive(Default)]
struct Pool {
    lanes: VecDeque<u64>,
    credit: usize,
    in_flight: usize,
    trial_at: Time,
    tried_newest: bool,
    /// The failures since the latest delivery, in this pool or an earlier one.
    failures: usize,
    paused_until: Time,
}

/// The keys of one call.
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
    /// One bit for each of the latest calls, the latest first, which is set if the call has failed.
    failed: u128,
    last_failed_lane: u64,
    /// Whether a key has lifted a pause since the latest delivery.
    has_lifted: bool,
}

impl Turns {
    pub(super) fn new(limits: Limits, batch_max: usize) -> Self {
        let pools = std::array::from_fn(|_| Pool { credit: START, ..Pool::default() });
        Self { window: Window::new(limits), pools, batch_max: batch_max.max(1), ..Self::default() }
    }

    /// Lets a key wait at the end of its lane. Its message `is_recent` if it has just been published.
    pub(super) fn push(&mut self, key: u64, topic: &str, kind: Kind, is_recent: bool) {
        if self.lanes.len() > LANES_MAX {
            self.lanes.retain(|_, lane| lane.in_flight + lane.keys.len() > 0);
        }
        let id = hash((topic, kind));
        let lane = self.lanes.entry(id).or_insert_with(|| Lane { kind, ..Lane::default() });
        lane.keys.push_back(key);
        lane.is_fresh = true;
        let rank = enlist(&mut self.pools, id, lane);

        // Earlier probes say nothing about a lane that was empty.
        if lane.keys.len() == 1 && rank != Rank::Failed {
            self.window.probes = 0;
        }
        // A burst of bad keys looks like a destination that wants a pause. So one message that arrives in a pause is still tried.
        let pool = &mut self.pools[rank as usize];
        if is_recent && !pool.paused_until.is_zero() && !std::mem::replace(&mut self.has_lifted, true) {
            (pool.paused_until, pool.trial_at, pool.tried_newest) = (Time::ZERO, Time::ZERO, false);
        }
    }

    /// The pools take turns, but a probe comes from the most promising pool.
    pub(super) fn next(&mut self, now: Time) -> Option<Turn> {
        let room = Some(self.window.room(now).min(self.batch_max)).filter(|room| *room > 0)?;
        let first = if self.window.is_full() { 0 } else { self.next_pool };
        (first..first + self.pools.len())
            .find_map(|number| self.next_of(number % self.pools.len(), room, now))
    }

    fn next_of(&mut self, number: usize, room: usize, now: Time) -> Option<Turn> {
        // The lanes and pools with credit share the places equally, and leave one in 64 for a message that comes later.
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

        // At this pace, trials that hang take a third of the places, or a sixth for held messages.
        let fraction = if rank == Rank::Failed { 6 } else { 3 };
        pool.trial_at = now + self.window.timeout * fraction / u32::try_from(places.max(3)).ok()?;
        pool.tried_newest ^= is_trial;
        (lane.credit, pool.credit) = (lane.credit.saturating_sub(count), pool.credit.saturating_sub(count));
        (lane.in_flight, pool.in_flight) = (lane.in_flight + count, pool.in_flight + count);
        (lane.is_fresh, self.next_pool, self.failed) = (false, number + 1, self.failed << 1);
        enlist(&mut self.pools, id, lane);
        Some(Turn { keys, flight: self.window.enter(count, now), lane: id, rank, is_trial, took_newest })
    }

    /// Returns whether a failure in this call is a surprise, and may therefore pass soon.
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
            // The newest key has worked where older ones have not, so its neighbours go first.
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

    /// Beside lanes with credit, the failures of all pools together get at most a third of one worker's time.
    fn plan_trial(&mut self, turn: &Turn, kind: Kind, now: Time) {
        let [earned, others @ ..] = &self.pools;
        let waiting: u32 = others.iter().map(|pool| u32::from(!pool.lanes.is_empty())).sum();
        let rest = now.saturating_sub(turn.flight.sent_at) * if earned.in_flight > 0 { 2 } else { 0 };
        let rest = if kind.is_repetition { rest.max(GAP) } else { rest };
        let pool = &mut self.pools[turn.rank as usize];
        pool.trial_at = pool.trial_at.min(now + rest * waiting.max(1));
    }

    /// Several failures in a row slow the destination. It takes several lanes to pause the lanes with credit.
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

    /// Forgets the failures of all calls but the `kept` ones, and the pauses that they have caused.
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

/// Whether several bits in a row are set.
fn has_several(failed: u128) -> bool {
    (0..SEVERAL).fold(u128::MAX, |run, shift| run & failed >> shift) != 0
}

/// Returns the pool to which a lane now belongs, and lets it wait there if it has keys.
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
