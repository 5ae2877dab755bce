//! Ends the local settings of a *helper's transaction* with it: see `docs/reference/clients.md`.
//!
//! In a block, a helper's transaction is only a savepoint, and PostgreSQL keeps a `SET LOCAL` after a RELEASE. So a client announces
//! to which helper its next statements belong. Before a helper makes a setting, the gateway saves the value. When the client turns
//! away from the helper, or back to it, the gateway swaps the saved values with those of the session.

use std::collections::BTreeMap;

use super::effects::{Effects, SettingNames};

/// The limit for the values that one transaction makes the gateway keep.
const SAVED_BYTES_MAX: usize = 16 << 20;

/// The helper whose name begins like this stands for a connection, so its settings for the session count too.
const CONNECTION: char = 'c';

/// What the shell must ask the server before the client's statement.
#[derive(Debug, PartialEq, Eq)]
pub enum Chore {
    /// The settings that the database's functions make locally. `Helpers::learn` takes the answer.
    FindSetters,
    /// The settings that the database's own code reads. The same method takes the answer.
    FindReaders,
    /// The values of these settings. `Helpers::save` takes them.
    Read(Vec<String>),
    /// The same, after which the settings get the values in this list.
    Swap(Vec<String>, Vec<String>),
    /// The transaction takes the advisory locks of its session too, so that they last until it commits.
    KeepLocks,
}

/// The helpers of one local transaction. The name of a helper is a path, such as `2.7` for one inside the helper `2`.
#[derive(Debug, Default)]
pub(crate) struct Helpers {
    /// The helper whose settings the session has, and the one that the client has announced.
    current: String,
    announced: String,
    /// For each helper, the values that the session does not have: the outer ones while it is entered, and otherwise its own.
    saved: BTreeMap<String, BTreeMap<String, String>>,
    saved_bytes: usize,
    setters: Option<SettingNames>,
    readers: Option<SettingNames>,
    /// Whether a chore has run, and so has taken the transaction's snapshot.
    pub(super) has_asked: bool,
    /// Whether [`Chore::KeepLocks`] has run for the client's next statement.
    pub(super) has_kept_locks: bool,
}

impl Helpers {
    pub(super) fn announce(&mut self, helper: &str) {
        helper.clone_into(&mut self.announced);
    }

    pub(super) fn is_in_use(&self) -> bool {
        !(self.current.is_empty() && self.announced.is_empty())
    }

    /// What must happen before a statement. A query may call a function, and so make settings that its text does not show.
    pub(super) fn chore(&mut self, effects: &Effects, is_query: bool) -> Option<Chore> {
        while let Some((helper, next)) = self.step() {
            if let Some(values) = self.saved.get(&helper).filter(|values| !values.is_empty()) {
                return Some(Chore::Swap(
                    values.keys().cloned().collect(),
                    values.values().cloned().collect(),
                ));
            }
            self.current = next;
        }
        if self.current.is_empty() {
            return None;
        }

        let is_connection = self.current.rsplit('.').next().is_some_and(|last| last.starts_with(CONNECTION));
        let mut lists = vec![&effects.local];
        lists.extend(is_connection.then_some(&effects.of_session));
        if is_query {
            let Some(setters) = &self.setters else { return Some(Chore::FindSetters) };
            lists.push(setters);
        }
        if lists.iter().any(|list| list.has_computed) {
            let Some(readers) = &self.readers else { return Some(Chore::FindReaders) };
            lists.push(readers);
        }
        let saved = self.saved.get(&self.current);
        let is_new = |name: &&String| !saved.is_some_and(|saved| saved.contains_key(*name));
        let new: Vec<_> = lists.iter().flat_map(|list| &list.known).filter(is_new).cloned().collect();
        if !new.is_empty() {
            return Some(Chore::Read(new));
        }

        // A setting for the session outlasts a transaction, and replaces its local value.
        let mut helper = if is_connection { "" } else { self.current.as_str() };
        while !helper.is_empty() {
            if let Some(saved) = self.saved.get_mut(helper) {
                let (lasting, local) = (&effects.of_session.known, &effects.local.known);
                saved.retain(|name, _| !lasting.contains(name) || local.contains(name));
            }
            helper = parent(helper);
        }
        None
    }

    /// The helper that is left or entered on the way to the announced one, and the current one after that.
    fn step(&self) -> Option<(String, String)> {
        let mut inner = self.announced.as_str();
        while inner.len() > self.current.len() {
            if parent(inner) == self.current {
                return Some((inner.to_owned(), inner.to_owned()));
            }
            inner = parent(inner);
        }
        (self.current != self.announced).then(|| (self.current.clone(), parent(&self.current).to_owned()))
    }

    /// Takes the answer to a chore that looks for names.
    pub(crate) fn learn(&mut self, chore: &Chore, names: SettingNames) {
        self.has_asked = true;
        *(if *chore == Chore::FindSetters { &mut self.setters } else { &mut self.readers }) = Some(names);
    }

    /// Follows [`Chore::KeepLocks`].
    pub(crate) fn kept_locks(&mut self) {
        (self.has_asked, self.has_kept_locks) = (true, true);
    }

    /// Takes the values that the session had before a chore. Returns false if they are incomplete or too many.
    pub(crate) fn save(&mut self, chore: Chore, values: Vec<String>) -> bool {
        self.has_asked = true;
        let (helper, names) = match (chore, self.step()) {
            (Chore::Swap(names, outer), Some((helper, next))) => {
                self.current = next;
                // A helper that has changed nothing needs no memory once it is left.
                if self.current != helper && values == outer {
                    self.saved.remove(&helper);
                    return true;
                }
                self.saved_bytes += values.iter().map(String::len).sum::<usize>();
                (helper, names)
            }
            (Chore::Read(names), _) => (self.current.clone(), names),
            _ => return false,
        };
        self.saved_bytes += helper.len();
        let is_complete = names.len() == values.len();
        self.saved.entry(helper).or_default().extend(names.into_iter().zip(values));
        is_complete && self.saved_bytes <= SAVED_BYTES_MAX
    }
}

fn parent(helper: &str) -> &str {
    helper.rsplit_once('.').map_or("", |(parent, _)| parent)
}
