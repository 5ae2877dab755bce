//! Decides when a transaction must [catch up](crate::catch_up), that is, wait for the commits that are under way in a
//! database.
//!
//! Another transaction may have committed in database A, and not yet in B. A program that has seen its rows in A, or
//! has taken a lock that it released there, must not read old rows in B. So a program must catch up in B if it has used
//! any other database or service since it last caught up in B.
//!
//! A database counts as used at the start and the end of each statement, and at each row of a stream. It counts as used all the
//! time while the program holds its [raw connection](super::borrows). Other services count as used at each call that this process
//! makes, and at the start of each call that it serves.

use std::collections::BTreeSet;

use pactum_core::id::{ResourceName, TransactionId};

use super::state::{Context, Parts};
use super::tasks::note_use_on_thread;

/// The other databases and services that a transaction has used. There it may have seen a part of another transaction's
/// commit.
#[derive(Clone, Debug, Default)]
pub(crate) struct Used {
    pub(crate) databases: BTreeSet<ResourceName>,
    /// The transaction's id, if other services have worked in the transaction. With this id, its coordinator can be
    /// asked which databases those services have used.
    pub(crate) services: Option<TransactionId>,
}

/// When a transaction has used each database, and when it has caught up there. All times are values of the counter
/// `clock`, and zero means never.
#[derive(Default)]
pub(super) struct Visibility {
    clock: u64,
    databases: Vec<DatabaseUse>,
    services_used_at: u64,
    /// Whether the program has said that it needs no wait.
    is_declined: bool,
}

struct DatabaseUse {
    name: ResourceName,
    used_at: u64,
    caught_up_at: u64,
}

impl Visibility {
    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    fn database(&mut self, name: &ResourceName) -> &mut DatabaseUse {
        let place = self.databases.iter().position(|database| database.name == *name).unwrap_or_else(|| {
            self.databases.push(DatabaseUse { name: name.clone(), used_at: 0, caught_up_at: 0 });
            self.databases.len() - 1
        });
        &mut self.databases[place]
    }

    fn note_use(&mut self, name: &ResourceName) {
        self.database(name).used_at = self.tick();
    }

    pub(super) fn is_declined(&self) -> bool {
        self.is_declined
    }

    fn used_beside(&self, name: &ResourceName) -> impl Iterator<Item = &ResourceName> {
        self.databases
            .iter()
            .filter(|other| other.name != *name && other.used_at > 0)
            .map(|other| &other.name)
    }

    /// Whether the program must wait in this database because of work that the SDK has seen elsewhere.
    pub(super) fn has_turned(&mut self, name: &ResourceName) -> bool {
        let caught_up_at = self.database(name).caught_up_at;
        let is_later = |other: &DatabaseUse| other.name != *name && other.used_at > caught_up_at;
        !self.is_declined && (self.services_used_at > caught_up_at || self.databases.iter().any(is_later))
    }
}

impl Parts {
    pub(super) fn note_service(&mut self) {
        self.visibility.services_used_at = self.visibility.tick();
        self.borrows.note_work(None);
    }

    fn is_wait_due(&mut self, name: &ResourceName) -> bool {
        // The program may know the result of a call whose response the SDK has not recorded.
        let has_unseen_work = self.calls.has_unanswered() || self.borrows.raw_beside(name).is_some();
        has_unseen_work && !self.visibility.is_declined || self.visibility.has_turned(name)
    }
}

impl Context {
    pub(crate) fn decline_waiting_rule(&self) {
        self.lock().visibility.is_declined = true;
    }

    pub(crate) fn note_use(&self, name: &ResourceName) {
        let mut parts = self.lock();
        parts.visibility.note_use(name);
        parts.borrows.note_work(Some(name));
    }

    /// Whether the transaction must wait before it works in this database.
    pub(crate) fn is_wait_due(&self, name: &ResourceName) -> bool {
        self.lock().is_wait_due(name)
    }

    /// Returns the other databases and services that the transaction has used, if it must catch up in this database
    /// now. Returns `None` if it need not wait.
    pub(crate) fn unseen(&self, name: &ResourceName) -> Option<Used> {
        let mut parts = self.lock();
        if !parts.is_wait_due(name) {
            return None;
        }

        let visibility = &parts.visibility;
        let raw = parts.borrows.raw_beside(name);
        Some(Used {
            databases: visibility.used_beside(name).chain(raw).cloned().collect(),
            services: (visibility.services_used_at > 0).then(|| self.id()),
        })
    }

    /// The current value of the counter that orders uses and waits. Read it before a wait, and pass it to
    /// [`Self::caught_up`] afterwards. A use of another database during the wait then still causes a new wait.
    pub(crate) fn visibility_clock(&self) -> u64 {
        self.lock().visibility.clock
    }

    pub(crate) fn caught_up(&self, name: &ResourceName, clock: u64) {
        self.lock().visibility.database(name).caught_up_at = clock;
    }

    pub(super) fn note_work(&self, resource: &ResourceName) {
        note_use_on_thread();
        self.lock().check_work_after_statements(resource);
    }

    /// A statement of the program is about to run in this database.
    pub(crate) fn begin_work(&self, database: &ResourceName) {
        self.note_work(database);
        self.note_use(database);
    }
}
