//! Decides what a relay reads, sends and writes. It takes events and the time, opens no socket and reads no clock.
//!
//! # States
//! Only the first message of a key is ever sent, which keeps the key's order. A message without a key is a key of its own.
//!
//! | The first message is | until | and is then |
//! |---|---|---|
//! | new, in the outbox | a read takes it into [memory] | waiting |
//! | waiting | it gets its [turn](turns), and the [window] has room | in flight |
//! | in flight | the sink answers | deleted, or after a failure sleeping or held |
//! | sleeping, in memory | its pause ends | waiting |
//! | held, in the outbox | its pause has ended, and a read takes it | waiting |
//!
//! # Rules
//! 1. **A failure delays its own key,** by a pause that doubles, or by the pause that the receiver has asked for.
//! 2. **Only several failed calls in a row slow the destination,** since one bad message says nothing about the others.
//! 3. **Deliveries earn places in flight.** Messages that fail or hang earn none, so they cannot crowd out the others.
//! 4. **The window keeps a small receiver's queue shorter than the timeout.** Otherwise the receiver would work only on
//!    requests that the relay has given up.
//! 5. **No key or topic may fill the memory,** since the messages behind its backlog must be read too.
//!
//! One [`Exchange`] with the database runs at a time. It writes, and then reads what is not in memory. Undelivered messages leave
//! memory only when an exchange begins, and only from the end of their key. So a read continues a key where memory ends.

mod memory;
pub(crate) mod rows;
#[cfg(test)]
mod simulation;
mod turns;
mod window;

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use self::memory::{Memory, POLL};
use self::rows::{Exchange, Hold, Rows, Source};
use self::turns::{Turn, Turns};
use crate::sink::{Delivery, Limits, Outgoing};

/// The time since the scheduler was made.
pub(crate) type Time = Duration;

/// How long a write waits for other writes, and how often the scheduler looks at messages that may not be sent yet.
const TICK: Duration = Duration::from_millis(10);

/// The longest pause after a failure. The pause begins at [`POLL`], and the next read ends it within 10 s.
const RETRY_MAX: Duration = Duration::from_millis(9800);

/// A message is recent up to this age. Most transactions end sooner, so only an older message is held for its transaction.
const RECENT: Duration = Duration::from_secs(1);

/// One call of the sink. Its messages come back with the answer.
pub(crate) struct Call {
    turn: Turn,
    pub(crate) messages: Vec<Outgoing>,
}

pub(crate) struct Scheduler {
    memory: Memory,
    turns: Turns,
    /// The sleeping keys, by the end of their pause.
    sleeping: BTreeSet<(Time, u64)>,
    /// The writes of the next exchange, and when they are due.
    writes: Exchange,
    write_at: Option<Time>,
    is_exchanging: bool,
    is_stopping: bool,
}

impl Scheduler {
    pub(crate) fn new(limits: Limits, batch_max: usize) -> Self {
        Self {
            memory: Memory::default(),
            turns: Turns::new(limits, batch_max),
            sleeping: BTreeSet::new(),
            writes: Exchange::default(),
            write_at: None,
            is_exchanging: false,
            is_stopping: false,
        }
    }

    /// Nothing more is read or sent.
    pub(crate) fn stop(&mut self) {
        self.is_stopping = true;
    }

    /// Whether all answers have come and are written, after a stop.
    pub(crate) fn has_stopped(&self) -> bool {
        self.is_stopping && self.turns.window.in_flight == 0 && !self.is_exchanging && self.write_at.is_none()
    }

    /// When to poll again if nothing happens.
    pub(crate) fn poll_timeout(&self, now: Time) -> Time {
        let is_idle = self.memory.weight() == 0 && self.write_at.is_none();
        let times = self.memory.read_times().chain(self.turns.trial_times()).filter(|at| *at > now);
        times.fold(now + if is_idle { POLL } else { TICK }, Time::min)
    }

    /// The next call of the sink, until there is none.
    pub(crate) fn poll_call(&mut self, now: Time) -> Option<Call> {
        while let Some(&(_, key)) = self.sleeping.first().filter(|(at, _)| *at <= now) {
            self.sleeping.pop_first();
            self.memory.line_up(key, &mut self.turns, false);
        }

        let turn = if self.is_stopping { None } else { self.turns.next(now) }?;
        let messages = turn.keys.iter().filter_map(|key| self.memory.first(*key)?.message.take()).collect();
        Some(Call { turn, messages })
    }

    /// The sink has answered, with one result for each message.
    pub(crate) fn answered(&mut self, Call { turn, messages }: Call, deliveries: Vec<Delivery>, now: Time) {
        let is_surprise = self.turns.answered(&turn, &deliveries, now);
        self.write_at.get_or_insert(now + TICK);

        for ((&key, message), delivery) in turn.keys.iter().zip(messages).zip(deliveries) {
            let Some(first) = self.memory.first(key) else { continue };
            let (row, asked) = (first.row, delivery.pause());
            let backoff = (POLL * (1 << first.attempts.min(16))).min(RETRY_MAX);
            let (why, pause) = match delivery {
                Delivery::Delivered => {
                    self.writes.deletes.push(row);
                    self.memory.remove_first(key);
                    self.memory.line_up(key, &mut self.turns, false);
                    continue;
                }
                Delivery::Again(why) => (why, Some(backoff.max(asked.unwrap_or_default()))),
                Delivery::Rejected(why) => (why, None),
            };

            // A held message queues behind all those that always fail, so a key with a good record sleeps at first.
            let may_sleep = pause == Some(backoff) && backoff < RETRY_MAX && first.source == Source::New;
            first.message = Some(message);
            first.attempts += 1;
            if self.memory.keeps_failed(key, is_surprise && may_sleep) {
                self.sleeping.insert((now + backoff, key));
            }
            self.hold(Hold { row, why, pause, attempts: 1 }, now);
        }
    }

    /// The next exchange with the database, if one is due and none runs.
    pub(crate) fn poll_exchange(&mut self, now: Time) -> Option<Exchange> {
        let source = self.memory.due_source(now).filter(|_| !self.is_stopping);
        if self.is_exchanging || source.is_none() && self.write_at.is_none_or(|at| now < at) {
            return None;
        }

        self.memory.forget_leaving();
        let read = source.and_then(|source| self.memory.begin_read(source, &mut self.turns, now));
        self.is_exchanging = self.write_at.take().is_some() || read.is_some();
        self.is_exchanging.then(|| Exchange { read, ..std::mem::take(&mut self.writes) })
    }

    /// The exchange has succeeded. After a failure the scheduler must be dropped.
    pub(crate) fn exchanged(&mut self, rows: Option<Rows>, now: Time) {
        self.is_exchanging = false;
        let Some(mut rows) = rows else { return };
        let source = rows.source;

        let mut blocked = HashSet::new();
        let mut has_found = false;
        for mut due in std::mem::take(&mut rows.due) {
            let key = due.key();
            if blocked.contains(&key) {
                continue;
            }
            // Only `pactum outbox retry` makes a held message new again.
            if source == Source::New && due.attempts > 0 {
                self.turns.forget_failures(0);
            }
            let Some(obstacle) = due.obstacle.take() else {
                has_found = true;
                self.memory.push(key, source, due, &mut self.turns);
                continue;
            };

            blocked.insert(key);
            if (obstacle.is_final || due.age >= RECENT) && self.memory.first(key).is_none() {
                has_found = true;
                let pause = (!obstacle.is_final).then(|| RETRY_MAX.min(due.age / 4));
                self.hold(Hold { row: due.row, why: obstacle.why, pause, attempts: 0 }, now);
            }
        }
        self.memory.end_read(&rows, has_found, now);
    }

    /// A second hold of a message replaces one that is not written yet.
    fn hold(&mut self, mut hold: Hold, now: Time) {
        hold.attempts += self.writes.holds.get(&hold.row.0).map_or(0, |earlier| earlier.attempts);
        self.writes.holds.insert(hold.row.0, hold);
        self.write_at.get_or_insert(now + TICK);
    }
}
