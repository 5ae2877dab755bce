//! The pauses that the receiver asks for, as with `Retry-After`.
//!
//! A pause stops all topics. But if a topic asks again, and only others were delivered in between, it waits alone.

use std::collections::HashMap;

use super::Time;

struct Pause {
    first_asked_at: Time,
    until: Time,
}

#[derive(Default)]
pub(super) struct Pauses {
    all_until: Time,
    /// The topics that have asked for a pause since their last delivery.
    topics: HashMap<String, Pause>,
    /// When the newest delivered message was sent.
    worked_at: Time,
}

impl Pauses {
    pub(super) fn stop_all(&self, now: Time) -> bool {
        now < self.all_until
    }

    pub(super) fn stop(&self, topic: &str, now: Time) -> bool {
        self.topics.get(topic).is_some_and(|pause| now < pause.until)
    }

    pub(super) fn ask(&mut self, topic: &str, until: Time, now: Time) {
        let pause = self.topics.entry(topic.to_owned()).or_insert(Pause { first_asked_at: now, until });
        pause.until = pause.until.max(until);
        if self.worked_at <= pause.first_asked_at {
            self.all_until = self.all_until.max(until);
        }
    }

    pub(super) fn delivered(&mut self, topic: &str, sent_at: Time) {
        self.worked_at = self.worked_at.max(sent_at);
        // A message that was already on its way ends no pause.
        if self.topics.get(topic).is_some_and(|pause| pause.until <= sent_at) {
            self.topics.remove(topic);
        }
    }

    pub(super) fn forget_ended(&mut self, now: Time) {
        self.topics.retain(|_, pause| now < pause.until);
    }
}
