//! When a transaction must [catch up](crate::catch_up): before it works in a database, if it may have seen rows or freed locks
//! elsewhere since it last caught up there.
//!
//! No driver shows the statements of a program. So a database counts as used when the program borrows its connection, and again
//! when it gives the branch back. Other services count as used at the start of a call that this process serves, and at each
//! call that it makes.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use pactum_core::id::{ResourceName, TransactionId};
use tokio::task::JoinHandle;

use super::running::PollId;
use super::{Context, Enlisted};

/// Where a program may have seen a part of another transaction.
#[derive(Clone, Debug, Default)]
pub(crate) struct Used {
    pub(crate) databases: BTreeSet<ResourceName>,
    /// Set if other services have worked in this transaction. Its coordinator knows their databases.
    pub(crate) services: Option<TransactionId>,
}

/// Where a transaction can wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitPoint {
    /// A `begin`, or the return of a call. A connection that is still lent may have run statements up to now.
    Await,
    /// The borrow of a connection. This comes before nearly every statement, so only a known turn causes a wait.
    Borrow,
}

/// A database in which the program holds a branch.
pub(crate) trait HeldDatabase: Send + Sync {
    /// Waits if that is due. The program can use its connection whatever happens, so a failed wait aborts the transaction.
    fn catch_up_or_abort(self: Arc<Self>, context: Context) -> BoxFuture<'static, ()>;
}

/// The times in here are readings of `clock`, and zero means never.
#[derive(Default)]
pub(super) struct Sightings {
    clock: u64,
    databases: Vec<DatabaseUse>,
    services_used_at: u64,
    loans: Vec<LoanState>,
    /// Whether the program has borrowed connections to two databases at once, as in a `join!`. From then on, the order of its
    /// borrows says nothing about the order in which its statements end.
    is_concurrent: bool,
}

struct DatabaseUse {
    name: ResourceName,
    used_at: u64,
    caught_up_at: u64,
    /// Nothing confirms a wait that was sent at a borrow, so it counts only for later borrows.
    wait_sent_at: u64,
}

struct LoanState {
    /// No other loan has this time.
    since: u64,
    name: ResourceName,
    database: Arc<dyn HeldDatabase>,
    last_borrow: Option<PollId>,
}

impl Sightings {
    pub(super) fn note_service(&mut self) {
        self.services_used_at = self.tick();
    }

    fn note_use(&mut self, name: &ResourceName) {
        self.database(name).used_at = self.tick();
    }

    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    fn database(&mut self, name: &ResourceName) -> &mut DatabaseUse {
        let place = self.databases.iter().position(|database| database.name == *name).unwrap_or_else(|| {
            self.databases.push(DatabaseUse {
                name: name.clone(),
                used_at: 0,
                caught_up_at: 0,
                wait_sent_at: 0,
            });
            self.databases.len() - 1
        });
        &mut self.databases[place]
    }

    /// The last borrow of each connection to another database that the program still has.
    fn borrows_beside(&self, name: &ResourceName) -> impl Iterator<Item = PollId> {
        self.loans.iter().filter(move |loan| loan.name != *name).filter_map(|loan| loan.last_borrow)
    }

    fn is_wait_due(&mut self, name: &ResourceName, point: WaitPoint) -> bool {
        let database = self.database(name);
        let caught_up_at = match point {
            WaitPoint::Await => database.caught_up_at,
            WaitPoint::Borrow => database.caught_up_at.max(database.wait_sent_at),
        };
        let has_turned = self.services_used_at > caught_up_at
            || self.databases.iter().any(|other| other.name != *name && other.used_at > caught_up_at);
        let counts_loans = point == WaitPoint::Await || self.is_concurrent;
        has_turned || counts_loans && self.borrows_beside(name).next().is_some()
    }
}

impl Enlisted {
    fn is_wait_due(&mut self, name: &ResourceName, point: WaitPoint) -> bool {
        // The program may know the result of a call whose response it has not recorded.
        self.unanswered > 0 && point == WaitPoint::Await || self.sightings.is_wait_due(name, point)
    }
}

impl Context {
    /// Whether the transaction must wait before it begins work in this database.
    pub(crate) fn is_wait_due(&self, name: &ResourceName) -> bool {
        self.lock().is_wait_due(name, WaitPoint::Await)
    }

    /// What the transaction has used beside this database, if it must wait there now.
    pub(crate) fn unseen(&self, name: &ResourceName, point: WaitPoint) -> Option<Used> {
        let mut enlisted = self.lock();
        if !enlisted.is_wait_due(name, point) {
            return None;
        }

        let sightings = &enlisted.sightings;
        let others = sightings.databases.iter().filter(|other| other.name != *name && other.used_at > 0);
        Some(Used {
            databases: others.map(|other| other.name.clone()).collect(),
            services: (sightings.services_used_at > 0).then(|| self.id()),
        })
    }

    /// Read this before a wait, and pass it to [`Self::caught_up`] afterwards. Other work of the transaction may go on meanwhile.
    pub(crate) fn sightings_clock(&self) -> u64 {
        self.lock().sightings.clock
    }

    pub(crate) fn caught_up(&self, name: &ResourceName, clock: u64) {
        self.lock().sightings.database(name).caught_up_at = clock;
    }

    /// Begins to catch up in each database where the program holds a branch. `None` if there is none.
    pub(super) fn catch_up_where_held(&self) -> Option<JoinHandle<Vec<()>>> {
        let held: Vec<_> =
            self.lock().sightings.loans.iter().map(|loan| Arc::clone(&loan.database)).collect();
        let waits: Vec<_> =
            held.into_iter().map(|database| database.catch_up_or_abort(self.clone())).collect();
        (!waits.is_empty()).then(|| tokio::spawn(join_all(waits)))
    }
}

/// The program holds a branch until this is dropped.
pub(crate) struct Loan {
    context: Context,
    since: u64,
}

impl Loan {
    pub(crate) fn new(context: &Context, name: &ResourceName, database: Arc<dyn HeldDatabase>) -> Self {
        let sightings = &mut context.lock().sightings;
        let since = sightings.tick();
        sightings.loans.push(LoanState { since, name: name.clone(), database, last_borrow: None });
        Self { context: context.clone(), since }
    }

    /// The program borrows the connection. If it must wait first, `send_wait` is called, and returns whether the next statement
    /// will wait. Otherwise the wait stays due.
    pub(crate) fn borrow(&self, name: &ResourceName, send_wait: impl FnOnce(&Context, Used) -> bool) {
        let clock = self.note_use(name);
        if self.context.unseen(name, WaitPoint::Borrow).is_some_and(|used| send_wait(&self.context, used)) {
            self.context.lock().sightings.database(name).wait_sent_at = clock;
        }
    }

    /// A statement is about to run on the connection. Returns the time.
    pub(crate) fn note_use(&self, name: &ResourceName) -> u64 {
        let now = PollId::current();
        let sightings = &mut self.context.lock().sightings;
        let is_concurrent = sightings.borrows_beside(name).any(|other| other.is_concurrent_with(now));
        sightings.is_concurrent |= is_concurrent;
        if let Some(loan) = sightings.loans.iter_mut().find(|loan| loan.since == self.since) {
            loan.last_borrow = Some(now);
        }
        sightings.note_use(name);
        sightings.clock
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        let mut enlisted = self.context.lock();
        let loan = enlisted.sightings.loans.extract_if(.., |loan| loan.since == self.since).next();
        if let Some(loan) = loan.as_ref().filter(|loan| loan.last_borrow.is_some()) {
            enlisted.sightings.note_use(&loan.name);
        }
        // The loan may have the last reference to its database, whose branches need the lock when they are dropped.
        drop(enlisted);
    }
}
