//! How many messages the receiver gets at once.
//!
//! The window grows by one with each answer that is in time, and shrinks by a half with each that is late. So it doubles or halves
//! in a round trip, and a minority of slow messages does not close it. An answer is *late* if it has used a quarter of the time that
//! the timeout leaves for a queue, because the queue can double before the relay sees that.
//!
//! Messages that hang must not keep the window shut. After a silence, one *probe* is therefore sent beyond it, as in TCP.

use std::time::Duration;

use super::Time;
use crate::sink::Limits;

/// How many messages are sent before anything is known.
pub(super) const START: usize = 2;

/// The shortest silence before a probe. It doubles with each probe, so a receiver with one slow worker gets only a few.
const SILENCE: Duration = Duration::from_millis(200);

/// After an overload, the window takes no risk for so many answers, or for so many times the timeout.
const CAUTION: u16 = 60;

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
    /// The longest time that the receiver has needed for a message with no other before it, and the time of its latest delivery.
    longest_alone: Duration,
    latest: Duration,
    idle_since: Time,
    /// The time of the latest call or delivery, and the probes since the latest delivery.
    active_at: Time,
    pub(super) probes: u32,
    /// The window does not grow for so many answers.
    frozen_for: u16,
    halved_at: u64,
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

    /// How many messages the next call may have.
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
        self.frozen_for = self.frozen_for.saturating_sub(1);
        if delivered > 0 {
            if count == 1 && flight.sent_at >= self.idle_since {
                self.longest_alone = self.longest_alone.max(took);
            }
            (self.latest, self.active_at, self.idle_since, self.probes) = (took, now, now, 0);
            self.delivered = self.delivered.max(flight.number);
            self.resize(flight.load, delivered, now);
        }

        // A sink's own timer may end a call a little early. If a later call was delivered, this one has waited in no queue.
        let is_timeout = delivered == 0 && took >= self.timeout * 9 / 10;
        if is_timeout && flight.number > self.delivered {
            (self.size, self.idle_since) = ((self.size / 2).max(1), Time::MAX);
            self.cautious_until = now + self.timeout * CAUTION.into();
            self.busy_until = (self.busy_until.max(now) + self.longest_alone).min(now + self.timeout);
        }
        is_timeout
    }

    fn resize(&mut self, load: usize, delivered: usize, now: Time) {
        let late = (self.longest_alone * 3 + self.timeout) / 4;
        if self.latest > late {
            self.size = self.size.saturating_sub(delivered).max(1);
        } else if self.frozen_for == 0 {
            // Room that was never used would let a burst hit a receiver that has become slow.
            let for_one_worker = late.as_micros() * load as u128 * 3 / 2 / (self.latest.as_micros() + 1);
            let bearable =
                usize::try_from(for_one_worker).unwrap_or(load) + usize::from(now >= self.cautious_until);
            let bound = self.size_max.min(2 * load + START).min(bearable);
            let grown = self.size.max(load.min(self.in_flight + 1)) + delivered;
            self.size = self.size.max(grown.min(bound));
        }
    }

    /// The receiver has refused several calls in a row. It may have no room for more than it works on.
    pub(super) fn overloaded(&mut self, call: u64, wants_pause: bool) {
        if call > self.halved_at {
            let accepted = if wants_pause { 1 } else { self.in_flight.max(1) };
            (self.size, self.halved_at) = (self.size.min(accepted).max(self.size / 2), self.sent);
            self.frozen_for = 0;
        }
        if wants_pause || self.in_flight > 0 {
            self.frozen_for = CAUTION;
        }
    }
}
