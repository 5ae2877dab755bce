//! Whose turn it is to send, so that what fails takes little from what works.
//!
//! Keys wait in *flows*, by their topic and by what is known of them. Flows take turns, and each earns its room with deliveries.
//! A call that later ones have *overtaken* is in no queue of the receiver: it hangs, and leaves the [`Window`].

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use super::Time;
use super::keys::KeyId;
use super::rows::{Hasher, Source, hash};
use super::window::{START, Window};
use crate::sink::{Delivery, Limits};

/// The weight of waiting messages that all flows share, and the most of one. The topic of a flow that has its share is left
/// out of reads.
const SHARED: usize = 3000;
const SHARE_MAX: usize = 1000;

/// With more flows, the idle ones are forgotten.
const FLOWS_MAX: usize = 10_000;

/// A flow fails after so many failures in a row. A call that hangs counts for half of that.
const FAILURES_MAX: usize = 8;

/// Failing flows together send once in so many of the receiver's latencies, within these bounds.
const GAP: u32 = 20;
const GAP_MIN: Duration = Duration::from_millis(20);
const GAP_MAX: Duration = Duration::from_secs(10);

/// A sink for batches gets no more calls at once, unless they hang. More would make the batches small.
const BATCHES_MAX: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Class {
    /// The key's last message was delivered.
    Known,
    Unknown,
    /// The message has waited in the database after a failure.
    Held,
    /// The same, but it is unlikely to hang: it has failed quickly, or its key had worked until then.
    Hopeful,
}

impl Class {
    fn is_held(self) -> bool {
        matches!(self, Self::Held | Self::Hopeful)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rank {
    Working,
    Untested,
    Failing,
}

struct Flow {
    topic: String,
    class: Class,
    /// With the weight of their first message.
    queue: VecDeque<(KeyId, usize)>,
    weight: usize,
    was_full: bool,
    in_flight: usize,
    room: usize,
    sent_at: Time,
    took_newest: bool,
    /// The newest call with a delivery, and the failures of later ones.
    delivered: Option<u64>,
    failures: usize,
}

impl Flow {
    fn rank(&self) -> Rank {
        match self.failures {
            FAILURES_MAX.. => Rank::Failing,
            0 if self.delivered.is_some() || self.class == Class::Known => Rank::Working,
            _ => Rank::Untested,
        }
    }

    fn source(&self) -> Source {
        if self.class.is_held() { Source::Held } else { Source::New }
    }

    fn failed(&mut self, call: u64, count: usize) {
        if self.delivered < Some(call) {
            self.failures = self.failures.saturating_add(count);
        }
    }
}

struct Flight {
    flow: u64,
    rank: Rank,
    keys: Vec<KeyId>,
    sent_at: Time,
    /// The messages in the window when it was sent, with its own.
    load: usize,
}

impl Flight {
    fn at_risk(&self) -> usize {
        if self.rank == Rank::Working { 0 } else { self.keys.len() }
    }
}

/// A call that was answered.
pub(super) struct Landed {
    pub(super) keys: Vec<KeyId>,
    pub(super) is_timeout: bool,
    /// A failure came quickly, in a flow that does not always fail.
    pub(super) may_be_chance: bool,
    /// Its flow will soon have fewer keys than it could send.
    pub(super) is_short_of_keys: bool,
}

pub(super) struct Flows {
    pub(super) window: Window,
    batch_max: usize,
    all: HashMap<u64, Flow, Hasher>,
    /// The flows with waiting keys, by the rank that they had when they were last looked at.
    turns: [VecDeque<u64>; 3],
    /// The newest flow, until it has sent. It need not wait for all others of which nothing is known.
    newcomer: Option<u64>,
    /// The calls in the window and the overtaken ones, by their numbers, and how many messages they have.
    flights: BTreeMap<u64, Flight>,
    overtaken: BTreeMap<u64, Flight>,
    load: usize,
    hanging: usize,
    /// The part of the load whose flows were not known to work.
    at_risk: usize,
    /// The last call or delivery, and the newest call with a delivery.
    active_at: Time,
    delivered: Option<(u64, Time)>,
    /// The timeouts of each rank since the last delivery.
    timeouts: [usize; 3],
    /// When any flow may send again, and when a failing one may.
    paused_until: Time,
    failing_from: Time,
    hunger: Option<Source>,
}

impl Flows {
    pub(super) fn new(limits: Limits, batch_max: usize) -> Self {
        Self {
            window: Window::new(limits),
            batch_max: batch_max.max(1),
            all: HashMap::default(),
            turns: Default::default(),
            newcomer: None,
            flights: BTreeMap::new(),
            overtaken: BTreeMap::new(),
            load: 0,
            hanging: 0,
            at_risk: 0,
            active_at: Time::ZERO,
            delivered: None,
            timeouts: [0; 3],
            paused_until: Time::ZERO,
            failing_from: Time::ZERO,
            hunger: None,
        }
    }

    /// Ends a pause that the receiver has asked for.
    pub(super) fn resume(&mut self) {
        (self.paused_until, self.failing_from) = (Time::ZERO, Time::ZERO);
    }

    pub(super) fn has_calls(&self) -> bool {
        self.load + self.hanging > 0
    }

    pub(super) fn has_queued(&self) -> bool {
        self.turns.iter().any(|turns| !turns.is_empty())
    }

    pub(super) fn push(&mut self, topic: &str, class: Class, (key, weight): (KeyId, usize), is_first: bool) {
        let id = hash((topic, class));
        let flow = self.all.entry(id).or_insert_with(|| Flow {
            topic: topic.to_owned(),
            class,
            queue: VecDeque::new(),
            weight: 0,
            was_full: false,
            in_flight: 0,
            room: if class.is_held() { 1 } else { START },
            sent_at: Time::ZERO,
            took_newest: false,
            delivered: None,
            failures: if class.is_held() { FAILURES_MAX - 1 } else { 0 },
        });
        if flow.queue.is_empty() {
            self.turns[flow.rank() as usize].push_back(id);
            if flow.rank() == Rank::Untested && flow.failures + flow.in_flight == 0 {
                self.newcomer = Some(id);
            }
        }
        flow.queue.insert(if is_first { 0 } else { flow.queue.len() }, (key, weight));
        flow.weight += weight;
    }

    /// The number and the keys of the next call.
    pub(super) fn next(&mut self, now: Time) -> Option<(u64, &[KeyId])> {
        use Rank::{Failing, Untested, Working};
        // Failing flows can come first, since their turns are rare. What is sent beyond the window should be likely to work.
        let ranks = match self.window.calls % 4 {
            _ if self.excess().is_some() => [Working, Untested, Failing],
            0 => [Failing, Untested, Working],
            _ => [Working, Untested, Failing],
        };
        let flight = ranks.into_iter().find_map(|rank| self.next_of(rank, now))?;
        let number = self.window.calls;
        self.at_risk += flight.at_risk();
        (self.window.calls, self.load, self.active_at) = (number + 1, flight.load, now);
        Some((number, &self.flights.entry(number).or_insert(flight).keys))
    }

    /// How far the window is exceeded. `None` if it has room.
    fn excess(&self) -> Option<usize> {
        let calls = self.flights.len().checked_sub(BATCHES_MAX).filter(|_| self.batch_max > 1);
        self.load.checked_sub(self.window.size()).map(|excess| excess.min(self.flights.len() - 1)).max(calls)
    }

    /// How many messages a flow of this rank may send now. The last places are kept for those that work.
    fn room(&self, rank: Rank, now: Time) -> usize {
        let limit = self.window.limits.in_flight;
        let (is_newcomer, timeouts) =
            (rank == Rank::Untested && self.newcomer.is_some(), self.timeouts[rank as usize]);
        let sixteenths = match rank {
            _ if now < self.paused_until => return 0,
            Rank::Working => 16,
            Rank::Untested if is_newcomer => 14,
            Rank::Untested => 12,
            Rank::Failing if now < self.failing_from => return 0,
            Rank::Failing if self.turns[Rank::Working as usize].is_empty() => 8,
            Rank::Failing => 1,
        };
        let share = (limit * sixteenths / 16).max(1).saturating_sub(self.hanging + self.at_risk);
        let in_window = match self.excess() {
            None => self.window.size() - self.load,
            Some(excess) => {
                let doublings = if is_newcomer { timeouts / 16 } else { excess + timeouts / 4 };
                usize::from(now >= self.active_at + self.window.patience(doublings))
            }
        };
        limit.saturating_sub(self.load + self.hanging).min(share).min(in_window).min(self.batch_max)
    }

    fn next_of(&mut self, rank: Rank, now: Time) -> Option<Flight> {
        let (count, share) = (self.turns[rank as usize].len(), self.share());
        let room =
            Some(count).filter(|count| *count > 0).map(|_| self.room(rank, now)).filter(|room| *room > 0)?;
        let is_probe = self.excess().is_some();
        if let Some(newcomer) = self.newcomer.take_if(|_| rank == Rank::Untested) {
            let turns = &mut self.turns[rank as usize];
            // Not always the first, or a stream of new topics would starve the older ones.
            if let Some(place) = turns.iter().rposition(|id| *id == newcomer) {
                turns.remove(place);
                turns.insert(usize::from(!is_probe && self.window.calls % 8 == 4).min(turns.len()), newcomer);
            }
        }
        for _ in 0..count {
            let id = self.turns[rank as usize].pop_front()?;
            let flow = self.all.get_mut(&id)?;
            let own = match flow.in_flight.checked_sub(flow.room) {
                _ if flow.rank() != rank => 0,
                None => flow.room - flow.in_flight,
                // Other keys than those that hang may work.
                Some(excess) => {
                    let patience =
                        self.window.patience(0).max(Duration::from_millis(250)) * (1 << excess.min(16));
                    usize::from(!flow.class.is_held() && now >= flow.sent_at + patience)
                }
            };
            // The oldest are likely to share the fate of those before them, but must not starve.
            let takes_newest =
                (is_probe || flow.in_flight >= flow.room || rank == Rank::Failing) && !flow.took_newest;
            let mut keys = Vec::new();
            while keys.len() < room.min(own)
                && let Some((key, weight)) =
                    if takes_newest { flow.queue.pop_back() } else { flow.queue.pop_front() }
            {
                flow.weight -= weight;
                keys.push(key);
            }
            if !flow.queue.is_empty() {
                self.turns[flow.rank() as usize].push_back(id);
            }
            if keys.is_empty() {
                continue;
            }
            (flow.in_flight, flow.sent_at, flow.took_newest) =
                (flow.in_flight + keys.len(), now, takes_newest);
            if flow.weight <= share / 2 && std::mem::take(&mut flow.was_full) {
                self.hunger = Some(flow.source());
            }
            if rank == Rank::Failing {
                let gap = (self.window.base * GAP).clamp(GAP_MIN, GAP_MAX);
                let others_work = self.delivered.is_some_and(|(_, at)| now < at + gap);
                self.failing_from = now
                    + match flow.class {
                        _ if others_work => gap,
                        Class::Held | Class::Hopeful => GAP_MIN,
                        Class::Known | Class::Unknown => Duration::ZERO,
                    };
            }
            return Some(Flight { flow: id, rank, load: self.load + keys.len(), keys, sent_at: now });
        }
        None
    }

    pub(super) fn answered(&mut self, call: u64, deliveries: &[Delivery], now: Time) -> Option<Landed> {
        let was_overtaken = self.overtaken.contains_key(&call);
        let flight = self.flights.remove(&call).or_else(|| self.overtaken.remove(&call))?;
        *if was_overtaken { &mut self.hanging } else { &mut self.load } -= flight.keys.len();
        self.at_risk -= if was_overtaken { 0 } else { flight.at_risk() };
        let (took, flow) = (now.saturating_sub(flight.sent_at), self.all.get_mut(&flight.flow)?);
        let (count, is_timeout) = (
            deliveries.iter().filter(|it| **it == Delivery::Delivered).count(),
            self.window.is_timeout(took),
        );
        flow.in_flight -= flight.keys.len();
        if count > 0 {
            let turns = &mut self.turns;
            if flow.rank() == Rank::Failing
                && let Some(place) = turns[Rank::Failing as usize].iter().position(|id| *id == flight.flow)
            {
                turns[Rank::Failing as usize].remove(place);
                turns[Rank::Working as usize].push_back(flight.flow);
            }
            (flow.failures, flow.delivered) = (0, flow.delivered.max(Some(call)));
            // Slow successes must not fill the places of the quick ones either.
            let limit = self.window.limits.in_flight;
            let is_slow = was_overtaken && flow.delivered == Some(call);
            flow.room = (flow.room + count).min(if is_slow { limit.div_ceil(2) } else { limit });
        } else if is_timeout && flow.delivered < Some(call) {
            flow.failed(call, FAILURES_MAX / 2);
            flow.room = (flow.room / 2).max(1);
            if self.delivered.is_none_or(|(newest, _)| newest < call) {
                self.window.timed_out(now);
                self.timeouts[flight.rank as usize] += 1;
                // The receiver may still have to work on it.
                self.paused_until = self.paused_until.max(now)
                    + self.window.base * u32::try_from(flight.keys.len()).unwrap_or(1);
            }
        } else {
            flow.failed(call, 1);
            // The next message might be refused for the same load. The next delivery gives the place back.
            flow.room = flow.room.min(flow.in_flight).max(1);
        }
        if let Some(pause) = deliveries.iter().filter_map(Delivery::pause).max() {
            // If a flow has failed before while others have worked, the answer is about that flow.
            if flight.rank == Rank::Failing && self.delivered.is_some() {
                self.failing_from = self.failing_from.max(now + pause);
            } else {
                self.paused_until = self.paused_until.max(now + pause);
                self.window.restart();
                flow.failed(call, if flow.delivered.is_none() { FAILURES_MAX } else { 0 });
            }
        }
        let (may_be_chance, is_short_of_keys) =
            (!is_timeout && flow.rank() != Rank::Failing, flow.queue.len() < 4 * self.window.size());
        if count > 0 && !was_overtaken {
            self.window.delivered(count, flight.load, took, now);
            (self.active_at, self.timeouts) = (now, [0; 3]);
            self.delivered = Some((self.delivered.map_or(call, |(newest, _)| newest.max(call)), now));
            self.overtake(flight.sent_at.saturating_sub(took * 2));
        }
        Some(Landed { keys: flight.keys, is_timeout, may_be_chance, is_short_of_keys })
    }

    /// Takes the calls out of the window that were sent before this time.
    fn overtake(&mut self, before: Time) {
        while let Some(first) = self.flights.first_entry().filter(|first| first.get().sent_at < before) {
            let (call, flight) = first.remove_entry();
            self.load -= flight.keys.len();
            self.at_risk -= flight.at_risk();
            self.hanging += flight.keys.len();
            self.all.entry(flight.flow).and_modify(|flow| flow.failed(call, FAILURES_MAX / 2));
            self.overtaken.insert(call, flight);
        }
    }

    /// The source of a flow that was full, and needs more soon.
    pub(super) fn take_hunger(&mut self) -> Option<Source> {
        self.hunger.take()
    }

    /// The topics that have their share of memory.
    pub(super) fn full(&mut self, source: Source) -> Vec<String> {
        if self.all.len() > FLOWS_MAX {
            self.all.retain(|_, flow| flow.in_flight > 0 || !flow.queue.is_empty());
        }
        let (share, mut topics) = (self.share(), Vec::new());
        for flow in self
            .all
            .values_mut()
            .filter(|flow| flow.source() == source && flow.weight >= share && flow.queue.len() > 1)
        {
            flow.was_full = true;
            topics.push(flow.topic.clone());
        }
        topics
    }

    /// Gives up the keys beyond each flow's share, or `all` but its first.
    pub(super) fn trim(&mut self, all: bool) -> Vec<KeyId> {
        let ((count, share), mut gone) = (if all { (1, 0) } else { (2, self.share()) }, Vec::new());
        for flow in self.all.values_mut() {
            while flow.queue.len() > count
                && let Some((key, weight)) =
                    flow.queue.pop_back_if(|(_, weight)| flow.weight - *weight >= share)
            {
                flow.weight -= weight;
                gone.push(key);
            }
            flow.queue.shrink_to_fit();
        }
        gone
    }

    fn share(&self) -> usize {
        (SHARED / self.turns.iter().map(VecDeque::len).sum::<usize>().max(1)).clamp(2, SHARE_MAX)
    }
}
