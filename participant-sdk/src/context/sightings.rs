//! Decides when a transaction must [catch up](crate::catch_up), that is, wait for the commits that are under way in a
//! database.
//!
//! Another transaction may have committed in database A, and not yet in B. A program that has seen its rows in A, or
//! has taken a lock that it released there, must not read old rows in B. So a program must catch up in B if it has used
//! any other database or service since it last caught up in B.
//!
//! A database counts as used at the start and the end of each statement, and at each row of a stream. It counts as used all the
//! time while the program holds its [raw connection](super::loans). Other services count as used at each call that this process
//! makes, and at the start of each call that it serves.

use std::collections::BTreeSet;

use pactum_core::id::{ResourceName, TransactionId};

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
pub(super) struct Sightings {
    pub(super) clock: u64,
    databases: Vec<DatabaseUse>,
    pub(super) services_used_at: u64,
    /// Whether the program has said that it needs no wait.
    pub(super) is_declined: bool,
}

struct DatabaseUse {
    name: ResourceName,
    used_at: u64,
    caught_up_at: u64,
}

impl Sightings {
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

    pub(super) fn note_use(&mut self, name: &ResourceName) {
        self.database(name).used_at = self.tick();
    }

    pub(super) fn note_service(&mut self) {
        self.services_used_at = self.tick();
    }

    pub(super) fn caught_up(&mut self, name: &ResourceName, clock: u64) {
        self.database(name).caught_up_at = clock;
    }

    pub(super) fn used_beside(&self, name: &ResourceName) -> impl Iterator<Item = &ResourceName> {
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
