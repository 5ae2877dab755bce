//! Decides what a relay reads, sends and writes. It takes events and the time, opens no socket and reads no clock.
//!
//! Topics take [turns], and each key has one message in flight. One [window] limits all messages in flight: it grows with
//! deliveries, and halves when the receiver is overloaded. A message that fails is *held* in the database, for a pause that
//! doubles. A topic that keeps failing backs off to one message at a time, and all such topics together get about half of the
//! places at most. Within a topic, repetitions and untried keys wait in [lanes](lane) of their own, which count like topics.
//!
//! ```text
//!  outbox ── exchange ──▶ keys ── the first of each ──▶ lanes ── within the window ──▶ sink
//!     ▲                                                                                 │
//!     └────────────────────── deletes and holds ◀───────────────────────────────────────┘
//! ```
//!
//! Only the first message of a key is ever sent, held or deleted. One [`Exchange`] with the database runs at a time: it writes,
//! and then reads what is not in memory. Messages leave memory undelivered only when an exchange begins, and only from the end
//! of their key. So a read always continues a key where memory ends.

mod keys;
mod lane;
mod pauses;
mod reading;
mod recent;
pub(crate) mod rows;
#[cfg(test)]
mod simulation;
mod turns;
mod window;

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use self::keys::{KeyId, Keys};
use self::lane::Kind;
use self::pauses::Pauses;
use self::reading::{AHEAD, POLL, Reading, WEIGHT_MAX};
use self::recent::Recent;
use self::rows::{Due, Exchange, Hold, ROWS, Read, Rows, Source};
use self::turns::{Turn, Turns};
use crate::sink::{Delivery, Limits, Outgoing};

/// The time since the scheduler was made.
pub(crate) type Time = Duration;

/// How long a write waits for others, and how often messages that may not be sent yet are looked at.
const TICK: Duration = Duration::from_millis(10);

/// The pause after a failed delivery doubles between these. With the time until the next read, it is at most 10 s.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_millis(9800);

/// A message of an unfinished transaction is held once it has this age. Most transactions end sooner, and cost no write.
const HOLD_AFTER: Duration = Duration::from_secs(1);

/// Messages that wait in memory are read again after this time, since an operator may have dropped them.
const REFRESH: Duration = Duration::from_secs(30);

/// Exponential backoff.
fn doubled(pause: Duration, times: usize) -> Duration {
    pause * (1 << times.min(16))
}

/// One call of the sink. Its messages come back with the answer.
pub(crate) struct Call {
    turn: Turn,
    pub(crate) messages: Vec<Outgoing>,
}

pub(crate) struct Scheduler {
    keys: Keys,
    turns: Turns,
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
            turns: Turns::new(limits, batch_max),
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
        self.is_stopping && self.turns.in_flight() == 0 && !self.is_exchanging && self.write_at.is_none()
    }

    /// When to poll again if nothing happens.
    pub(crate) fn poll_timeout(&self, now: Time) -> Time {
        let is_waiting =
            self.turns.waiting_lanes() > 0 || !self.sleeping.is_empty() || self.write_at.is_some();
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
        let turn = self.turns.next(now)?;
        if let Some(source) = turn.has_emptied {
            self.readings[source as usize].ran_dry();
        }
        let mut messages = Vec::with_capacity(turn.keys.len());
        messages.extend(turn.keys.iter().filter_map(|key| self.keys.first(*key)?.message.take()));
        Some(Call { turn, messages })
    }

    /// The sink has answered, with one result for each message.
    pub(crate) fn answered(&mut self, Call { turn, messages }: Call, deliveries: Vec<Delivery>, now: Time) {
        self.turns.answered(&turn, &deliveries, now);
        self.write_at.get_or_insert(now + TICK);
        for ((&key, message), delivery) in turn.keys.iter().zip(messages).zip(deliveries) {
            let Some(first) = self.keys.first(key) else { continue };
            self.readings[first.source as usize].sent(first.weight);
            let row = first.row;
            let asked = delivery.pause().unwrap_or_default();
            let (why, pause) = match delivery {
                Delivery::Delivered => {
                    if let Some(call) = first.failed_in {
                        self.turns.window.passed_later(call);
                    }
                    if self.keys.remove_first(key) {
                        self.readings[Source::New as usize].ran_dry();
                    }
                    self.writes.deletes.push(row);
                    self.queue(key);
                    continue;
                }
                Delivery::Again(why) => {
                    let backoff = doubled(RETRY_MIN, first.attempts as usize).min(RETRY_MAX);
                    (why, Some(backoff.max(asked)))
                }
                Delivery::Rejected(why) => (why, None),
            };
            let is_timeout = self.turns.window.is_timeout(now.saturating_sub(turn.flight.sent_at));
            let may_be_chance = first.attempts == 0 && !is_timeout && !self.turns.keeps_failing(&turn);
            // A single failure must not put a key behind all those that always fail.
            if may_be_chance && pause == Some(RETRY_MIN) {
                first.message = Some(message);
                first.attempts = 1;
                first.failed_in = Some(turn.flight.number);
                self.sleeping.push_back((now + RETRY_MIN, key));
            } else {
                self.keys.hold(key, is_timeout);
            }
            if asked > RETRY_MIN {
                self.paused.insert(key);
            }
            self.hold(Hold { row, why, pause, attempts: 1 });
        }
    }

    /// The next exchange with the database, if one is due and none runs.
    pub(crate) fn poll_exchange(&mut self, now: Time) -> Option<Exchange> {
        let source = [Source::New, Source::Held]
            .into_iter()
            .filter(|source| {
                !self.is_stopping && self.readings[*source as usize].is_due(self.keys.weight(), now)
            })
            .min_by_key(|source| self.readings[*source as usize].next);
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
        let found = self.take_in(source, due, now);
        self.readings[source as usize].ended(found, is_full, took, now);
    }

    /// Makes room for a read. Returns `None` if memory stays full.
    fn read(&mut self, source: Source, now: Time) -> Option<Read> {
        let refreshes = now >= self.refresh_at;
        if refreshes {
            self.refresh_at = now + REFRESH;
            self.readings = Default::default();
        }
        let is_search = !refreshes && self.keys.weight() >= AHEAD;
        if refreshes || self.keys.weight() > WEIGHT_MAX {
            self.keys.trim(&self.turns.trim(refreshes), refreshes);
        }
        self.turns.forget_idle(now);
        let reading = &mut self.readings[source as usize];
        reading.begin(is_search);
        if self.keys.weight() > WEIGHT_MAX {
            reading.ended(0, false, Duration::ZERO, now);
            return None;
        }
        let keys = if is_search { self.keys.leave_out() } else { Vec::new() };
        let topics = if is_search { self.turns.leave_out(source) } else { Vec::new() };
        Some(Read { source, rows_max: ROWS, positions: self.keys.positions(), keys, topics })
    }

    /// Returns the weight of those that are taken or held. The next read will have others in their place.
    fn take_in(&mut self, source: Source, all: Vec<Due>, now: Time) -> usize {
        let mut left_out = HashSet::new();
        let mut found = 0;
        for mut due in all {
            let key = due.key();
            if left_out.contains(&key) {
                continue;
            }
            // Only an operator makes a held message new again.
            if due.attempts > 0 && self.paused.remove(key) && source == Source::New {
                self.turns.pauses = Pauses::default();
            }
            let Some(obstacle) = due.obstacle.take() else {
                found += due.weight();
                if self.keys.push(key, source, due) {
                    self.queue(key);
                }
                continue;
            };
            left_out.insert(key);
            if (obstacle.is_final || due.age >= HOLD_AFTER) && self.keys.first(key).is_none() {
                found += due.weight();
                let pause = (!obstacle.is_final).then(|| RETRY_MAX.min(due.age / 4));
                self.hold(Hold { row: due.row, why: obstacle.why, pause, attempts: 0 });
                self.write_at.get_or_insert(now + TICK);
            }
        }
        found
    }

    /// Lets the first message of a key wait for its turn.
    fn queue(&mut self, key: KeyId) {
        let is_responsive = self.keys.responsive.contains(key);
        let Some(first) = self.keys.first(key) else { return };
        // A message that has only waited for its transaction does not belong behind those that hang.
        let has_only_waited = first.source == Source::Held && first.attempts == 0;
        let kind = Kind { source: first.source, is_responsive: is_responsive || has_only_waited };
        if let Some(message) = &first.message {
            self.turns.push(&message.topic, kind, (key, first.weight), first.failed_in.is_some());
        }
    }

    /// A second hold of a message replaces one that is not written yet.
    fn hold(&mut self, mut hold: Hold) {
        hold.attempts += self.writes.holds.get(&hold.row.0).map_or(0, |earlier| earlier.attempts);
        self.writes.holds.insert(hold.row.0, hold);
    }
}
