//! The messages in memory, and when to read more. All amounts are [weights](Due::weight).
//!
//! The relay reads a backlog in its order until half of the memory is full. If the sink does not take these messages, others may
//! wait behind them. A read then becomes a *search*, which leaves out the keys and topics that have their share of memory.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use super::rows::{Due, Hasher, ROWS, Read, RowId, Rows, Source};
use super::turns::{Kind, Turns};
use super::{RECENT, Time};
use crate::sink::Outgoing;

/// The memory for new and for held messages, about 64 MiB together. Each has its own, so that neither keeps the other out.
pub(super) const WEIGHT_MAX: [usize; 2] = [7000, 1000];

/// The pause between two reads without a backlog. NOTIFY cannot wake the relay, since a transaction that uses it cannot be
/// prepared.
pub(super) const POLL: Duration = Duration::from_millis(100);

/// Messages that wait in memory are read again after this time, since an operator may have dropped them.
const REFRESH: Duration = Duration::from_secs(30);

pub(super) struct Entry {
    pub(super) row: RowId,
    pub(super) source: Source,
    pub(super) attempts: u32,
    weight: usize,
    /// `None` while the sink has the message.
    pub(super) message: Option<Outgoing>,
}

/// The state of the reads of one [`Source`].
#[derive(Default)]
struct Reading {
    weight: usize,
    read_at: Time,
    refresh_at: Time,
    is_search: bool,
    may_have_more: bool,
}

#[derive(Default)]
pub(super) struct Memory {
    keys: HashMap<u64, VecDeque<Entry>, Hasher>,
    /// The keys that leave memory with the next exchange. It writes their holds, so no later message can overtake.
    leaving: Vec<u64>,
    /// The keys that have had a delivery, by the last 16 bits of their hash. A newer key displaces an older one.
    known: HashMap<u64, u64, Hasher>,
    readings: [Reading; 2],
}

impl Memory {
    pub(super) fn weight(&self) -> usize {
        self.readings.iter().map(|reading| reading.weight).sum()
    }

    pub(super) fn first(&mut self, key: u64) -> Option<&mut Entry> {
        self.keys.get_mut(&key)?.front_mut()
    }

    pub(super) fn push(&mut self, key: u64, source: Source, due: Due, turns: &mut Turns) {
        let (weight, entries) = (due.weight(), self.keys.entry(key).or_default());
        self.readings[source as usize].weight += weight;
        let Due { row, attempts, age, message, .. } = due;
        entries.push_back(Entry { row, source, attempts, weight, message: Some(message) });
        if entries.len() == 1 {
            self.line_up(key, turns, age < RECENT);
        }
    }

    /// Lets the first message of a key wait for its turn.
    pub(super) fn line_up(&mut self, key: u64, turns: &mut Turns, is_recent: bool) {
        let is_known = self.known.get(&slot(key)) == Some(&key);
        if let Some(Entry { message: Some(message), source, attempts, .. }) = self.first(key) {
            let kind = Kind { source: *source, is_known, is_repetition: *attempts > 0 };
            turns.push(key, &message.topic, kind, is_recent);
        }
    }

    /// The first message of this key was delivered.
    pub(super) fn remove_first(&mut self, key: u64) {
        let Some(entries) = self.keys.get_mut(&key) else { return };
        let Some(first) = entries.pop_front() else { return };
        self.readings[first.source as usize].weight -= first.weight;
        self.known.insert(slot(key), key);
        if entries.is_empty() {
            self.keys.remove(&key);
        }
    }

    /// The first message of this key has failed. Returns whether it stays in memory, which it should if it `is_promising`.
    pub(super) fn keeps_failed(&mut self, key: u64, is_promising: bool) -> bool {
        // Without room, a known key can stay once.
        let has_room = self.keys.len() < WEIGHT_MAX[0] / 3 || self.known.remove(&slot(key)) == Some(key);
        if !(is_promising && has_room) {
            self.leaving.push(key);
        }
        is_promising && has_room
    }

    pub(super) fn forget_leaving(&mut self) {
        for entry in self.leaving.drain(..).filter_map(|key| self.keys.remove(&key)).flatten() {
            self.readings[entry.source as usize].weight -= entry.weight;
        }
    }

    pub(super) fn read_times(&self) -> impl Iterator<Item = Time> {
        self.readings.iter().map(|reading| reading.read_at)
    }

    pub(super) fn due_source(&self, now: Time) -> Option<Source> {
        let is_due = |source: &Source| {
            let reading = &self.readings[*source as usize];
            now >= reading.read_at
                || reading.may_have_more && reading.weight < WEIGHT_MAX[*source as usize] / 2
        };
        let due = [Source::New, Source::Held].into_iter().filter(is_due);
        due.min_by_key(|source| self.readings[*source as usize].read_at)
    }

    /// Makes room for a read. Returns `None` if the memory stays full.
    pub(super) fn begin_read(&mut self, source: Source, turns: &mut Turns, now: Time) -> Option<Read> {
        let (reading, weight_max) = (&mut self.readings[source as usize], WEIGHT_MAX[source as usize]);
        let (refreshes, mut read) = (now >= reading.refresh_at, Read { source, ..Read::default() });
        (reading.is_search, reading.read_at) = (!refreshes && reading.weight >= weight_max / 2, now + POLL);
        if refreshes {
            reading.refresh_at = now + REFRESH;
            self.share_out(&mut Read { source, ..Read::default() }, turns, 0);
        } else if reading.is_search {
            self.share_out(&mut read, turns, weight_max);
        }

        // Only a search may use the last fifth, so that a plain backlog never makes memory tight.
        let Reading { weight, is_search, .. } = self.readings[source as usize];
        let room = if is_search { weight_max } else { weight_max * 4 / 5 }.saturating_sub(weight);
        read.rows_max = ROWS.min(room.try_into().ok().filter(|room| *room > 0)?);
        read.positions.extend(self.keys.values().flatten().map(|entry| entry.row.0));
        read.positions.sort_unstable();
        Some(read)
    }

    /// Leaves out of the read each lane and each key that has its share of this weight. If memory is tight, the messages beyond
    /// the share leave it. The lanes get a third together, and so do the keys, which leaves room for a read.
    fn share_out(&mut self, read: &mut Read, turns: &mut Turns, weight: usize) {
        let is_tight = self.readings[read.source as usize].weight > weight * 4 / 5;
        let share = |among: usize| weight / 3 / among.max(2);

        let lanes = turns.lanes.values_mut().filter(|lane| lane.kind.source == read.source);
        let queues: Vec<_> = lanes.map(|lane| &mut lane.keys).filter(|keys| !keys.is_empty()).collect();
        let lane_share = share(queues.len());
        for queue in queues {
            let Some(count) = reaching(lane_share, queue.iter().map(|key| &self.keys[key][0])) else {
                continue;
            };
            read.topics.extend(self.keys[&queue[0]][0].message.as_ref().map(|first| first.topic.clone()));
            self.leaving.extend(queue.drain(if is_tight { count } else { queue.len() }..));
            queue.shrink_to_fit();
        }
        self.forget_leaving();

        let key_share = share(self.keys.values().filter(|entries| entries.len() > 1).count());
        for entries in self.keys.values_mut().filter(|_| read.source == Source::New) {
            let Some(count) = reaching(key_share, entries.iter()) else { continue };
            read.keys.extend(entries[1].message.as_ref().and_then(|second| second.key.clone()));
            for entry in entries.drain(if is_tight { count } else { entries.len() }..) {
                self.readings[entry.source as usize].weight -= entry.weight;
            }
            entries.shrink_to_fit();
        }
    }

    /// The read `has_found` messages that could be sent or held.
    pub(super) fn end_read(&mut self, rows: &Rows, has_found: bool, now: Time) {
        let reading = &mut self.readings[rows.source as usize];
        reading.may_have_more = reading.is_search || rows.is_full && has_found;

        // A search may pass the whole backlog. Searches in vain get a twentieth of the connection's time, and other polls a fifth.
        let factor = if reading.is_search && !has_found { 20 } else { 5 };
        reading.read_at = now + (rows.took * factor).clamp(POLL, POLL * 50);
    }
}

/// A key's place among the known keys. A map needs varied bits at both ends.
fn slot(key: u64) -> u64 {
    (key >> 48) * 0x0001_0000_0000_0001
}

/// How many of these messages it takes to reach the share, and at least two.
fn reaching<'a>(share: usize, entries: impl Iterator<Item = &'a Entry>) -> Option<usize> {
    let mut sum = 0;
    (1..).zip(entries).find_map(|(count, entry)| {
        sum += entry.weight;
        (count >= 2 && sum >= share).then_some(count)
    })
}
