//! Branches whose whole work is known as statements before the vote.
//!
//! They wait here until the vote, when `execute.rs` runs them.
//!
//! `at_commit` takes them, as a `statement` with each `value`. `plans` writes the commands, and `execute` sends them with the vote.

pub(super) mod at_commit;
pub(super) mod execute;
pub(super) mod in_transaction;
pub(super) mod plans;
pub(super) mod pool_hooks;
pub(super) mod prepared_slots;
pub(super) mod session_state;
pub(crate) mod statement;
pub(crate) mod value;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::{BoxFuture, Shared};
use pactum_core::id::{BranchId, PreparedName, TransactionId};
use pactum_core::vote::{AbortKind, AbortReason};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use self::pool_hooks::Hooked;
use self::prepared_slots::PreparedSlots;
use self::statement::Statement;
use super::driver::Pooled;
use super::owned::separate_checks::SeparateChecks;
use crate::context::Context;
use crate::sql::operation::NoVote;

/// Returns the statements of an operation.
pub(super) type Translate = dyn Fn(&[u8]) -> Result<Vec<Statement>, NoVote> + Send + Sync;

/// Catches up in the database, once the statements of the databases before it have run. It begins when it is first awaited.
pub(super) type Wait = Shared<BoxFuture<'static, Result<(), AbortReason>>>;

/// The work of a branch.
#[derive(Default)]
pub(crate) struct Statements {
    pub(super) list: Vec<Statement>,
    /// The connection on which they must run, if there is one (`pool_hooks.rs`).
    pub(super) connection: Option<Box<dyn Pooled>>,
    /// What must precede them.
    pub(super) wait: Option<Wait>,
}

/// Refuses what cannot be sent.
pub(super) fn check_values(statements: &[Statement]) -> Result<(), AbortReason> {
    let mut values = statements.iter().flat_map(|statement| &statement.parameters);
    if values.any(|value| value.text.as_ref().is_some_and(|text| text.contains('\0'))) {
        return Err(AbortReason::new(AbortKind::VotedNo, "a parameter contains a NUL character"));
    }
    Ok(())
}

/// Work that waits for its vote. If the transaction is never asked to commit, the abort hook removes it at the deadline.
#[derive(Default)]
pub(super) struct Declared {
    work: Mutex<BTreeMap<Key, DeclaredWork>>,
    /// Counts the calls of `at_commit`.
    calls: AtomicU64,
    pub(super) hooked: Hooked,
    pub(super) turns: PreparedSlots,
    /// Whether statements catch up before their message, since the database has had prepared branches lately.
    pub(super) separate_waits: SeparateChecks,
}

type Key = (TransactionId, BranchId);

fn of_transaction(id: TransactionId) -> RangeInclusive<Key> {
    (id, BranchId::new(0))..=(id, BranchId::new(u64::MAX))
}

fn has_statements(all: &BTreeMap<Key, DeclaredWork>, id: TransactionId) -> bool {
    all.range(of_transaction(id)).any(|(_, work)| !work.order.is_empty())
}

/// Takes the statements of all branches of a transaction, in the order in which they were given, and the first connection.
fn take_all(all: &mut BTreeMap<Key, DeclaredWork>, id: TransactionId) -> Statements {
    let mut works: Vec<&mut DeclaredWork> = all.range_mut(of_transaction(id)).map(|(_, work)| work).collect();
    works.sort_by_key(|work| work.order.first().copied());
    let (mut given, mut connection, mut wait) = (Vec::new(), None, None);
    for work in works {
        let statements = std::mem::take(&mut work.statements);
        given.extend(work.order.drain(..).zip(statements.list));
        connection = connection.or(statements.connection);
        wait = wait.or(statements.wait);
    }
    given.sort_by_key(|(call, _)| *call);
    Statements { list: given.into_iter().map(|(_, statement)| statement).collect(), connection, wait }
}

struct DeclaredWork {
    /// All work of one context is one branch. A call that is repeated because its answer was lost has another context, and
    /// so another branch. The commit does not name the first one, and the transaction aborts instead of working twice.
    context: Context,
    /// Set once the branch is part of the transaction.
    enlisted: Arc<OnceCell<()>>,
    statements: Statements,
    /// When each statement was given, among those of all branches.
    order: Vec<u64>,
}

impl Declared {
    /// The branch for the context's statements. It is new if there is none yet.
    pub(super) fn branch(&self, context: &Context) -> Enlisting<'_> {
        let id = context.id();
        let mut all = self.lock();
        let mine = all.range(of_transaction(id)).find(|(_, work)| work.context.is_same(context));
        let (key, enlisted) = if let Some((key, work)) = mine {
            (*key, Arc::clone(&work.enlisted))
        } else {
            let (key, enlisted) = ((id, BranchId::working_at_vote(rand::random())), Arc::default());
            let work = DeclaredWork {
                context: context.clone(),
                enlisted: Arc::clone(&enlisted),
                statements: Statements::default(),
                order: Vec::new(),
            };
            all.insert(key, work);
            (key, enlisted)
        };
        Enlisting { declared: self, key, enlisted }
    }

    /// Adds statements to a branch. Returns false if it has ended, or is voting.
    pub(super) fn add(&self, key: &Key, statements: Vec<Statement>, wait: Option<Wait>) -> bool {
        let mut all = self.lock();
        let work = all.get_mut(key);
        let is_open = work.is_some();
        if let Some(work) = work {
            work.statements.list.extend(statements);
            work.statements.wait = wait;
            work.order.resize(work.statements.list.len(), self.calls.fetch_add(1, Ordering::Relaxed));
        }
        is_open
    }

    pub(super) fn wait_of(&self, id: TransactionId) -> Option<Wait> {
        self.lock().range(of_transaction(id)).find_map(|(_, work)| work.statements.wait.clone())
    }

    /// Takes the statements of the transaction, which run before the vote. Their branches stay, and vote read-only.
    pub(super) fn take_early(&self, id: TransactionId) -> Vec<Statement> {
        take_all(&mut self.lock(), id).list
    }

    /// Gives a branch the connection for its statements.
    pub(super) fn hold(&self, key: &Key, connection: Box<dyn Pooled>) {
        if let Some(work) = self.lock().get_mut(key) {
            work.statements.connection = Some(connection);
        }
    }

    /// Takes the branch's work. It runs at most once.
    pub(super) fn take(&self, name: &PreparedName) -> Option<Statements> {
        self.lock().remove(&(name.id, name.branch)).map(|work| work.statements)
    }

    /// Takes the statements that a branch runs alone at its vote.
    ///
    /// Statements must see the earlier work of their transaction. So the first vote moves all of them to the local
    /// transaction of a `begin`, or else to one branch. The others are left empty, and vote read-only. `offer` gets the
    /// function that takes them, and calls it if there is such a local transaction.
    pub(super) fn gather(
        &self,
        name: &PreparedName,
        offer: impl FnOnce(&mut dyn FnMut() -> Vec<Statement>),
    ) -> Option<Statements> {
        let mut all = self.lock();
        if has_statements(&all, name.id) {
            offer(&mut || take_all(&mut all, name.id).list);
        }
        let key = (name.id, name.branch);
        let statements = all.contains_key(&key).then(|| take_all(&mut all, name.id));
        all.remove(&key);
        statements
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, BTreeMap<Key, DeclaredWork>> {
        self.work.lock()
    }
}

/// A branch that is becoming part of its transaction. It is forgotten when this is dropped before that.
pub(super) struct Enlisting<'a> {
    declared: &'a Declared,
    pub(super) key: Key,
    pub(super) enlisted: Arc<OnceCell<()>>,
}

impl Drop for Enlisting<'_> {
    fn drop(&mut self) {
        if !self.enlisted.initialized() {
            self.declared.lock().remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use pactum_core::id::{Gid, Incarnation};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn each_call_of_a_service_has_a_branch_of_its_own() {
        let id = TransactionId {
            incarnation: Incarnation::from_uuid(Uuid::from_u128(1)),
            gid: Gid::from_uuid(Uuid::from_u128(2)),
        };
        let [first, repeated] = [(); 2].map(|()| Context::new(id, Duration::from_secs(1)));
        let declared = Declared::default();
        let one = declared.branch(&first);
        one.enlisted.set(()).unwrap();
        assert!(declared.add(&one.key, vec![Statement::new("SELECT 1"), Statement::new("SELECT 2")], None));
        assert_eq!(declared.branch(&first).key, one.key);
        // A call that was dropped before its branch was enlisted leaves nothing.
        let lost = declared.branch(&repeated).key;
        assert!(lost != one.key && !declared.add(&lost, vec![Statement::new("SELECT 3")], None));
        assert_ne!(declared.branch(&repeated).key, lost);
        assert_eq!(declared.lock().len(), 1);
    }
}
