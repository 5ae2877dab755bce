//! Keeps the messages that the relay has read from the outbox table, and decides when to read more. Messages with the
//! same *key* are sent in order. Amounts are [weights](Due::weight): 1 for each message, plus 1 for each 8 KiB. There
//! are two *sources*: *new* messages, and *held* ones, which are postponed in the outbox, usually after a failure.
//!
//! Normally the relay reads the oldest messages, and reads on while less than half of the memory is used. If the sink
//! does not take these messages, deliverable ones may be stuck behind them in the outbox. So a read at half-full memory
//! is a *search*: it skips the topics and keys that already fill their *share* of memory. For example, if 10 000
//! messages of one topic keep failing, a search skips that topic and finds the messages of the others.
//!
//! An *exchange* is one round of writes and a read at the database. A *lane* is a queue of keys of one topic
//! (`turns.rs`).

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use super::rows::{Due, Hasher, ROWS, Read, RowId, Rows, Source};
use super::turns::{Kind, Turns};
use super::{RECENT, Time};
use crate::sink::Outgoing;

/// The most weight in memory for new messages and for held messages, about 64 MiB together. The limits are separate, so
/// that a backlog from one source cannot keep out the messages of the other.
pub(super) const WEIGHT_MAX: [usize; 2] = [7000, 1000];

/// The shortest interval at which the relay polls the outbox when it has no backlog. The relay must poll, because
/// PostgreSQL cannot prepare a transaction that has used NOTIFY.
pub(super) const POLL: Duration = Duration::from_millis(100);

/// At this interval, most waiting messages are dropped from memory and read again, because an operator may have deleted
/// them from the outbox in the meantime.
const REFRESH: Duration = Duration::from_secs(30);

pub(super) struct Entry {
    pub(super) row: RowId,
    pub(super) source: Source,
    pub(super) attempts: u32,
    weight: usize,
    /// The message itself. It is `None` while the message is being sent, because the call to the sink owns it then.
    pub(super) message: Option<Outgoing>,
}

/// How much memory the messages of one [`Source`] use, and when that source is to be read next.
#[derive(Default)]
struct Reading {
    weight: usize,
    read_at: Time,
    refresh_at: Time,
    is_search: bool,
    may_have_more: bool,
    /// Whether the latest search found memory so full that it had to drop messages.
    is_tight: bool,
    /// How much more weight can be delivered before a topic or key that the latest search has skipped may run low.
    reserve: usize,
    /// When to read next if the `reserve` is used up.
    refill_at: Time,
}

#[derive(Default)]
pub(super) struct Memory {
    keys: HashMap<u64, VecDeque<Entry>, Hasher>,
    /// The keys whose messages are dropped from memory when the next exchange begins. That exchange marks a failed
    /// message as held before it reads, so the read cannot return later messages of the same key out of order.
    leaving: Vec<u64>,
    /// The *known* keys, which have had a message delivered and so are likely to succeed again. The map is indexed by
    /// the top 16 bits of the key's hash, which limits its size: a key replaces an older one with the same bits.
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

    /// Queues the key in `turns`, so that its first message will be sent. Does nothing if the key has no message in
    /// memory, or if its first message is being sent.
    pub(super) fn line_up(&mut self, key: u64, turns: &mut Turns, is_recent: bool) {
        let is_known = self.known.get(&slot(key)) == Some(&key);
        if let Some(Entry { message: Some(message), source, attempts, .. }) = self.first(key) {
            let kind = Kind { source: *source, is_known, is_repetition: *attempts > 0 };
            turns.push(key, &message.topic, kind, is_recent);
        }
    }

    /// Removes the first message of this key after it was delivered, and remembers the key as one that has had a
    /// delivery.
    pub(super) fn remove_first(&mut self, key: u64) {
        let Some(entries) = self.keys.get_mut(&key) else { return };
        let Some(first) = entries.pop_front() else { return };
        let reading = &mut self.readings[first.source as usize];
        reading.weight -= first.weight;
        reading.reserve = reading.reserve.saturating_sub(first.weight);
        if reading.reserve == 0 {
            reading.read_at = reading.read_at.min(reading.refill_at);
        }

        self.known.insert(slot(key), key);
        if entries.is_empty() {
            self.keys.remove(&key);
        }
    }

    /// Decides whether a key stays in memory after its first message has failed. Returns true if a retry is likely to
    /// succeed (`is_promising`) and there is room. Otherwise the key is dropped from memory at the next exchange.
    pub(super) fn keeps_failed(&mut self, key: u64, is_promising: bool) -> bool {
        // There is room while memory has fewer keys than a third of the limit for new messages. Beyond that, a key that
        // has had a delivery may still stay, but only once, because this check removes it from `known`.
        let has_room = self.keys.len() < WEIGHT_MAX[0] / 3
            || self.known.get(&slot(key)) == Some(&key) && self.known.remove(&slot(key)).is_some();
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

    /// Plans the next read of this source, and may drop waiting messages from memory to make room for it. Returns
    /// `None` if there is still no room.
    pub(super) fn begin_read(&mut self, source: Source, turns: &mut Turns, now: Time) -> Option<Read> {
        let (reading, weight_max) = (&mut self.readings[source as usize], WEIGHT_MAX[source as usize]);
        let (refreshes, mut read) = (now >= reading.refresh_at, Read { source, ..Read::default() });
        (reading.is_search, reading.read_at) = (!refreshes && reading.weight >= weight_max / 2, now + POLL);
        reading.refill_at = reading.read_at;
        if refreshes {
            reading.refresh_at = now + REFRESH;
            self.share_out(&mut Read { source, ..Read::default() }, turns, 0);
        } else if reading.is_search {
            self.share_out(&mut read, turns, weight_max);
        }

        // An ordinary read fills memory to at most four fifths. The last fifth is reserved for searches, so that an
        // ordinary backlog never forces a search to drop messages in order to make room.
        let Reading { weight, is_search, .. } = self.readings[source as usize];
        let room = if is_search { weight_max } else { weight_max * 4 / 5 }.saturating_sub(weight);
        read.rows_max = ROWS.min(room.try_into().ok().filter(|room| *room > 0)?);
        read.positions.extend(self.keys.values().flatten().map(|entry| entry.row.0));
        Some(read)
    }

    /// Makes `read` skip each topic and each key that already fills its share of the memory limit `weight`. If memory
    /// is more than four fifths full, also drops the messages beyond each share. They are read again later.
    ///
    /// The lanes divide one third of `weight` equally, and the keys with several messages divide another third. The
    /// last third stays free for the read. For example, with a limit of 7000 and four lanes, each lane's share is 583.
    fn share_out(&mut self, read: &mut Read, turns: &mut Turns, weight: usize) {
        let is_tight = self.readings[read.source as usize].weight > weight * 4 / 5;

        let lanes = turns.lanes.values_mut().filter(|lane| lane.kind.source == read.source);
        let queues: Vec<_> = lanes.map(|lane| &mut lane.keys).filter(|keys| !keys.is_empty()).collect();
        let lane_share = weight / 3 / queues.len().max(2);
        for queue in queues {
            let Some(count) = reaching(lane_share, queue.iter().map(|key| &self.keys[key][0])) else {
                continue;
            };
            read.topics.extend(self.keys[&queue[0]][0].message.as_ref().map(|first| first.topic.clone()));
            self.leaving.extend(queue.drain(if is_tight { count } else { queue.len() }..));
            queue.shrink_to_fit();
        }
        self.forget_leaving();

        let backlogs = self.keys.values().filter(|entries| entries.len() > 1);
        let weights = backlogs.map(|entries| entries.iter().map(|entry| entry.weight).sum());
        let key_share = fair_share(weight / 3, weights.collect());
        for entries in self.keys.values_mut().filter(|_| read.source == Source::New) {
            let Some(count) = reaching(key_share, entries.iter()) else { continue };
            read.keys.extend(entries[1].message.as_ref().and_then(|second| second.key.clone()));
            for entry in entries.drain(if is_tight { count } else { entries.len() }..) {
                self.readings[entry.source as usize].weight -= entry.weight;
            }
            entries.shrink_to_fit();
        }

        let reading = &mut self.readings[read.source as usize];
        (reading.is_tight, reading.reserve) = (is_tight, lane_share.min(key_share) / 2);
    }

    /// Schedules the next read of a source after a read has returned `rows`. `has_found` is true if the read has made
    /// progress, by finding a message that can be sent or that must be marked as held.
    pub(super) fn end_read(&mut self, rows: &Rows, has_found: bool, now: Time) {
        let reading = &mut self.readings[rows.source as usize];
        reading.may_have_more = reading.is_search || rows.is_full && has_found;

        // Pause in proportion to the time that the read took, to limit the load on the database. A search that has filled
        // free memory is continued soon. A search that found nothing has scanned the whole backlog, and gets the longest
        // pause, which ends early if deliveries use up the reserve.
        let after = |factor| now + (rows.took * factor).clamp(POLL, POLL * 50);
        reading.refill_at = after(5);
        reading.read_at = match (reading.is_search, has_found) {
            (true, true) if rows.is_full && !reading.is_tight => now + POLL,
            (true, false) => after(20),
            _ => reading.refill_at,
        };
    }
}

/// Returns the index of a key in the map `Memory::known`, which is made of the top 16 bits of the key's hash. These
/// bits are copied to both ends of the result, because the map does not hash again, and uses both high and low bits.
fn slot(key: u64) -> u64 {
    (key >> 48) * 0x0001_0000_0000_0001
}

/// Divides `total` among keys with these weights. What a small key leaves of an equal share goes to the larger keys.
/// For example, a total of 100 gives the weights 10, 70 and 90 a share of 45. No share is more than half of the total.
fn fair_share(total: usize, weights: Vec<usize>) -> usize {
    let equal = total / weights.len().max(2);
    let (small, large): (Vec<_>, Vec<_>) = weights.into_iter().partition(|weight| *weight < equal);
    equal.max((total - small.iter().sum::<usize>()) / large.len().max(2))
}

/// Returns the smallest number of messages, counted from the front and at least two, whose weights add up to `share` or
/// more. Returns `None` if there is no such number.
fn reaching<'a>(share: usize, entries: impl Iterator<Item = &'a Entry>) -> Option<usize> {
    let mut sum = 0;
    (1..).zip(entries).find_map(|(count, entry)| {
        sum += entry.weight;
        (count >= 2 && sum >= share).then_some(count)
    })
}
