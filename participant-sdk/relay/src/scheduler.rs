//! Decides what a relay reads, sends and writes. It takes events and the time, opens no socket and reads no clock.
//!
//! ```text
//!  outbox ── exchange ──▶ keys ── the first of each ──▶ flows ── within the window ──▶ sink
//!     ▲                                                                                 │
//!     └────────────────────── deletes and holds ◀───────────────────────────────────────┘
//! ```
//!
//! Only the first message of a key is ever sent, held or deleted. One [`Exchange`] with the database runs at a time: it writes,
//! and then reads what is not in memory. Messages leave memory undelivered only when an exchange begins, and only from the end
//! of their key. So a read always continues a key where memory ends.

mod flows;
mod keys;
mod recent;
pub(crate) mod rows;
#[cfg(test)]
mod simulation;
mod window;

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use self::flows::{Class, Flows};
use self::keys::{KeyId, Keys};
use self::recent::Recent;
use self::rows::{Due, Exchange, Hold, ROWS, Read, Rows, Source};
use crate::sink::{Delivery, Limits, Outgoing};

/// The time since the scheduler was made.
pub(crate) type Time = Duration;

/// How long a write waits for others, and how often messages that may not be sent yet are looked at.
const TICK: Duration = Duration::from_millis(10);

/// The pause after a read that has found the end. NOTIFY cannot wake the relay, since a transaction that uses it cannot be
/// prepared. Slow reads get a longer pause.
const POLL: Duration = Duration::from_millis(100);
const POLL_MAX: Duration = Duration::from_secs(5);

/// The pause after a failed delivery doubles between these. With the time until the next read, it is at most 10 s.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_millis(9800);

/// A message of an unfinished transaction is held once it has this age. Most transactions end sooner, and cost no write.
const HOLD_AFTER: Duration = Duration::from_secs(1);

/// Messages that wait in memory are read again after this time, since an operator may have dropped them.
const REFRESH: Duration = Duration::from_secs(30);

/// Above this [weight](Due::weight) in memory, nothing is read. It is about 64 MiB at most.
const WEIGHT_MAX: usize = 8000;

/// One call of the sink. Its messages come back with the answer.
pub(crate) struct Call {
    pub(crate) number: u64,
    pub(crate) messages: Vec<Outgoing>,
}

/// When to read one [`Source`].
#[derive(Clone, Copy, Default)]
struct Reading {
    next: Time,
    /// The next read that may pass a whole backlog and find nothing.
    next_search: Time,
    /// A key may have more in the database: it was full and has sent half of its share, or another topic has filled the read.
    is_hungry: bool,
}

pub(crate) struct Scheduler {
    keys: Keys,
    flows: Flows,
    /// Keys whose first message has failed for the first time, and when it is sent again.
    sleeping: VecDeque<(Time, KeyId)>,
    /// Keys whose first message is held for a pause that the receiver has asked for.
    paused: Recent,
    /// The writes of the next exchange, and when they are due.
    writes: Exchange,
    write_at: Option<Time>,
    /// By their source.
    readings: [Reading; 2],
    is_exchanging: bool,
    refresh_at: Time,
    is_stopping: bool,
}

impl Scheduler {
    pub(crate) fn new(limits: Limits, batch_max: usize) -> Self {
        Self {
            keys: Keys::default(),
            flows: Flows::new(limits, batch_max),
            sleeping: VecDeque::new(),
            paused: Recent::default(),
            writes: Exchange::default(),
            write_at: None,
            readings: Default::default(),
            is_exchanging: false,
            refresh_at: REFRESH,
            is_stopping: false,
        }
    }

    /// Nothing more is read or sent.
    pub(crate) fn stop(&mut self) {
        self.is_stopping = true;
    }

    /// Whether all answers have come and are written, after a stop.
    pub(crate) fn has_stopped(&self) -> bool {
        self.is_stopping && !self.flows.has_calls() && !self.is_exchanging && self.write_at.is_none()
    }

    /// When to poll again if nothing happens.
    pub(crate) fn poll_timeout(&self, now: Time) -> Time {
        let is_waiting = self.flows.has_queued() || !self.sleeping.is_empty() || self.write_at.is_some();
        let reads = self.readings.iter().map(|reading| reading.next).filter(|at| *at > now);
        reads.fold(now + if is_waiting { TICK } else { POLL }, Time::min)
    }

    /// The next call of the sink, until there is none.
    pub(crate) fn poll_call(&mut self, now: Time) -> Option<Call> {
        if self.is_stopping {
            return None;
        }
        while let Some((_, key)) = self.sleeping.pop_front_if(|(at, _)| *at <= now) {
            self.queue(key);
        }
        let (number, keys) = self.flows.next(now)?;
        let messages = keys.iter().filter_map(|key| self.keys.first(*key)?.message.take()).collect();
        if let Some(source) = self.flows.take_hunger() {
            self.readings[source as usize].next = now;
        }
        Some(Call { number, messages })
    }

    /// The sink has answered, with one result for each message.
    pub(crate) fn answered(&mut self, call: Call, deliveries: Vec<Delivery>, now: Time) {
        let Some(landed) = self.flows.answered(call.number, &deliveries, now) else { return };
        self.write_at.get_or_insert(now + TICK);
        for ((key, message), delivery) in landed.keys.into_iter().zip(call.messages).zip(deliveries) {
            let Some(first) = self.keys.first(key) else { continue };
            let (row, asked) = (first.row, delivery.pause());
            let (why, pause) = match delivery {
                Delivery::Delivered => {
                    if let Some(call) = first.failed_in {
                        self.flows.window.passed_later(call);
                    }
                    let reading = &mut self.readings[Source::New as usize];
                    reading.is_hungry |= self.keys.remove_first(key);
                    if reading.is_hungry && landed.is_short_of_keys {
                        reading.next = now;
                    }
                    self.writes.deletes.push(row);
                    self.queue(key);
                    continue;
                }
                Delivery::Again(why) => (
                    why,
                    Some(
                        RETRY_MAX
                            .min(RETRY_MIN * (1 << first.attempts.min(16)))
                            .max(asked.unwrap_or_default()),
                    ),
                ),
                Delivery::Rejected(why) => (why, None),
            };
            // A single failure must not put a key behind all those that always fail.
            if first.attempts == 0 && pause == Some(RETRY_MIN) && landed.may_be_chance {
                (first.message, first.attempts, first.failed_in) = (Some(message), 1, Some(call.number));
                self.sleeping.push_back((now + RETRY_MIN, key));
            } else {
                self.keys.hold(key, landed.is_timeout);
            }
            if asked.is_some_and(|asked| asked > RETRY_MIN) {
                self.paused.insert(key);
            }
            self.hold(Hold { row, why, pause, attempts: 1 });
        }
    }

    /// The next exchange with the database, if one is due and none runs.
    pub(crate) fn poll_exchange(&mut self, now: Time) -> Option<Exchange> {
        let due_at = |source: &Source| self.readings[*source as usize].next;
        let source = [Source::New, Source::Held]
            .into_iter()
            .min_by_key(due_at)
            .filter(|it| due_at(it) <= now && !self.is_stopping);
        if self.is_exchanging || source.is_none() && self.write_at.is_none_or(|at| now < at) {
            return None;
        }
        self.keys.forget_held();
        let read = source.and_then(|source| self.read(source, now));
        self.is_exchanging = self.write_at.take().is_some() || read.is_some();
        self.is_exchanging.then(|| Exchange { read, ..std::mem::take(&mut self.writes) })
    }

    /// The exchange has succeeded. After a failure the scheduler must be dropped.
    pub(crate) fn exchanged(&mut self, rows: Option<Rows>, now: Time) {
        self.is_exchanging = false;
        let Some(Rows { source, due, is_full, took }) = rows else { return };
        let last = due.last().map(|due| (due.key(), due.message.topic.clone()));
        let has_moved = self.take_in(source, due, now);
        let (keys, topics) = (self.keys.full(), self.flows.full(source));
        let reading = &mut self.readings[source as usize];
        if !(is_full && has_moved) {
            let is_in_vain = !(has_moved || keys.is_empty() && topics.is_empty());
            reading.next_search = now + (took * if is_in_vain { 20 } else { 5 }).clamp(POLL, POLL_MAX);
            reading.next = reading.next.min(reading.next_search);
        } else if let Some((key, topic)) = last
            && (keys.contains(&key) || topics.contains(&topic))
        {
            reading.is_hungry |= topics.contains(&topic);
            reading.next = reading.next.min(reading.next_search.max(now));
        } else {
            reading.next = now;
        }
    }

    /// Leaves out the keys and topics that have their share of memory, so that it finds those behind them.
    fn read(&mut self, source: Source, now: Time) -> Option<Read> {
        let refreshes = now >= self.refresh_at;
        if refreshes {
            (self.refresh_at, self.readings) = (now + REFRESH, Default::default());
        }
        if refreshes || self.keys.weight() > WEIGHT_MAX {
            self.keys.trim(&self.flows.trim(refreshes), refreshes);
        }
        let is_over = self.keys.weight() > WEIGHT_MAX;
        let reading = &mut self.readings[source as usize];
        (reading.next, reading.is_hungry) = (if is_over { now + POLL } else { Time::MAX }, false);
        if is_over {
            return None;
        }
        let keys: Vec<_> = self.keys.full().into_iter().filter_map(|key| self.keys.name(key)).collect();
        let topics = self.flows.full(source);
        // If the sink is about as fast as the database, larger reads save round trips. Otherwise they would only fill memory.
        let keeps_up = topics.is_empty() && self.writes.deletes.len() >= usize::from(ROWS / 2);
        let rows_max = if keeps_up { 2 * ROWS } else { ROWS };
        Some(Read { source, rows_max, positions: self.keys.positions(), keys, topics })
    }

    /// Returns whether any of these is taken or held, so that the next read would have others.
    fn take_in(&mut self, source: Source, all: Vec<Due>, now: Time) -> bool {
        let (mut left_out, mut has_moved) = (HashSet::new(), false);
        for mut due in all {
            let key = due.key();
            if left_out.contains(&key) {
                continue;
            }
            // Only an operator makes a held message new again.
            if due.attempts > 0 && self.paused.remove(key) && source == Source::New {
                self.flows.resume();
            }
            let Some(obstacle) = due.obstacle.take() else {
                has_moved = true;
                if self.keys.push(key, source, due) {
                    self.queue(key);
                }
                continue;
            };
            left_out.insert(key);
            if (obstacle.is_final || due.age >= HOLD_AFTER) && self.keys.first(key).is_none() {
                has_moved = true;
                let pause = (!obstacle.is_final).then(|| RETRY_MAX.min(due.age / 4));
                self.hold(Hold { row: due.row, why: obstacle.why, pause, attempts: 0 });
                self.write_at.get_or_insert(now + TICK);
            }
        }
        has_moved
    }

    /// Lets the first message of a key wait for its turn.
    fn queue(&mut self, key: KeyId) {
        let (is_known, is_hopeful) = (self.keys.known.contains(key), self.keys.hopeful.contains(key));
        let Some(first) = self.keys.first(key) else { return };
        let class = match first.source {
            Source::Held if is_hopeful || first.attempts == 0 => Class::Hopeful,
            Source::Held => Class::Held,
            Source::New if is_known => Class::Known,
            Source::New => Class::Unknown,
        };
        if let Some(message) = &first.message {
            self.flows.push(&message.topic, class, (key, first.weight), first.failed_in.is_some());
        }
    }

    /// A second hold of a message replaces one that is not written yet.
    fn hold(&mut self, mut hold: Hold) {
        hold.attempts += self.writes.holds.get(&hold.row.0).map_or(0, |earlier| earlier.attempts);
        self.writes.holds.insert(hold.row.0, hold);
    }
}
