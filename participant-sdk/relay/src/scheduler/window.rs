//! How many messages the receiver gets at once.
//!
//! This is TCP's congestion window (RFC 5681). It doubles with each round trip until the first sign of overload. Each such sign
//! halves it, and it then grows by one with each round trip.
//!
//! Messages that hang must not keep the window shut. TCP finds lost packets in the same two ways (RFC 8985): after a silence, one
//! *probe* is sent beyond the window, and a call that later ones have *overtaken* no longer counts.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Time, doubled};
use crate::sink::Limits;

/// How many messages are sent before anything is known.
pub(super) const START: usize = 2;

/// The fewest deliveries for one slow step. So a receiver that is at its limit gets one message too many only this often.
const STEP_MIN: usize = 16;

/// The silence before a probe while no latency is known. The simulation's slowest receiver can just bear these probes.
pub(super) const PATIENCE_AT_START: Duration = Duration::from_millis(250);

/// A shorter silence may only mean that the operating system has run another process.
const PATIENCE_MIN: Duration = Duration::from_millis(20);

/// A sink for batches works on one while the next is on its way. More calls would only make the batches small.
const BATCHES_MAX: usize = 2;

/// A leaky bucket tells overload from chance. Each delivery takes one out, and a refusal puts in so many that the bucket fills
/// only if more than a fifth of the calls are refused. Six refusals more than that mean overload.
const REFUSAL: usize = 4;
const REFUSALS_MAX: usize = 6 * REFUSAL;

/// After a timeout, the window risks no other for so many times as long. So such trials take a sixtieth of the time.
const CAUTION: u32 = 60;

/// A call that waits for its answer.
#[derive(Clone, Copy)]
pub(super) struct Flight {
    pub(super) number: u64,
    pub(super) lane: u64,
    pub(super) count: usize,
    pub(super) sent_at: Time,
    /// The messages in the window when it was sent, with its own.
    load: usize,
}

#[derive(Default)]
pub(super) struct Window {
    timeout: Duration,
    size_max: usize,
    batch_max: usize,
    size: usize,
    /// The deliveries since it last grew.
    deliveries: usize,
    /// The calls that count, by their numbers, and how many messages they have.
    flights: BTreeMap<u64, Flight>,
    load: usize,
    /// The number of the next call, and what that was when the window was last halved.
    next_call: u64,
    halved_at: Option<u64>,
    /// The latency without a queue at the receiver, and the smoothed latency of RFC 6298.
    base: Duration,
    usual: Option<Duration>,
    /// The time of the last call or delivery.
    active_at: Time,
    /// Each probe without a delivery doubles the silence before the next.
    probes: usize,
    /// The level of the [bucket](REFUSAL).
    refusals: usize,
    cautious_until: Time,
    /// Until then the receiver may still work on calls that have timed out.
    pub(super) busy_until: Time,
}

impl Window {
    pub(super) fn new(limits: Limits, batch_max: usize) -> Self {
        Self {
            timeout: limits.timeout,
            size_max: limits.in_flight,
            batch_max: batch_max.max(1),
            size: START,
            ..Self::default()
        }
    }

    /// How many messages the next call may have.
    pub(super) fn room(&self) -> usize {
        if self.batch_max > 1 && self.flights.len() >= BATCHES_MAX {
            return 0;
        }
        self.size.saturating_sub(self.load).min(self.batch_max)
    }

    /// The time after which an answer is overdue.
    pub(super) fn patience(&self) -> Duration {
        self.usual.map_or(PATIENCE_AT_START, |usual| PATIENCE_MIN.max(usual * 2))
    }

    pub(super) fn may_probe(&self, now: Time) -> bool {
        // The bound lets a receiver that was down get its messages soon after its return.
        let silence = doubled(self.patience(), self.probes).min(self.timeout / 2);
        now >= self.active_at + silence.max(self.patience())
    }

    /// There is something new to try, about which the earlier probes say nothing.
    pub(super) fn probe_soon(&mut self) {
        self.probes = 0;
    }

    /// Whether a failure after this time is a timeout. A sink's client may have a shorter one than the relay.
    pub(super) fn is_timeout(&self, took: Duration) -> bool {
        took >= (self.patience() * 2).max(Duration::from_secs(1)).min(self.timeout * 9 / 10)
    }

    pub(super) fn enter(&mut self, lane: u64, count: usize, now: Time) -> Flight {
        self.probes += usize::from(self.room() == 0);
        self.load += count;
        self.active_at = now;
        let flight = Flight { number: self.next_call, lane, count, sent_at: now, load: self.load };
        self.next_call += 1;
        self.flights.insert(flight.number, flight);
        flight
    }

    /// Returns `None` if the call has left already, because it was overtaken.
    pub(super) fn leave(&mut self, call: u64) -> Option<Flight> {
        let flight = self.flights.remove(&call)?;
        self.load -= flight.count;
        Some(flight)
    }

    /// Takes out a call that has waited three times as long as this delivered one. It hangs, and is in no queue of the receiver.
    pub(super) fn pop_overtaken(&mut self, by: Flight, now: Time) -> Option<Flight> {
        let (_, oldest) = self.flights.first_key_value()?;
        let is_overtaken = now.saturating_sub(oldest.sent_at) > now.saturating_sub(by.sent_at) * 3;
        if is_overtaken { self.leave(oldest.number) } else { None }
    }

    /// So many messages of this call were delivered.
    pub(super) fn delivered(&mut self, flight: Flight, count: usize, now: Time) {
        let took = now.saturating_sub(flight.sent_at);
        let was_alone = flight.load == 1;
        self.base = if was_alone || self.usual.is_none() { took } else { self.base.min(took) };
        self.usual = Some(self.usual.map_or(took, |usual| (usual * 7 + took) / 8));
        self.active_at = now;
        self.probes = 0;
        self.refusals = self.refusals.saturating_sub(count);
        // A small receiver queues requests, and works on them even after their timeout. The queue can double before the relay
        // sees it, so a quarter of the time that is left counts as overload.
        if took > self.base + self.timeout.saturating_sub(self.base) / 4 {
            self.halve(flight.number);
            return;
        }
        // At a single worker, each further message adds its share of this time.
        let with_one_more = took + took / u32::try_from(flight.load).unwrap_or(u32::MAX);
        let risks_timeout = now < self.cautious_until && with_one_more >= self.timeout;
        if risks_timeout || self.refusals >= REFUSALS_MAX / 2 {
            return;
        }
        self.deliveries += count;
        let step = if self.halved_at.is_some() { self.size.max(STEP_MIN) } else { 1 };
        let grown = self.size + self.deliveries / step;
        self.deliveries %= step;
        // Room that was never used would let a burst hit a receiver that has become slow (RFC 7661).
        self.size = self.size.max(grown.min(2 * flight.load + START)).min(self.size_max);
    }

    pub(super) fn timed_out(&mut self, call: u64, now: Time) {
        self.cautious_until = now + self.timeout * CAUTION;
        // A receiver with many workers has no such queue, so the rest is limited.
        self.busy_until = (self.busy_until.max(now) + self.base).min(now + self.timeout);
        self.halve(call);
    }

    pub(super) fn refused(&mut self) {
        self.refusals = (self.refusals + REFUSAL).min(2 * REFUSALS_MAX);
    }

    /// A message was refused in this call, and delivered a moment later. So the load may have been the cause.
    pub(super) fn passed_later(&mut self, call: u64) {
        if self.refusals >= REFUSALS_MAX {
            self.refusals = 0;
            self.halve(call);
        }
    }

    /// This call has met an overload. Calls that were in flight together count as one sign.
    pub(super) fn halve(&mut self, call: u64) {
        if self.halved_at <= Some(call) {
            self.size = (self.size / 2).max(1);
            self.deliveries = 0;
            self.halved_at = Some(self.next_call);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_after_many_timeouts_is_no_longer_than_one_timeout() {
        let timeout = Duration::from_secs(10);
        let mut window = Window::new(Limits::new(timeout, 256), 1);
        window.base = Duration::from_secs(2);
        for call in 0..256 {
            window.timed_out(call, Time::ZERO);
        }
        assert_eq!(window.busy_until, timeout);
    }
}
