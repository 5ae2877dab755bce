//! How many messages the receiver gets at once.
//!
//! A receiver with few workers queues what it cannot take, and still works on a request after its timeout. So the window follows
//! the latency, and keeps it well below the timeout.

use std::time::Duration;

use super::Time;
use crate::sink::Limits;

/// How many messages are sent before anything is known.
pub(super) const START: usize = 2;

/// The fewest deliveries between two steps near a size that was too large.
const CAREFUL_MIN: usize = 16;

/// The least silence after which one more message is sent, before and after the first delivery.
const PATIENCE_AT_START: Duration = Duration::from_millis(250);
const PATIENCE_MIN: Duration = Duration::from_millis(20);

pub(super) struct Window {
    pub(super) limits: Limits,
    size: usize,
    /// From this size on, it grows by one for each window of deliveries, and not for each delivery.
    careful_from: usize,
    deliveries: usize,
    /// The latency without a queue, and the mean of the recent ones.
    pub(super) base: Duration,
    usual: Option<Duration>,
    /// The number of the next call, and what it was when a failure last made the window smaller.
    pub(super) calls: u64,
    cut_at: u64,
    /// Until then it takes no step that a receiver with one worker could not bear.
    timid_until: Time,
}

impl Window {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            limits,
            size: START,
            careful_from: usize::MAX,
            deliveries: 0,
            base: Duration::ZERO,
            usual: None,
            calls: 0,
            cut_at: 0,
            timid_until: Time::ZERO,
        }
    }

    pub(super) fn size(&self) -> usize {
        self.size
    }

    /// The silence after which one more message is sent. It shows whether the receiver hangs, or only some of its messages.
    pub(super) fn patience(&self, doublings: usize) -> Duration {
        self.usual.map_or(PATIENCE_AT_START, |usual| PATIENCE_MIN.max(usual * 2)) * (1 << doublings.min(16))
    }

    /// Whether a failure after this time is a timeout. A sink's client may have a shorter one than the relay.
    pub(super) fn is_timeout(&self, took: Duration) -> bool {
        took >= self.patience(1).max(Duration::from_secs(1)).min(self.limits.timeout * 9 / 10)
    }

    /// `count` messages were delivered. When they were sent, `load` were in flight with them.
    pub(super) fn delivered(&mut self, count: usize, load: usize, took: Duration, now: Time) {
        self.base = if load == count || self.usual.is_none() { took } else { self.base.min(took) };
        self.usual = Some(self.usual.map_or(took, |usual| (usual * 7 + took) / 8));
        // Little's law gives the load at which a queue would have the target's latency.
        let target = self.base + self.limits.timeout.saturating_sub(self.base) / 4;
        let fits = usize::try_from(target.as_micros() * load as u128 / took.as_micros().max(1))
            .unwrap_or(usize::MAX);
        if took > target {
            self.size = self.size.min(fits).max(1);
            return;
        }
        self.deliveries += count;
        let cost = if self.size < self.careful_from { 1 } else { self.size.max(CAREFUL_MIN) };
        // Room that was never used would let a burst hit a receiver that has become slow.
        let bound = fits
            .max(load + usize::from(now >= self.timid_until))
            .min(2 * load + 6)
            .min(self.limits.in_flight);
        self.size = self.size.max(bound.min(self.size + self.deliveries / cost));
        self.deliveries %= cost;
    }

    /// A call has timed out, and no later one was delivered.
    pub(super) fn timed_out(&mut self, now: Time) {
        self.size = (self.size / 2).max(1);
        self.timid_until = now + self.limits.timeout * 60;
    }

    /// The receiver has asked for a pause.
    pub(super) fn restart(&mut self) {
        if self.size > START {
            (self.careful_from, self.size) = (self.size / 2, START);
        }
    }

    /// A message has failed in this call, and was delivered a moment later. So the load may have been the cause, and not the message.
    pub(super) fn passed_later(&mut self, call: u64) {
        if call >= self.cut_at {
            self.size = (self.size * 2 / 3).max(1);
            (self.careful_from, self.cut_at) = (self.size, self.calls);
        }
    }
}
