//! Decides when a transaction must [catch up](crate::catch_up), that is, wait for the commits that are under way in a
//! database.
//!
//! Another transaction may have committed in database A, and not yet in B. A program that has seen its rows in A, or
//! has taken a lock that it released there, must not read old rows in B. So a program must catch up in B if it has used
//! any other database or service since it last caught up in B.
//!
//! A database counts as used at the start and the end of each statement of a handle, and at each row of its streams. After
//! a `begin`, the SDK does not see the statements. So the database then counts as used each time the program borrows its
//! connection, and again when the program gives the branch back. Other services count as used at each call that this
//! process makes, and at the start of each call that it serves.
//!
//! The program may keep a borrowed connection for many statements. So each such connection catches up when a call, a handle's
//! statement or a statement of `at_commit` returns.

use std::collections::BTreeSet;
use std::sync::{Arc, Once};

use futures::future::{BoxFuture, join_all};
use pactum_core::id::{ResourceName, TransactionId};
use tokio::task::JoinHandle;

use super::running::PollId;
use super::{Context, Enlisted};

/// The other databases and services that a transaction has used. There it may have seen a part of another transaction's
/// commit.
#[derive(Clone, Debug, Default)]
pub(crate) struct Used {
    pub(crate) databases: BTreeSet<ResourceName>,
    /// The transaction's id, if other services have worked in the transaction. With this id, its coordinator can be
    /// asked which databases those services have used.
    pub(crate) services: Option<TransactionId>,
}

/// The kinds of place in a program at which the SDK can insert a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitPoint {
    /// The program awaits a `begin`, or the return of a call to a service. Each branch that the program still holds in
    /// another database counts as used just now, since a statement may have been running on it.
    Await,
    /// The program borrows a connection, as it does before nearly every statement. Waits must be rare here, so the
    /// program waits only if it has used another database or a service since its last wait.
    Borrow,
}

/// A database in which the program holds a branch.
pub(crate) trait HeldDatabase: Send + Sync {
    /// Catches up in this database, if the transaction has used another database or a service since it last did so. If
    /// the wait fails, the transaction is made to abort, because the program already has the connection and would read
    /// old rows.
    fn catch_up_or_abort(self: Arc<Self>, context: Context) -> BoxFuture<'static, ()>;
}

/// When a transaction has used each database, and when it has caught up there. All times are values of the counter
/// `clock`, and zero means never.
#[derive(Default)]
pub(super) struct Sightings {
    clock: u64,
    databases: Vec<DatabaseUse>,
    services_used_at: u64,
    loans: Vec<LoanState>,
    /// Whether the program has borrowed connections to two databases at once, as in a `join!`. From then on, the order of its
    /// borrows says nothing about the order in which its statements end.
    is_concurrent: bool,
    /// Whether the program has said that it needs no wait.
    is_declined: bool,
}

struct DatabaseUse {
    name: ResourceName,
    used_at: u64,
    caught_up_at: u64,
    /// When a catch-up wait was last sent to the server, ahead of a statement of the program. The SDK does not learn
    /// when such a wait has ended, so the wait counts only for later statements on the same connection.
    wait_sent_at: u64,
}

struct LoanState {
    /// When the program got this branch from its `begin`. No two held branches have the same value, so it also
    /// identifies the entry.
    since: u64,
    name: ResourceName,
    /// `None` for a statement of a handle, after which the program does not keep the connection.
    database: Option<Arc<dyn HeldDatabase>>,
    last_borrow: Option<PollId>,
}

impl Sightings {
    pub(super) fn note_service(&mut self) {
        self.services_used_at = self.tick();
    }

    pub(super) fn has_sent_wait(&self) -> bool {
        self.databases.iter().any(|database| database.wait_sent_at > 0)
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

    /// For each branch that the program holds in a database other than `name`, the poll in which it last borrowed the
    /// connection.
    fn borrows_beside(&self, name: &ResourceName) -> impl Iterator<Item = PollId> {
        self.loans.iter().filter(move |loan| loan.name != *name).filter_map(|loan| loan.last_borrow)
    }

    /// Whether the program borrows a second connection in one poll, and so may use both without a wait that it needs.
    fn misses_waits(&self, name: &ResourceName, now: PollId) -> bool {
        !self.is_declined && self.borrows_beside(name).any(|other| other.is_same(now))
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
        // A call to a service whose response the SDK has not recorded counts as a use of that service, since the
        // program may know the result already.
        let has_open_call = self.unanswered > 0 && point == WaitPoint::Await;
        !self.sightings.is_declined && (has_open_call || self.sightings.is_wait_due(name, point))
    }
}

impl Context {
    pub(crate) fn decline_waiting_rule(&self) {
        self.lock().sightings.is_declined = true;
    }

    /// Whether the transaction must wait before it begins work in this database.
    pub(crate) fn is_wait_due(&self, name: &ResourceName) -> bool {
        self.lock().is_wait_due(name, WaitPoint::Await)
    }

    /// Returns the other databases and services that the transaction has used, if it must catch up in this database
    /// now. Returns `None` if it need not wait.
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

    /// The current value of the counter that orders uses and waits. Read it before a wait, and pass it to
    /// [`Self::caught_up`] afterwards. A use of another database during the wait then still causes a new wait.
    pub(crate) fn sightings_clock(&self) -> u64 {
        self.lock().sightings.clock
    }

    pub(crate) fn caught_up(&self, name: &ResourceName, clock: u64) {
        self.lock().sightings.database(name).caught_up_at = clock;
    }

    pub(crate) fn holds_connection(&self) -> bool {
        self.lock().sightings.loans.iter().any(|loan| loan.database.is_some())
    }

    /// Catches up in each database where the program holds a branch. Call this after work that may have taken a lock
    /// elsewhere, because the SDK does not see the next statement on a borrowed connection.
    pub(crate) async fn catch_up_where_held(&self) {
        if let Some(waits) = self.spawn_catch_up_where_held() {
            waits.await.ok();
        }
    }

    /// The same in a task. Returns `None` if the program holds no branch.
    pub(super) fn spawn_catch_up_where_held(&self) -> Option<JoinHandle<Vec<()>>> {
        let held: Vec<_> =
            self.lock().sightings.loans.iter().filter_map(|loan| loan.database.clone()).collect();
        let waits: Vec<_> =
            held.into_iter().map(|database| database.catch_up_or_abort(self.clone())).collect();
        (!waits.is_empty()).then(|| tokio::spawn(join_all(waits)))
    }
}

/// Records that the program holds a branch, from the end of its `begin` until this guard is dropped.
pub(crate) struct Loan(pub(crate) Borrower);

/// Records the uses of a branch that the program holds.
#[derive(Clone)]
pub(crate) struct Borrower {
    context: Context,
    since: u64,
}

impl Loan {
    pub(crate) fn new(
        context: &Context,
        name: &ResourceName,
        database: Option<Arc<dyn HeldDatabase>>,
    ) -> Self {
        let sightings = &mut context.lock().sightings;
        let since = sightings.tick();
        sightings.loans.push(LoanState { since, name: name.clone(), database, last_borrow: None });
        Self(Borrower { context: context.clone(), since })
    }
}

impl Borrower {
    /// Call this when the program borrows the connection. If the transaction must catch up, `send_wait` is called to
    /// send the wait to the server ahead of the next statement. `send_wait` returns false if the driver cannot do that,
    /// and the wait is then tried again at the next borrow.
    pub(crate) fn borrow(&self, name: &ResourceName, send_wait: impl FnOnce(&Context, Used) -> bool) {
        let now = PollId::current();
        if self.context.lock().sightings.misses_waits(name, now) {
            warn_of_two_borrows();
        }
        let clock = self.note_use(name);
        if self.context.unseen(name, WaitPoint::Borrow).is_some_and(|used| send_wait(&self.context, used)) {
            self.context.lock().sightings.database(name).wait_sent_at = clock;
        }
    }

    /// Records that a statement is about to run on the connection. Returns the new value of the counter that orders
    /// uses and waits.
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
        let mut enlisted = self.0.context.lock();
        let loan = enlisted.sightings.loans.extract_if(.., |loan| loan.since == self.0.since).next();
        if let Some(loan) = loan.as_ref().filter(|loan| loan.last_borrow.is_some()) {
            enlisted.sightings.note_use(&loan.name);
        }
        // Release the lock before `loan` is dropped. `loan` may have the last reference to its database, and dropping
        // that database's branches takes the same lock.
        drop(enlisted);
    }
}

fn warn_of_two_borrows() {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        tracing::warn!(
            "the connections of two databases were borrowed at once. If a helper keeps both, its statements cannot wait for \
             the commits of others, and may read old rows in spite of a lock: give it handles, as in `stock.on(&tx)`"
        );
    });
}
