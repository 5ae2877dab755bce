//! Whose turn it is to send.
//!
//! Keys wait in *lanes*. A topic has a lane for each kind of key, so that its good keys do not wait behind its bad ones. A lane
//! spends one *credit* on each message. A delivery returns that credit, and earns a second one if more keys wait. So a lane that
//! works doubles its pace with each round trip, and a lane that fails or hangs soon has no credit.
//!
//! The lanes without credit wait in a *pool* for their [`Rank`], and share credit that they earn in the same way. So a topic for
//! each message is as fast as a single topic. A pool without credit sends a *trial* after each failure, and at intervals while its
//! calls hang. Every other trial takes the newest key, since the oldest is likely to fail like those before it.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use super::Time;
use super::rows::{Hasher, Source, hash};
use super::window::{Flight, START, Window};
use crate::sink::{Delivery, Limits};

/// So many failed calls in a row are no chance.
const SEVERAL: u32 = 5;

/// The least time from a failed repetition to the next trial, which allows 50 in a second.
const GAP: Duration = Duration::from_millis(20);

/// With more lanes, the idle ones are forgotten. So many take about 3 MB.
const LANES_MAX: usize = 20_000;

/// The pools, from the most promising to the least. A pause of one pool also stops those after it.
#[derive(Clone, Copy, Default, PartialEq)]
enum Rank {
    /// The lane has credit of its own.
    Earned,
    /// The key has had a delivery, or has slept.
    Known,
    #[default]
    New,
    /// The message has failed, and was held.
    Failed,
}

#[derive(Default)]
pub(super) struct Lane {
    pub(super) keys: VecDeque<u64>,
    pub(super) source: Source,
    is_repetition: bool,
    rank: Rank,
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
    failures: u32,
    paused_until: Time,
}

/// The keys of one call.
pub(super) struct Turn {
    pub(super) keys: Vec<u64>,
    pub(super) flight: Flight,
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
    newest_lane: u64,
    may_try_arrival: bool,
    arrival: Option<u64>,
    /// The latest call that has failed although it had credit.
    failed_on_credit: u64,
}

impl Turns {
    pub(super) fn new(limits: Limits, batch_max: usize) -> Self {
        let pools = std::array::from_fn(|_| Pool { credit: START, ..Pool::default() });
        Self { window: Window::new(limits), pools, batch_max: batch_max.max(1), ..Self::default() }
    }

    /// Lets a key wait at the end of its lane.
    pub(super) fn push(&mut self, key: u64, topic: &str, source: Source, is_known: bool, attempts: u32) {
        if self.lanes.len() > LANES_MAX {
            self.lanes.retain(|_, lane| lane.in_flight + lane.keys.len() > 0);
        }

        let (is_from_held, is_repetition) = (source == Source::Held, attempts > 0);
        let rank = if is_known || is_repetition { Rank::Known } else { Rank::New };
        let rank = if is_from_held && is_repetition { Rank::Failed } else { rank };
        let id = hash((topic, [is_known, is_from_held, is_repetition]));
        let lane =
            self.lanes.entry(id).or_insert_with(|| Lane { source, is_repetition, rank, ..Lane::default() });

        // Earlier probes say nothing about a lane that was empty.
        if lane.keys.is_empty() && rank != Rank::Failed {
            self.window.probes = 0;
        }
        lane.keys.push_back(key);
        (lane.is_fresh, self.newest_lane) = (true, id);
        enlist(&mut self.pools, id, lane);
    }

    /// The latest key has just been published. A burst of bad keys looks like a destination that wants a pause, so the first
    /// such key in a pause is still tried.
    pub(super) fn try_arrival(&mut self) {
        self.arrival = self.arrival.or(std::mem::take(&mut self.may_try_arrival).then_some(self.newest_lane));
    }

    /// The pools take turns, but a probe comes from the most promising pool.
    pub(super) fn next(&mut self, now: Time) -> Option<Turn> {
        let room = Some(self.window.room(now).min(self.batch_max)).filter(|room| *room > 0)?;
        if let Some(id) = self.arrival.take()
            && let Some(rank) = self.lanes.get(&id).and_then(|lane| lane.waits_in)
        {
            let place = self.pools[rank as usize].lanes.iter().rposition(|other| *other == id)?;
            return self.take(rank as usize, place, 1, true, now);
        }

        let first = if self.window.is_full() { 0 } else { self.next_pool };
        (first..first + 4).find_map(|pool| self.next_of(pool % 4, room, now))
    }

    fn next_of(&mut self, number: usize, room: usize, now: Time) -> Option<Turn> {
        // The lanes and pools with credit share the places equally, and leave one in 64 for a message that comes later.
        let [earned, others @ ..] = &self.pools;
        let sharers =
            earned.lanes.len() + others.iter().filter(|it| it.credit.min(it.lanes.len()) > 0).count();
        let places = self.window.size_max - self.window.size_max / 64;
        let (share, pool) = (places.div_ceil(sharers.max(1)), &mut self.pools[number]);
        if pool.lanes.is_empty() || now < pool.paused_until {
            return None;
        }

        if number == Rank::Earned as usize {
            let place = pool.lanes.iter().position(|id| self.lanes[id].in_flight < share)?;
            let credit = self.lanes[&pool.lanes[place]].credit;
            return self.take(number, place, credit.min(room), false, now);
        }
        let is_trial = pool.credit == 0;
        if pool.in_flight >= share || is_trial && now < pool.trial_at {
            return None;
        }

        // At this pace, the trials of a pool that hang take a third of the places.
        pool.trial_at = now + self.window.timeout * 3 / u32::try_from(places.max(3)).ok()?;
        pool.tried_newest ^= is_trial;
        let (count, takes_newest) = (pool.credit.clamp(1, room), is_trial && pool.tried_newest);
        let newest = takes_newest.then(|| pool.lanes.iter().rposition(|id| self.lanes[id].is_fresh));
        self.take(number, newest.flatten().unwrap_or(0), count, takes_newest, now)
    }

    /// Gives a turn to the lane at this place of a pool.
    fn take(
        &mut self,
        pool: usize,
        place: usize,
        count: usize,
        took_newest: bool,
        now: Time,
    ) -> Option<Turn> {
        self.next_pool = pool + 1;
        let pool = &mut self.pools[pool];
        let id = pool.lanes.remove(place)?;
        let lane = self.lanes.get_mut(&id)?;
        let (rank, count) = (lane.waits_in.take()?, count.min(lane.keys.len()));
        let first = if took_newest { lane.keys.len() - count } else { 0 };
        let keys = lane.keys.drain(first..first + count).collect();

        let is_trial = lane.credit + pool.credit == 0;
        (lane.credit, pool.credit) = (lane.credit.saturating_sub(count), pool.credit.saturating_sub(count));
        lane.in_flight += count;
        pool.in_flight += count;
        lane.is_fresh = false;
        enlist(&mut self.pools, id, lane);
        self.failed <<= 1;
        Some(Turn { keys, flight: self.window.enter(count, now), lane: id, rank, is_trial, took_newest })
    }

    /// Returns whether a failure in this call would be a surprise.
    pub(super) fn answered(&mut self, turn: &Turn, deliveries: &[Delivery], now: Time) -> bool {
        let (is_only_failure, others_work) = (self.failed == 0, self.pools[0].in_flight > 0);
        let delivered = deliveries.iter().filter(|it| **it == Delivery::Delivered).count();
        let is_timeout = self.window.leave(turn.flight, turn.keys.len(), delivered, now);
        let age = u32::try_from(self.window.sent - turn.flight.number).unwrap_or(u32::MAX);
        let bit = 1_u128.checked_shl(age).unwrap_or(0);
        if delivered > 0 {
            self.forget_failures(bit.wrapping_sub(1));
        } else if turn.flight.number > self.window.delivered {
            self.note_failure(turn, bit, deliveries.iter().filter_map(Delivery::pause).max(), now);
        }

        let gap =
            if self.pools[1].lanes.is_empty() || self.pools[3].lanes.is_empty() { GAP } else { GAP * 2 };
        let Some(lane) = self.lanes.get_mut(&turn.lane) else { return false };
        let pool = &mut self.pools[turn.rank as usize];
        lane.in_flight -= turn.keys.len();
        pool.in_flight -= turn.keys.len();
        if delivered > 0 {
            let earned = |has_more| if has_more { 2 * delivered } else { delivered };
            let has_more = lane.credit == 0 || !lane.keys.is_empty() || lane.rank == Rank::Known;
            lane.credit = self.window.size_max.min(lane.credit + earned(has_more));
            pool.credit = self.window.size_max.min(pool.credit + earned(!pool.lanes.is_empty()));
            lane.has_delivered = true;
            // The newest key has worked where older ones have not, so its neighbours go first.
            if turn.took_newest {
                lane.keys.make_contiguous().reverse();
                pool.lanes.make_contiguous().reverse();
            }
        } else if is_timeout || has_several(self.failed) && pool.failures >= SEVERAL {
            (lane.credit, pool.credit) = (0, 0);
        }
        if delivered == 0 && !is_timeout {
            // While other messages are in flight, the failures of a pool get at most a third of one worker's time.
            let rest = if others_work { now.saturating_sub(turn.flight.sent_at) * 2 } else { Duration::ZERO };
            pool.trial_at = pool.trial_at.min(now + if lane.is_repetition { rest.max(gap) } else { rest });
        }
        enlist(&mut self.pools, turn.lane, lane);

        let is_known = lane.rank == Rank::Known;
        if is_timeout {
            is_known && !lane.is_repetition
        } else {
            is_known || lane.has_delivered || is_only_failure
        }
    }

    /// Several failures in a row slow the destination. Repetitions can stop only each other.
    fn note_failure(&mut self, turn: &Turn, bit: u128, pause: Option<Duration>, now: Time) {
        let rank = if self.lanes[&turn.lane].is_repetition { Rank::Failed } else { turn.rank };
        self.failed |= bit;
        for pool in &mut self.pools[rank as usize..] {
            pool.failures = pool.failures.saturating_add(1);
            let may_pause = has_several(self.failed) && pool.failures >= SEVERAL && now >= pool.paused_until;
            if let Some(pause) = pause.filter(|_| may_pause) {
                pool.paused_until = now + pause;
                self.may_try_arrival |= rank != Rank::Failed;
            }
        }

        if !turn.is_trial {
            self.failed_on_credit = turn.flight.number;
        }
        if has_several(self.failed) && self.failed_on_credit > self.window.delivered {
            self.window.overloaded(self.failed_on_credit, pause.is_some());
        }
    }

    pub(super) fn trial_times(&self) -> impl Iterator<Item = Time> {
        self.pools.iter().map(|pool| pool.trial_at)
    }

    /// Forgets the failures of all calls but these, and the pauses that they have caused.
    pub(super) fn forget_failures(&mut self, kept: u128) {
        self.failed &= kept;
        if !has_several(self.failed) {
            self.pools.iter_mut().for_each(|pool| (pool.failures, pool.paused_until) = (0, Time::ZERO));
        }
    }
}

/// Whether several bits in a row are set.
fn has_several(failed: u128) -> bool {
    (0..SEVERAL).fold(u128::MAX, |run, shift| run & failed >> shift) != 0
}

/// Lets a lane with keys wait in the pool where it now belongs.
fn enlist(pools: &mut [Pool; 4], id: u64, lane: &mut Lane) {
    let rank = if lane.credit > 0 { Rank::Earned } else { lane.rank };
    if lane.keys.is_empty() || lane.waits_in == Some(rank) {
        return;
    }
    if let Some(old) = lane.waits_in.replace(rank) {
        pools[old as usize].lanes.retain(|other| *other != id);
    }
    pools[rank as usize].lanes.push_back(id);
}
