//! A queue of keys of one topic, which backs off while its messages fail.

use std::collections::VecDeque;
use std::time::Duration;

use super::keys::KeyId;
use super::rows::Source;
use super::window::{PATIENCE_AT_START, START};
use super::{Time, doubled};

/// So many failures in a row are no chance. TCP also takes three signs for a loss.
const FAILURES_MAX: usize = 3;

/// A topic has a lane for each kind of key, so that its good keys do not wait behind its bad ones.
#[derive(Clone, Copy, Hash)]
pub(super) struct Kind {
    pub(super) source: Source,
    /// The receiver has recently answered for this key, so it is unlikely to hang.
    pub(super) is_responsive: bool,
}

pub(super) struct Lane {
    pub(super) topic: String,
    pub(super) source: Source,
    /// With the weight of their first message.
    pub(super) queue: VecDeque<(KeyId, usize)>,
    pub(super) weight: usize,
    /// A search has left its topic out, so the database may have more of it.
    pub(super) was_left_out: bool,
    pub(super) in_flight: usize,
    /// The most messages in flight. Each delivery adds one, and failures take it back to one.
    allowance: usize,
    sent_at: Time,
    took_newest: bool,
    /// The newest call with a delivery, and the failures of later ones.
    delivered: Option<u64>,
    failures: usize,
}

impl Lane {
    pub(super) fn new(topic: &str, Kind { source, is_responsive }: Kind) -> Self {
        Self {
            topic: topic.to_owned(),
            source,
            queue: VecDeque::new(),
            weight: 0,
            was_left_out: false,
            in_flight: 0,
            allowance: START,
            sent_at: Time::ZERO,
            took_newest: false,
            // These keys have had their deliveries in another lane.
            delivered: (is_responsive && source == Source::New).then_some(0),
            failures: 0,
        }
    }

    pub(super) fn keeps_failing(&self) -> bool {
        self.failures >= FAILURES_MAX
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.delivered.is_some() && !self.keeps_failing()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.in_flight == 0
    }

    /// How many messages it may send now. While its calls hang, it tries one more new key after a pause that doubles.
    pub(super) fn room(&self, patience: Duration, now: Time) -> usize {
        match self.in_flight.checked_sub(self.allowance) {
            None => self.allowance - self.in_flight,
            Some(_) if self.source == Source::Held => 0,
            Some(excess) => {
                usize::from(now >= self.sent_at + doubled(patience.max(PATIENCE_AT_START), excess))
            }
        }
    }

    /// Takes the keys of a call, at most `count`.
    pub(super) fn take(&mut self, count: usize, is_probe: bool, now: Time) -> Vec<KeyId> {
        // The oldest keys are likely to fail like those before them. So a lane in trouble takes from both ends in turn.
        let is_in_trouble = is_probe || self.in_flight >= self.allowance || self.keeps_failing();
        self.took_newest = is_in_trouble && !self.took_newest;
        let count = count.min(self.queue.len());
        let first = if self.took_newest { self.queue.len() - count } else { 0 };
        self.in_flight += count;
        self.sent_at = now;
        let mut keys = Vec::with_capacity(count);
        for (key, weight) in self.queue.drain(first..first + count) {
            self.weight -= weight;
            keys.push(key);
        }
        keys
    }

    /// `limit` is the sink's limit of messages in flight.
    pub(super) fn delivered(&mut self, call: u64, count: usize, was_overtaken: bool, limit: usize) {
        // A topic that is much slower than others must leave places for them.
        let is_slow = was_overtaken && self.delivered < Some(call);
        self.allowance = (self.allowance + count).min(if is_slow { limit.div_ceil(2) } else { limit });
        self.delivered = self.delivered.max(Some(call));
        self.failures = 0;
    }

    /// The call has failed or hangs. That says nothing about the lane if a later call was delivered.
    pub(super) fn count_failure(&mut self, call: u64) {
        if self.delivered < Some(call) {
            self.failures = self.failures.saturating_add(1);
        }
    }

    /// No other message takes the place of one that has failed, unless it was the last.
    pub(super) fn back_off(&mut self) {
        self.allowance = self.allowance.min(self.in_flight).max(1);
    }
}
