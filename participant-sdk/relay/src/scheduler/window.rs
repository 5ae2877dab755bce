//! Limits how many messages are *in flight*, that is, sent to the receiver and not yet answered. As in TCP, the limit
//! is called the *window*. A *call* hands a batch of messages to the sink, and a *delivery* is a successful answer.
//!
//! The window grows by one with each message that is delivered in time, and shrinks by one with each that is *late*. A
//! delivery is late if its wait in the receiver's queue took over a quarter of the time that the timeout leaves for
//! waiting. For example, with a timeout of 10 s and a receiver that needs 2 s without a queue, a delivery is late after
//! 4 s. Messages that hang must not block all others. So after a time without a delivery, one extra message, called a
//! *probe*, is sent even though the window is full.
//!
//! The threshold is only a quarter because the queue can double before the relay notices that it has grown. The time
//! that the receiver needs without a queue does not count, so a slow receiver with many workers still gets a full
//! window.

use std::time::Duration;

use super::Time;
use crate::sink::Limits;

/// The initial size of the window, which is also the initial credit of each pool in `turns.rs`.
pub(super) const START: usize = 2;

/// The shortest time without a call or a delivery after which a probe is sent. The time doubles with each probe, so
/// that a receiver with one slow worker gets only a few extra messages.
const SILENCE: Duration = Duration::from_millis(200);

/// After a call has timed out, the window grows cautiously for this many times the timeout: only to a size that a
/// receiver with a single worker could handle.
const CAUTION: u32 = 60;

/// After the receiver has refused several calls in a row, the window does not grow for at least this time.
const CALM: Duration = Duration::from_millis(1500);

/// The record of a call that is in flight: its sequence number, when it was sent, and the load at that time.
#[derive(Clone, Copy)]
pub(super) struct Flight {
    pub(super) number: u64,
    pub(super) sent_at: Time,
    /// How many messages were in flight just after this call was sent, including the call's own messages.
    load: usize,
}

#[derive(Default)]
pub(super) struct Window {
    pub(super) timeout: Duration,
    pub(super) size_max: usize,
    size: usize,
    pub(super) in_flight: usize,
    /// The sequence number of the newest call.
    pub(super) sent: u64,
    /// The highest sequence number of a call that was delivered.
    pub(super) delivered: u64,
    /// How long the call with the number `delivered` took.
    latest: Duration,
    /// The longest time that the delivery of a single message took without waiting in a queue. It estimates the time
    /// that the receiver needs for the work itself.
    longest_alone: Duration,
    /// The time of the latest delivery. If the next delivered call was sent after this time, no other call was served
    /// before it, so it has not waited in a queue. A timeout sets the field to `Time::MAX`, because the receiver may
    /// still be working on the abandoned call.
    idle_since: Time,
    /// When the newest call was sent, or when `delivered` last advanced, whichever is later. The wait for the next
    /// probe starts at this time.
    active_at: Time,
    /// How many probes were sent since `delivered` last advanced. Each one doubles the wait for the next probe.
    pub(super) probes: u32,
    /// The window does not grow before this time, because the receiver has refused calls. See [`CALM`].
    calm_until: Time,
    /// The window grows only cautiously before this time, because a call has timed out. See [`CAUTION`].
    cautious_until: Time,
    /// Nothing is sent before this time, because the receiver may still be working on calls that have timed out.
    busy_until: Time,
}

impl Window {
    pub(super) fn new(limits: Limits) -> Self {
        Self { timeout: limits.timeout, size_max: limits.in_flight, size: START, ..Self::default() }
    }

    pub(super) fn is_full(&self) -> bool {
        self.in_flight >= self.size
    }

    /// Returns how many messages the next call may contain. If the window is full, that is 0, or 1 when a probe is due.
    /// The wait for a probe is capped at two thirds of the timeout, but is never less than twice the latest delivery's
    /// time.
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

    /// Records the end of a call with `count` messages, of which `delivered` were delivered, and adjusts the window's
    /// size. Returns whether the call has timed out.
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

        // A failure after 90 % of the timeout counts as a timeout, because the sink's own timer may fire a little
        // early. A timeout halves the window, unless a later call was delivered, which shows that a long queue was not
        // the cause.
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
        // If a later call was delivered before this one, this call was probably slow by itself, and not because of a
        // queue. So allow it twice as much waiting time before it counts as late.
        let quarters = if number < self.delivered { 2 } else { 1 };
        let late = self.longest_alone + self.timeout.saturating_sub(self.longest_alone) * quarters / 4;
        let took = now.saturating_sub(sent_at);
        if took > late {
            self.size = self.size.saturating_sub(delivered).max(1);
        } else if now >= self.calm_until {
            // Estimate how many messages a receiver with a single worker could deliver in 1.5 times `late`. For
            // example, if 4 messages in flight took 1 s and `late` is 4 s, that is 24. Unless a call has timed out
            // recently, allow one message more, to find out whether the receiver has more workers.
            let for_one_worker = late.as_micros() * load as u128 * 3 / 2 / (took.as_micros() + 1);
            let one_more = usize::from(now >= self.cautious_until);
            let bearable = usize::try_from(for_one_worker).unwrap_or(load) + one_more;

            // Grow to at most about twice the number of messages that were in flight when this call was sent. A window
            // that grew without being used would let a sudden burst overwhelm a receiver that has become slow in the
            // meantime.
            let bound = self.size_max.min(2 * load + START).min(bearable);
            // Probes that hang can put more messages in flight than the window's size. This delivery shows that the
            // receiver copes with that many, so grow from that number.
            let grown = self.size.max(load.min(self.in_flight + 1)) + delivered;
            self.size = self.size.max(grown.min(bound));
        }
    }

    /// Shrinks the window, and stops its growth for a while, after the receiver has refused several calls in a row. If
    /// the receiver has asked for a `pause`, it probably limits the rate, and the window shrinks to 4. Otherwise it
    /// probably has no queue, and the window shrinks to the number of messages that are still in flight.
    pub(super) fn overloaded(&mut self, pause: Duration, now: Time) {
        if self.in_flight > 0 {
            self.size = self.size.min(if pause.is_zero() { self.in_flight } else { 2 * START });
            self.calm_until = now + pause.min(CALM) + CALM;
        }
    }
}
