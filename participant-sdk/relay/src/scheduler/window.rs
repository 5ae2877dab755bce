//! How many messages the receiver gets at once.
//!
//! The window grows by one with each delivery that is in time, and shrinks by one with each that is late. A delivery is *late* if it
//! has used a quarter of the time that the timeout leaves for a queue, because the queue can double before the relay sees that.
//! The time that the receiver needs without a queue does not count, so a slow receiver with many workers gets a full window.
//!
//! Messages that hang must not keep the window shut. After a silence, one *probe* is therefore sent beyond it, as in TCP.

use std::time::Duration;

use super::Time;
use crate::sink::Limits;

/// How many messages are sent before anything is known.
pub(super) const START: usize = 2;

/// The shortest silence before a probe. It doubles with each probe, so a receiver with one slow worker gets only a few.
const SILENCE: Duration = Duration::from_millis(200);

/// After a timeout, the window risks no other for so many times as long.
const CAUTION: u32 = 60;

/// After several refusals, the window does not grow for this time.
const CALM: Duration = Duration::from_millis(1500);

/// A call that waits for its answer.
#[derive(Clone, Copy)]
pub(super) struct Flight {
    pub(super) number: u64,
    pub(super) sent_at: Time,
    /// The messages in flight when the call was sent, with its own.
    load: usize,
}

#[derive(Default)]
pub(super) struct Window {
    pub(super) timeout: Duration,
    pub(super) size_max: usize,
    size: usize,
    pub(super) in_flight: usize,
    /// The numbers of the latest call, and of the latest call that was delivered.
    pub(super) sent: u64,
    pub(super) delivered: u64,
    /// The time that this delivery took, and the longest time of a delivery that has waited in no queue.
    latest: Duration,
    longest_alone: Duration,
    /// A call that was sent since this time has waited for no other. After a timeout, that is not known.
    idle_since: Time,
    /// When the latest call was sent or the latest of them delivered, and the probes since that delivery.
    active_at: Time,
    pub(super) probes: u32,
    /// The ends of [`CALM`] and [`CAUTION`].
    calm_until: Time,
    cautious_until: Time,
    /// Until this time the receiver may still work on calls that have timed out.
    busy_until: Time,
}

impl Window {
    pub(super) fn new(limits: Limits) -> Self {
        Self { timeout: limits.timeout, size_max: limits.in_flight, size: START, ..Self::default() }
    }

    pub(super) fn is_full(&self) -> bool {
        self.in_flight >= self.size
    }

    /// How many messages the next call may have. A receiver that hangs gets a probe at least every two thirds of the timeout.
    pub(super) fn room(&self, now: Time) -> usize {
        let silence = (SILENCE * (1 << self.probes.min(16))).min(self.timeout * 2 / 3).max(self.latest * 2);
        let size = self.size.max(self.in_flight + usize::from(now >= self.active_at + silence));
        if now < self.busy_until { 0 } else { size.min(self.size_max) - self.in_flight }
    }

    pub(super) fn enter(&mut self, count: usize, now: Time) -> Flight {
        self.probes += u32::from(self.is_full());
        self.in_flight += count;
        self.sent += 1;
        self.active_at = now;
        Flight { number: self.sent, sent_at: now, load: self.in_flight }
    }

    /// A call with so many messages has ended. Returns whether it has timed out.
    pub(super) fn leave(&mut self, flight: Flight, count: usize, delivered: usize, now: Time) -> bool {
        let took = now.saturating_sub(flight.sent_at);
        self.in_flight -= count;
        if delivered > 0 {
            if count == 1 && flight.sent_at >= self.idle_since {
                self.longest_alone = self.longest_alone.max(took);
            }
            self.idle_since = now;
            if flight.number > self.delivered {
                (self.delivered, self.latest, self.active_at, self.probes) = (flight.number, took, now, 0);
            }
            self.resize(flight, delivered, now);
        }

        // A sink's own timer may end a call a little early. If a later call was delivered, this one has waited in no queue.
        let is_timeout = delivered == 0 && took >= self.timeout * 9 / 10;
        if is_timeout && flight.number > self.delivered {
            (self.size, self.idle_since) = ((self.size / 2).max(1), Time::MAX);
            self.cautious_until = now + self.timeout * CAUTION;
            let rest = self.latest.min(self.longest_alone);
            self.busy_until = (self.busy_until.max(now) + rest).min(now + self.timeout);
        }
        is_timeout
    }

    fn resize(&mut self, Flight { number, sent_at, load }: Flight, delivered: usize, now: Time) {
        // A call that a later one has overtaken is probably slow by itself, so it may take twice as much.
        let quarters = if number < self.delivered { 2 } else { 1 };
        let late = self.longest_alone + self.timeout.saturating_sub(self.longest_alone) * quarters / 4;
        let took = now.saturating_sub(sent_at);
        if took > late {
            self.size = self.size.saturating_sub(delivered).max(1);
        } else if now >= self.calm_until {
            // Even at a single worker, so many messages would be only a little late. One more shows whether there are others.
            let for_one_worker = late.as_micros() * load as u128 * 3 / 2 / (took.as_micros() + 1);
            let one_more = usize::from(now >= self.cautious_until);
            let bearable = usize::try_from(for_one_worker).unwrap_or(load) + one_more;

            // Room that was never used would let a burst hit a receiver that has become slow.
            let bound = self.size_max.min(2 * load + START).min(bearable);
            // Calls that hang may exceed the window. A delivery beside them shows that the receiver bears them.
            let grown = self.size.max(load.min(self.in_flight + 1)) + delivered;
            self.size = self.size.max(grown.min(bound));
        }
    }

    /// The receiver has refused several calls in a row. It may have no room for more than it works on, or limit their rate.
    pub(super) fn overloaded(&mut self, pause: Duration, now: Time) {
        if self.in_flight > 0 {
            self.size = self.size.min(if pause.is_zero() { self.in_flight } else { 2 * START });
            self.calm_until = now + pause.min(CALM) + CALM;
        }
    }
}
