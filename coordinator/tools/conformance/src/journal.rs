//! What happened, in order: the messages in both directions, and what the command did meanwhile. The rules look for
//! messages here, and the report shows the part that belongs to a broken rule.

use std::collections::BTreeSet;
use std::time::Duration;

use pactum_core::id::Gid;
use pactum_proto::v1::participant_message::Message;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::cluster::Site;
use crate::words;

/// One event.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The transaction that it belongs to.
    pub(crate) gid: Option<Gid>,
    pub(crate) event: Event,
}

/// Something that happened.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A stream was opened.
    Attached(Site),
    /// A stream has ended.
    Detached(Site),
    /// A message of the participant.
    Heard { site: Site, message: Message },
    /// Something that this command did, for people.
    Did(String),
    /// The participant broke a rule that is checked all the time.
    Complaint(Complaint),
}

/// A broken rule.
#[derive(Clone, Debug)]
pub(crate) struct Complaint {
    pub(crate) rule: &'static str,
    pub(crate) expected: String,
    pub(crate) seen: String,
}

/// All events so far.
#[derive(Debug)]
pub(crate) struct Journal {
    entries: Mutex<Vec<Entry>>,
    length: watch::Sender<usize>,
}

/// The most lines of a report. What came between the first and the last ones is left out.
const LINES_MAX: usize = 40;

impl Journal {
    pub(crate) fn new() -> Self {
        Self { entries: Mutex::default(), length: watch::Sender::new(0) }
    }

    pub(crate) fn add(&self, gid: Option<Gid>, event: Event) {
        let length = {
            let mut entries = self.entries.lock();
            entries.push(Entry { gid, event });
            entries.len()
        };
        self.length.send_replace(length);
    }

    /// Notes what this command did.
    pub(crate) fn did(&self, gid: Option<Gid>, what: impl Into<String>) {
        self.add(gid, Event::Did(what.into()));
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.lock().len()
    }

    /// Waits for the first entry from `from` on for which `pick` returns something. Returns it with the number of the
    /// next entry, or `None` if there is none in time.
    pub(crate) async fn find<T>(
        &self,
        mut from: usize,
        within: Duration,
        mut pick: impl FnMut(&Entry) -> Option<T>,
    ) -> Option<(usize, T)> {
        let mut length = self.length.subscribe();
        let found = async {
            loop {
                length.borrow_and_update();
                let new: Vec<Entry> = self.entries.lock().iter().skip(from).cloned().collect();
                for entry in &new {
                    from += 1;
                    if let Some(found) = pick(entry) {
                        return Some((from, found));
                    }
                }
                length.changed().await.ok()?;
            }
        };
        timeout(within, found).await.ok().flatten()
    }

    /// All that `pick` finds from `from` on.
    pub(crate) fn all<T>(&self, from: usize, pick: impl FnMut(&Entry) -> Option<T>) -> Vec<T> {
        self.entries.lock().iter().skip(from).filter_map(pick).collect()
    }

    /// The broken rules from `from` on.
    pub(crate) fn complaints(&self, from: usize) -> Vec<Complaint> {
        self.all(from, |entry| match &entry.event {
            Event::Complaint(complaint) => Some(complaint.clone()),
            Event::Attached(_) | Event::Detached(_) | Event::Heard { .. } | Event::Did(_) => None,
        })
    }

    /// What happened from `from` on, as text: events of these transactions, and those of none.
    pub(crate) fn story(&self, from: usize, gids: &BTreeSet<Gid>) -> Vec<String> {
        let mut lines = self.all(from, |entry| {
            let told = entry.gid.is_none_or(|gid| gids.contains(&gid));
            told.then(|| words::event(&entry.event)).flatten()
        });
        if let Some(left_out) = lines.len().checked_sub(LINES_MAX).filter(|more| *more > 0) {
            let middle = LINES_MAX / 2;
            lines.splice(middle..=middle + left_out, [format!("({} more)", left_out + 1)]);
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn entries_are_found_when_they_come_and_only_once() {
        let journal = Journal::new();
        let pick = |entry: &Entry| {
            let Event::Did(text) = &entry.event else { return None };
            text.starts_with('b').then(|| text.clone())
        };
        journal.did(None, "a");
        let later = async { journal.did(None, "b1") };
        let (found, ()) = tokio::join!(journal.find(0, Duration::from_mins(1), pick), later);
        let (next, text) = found.unwrap();
        assert_eq!((next, text.as_str()), (2, "b1"));
        assert!(journal.find(next, Duration::ZERO, pick).await.is_none());
    }

    #[test]
    fn a_long_story_is_cut_in_the_middle() {
        let journal = Journal::new();
        (0..100).for_each(|number| journal.did(None, number.to_string()));
        let story = journal.story(0, &BTreeSet::new());
        assert_eq!((story.len(), story[0].as_str(), story[39].as_str()), (LINES_MAX, "0", "99"));
        assert_eq!((story[19].as_str(), story[20].as_str(), story[21].as_str()), ("19", "(61 more)", "81"));
    }
}
