//! Whose turn it is to send: round robin over the [lanes](Lane), within the [`Window`].
//!
//! Healthy lanes wait in one ring, and all others in a second. The second ring gets every other turn and at most half of the
//! sink's places, so that any number of dead topics cannot stop a healthy one. A further quarter is open to newcomers.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use super::Time;
use super::keys::KeyId;
use super::lane::{Kind, Lane};
use super::pauses::Pauses;
use super::reading::share;
use super::rows::{Hasher, Source, hash};
use super::window::{Flight, Window};
use crate::sink::{Delivery, Limits};

/// With more lanes, the idle ones are forgotten. So many take about 2 MB.
const LANES_MAX: usize = 10_000;

/// The least time between two calls of failing lanes. The manual promises at most 50 in a second.
const GAP: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ring {
    Healthy,
    /// Lanes that keep failing, or have not delivered yet.
    Suspect,
}

impl Ring {
    fn of(lane: &Lane) -> Self {
        if lane.is_healthy() { Self::Healthy } else { Self::Suspect }
    }
}

/// The keys of one call.
pub(super) struct Turn {
    pub(super) keys: Vec<KeyId>,
    pub(super) flight: Flight,
    /// Its lane is empty now, although this source may have more for it.
    pub(super) has_emptied: Option<Source>,
    ring: Ring,
}

pub(super) struct Turns {
    pub(super) window: Window,
    pub(super) pauses: Pauses,
    lanes: HashMap<u64, Lane, Hasher>,
    /// By [`Ring`]: the lanes with waiting keys, and the messages in flight.
    rings: [VecDeque<u64>; 2],
    in_flight: [usize; 2],
    in_flight_max: usize,
    last_ring: Ring,
    /// The suspect lanes that have most recently got work after they were idle, until they send. Like new flows in RFC 8290, they
    /// need not wait for all those that hang.
    newcomers: VecDeque<u64>,
    /// When a failing lane may send again.
    failing_from: Time,
}

impl Turns {
    pub(super) fn new(limits: Limits, batch_max: usize) -> Self {
        Self {
            window: Window::new(limits, batch_max),
            pauses: Pauses::default(),
            lanes: HashMap::default(),
            rings: Default::default(),
            in_flight: [0; 2],
            in_flight_max: limits.in_flight,
            last_ring: Ring::Suspect,
            newcomers: VecDeque::new(),
            failing_from: Time::ZERO,
        }
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.iter().sum()
    }

    pub(super) fn waiting_lanes(&self) -> usize {
        self.rings.iter().map(VecDeque::len).sum()
    }

    /// Lets a key wait at the end of its lane, or at the front.
    pub(super) fn push(&mut self, topic: &str, kind: Kind, (key, weight): (KeyId, usize), at_front: bool) {
        let id = hash((topic, kind));
        let lane = self.lanes.entry(id).or_insert_with(|| Lane::new(topic, kind));
        if lane.queue.is_empty() {
            self.rings[Ring::of(lane) as usize].push_back(id);
            if kind.source == Source::New || kind.is_responsive {
                self.window.probe_soon();
                if lane.is_idle() && !lane.is_healthy() {
                    self.newcomers.push_front(id);
                    // A burst of dead topics may take only half of the places for newcomers.
                    self.newcomers.truncate(self.in_flight_max.div_ceil(8));
                }
            }
        }
        lane.queue.insert(if at_front { 0 } else { lane.queue.len() }, (key, weight));
        lane.weight += weight;
    }

    pub(super) fn next(&mut self, now: Time) -> Option<Turn> {
        let is_probe = self.window.room() == 0;
        let room = self.window.room().max(1).min(self.in_flight_max - self.in_flight());
        let is_paused = self.pauses.stop_all(now) || now < self.window.busy_until;
        if room == 0 || is_paused || is_probe && !self.window.may_probe(now) {
            return None;
        }
        // The rings alternate, but a probe should be likely to arrive.
        if self.last_ring == Ring::Suspect || is_probe {
            self.next_of(Ring::Healthy, room, now).or_else(|| self.next_suspect(room, is_probe, now))
        } else {
            self.next_suspect(room, is_probe, now).or_else(|| self.next_of(Ring::Healthy, room, now))
        }
    }

    fn next_suspect(&mut self, room: usize, is_probe: bool, now: Time) -> Option<Turn> {
        let in_flight = self.in_flight[Ring::Suspect as usize];
        let room = room.min(self.in_flight_max.div_ceil(2).saturating_sub(in_flight));
        if (is_probe || room == 0)
            && in_flight < self.in_flight_max * 3 / 4
            && let Some(turn) = self.next_of_newcomer(now)
        {
            return Some(turn);
        }
        if room == 0 { None } else { self.next_of(Ring::Suspect, room, now) }
    }

    fn next_of(&mut self, ring: Ring, room: usize, now: Time) -> Option<Turn> {
        (0..self.rings[ring as usize].len()).find_map(|_| self.offer(ring, 0, room, now))
    }

    fn next_of_newcomer(&mut self, now: Time) -> Option<Turn> {
        (0..self.newcomers.len()).find_map(|age| {
            let place = self.place_of_suspect(self.newcomers[age])?;
            self.offer(Ring::Suspect, place, 1, now)
        })
    }

    fn place_of_suspect(&self, lane: u64) -> Option<usize> {
        self.rings[Ring::Suspect as usize].iter().rposition(|id| *id == lane)
    }

    /// Offers a turn to the lane at this place, which then goes to the end of the ring where it now belongs.
    fn offer(&mut self, ring: Ring, place: usize, room: usize, now: Time) -> Option<Turn> {
        let id = self.rings[ring as usize].remove(place)?;
        let others_work =
            self.in_flight[Ring::Healthy as usize] + self.rings[Ring::Healthy as usize].len() > 0;
        let lane = self.lanes.get_mut(&id)?;
        let count = room.min(lane.room(self.window.patience(), now));
        // First tries are slowed only for the sake of others, since good messages may wait behind them.
        let is_paced = match lane.source {
            Source::New => lane.keeps_failing() && others_work,
            Source::Held => !lane.is_healthy(),
        };
        let is_paused = self.pauses.stop(&lane.topic, now) || is_paced && now < self.failing_from;
        if count == 0 || is_paused || Ring::of(lane) != ring {
            self.rings[Ring::of(lane) as usize].push_back(id);
            return None;
        }
        let keys = lane.take(count, self.window.room() == 0, now);
        if !lane.queue.is_empty() {
            self.rings[ring as usize].push_back(id);
        }
        let has_emptied =
            (lane.queue.is_empty() && std::mem::take(&mut lane.was_left_out)).then_some(lane.source);
        if is_paced {
            self.failing_from = now + if others_work { GAP.max(self.window.patience()) } else { GAP };
        }
        self.newcomers.retain(|newcomer| *newcomer != id);
        self.last_ring = ring;
        self.in_flight[ring as usize] += keys.len();
        Some(Turn { flight: self.window.enter(id, keys.len(), now), keys, has_emptied, ring })
    }

    pub(super) fn answered(&mut self, turn: &Turn, deliveries: &[Delivery], now: Time) {
        let flight = turn.flight;
        let was_overtaken = self.window.leave(flight.number).is_none();
        self.in_flight[turn.ring as usize] -= flight.count;
        let Some(lane) = self.lanes.get_mut(&flight.lane) else { return };
        lane.in_flight -= flight.count;
        if let Some(pause) = deliveries.iter().filter_map(Delivery::pause).max() {
            self.pauses.ask(&lane.topic, now + pause, now);
            if self.pauses.stop_all(now) {
                self.window.halve(flight.number);
            }
        }
        let count = deliveries.iter().filter(|it| **it == Delivery::Delivered).count();
        if count == 0 {
            lane.count_failure(flight.number);
            lane.back_off();
            if !was_overtaken && self.window.is_timeout(now.saturating_sub(flight.sent_at)) {
                self.window.timed_out(flight.number, now);
            } else if lane.is_healthy() {
                self.window.refused();
            }
            return;
        }
        let was_suspect = !lane.is_healthy();
        lane.delivered(flight.number, count, was_overtaken, self.in_flight_max);
        self.pauses.delivered(&lane.topic, flight.sent_at);
        if was_suspect && let Some(place) = self.place_of_suspect(flight.lane) {
            self.rings[Ring::Suspect as usize].remove(place);
            self.rings[Ring::Healthy as usize].push_back(flight.lane);
        }
        if !was_overtaken {
            self.window.delivered(flight, count, now);
        }
        while let Some(hanging) = self.window.pop_overtaken(flight, now) {
            self.lanes.entry(hanging.lane).and_modify(|lane| lane.count_failure(hanging.number));
        }
    }

    pub(super) fn keeps_failing(&self, turn: &Turn) -> bool {
        self.lanes.get(&turn.flight.lane).is_some_and(Lane::keeps_failing)
    }

    /// The topics that have their share of memory.
    pub(super) fn leave_out(&mut self, source: Source) -> Vec<String> {
        let share = share(self.waiting_lanes());
        let mut topics = Vec::new();
        for lane in self.lanes.values_mut().filter(|lane| lane.source == source) {
            lane.was_left_out = lane.queue.len() > 1 && lane.weight >= share;
            if lane.was_left_out {
                topics.push(lane.topic.clone());
            }
        }
        topics
    }

    /// Gives up the keys beyond each lane's share, or `all` but its first.
    pub(super) fn trim(&mut self, all: bool) -> Vec<KeyId> {
        let (count, share) = if all { (1, 0) } else { (2, share(self.waiting_lanes())) };
        let mut gone = Vec::new();
        for lane in self.lanes.values_mut() {
            while lane.queue.len() > count
                && let Some((key, weight)) =
                    lane.queue.pop_back_if(|(_, weight)| lane.weight - *weight >= share)
            {
                lane.weight -= weight;
                gone.push(key);
            }
            lane.queue.shrink_to_fit();
        }
        gone
    }

    pub(super) fn forget_idle(&mut self, now: Time) {
        if self.lanes.len() > LANES_MAX {
            self.lanes.retain(|_, lane| !lane.is_idle());
            self.pauses.forget_ended(now);
        }
    }
}
