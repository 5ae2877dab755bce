//! The messages in memory, by key.

use std::collections::{HashMap, VecDeque};

use super::recent::Recent;
use super::rows::{Due, Hasher, RowId, Source};
use crate::sink::Outgoing;

/// The weight that all keys share, and the most of one. A key that has its share is *full*, and is left out of reads.
const SHARED: usize = 3000;
const SHARE_MAX: usize = 200;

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
    weight: usize,
    /// It was full, so the database may have more of it.
    was_full: bool,
}

#[derive(Default)]
pub(super) struct Keys {
    all: HashMap<KeyId, Key, Hasher>,
    /// They stay until their hold is written, so that nothing overtakes it.
    held: Vec<KeyId>,
    /// Their last message was delivered.
    pub(super) known: Recent,
    /// They are held, and unlikely to hang.
    pub(super) hopeful: Recent,
}

impl Keys {
    /// Returns whether it is the first of its key.
    pub(super) fn push(&mut self, id: KeyId, source: Source, due: Due) -> bool {
        let weight = due.weight();
        let Due { row, attempts, message, .. } = due;
        let key = self.all.entry(id).or_insert_with(|| Key { name: message.key.clone(), ..Key::default() });
        key.weight += weight;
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

    pub(super) fn name(&self, id: KeyId) -> Option<String> {
        self.all.get(&id)?.name.clone()
    }

    /// Its first message is delivered. Returns whether it was full, and needs more soon.
    pub(super) fn remove_first(&mut self, id: KeyId) -> bool {
        let share = self.share();
        let Some(key) = self.all.get_mut(&id) else { return false };
        key.weight -= key.entries.pop_front().map_or(0, |entry| entry.weight);
        let is_hungry = key.weight <= share / 2 && std::mem::take(&mut key.was_full);
        if key.name.is_some() {
            self.known.insert(id);
        }
        if key.entries.is_empty() {
            self.all.remove(&id);
        }
        is_hungry
    }

    pub(super) fn hold(&mut self, id: KeyId, has_hung: bool) {
        self.held.push(id);
        if self.known.remove(id) || !has_hung {
            self.hopeful.insert(id);
        } else {
            self.hopeful.remove(id);
        }
    }

    pub(super) fn forget_held(&mut self) {
        for id in self.held.drain(..) {
            self.all.remove(&id);
        }
    }

    pub(super) fn full(&mut self) -> Vec<KeyId> {
        let share = self.share();
        let full = self.all.iter_mut().filter(|(_, key)| key.entries.len() > 1 && key.weight >= share);
        full.map(|(id, key)| {
            key.was_full = true;
            *id
        })
        .collect()
    }

    /// Forgets these keys, and of the others what is beyond their share, or `all` but their first message.
    pub(super) fn trim(&mut self, gone: &[KeyId], all: bool) {
        for id in gone {
            self.all.remove(id);
        }
        let (count, share) = if all { (1, 0) } else { (2, self.share()) };
        for key in self.all.values_mut() {
            while key.entries.len() > count
                && let Some(last) = key.entries.pop_back_if(|last| key.weight - last.weight >= share)
            {
                key.weight -= last.weight;
            }
            key.entries.shrink_to_fit();
        }
    }

    pub(super) fn weight(&self) -> usize {
        self.all.values().map(|key| key.weight).sum()
    }

    pub(super) fn positions(&self) -> Vec<i64> {
        let mut all: Vec<_> =
            self.all.values().flat_map(|key| &key.entries).map(|entry| entry.row.0).collect();
        all.sort_unstable();
        all
    }

    fn share(&self) -> usize {
        (SHARED / self.all.len().max(1)).clamp(2, SHARE_MAX)
    }
}
