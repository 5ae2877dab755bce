//! An outbox and a receiver in simulated time. Each run checks order, loss, the limits and memory.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::time::Duration;

use uuid::Uuid;

use super::super::memory::WEIGHT_MAX;
use super::super::rows::{BYTES_MAX, Due, Exchange, Obstacle, Read, Rows, Source, hash};
use super::super::{Call, Scheduler, Time};
use crate::sink::{Delivery, Limits, Outgoing};

pub(super) const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// What a receiver does with a request.
pub(super) enum Reaction {
    /// A worker needs this time, and then answers.
    Works(Duration, Delivery),
    /// It is stored, and the answer is lost.
    LosesAnswer,
    /// Without a worker.
    Hangs,
    Refuses(Delivery),
}

/// Gets a message, the time, and whether all workers are busy.
type Receiver = Box<dyn FnMut(&Outgoing, Time, bool) -> Reaction>;

pub(super) struct Message {
    pub(super) content: Outgoing,
    pub(super) published: Time,
    /// When its transaction has finished.
    pub(super) finished: Time,
    pub(super) sent: Vec<Time>,
    pub(super) stored: Option<Time>,
}

enum Event {
    Publish(usize),
    Answer(Call, Vec<Delivery>),
    Exchanged(Option<Rows>),
    Crash,
    RetryAll,
}

struct Row {
    message: usize,
    attempts: u32,
    retry_at: Option<Time>,
}

pub(super) struct World {
    pub(super) limits: Limits,
    pub(super) batch_max: usize,
    pub(super) messages: Vec<Message>,
    /// How many rows the reads have passed.
    pub(super) scanned: u32,
    /// Each read takes this many times as long as on a fast database.
    pub(super) read_slowness: u32,
    receiver: Receiver,
    workers: BinaryHeap<Reverse<Time>>,
    outbox: BTreeMap<i64, Row>,
    held: BTreeSet<i64>,
    /// The positions of each key that the receiver has not stored yet.
    missing: BTreeMap<String, BTreeSet<i64>>,
    positions: BTreeMap<usize, i64>,
    events: BTreeMap<(Time, usize), Event>,
    planned: usize,
    now: Time,
}

impl World {
    pub(super) fn new(
        workers: usize,
        receiver: impl FnMut(&Outgoing, Time, bool) -> Reaction + 'static,
    ) -> Self {
        Self {
            limits: Limits::new(ms(15_000), 64),
            batch_max: 1,
            messages: Vec::new(),
            scanned: 0,
            read_slowness: 1,
            receiver: Box::new(receiver),
            workers: vec![Reverse(Time::ZERO); workers].into(),
            outbox: BTreeMap::new(),
            held: BTreeSet::new(),
            missing: BTreeMap::new(),
            positions: BTreeMap::new(),
            events: BTreeMap::new(),
            planned: 0,
            now: Time::ZERO,
        }
    }

    pub(super) fn publish(&mut self, at: Time, topic: &str, key: Option<&str>) -> &mut Message {
        let (number, mut content) = (self.messages.len(), Outgoing::new(topic, key, ""));
        content.id = Uuid::from_u128(number as u128);
        self.plan(at, Event::Publish(number));
        self.messages.push(Message { content, published: at, finished: at, sent: Vec::new(), stored: None });
        &mut self.messages[number]
    }

    pub(super) fn crash(&mut self, at: Time) {
        self.plan(at, Event::Crash);
    }

    /// As `pactum outbox retry --all`.
    pub(super) fn retry_all(&mut self, at: Time) {
        self.plan(at, Event::RetryAll);
    }

    fn plan(&mut self, at: Time, event: Event) {
        self.planned += 1;
        self.events.insert((at, self.planned), event);
    }

    /// Runs until all messages that `matter` have left the outbox, and returns that time.
    pub(super) fn run(&mut self, matters: impl Fn(&Outgoing) -> bool) -> Time {
        let (mut scheduler, mut in_flight) = (Scheduler::new(self.limits, self.batch_max), 0);
        let mut awaited: Vec<_> =
            (0..self.messages.len()).filter(|it| matters(&self.messages[*it].content)).collect();
        loop {
            while awaited
                .pop_if(|it| self.positions.get(it).is_some_and(|it| !self.outbox.contains_key(it)))
                .is_some()
            {}
            let Some(last) = awaited.last() else { return self.now };
            assert!(
                self.now < ms(3_600_000),
                "message {last} starves: sent at {:?}",
                self.messages[*last].sent
            );
            while let Some(call) = scheduler.poll_call(self.now) {
                in_flight += call.messages.len();
                assert!(
                    in_flight <= self.limits.in_flight && (1..=self.batch_max).contains(&call.messages.len())
                );
                let (ends, deliveries): (Vec<_>, _) = call.messages.iter().map(|it| self.receive(it)).unzip();
                self.plan(ends.into_iter().max().unwrap(), Event::Answer(call, deliveries));
            }
            if let Some(exchange) = scheduler.poll_exchange(self.now) {
                self.exchange(exchange);
            }
            self.now = scheduler.poll_timeout(self.now);
            let Some(first) = self.events.first_entry().filter(|first| first.key().0 <= self.now) else {
                continue;
            };
            self.now = first.key().0;
            match first.remove() {
                Event::Publish(message) => self.insert(message),
                Event::Answer(call, deliveries) => {
                    in_flight -= deliveries.len();
                    scheduler.answered(call, deliveries, self.now);
                }
                Event::Exchanged(rows) => {
                    scheduler.exchanged(rows, self.now);
                    assert!(
                        scheduler.memory.weight() <= WEIGHT_MAX.iter().sum::<usize>() + 2200,
                        "memory grows beyond one more read"
                    );
                }
                Event::RetryAll => self.outbox.values_mut().for_each(|row| row.retry_at = None),
                Event::Crash => {
                    self.events.retain(|_, event| matches!(event, Event::Publish(_) | Event::Crash));
                    (scheduler, in_flight) = (Scheduler::new(self.limits, self.batch_max), 0);
                }
            }
        }
    }

    /// A transaction may commit after one with a later position, but not within a key.
    fn insert(&mut self, message: usize) {
        let (key, count) =
            (&self.messages[message].content.key, i64::try_from(self.positions.len()).unwrap());
        let lag = i64::try_from(hash(key) % 8).unwrap();
        let position = (count - lag) * 8 + lag;
        self.positions.insert(message, position);
        self.outbox.insert(position, Row { message, attempts: 0, retry_at: None });
        if let Some(key) = key {
            self.missing.entry(key.clone()).or_default().insert(position);
        }
    }

    /// A worker does not notice that the relay has given up.
    fn receive(&mut self, content: &Outgoing) -> (Time, Delivery) {
        let (number, now) = (usize::try_from(content.id.as_u128()).unwrap(), self.now);
        let (message, position) = (&mut self.messages[number], self.positions[&number]);
        let missing = content.key.as_ref().and_then(|key| self.missing.get_mut(key));
        assert!(
            missing.iter().filter_map(|it| it.first()).all(|first| *first >= position),
            "message {number} overtakes"
        );
        assert!(now >= message.finished, "message {number} is early");
        message.sent.push(now);
        let mut free = self.workers.peek_mut().unwrap();
        let (end, delivery) = match (self.receiver)(content, now, free.0 > now) {
            Reaction::Works(time, delivery) => {
                free.0 = free.0.max(now) + time;
                (free.0, delivery)
            }
            Reaction::LosesAnswer => (Time::MAX, Delivery::Delivered),
            Reaction::Hangs => (Time::MAX, Delivery::Again(String::new())),
            Reaction::Refuses(delivery) => (now + ms(1), delivery),
        };
        if delivery == Delivery::Delivered {
            message.stored.get_or_insert(if end == Time::MAX { now } else { end });
            if let Some(missing) = missing {
                missing.remove(&position);
            }
        }
        let late = now + self.limits.timeout;
        if end < late { (end, delivery) } else { (late, Delivery::Again("late".into())) }
    }

    fn exchange(&mut self, Exchange { deletes, holds, read }: Exchange) {
        for (position, _) in deletes {
            self.held.remove(&position);
            assert!(
                self.messages[self.outbox.remove(&position).unwrap().message].stored.is_some(),
                "a message is lost"
            );
        }
        for (position, hold) in holds {
            self.outbox.entry(position).and_modify(|row| {
                self.held.insert(position);
                row.attempts += hold.attempts.unsigned_abs();
                row.retry_at = Some(hold.pause.map_or(Time::MAX, |pause| self.now + pause));
            });
        }
        let rows = read.map(|mut read| {
            read.positions.sort_unstable();
            self.read(&read)
        });
        self.plan(self.now + rows.as_ref().map_or(ms(1), |rows| rows.took), Event::Exchanged(rows));
    }

    /// A read takes 1 ms, 1 µs for each row that it passes, and 5 µs for each that it returns.
    fn read(&mut self, read: &Read) -> Rows {
        let (mut hidden, topics): (BTreeSet<_>, BTreeSet<_>) =
            (read.keys.iter().collect(), read.topics.iter().collect());
        let (mut found, mut passed) = (Vec::new(), 0);
        let rows: Box<dyn Iterator<Item = _>> = match read.source {
            Source::New => Box::new(self.outbox.iter()),
            Source::Held => {
                Box::new(self.held.iter().filter_map(|position| self.outbox.get_key_value(position)))
            }
        };
        for (position, row) in rows {
            let Outgoing { key, topic, .. } = &self.messages[row.message].content;
            let is_in_source = if read.source == Source::New {
                row.retry_at.is_none()
            } else {
                row.retry_at.is_some_and(|at| at <= self.now)
            };
            if read.source == Source::Held && !is_in_source {
                continue;
            }
            passed += 1;
            let is_asked = is_in_source && read.positions.binary_search(position).is_err();
            if !is_in_source || is_asked && topics.contains(topic) {
                hidden.extend(key);
            } else if is_asked && key.as_ref().is_none_or(|key| !hidden.contains(key)) {
                found.push((row.retry_at, *position));
            }
            if read.source == Source::New
                && found.len() >= usize::from(read.rows_max) * if topics.is_empty() { 1 } else { 2 }
            {
                break;
            }
        }
        found.sort_unstable();
        let (mut due, mut bytes, mut is_full, mut took) =
            (Vec::new(), 0, false, ms(1) + ms(1) * passed / 1000);
        for (_, position) in found {
            let (row, now) = (&self.outbox[&position], self.now);
            let Message { content, published, finished, .. } = &self.messages[row.message];
            let obstacle = (now < *finished).then(|| Obstacle { why: String::new(), is_final: false });
            due.push(Due {
                row: (position, content.id),
                attempts: row.attempts,
                age: now.saturating_sub(*published),
                message: content.clone(),
                obstacle,
            });
            (bytes, took) = (bytes + content.body.len(), took + ms(5) / 1000);
            is_full = due.len() == usize::from(read.rows_max) || bytes >= BYTES_MAX as usize;
            if is_full {
                break;
            }
        }
        self.scanned = self.scanned.saturating_add(passed);
        Rows { source: read.source, due, is_full, took: took * self.read_slowness }
    }

    pub(super) fn repetitions(&self) -> usize {
        self.messages.iter().map(|it| it.sent.len().saturating_sub(1)).sum()
    }

    /// The longest time from publishing a message until the receiver stored it. Ignores messages that were published
    /// before `since`, and those that the receiver has not stored.
    pub(super) fn worst_wait(&self, since: Time) -> Duration {
        let all = self.messages.iter().filter(|it| it.published >= since);
        all.filter_map(|it| Some(it.stored?.saturating_sub(it.published))).max().unwrap()
    }
}
