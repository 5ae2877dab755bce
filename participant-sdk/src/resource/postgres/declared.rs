//! Branches whose whole work is known as statements before the vote.
//!
//! They wait here until the vote, when `execute.rs` runs them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use pactum_core::coordinator::Operation;
use pactum_core::id::{BranchId, PreparedName, TransactionId};
use pactum_core::vote::{AbortKind, AbortReason};
use sqlx::Postgres;
use sqlx::pool::PoolConnection;
use tokio::sync::OnceCell;

use super::hooked::Hooked;
use super::statement::Statement;
use super::turns::Turns;
use super::{BranchError, Handler, Inner, NoVote, PostgresResource};
use crate::context::Context;
use crate::error::Refusal;
use crate::participant::EnlistError;

/// The default number of connections that run statements. The server's processors and its disk set the pace: 8, 16 and
/// 24 were equally fast with 64 transactions in flight.
const CONNECTIONS_DEFAULT: u32 = 16;

/// Returns the statements of an operation.
pub(super) type Translate = dyn Fn(&[u8]) -> Result<Vec<Statement>, NoVote> + Send + Sync;

/// The work of a branch.
#[derive(Debug, Default)]
pub(super) struct Statements {
    pub(super) list: Vec<Statement>,
    /// The connection on which they must run, if there is one (`hooked.rs`).
    pub(super) connection: Option<PoolConnection<Postgres>>,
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
#[derive(Debug, Default)]
pub(super) struct Declared {
    work: Mutex<BTreeMap<Key, Work>>,
    /// Counts the calls of `at_commit`.
    calls: AtomicU64,
    hooked: Hooked,
    pub(super) turns: Turns,
}

type Key = (TransactionId, BranchId);

fn of_transaction(id: TransactionId) -> RangeInclusive<Key> {
    (id, BranchId::new(0))..=(id, BranchId::new(u64::MAX))
}

/// Takes the statements of all branches of a transaction, in the order in which they were given, and the first connection.
fn take_all(all: &mut BTreeMap<Key, Work>, id: TransactionId) -> Statements {
    let mut works: Vec<&mut Work> = all.range_mut(of_transaction(id)).map(|(_, work)| work).collect();
    works.sort_by_key(|work| work.order.first().copied());
    let (mut given, mut connection) = (Vec::new(), None);
    for work in works {
        let statements = std::mem::take(&mut work.statements);
        given.extend(work.order.drain(..).zip(statements.list));
        connection = connection.or(statements.connection);
    }
    given.sort_by_key(|(call, _)| *call);
    Statements { list: given.into_iter().map(|(_, statement)| statement).collect(), connection }
}

#[derive(Debug)]
struct Work {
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
    fn branch(&self, context: &Context) -> Enlisting<'_> {
        let id = context.id();
        let mut all = self.lock();
        let mine = all.range(of_transaction(id)).find(|(_, work)| work.context.is_same(context));
        let (key, enlisted) = if let Some((key, work)) = mine {
            (*key, Arc::clone(&work.enlisted))
        } else {
            let (key, enlisted) = ((id, BranchId::new(rand::random())), Arc::default());
            let work = Work {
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
    fn add(&self, key: &Key, statements: impl IntoIterator<Item = Statement>) -> bool {
        let statements: Vec<Statement> = statements.into_iter().collect();
        let mut all = self.lock();
        let work = all.get_mut(key);
        let is_open = work.is_some();
        if let Some(work) = work {
            work.statements.list.extend(statements);
            work.order.resize(work.statements.list.len(), self.calls.fetch_add(1, Ordering::Relaxed));
        }
        is_open
    }

    /// Gives a branch the connection for its statements.
    fn hold(&self, key: &Key, connection: PoolConnection<Postgres>) {
        if let Some(work) = self.lock().get_mut(key) {
            work.statements.connection = Some(connection);
        }
    }

    /// Takes the branch's work. It runs at most once.
    pub(super) fn take(&self, name: &PreparedName) -> Option<Statements> {
        self.lock().remove(&(name.id, name.branch)).map(|work| work.statements)
    }

    /// No panic is possible while the lock is held.
    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<Key, Work>> {
        self.work.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A branch that is becoming part of its transaction. It is forgotten when this is dropped before that.
struct Enlisting<'a> {
    declared: &'a Declared,
    key: Key,
    enlisted: Arc<OnceCell<()>>,
}

impl Drop for Enlisting<'_> {
    fn drop(&mut self) {
        if !self.enlisted.initialized() {
            self.declared.lock().remove(&self.key);
        }
    }
}

impl PostgresResource {
    /// Adds statements that run when the transaction commits, all of them in one branch. This is the fastest way to
    /// change a database: the statements and the vote take one round trip, and no lock is held before the commit.
    ///
    /// ```no_run
    /// # async fn example(
    /// #     pactum: pactum::Pactum, orders: pactum::PostgresResource, stock: pactum::PostgresResource,
    /// # ) -> Result<(), pactum::TransactionError> {
    /// use pactum::Statement;
    ///
    /// pactum
    ///     .transaction(async |tx| {
    ///         orders.at_commit(&tx, Statement::new("INSERT INTO orders VALUES ($1)").bind("lamp")).await?;
    ///         let take = Statement::new("UPDATE items SET left = left - 1 WHERE name = $1").bind("lamp");
    ///         stock.at_commit(&tx, take.rows(1)).await?;
    ///         Ok(())
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// If a statement fails, the transaction aborts, and the reason has the database's error. If the transaction has
    /// also [begun](Self::begin) work in this database, the statements run after that work, on its connection.
    ///
    /// If the hooks of your pool send statements (`before_acquire`, `after_release`), for example to set a tenant's
    /// `search_path`, the first call of a transaction takes a connection with these hooks. The statements then run on
    /// it, which takes more round trips. As with `begin`, call the resources in the same order everywhere.
    ///
    /// If you drop the future, the statements are not part of the transaction.
    ///
    /// # Errors
    /// See [`BranchError`]. The statements are not part of the transaction.
    pub async fn at_commit(
        &self,
        context: &Context,
        statements: impl IntoIterator<Item = Statement>,
    ) -> Result<(), BranchError> {
        let enlister = self.inner.settings().enlister.clone().ok_or(BranchError::NotStarted)?;
        if enlister.is_draining() {
            return Err(BranchError::NotEnlisted(EnlistError::Draining));
        }
        let branch = self.inner.declared.branch(context);
        let enlist = || async {
            let (declared, name, id) = (&self.inner.declared, &self.inner.name, branch.key.1);
            let Some(connection) = declared.hooked.connection(&self.inner, context.deadline()).await? else {
                return enlister.declare(context, name, id).await.map_err(BranchError::NotEnlisted);
            };
            declared.hold(&branch.key, connection);
            // The coordinator must know this branch, so that an abort frees the connection before the deadline.
            let added = enlister.add(context, name, id).await.map_err(BranchError::NotEnlisted)?;
            let ended = || BranchError::NotEnlisted(EnlistError::Refused(Refusal::transaction_ended()));
            context.record_declared(added).then_some(()).ok_or_else(ended)
        };
        branch.enlisted.get_or_try_init(enlist).await?;
        if self.inner.declared.add(&branch.key, statements) {
            return Ok(());
        }
        Err(BranchError::NotEnlisted(EnlistError::Refused(Refusal::transaction_ended())))
    }
}

impl Inner {
    /// How many connections may run statements.
    pub(super) fn statement_connections_max(&self) -> u32 {
        self.settings().statement_connections_max.unwrap_or(CONNECTIONS_DEFAULT)
    }

    /// Takes the statements that a branch runs alone at its vote.
    ///
    /// Statements must see the earlier work of their transaction. So the first vote moves all of them to the local
    /// transaction of a `begin`, or else to one branch. The others are left empty, and vote read-only.
    fn gather(&self, name: &PreparedName) -> Option<Statements> {
        let mut all = self.declared.lock();
        if all.range(of_transaction(name.id)).any(|(_, work)| !work.order.is_empty()) {
            self.begun.find_finished(name, |begun| {
                begun.local.options.is_shared_writer().then(|| {
                    begun.local.declared.extend(take_all(&mut all, name.id).list);
                    begun.checked = None;
                })
            });
        }
        let key = (name.id, name.branch);
        let statements = all.contains_key(&key).then(|| take_all(&mut all, name.id));
        all.remove(&key);
        statements
    }

    /// The branch's work, if it consists of statements: of this transaction, or of a one-shot operation.
    pub(super) fn statements_of(
        &self,
        name: &PreparedName,
        operation: Option<&Operation>,
    ) -> Option<Result<Statements, AbortReason>> {
        let Some(operation) = operation else { return self.gather(name).map(Ok) };
        let handler = self.settings().operations.get(&*operation.name).cloned();
        match handler? {
            Handler::Statements(make) => {
                let list = make(&operation.payload).map_err(|no| no.reason().clone());
                Some(list.map(|list| Statements { list, connection: None }))
            }
            Handler::Work(_) => None,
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
        assert!(declared.add(&one.key, [Statement::new("SELECT 1"), Statement::new("SELECT 2")]));
        assert_eq!(declared.branch(&first).key, one.key);
        // A call that was dropped before its branch was enlisted leaves nothing.
        let lost = declared.branch(&repeated).key;
        assert!(lost != one.key && !declared.add(&lost, Statement::new("SELECT 3")));
        assert_ne!(declared.branch(&repeated).key, lost);
        assert_eq!(declared.lock().len(), 1);
    }
}
