//! The messages in memory, by key.

use std::collections::{HashMap, VecDeque};

use super::reading::share;
use super::recent::Recent;
use super::rows::{Due, Hasher, RowId, Source};
use crate::sink::Outgoing;

pub(super) type KeyId = u64;

pub(super) struct Entry {
    pub(super) row: RowId,
    pub(super) source: Source,
    pub(super) attempts: u32,
    pub(super) weight: usize,
    /// `None` while the sink has it.
    pub(super) message: Option<Outgoing>,
    /// The call in which it has failed for the first time.
    pub(super) failed_in: Option<u64>,
}

#[derive(Default)]
struct Key {
    name: Option<String>,
    entries: VecDeque<Entry>,
    /// A search has left it out, so the database may have more of it.
    was_left_out: bool,
    weight: usize,
}

#[derive(Default)]
pub(super) struct Keys {
    all: HashMap<KeyId, Key, Hasher>,
    /// They stay until their hold is written, so that nothing overtakes it.
    held: Vec<KeyId>,
    /// The keys for which the receiver has recently answered in time.
    pub(super) responsive: Recent,
    weight: usize,
}

impl Keys {
    /// Returns whether it is the first of its key.
    pub(super) fn push(&mut self, id: KeyId, source: Source, due: Due) -> bool {
        let weight = due.weight();
        let Due { row, attempts, message, .. } = due;
        let key = self.all.entry(id).or_insert_with(|| Key { name: message.key.clone(), ..Key::default() });
        key.weight += weight;
        self.weight += weight;
        key.entries.push_back(Entry {
            row,
            source,
            attempts,
            weight,
            message: Some(message),
            failed_in: None,
        });
        key.entries.len() == 1
    }

    pub(super) fn first(&mut self, id: KeyId) -> Option<&mut Entry> {
        self.all.get_mut(&id)?.entries.front_mut()
    }

    /// Its first message is delivered. Returns whether it is empty now, although the database may have more of it.
    pub(super) fn remove_first(&mut self, id: KeyId) -> bool {
        let Some(key) = self.all.get_mut(&id) else { return false };
        let weight = key.entries.pop_front().map_or(0, |entry| entry.weight);
        key.weight -= weight;
        self.weight -= weight;
        if key.name.is_some() {
            self.responsive.insert(id);
        }
        key.entries.is_empty() && self.all.remove(&id).is_some_and(|key| key.was_left_out)
    }

    /// Its first message has failed, and will wait in the database. One timeout may be chance, but not a second.
    pub(super) fn hold(&mut self, id: KeyId, is_timeout: bool) {
        self.held.push(id);
        if !is_timeout {
            self.responsive.insert(id);
        } else if self.first(id).is_some_and(|first| first.attempts > 0) {
            self.responsive.remove(id);
        }
    }

    pub(super) fn forget_held(&mut self) {
        for id in self.held.drain(..) {
            self.weight -= self.all.remove(&id).map_or(0, |key| key.weight);
        }
    }

    /// The keys that have their share of memory.
    pub(super) fn leave_out(&mut self) -> Vec<String> {
        let share = share(self.all.len());
        let mut names = Vec::new();
        for key in self.all.values_mut() {
            key.was_left_out = key.entries.len() > 1 && key.weight >= share;
            if key.was_left_out {
                names.extend(key.name.clone());
            }
        }
        names
    }

    /// Forgets these keys, and of the others what is beyond their share, or `all` but their first message.
    pub(super) fn trim(&mut self, gone: &[KeyId], all: bool) {
        for id in gone {
            self.all.remove(id);
        }
        let (count, share) = if all { (1, 0) } else { (2, share(self.all.len())) };
        for key in self.all.values_mut() {
            while key.entries.len() > count
                && let Some(last) = key.entries.pop_back_if(|last| key.weight - last.weight >= share)
            {
                key.weight -= last.weight;
            }
            key.entries.shrink_to_fit();
        }
        self.weight = self.all.values().map(|key| key.weight).sum();
    }

    pub(super) fn weight(&self) -> usize {
        self.weight
    }

    pub(super) fn positions(&self) -> Vec<i64> {
        let mut all: Vec<_> =
            self.all.values().flat_map(|key| &key.entries).map(|entry| entry.row.0).collect();
        all.sort_unstable();
        all
    }
}
