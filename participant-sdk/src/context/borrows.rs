//! Applies the waiting rule to the branches that a program holds, from its `begin` or `acquire` until it drops them.
//!
//! A statement that the SDK sees catches up before it runs, as that of a handle does. But the program can also borrow the driver's
//! own *raw* connection, as for a helper that takes `&mut PgConnection`. The SDK then sees neither its statements nor the end of
//! the borrow. So from then on, that connection catches up after all other work. Two raw connections could not catch up after each
//! other, and the second is refused.
//!
//! The first borrow cannot await. If the branch is behind at that moment, the thread blocks for the wait. Where it cannot block,
//! each held branch catches up after all other work from the start.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use pactum_core::id::{BranchId, ResourceName};
use pactum_core::vote::AbortReason;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{JoinHandle, block_in_place};

use super::failure::incomplete;
use super::lessons::Lesson;
use super::state::{Context, Parts};

/// So many rows of a stream share one wait of the connections that the program holds in other databases.
#[cfg(any(feature = "executor", feature = "diesel", feature = "sea-orm"))]
pub(crate) const ROWS_FOR_ONE_WAIT: usize = 256;

const CANNOT_BLOCK: &str = "a branch that is held must wait for other commits, but this thread cannot block: await `receive_response` \
    in place of `record_response`, or drop the branch before other work and begin it again";

/// A database in which the program holds a branch.
pub(crate) trait HeldDatabase: Send + Sync {
    /// Catches up in this database, if the transaction has used another database or a service since it last did so. If
    /// the wait fails, the transaction is made to abort, because the program already has the connection and would read
    /// old rows.
    fn catch_up_or_abort(self: Arc<Self>, context: Context) -> BoxFuture<'static, ()>;
}

/// What the guard cursor means for the snapshot of a branch that keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Snapshot {
    /// Nothing. The branch keeps none, or a statement of the program has taken it.
    Settled,
    /// The cursor takes it at the branch's first use, which must therefore not be behind.
    Pending(BranchId),
    /// The cursor has taken it, and the SDK has seen no query of the program since.
    Early(BranchId),
}

#[derive(Default)]
pub(super) struct Borrows {
    held: Vec<BorrowedBranch>,
    last_number: u64,
    /// Other work has followed the early snapshot of these branches, and may have taken a lock.
    begun_early: Vec<BranchId>,
}

struct BorrowedBranch {
    number: u64,
    name: ResourceName,
    database: Arc<dyn HeldDatabase>,
    snapshot: Snapshot,
    is_raw: bool,
    can_block: bool,
    /// Whether other work has ended in a way that could not await this branch's wait.
    is_left_behind: bool,
}

impl BorrowedBranch {
    /// Whether it catches up after all other work.
    fn is_eager(&self) -> bool {
        self.is_raw || !self.can_block || matches!(self.snapshot, Snapshot::Pending(_))
    }
}

impl Borrows {
    pub(super) fn raw_beside(&self, name: &ResourceName) -> Option<&ResourceName> {
        self.held.iter().find(|held| held.is_raw && held.name != *name).map(|held| &held.name)
    }

    /// The program works in this database, or with `None` in another service.
    pub(super) fn note_work(&mut self, name: Option<&ResourceName>) {
        for held in self.held.iter_mut().filter(|held| Some(&held.name) != name) {
            if let Snapshot::Early(branch) = held.snapshot {
                self.begun_early.push(branch);
                held.snapshot = Snapshot::Settled;
            }
        }
    }

    fn get(&mut self, number: u64) -> Option<&mut BorrowedBranch> {
        self.held.iter_mut().find(|held| held.number == number)
    }
}

impl Context {
    pub(crate) fn holds_branch(&self) -> bool {
        !self.lock().borrows.held.is_empty()
    }

    /// Whether the program holds a branch that catches up after all other work.
    #[cfg(feature = "executor")]
    pub(crate) fn holds_eager_branch(&self) -> bool {
        self.lock().borrows.held.iter().any(BorrowedBranch::is_eager)
    }

    /// Whether a lock may have been taken elsewhere between the branch's snapshot and its first statement.
    pub(crate) fn was_begun_early(&self, branch: BranchId) -> bool {
        self.lock().borrows.begun_early.contains(&branch)
    }

    /// Call this after work that may have taken a lock, before the program sees its result.
    pub(crate) async fn catch_up_where_held(&self) {
        if let Some(waits) = self.spawn_catch_up_where_held() {
            waits.await.ok();
        }
    }

    /// The same in a task. Returns `None` if there is nothing to wait for.
    pub(super) fn spawn_catch_up_where_held(&self) -> Option<JoinHandle<Vec<()>>> {
        let waits = self.waits(|held| held.is_eager());
        (!waits.is_empty()).then(|| tokio::spawn(join_all(waits)))
    }

    /// The same from code that cannot await. Other branches than raw ones can still wait at their next use.
    pub(super) fn catch_up_where_raw(&self) {
        self.block_for(self.waits(|held| {
            held.is_left_behind = !held.is_raw;
            held.is_raw
        }));
    }

    fn waits(&self, mut is_chosen: impl FnMut(&mut BorrowedBranch) -> bool) -> Vec<BoxFuture<'static, ()>> {
        let mut parts = self.lock();
        let Parts { borrows, visibility, .. } = &mut *parts;
        let mut waits = Vec::new();
        for held in &mut borrows.held {
            if is_chosen(held) && visibility.has_turned(&held.name) {
                waits.push(Arc::clone(&held.database).catch_up_or_abort(self.clone()));
            }
        }
        waits
    }

    /// Inside a `LocalSet`, `block_in_place` panics, and Tokio offers no way to test for that. So the panic is caught.
    fn block_for(&self, waits: Vec<BoxFuture<'static, ()>>) {
        if waits.is_empty() {
            return;
        }
        let block = || block_in_place(|| Handle::current().block_on(join_all(waits)));
        if !(runtime_can_block() && catch_unwind(AssertUnwindSafe(block)).is_ok()) {
            self.learn(Lesson::ThreadCannotBlock);
            self.set_rollback_only(CANNOT_BLOCK);
        }
    }
}

fn runtime_can_block() -> bool {
    let has_threads = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
    cfg!(panic = "unwind") && Handle::try_current().is_ok_and(has_threads)
}

/// Records that the program holds a branch, until this is dropped.
pub(crate) struct BranchBorrow(Borrower);

#[derive(Clone)]
struct Borrower {
    context: Context,
    name: ResourceName,
    database: Arc<dyn HeldDatabase>,
    number: u64,
    /// Whether the watched statement would take no snapshot by itself, as `SET LOCAL` and `SAVEPOINT`.
    is_setting: bool,
}

impl BranchBorrow {
    pub(crate) fn new(
        context: &Context,
        name: &ResourceName,
        database: Arc<dyn HeldDatabase>,
        snapshot: Snapshot,
    ) -> Self {
        let can_block = runtime_can_block() && !context.lessons().has(Lesson::ThreadCannotBlock);
        let borrows = &mut context.lock().borrows;
        borrows.last_number += 1;
        let (number, name) = (borrows.last_number, name.clone());
        borrows.held.push(BorrowedBranch {
            number,
            name: name.clone(),
            database: Arc::clone(&database),
            snapshot,
            is_raw: false,
            can_block,
            is_left_behind: false,
        });
        Self(Borrower { context: context.clone(), name, database, number, is_setting: false })
    }

    /// Catches up with work that has ended during the begin, and so has not waited for this branch.
    pub(crate) async fn catch_up_with_begin(&self) {
        join_all(self.0.context.waits(|held| held.number == self.0.number && held.is_eager())).await;
    }

    /// The connection is raw from now on.
    ///
    /// # Errors
    /// That of another database is raw too.
    pub(crate) fn make_raw(&self) -> Result<(), AbortReason> {
        self.0.make_raw()
    }

    /// A statement that the SDK sees needs the branch for itself, so an earlier borrow of the raw connection has ended.
    pub(crate) fn end_raw(&self) {
        if let Some(held) = self.0.context.lock().borrows.get(self.0.number) {
            held.is_raw = false;
        }
    }

    pub(crate) fn watch(&self) -> Watch {
        Watch(Some(self.0.clone()))
    }
}

impl Drop for BranchBorrow {
    fn drop(&mut self) {
        let Borrower { context, name, number, .. } = &self.0;
        let held = context.lock().borrows.held.extract_if(.., |held| held.number == *number).next();
        if held.is_some_and(|held| held.is_raw) {
            context.note_use(name);
        }
    }
}

impl Borrower {
    fn make_raw(&self) -> Result<(), AbortReason> {
        let mut parts = self.context.lock();
        if let Some(other) = parts.borrows.raw_beside(&self.name).filter(|_| !parts.visibility.is_declined())
        {
            let cure = if cfg!(feature = "executor") {
                ""
            } else {
                " (with sqlx, that needs Pactum's feature `executor`)"
            };
            return Err(incomplete(&format!(
                "the raw connections of {other} and {} are both in use, so a lock in one would not guard the other: drop the \
                 first, or run the statements on handles, with their `savepoint` for a nested transaction, or on the branches \
                 themselves{cure}, or begin `without_waiting_rule`",
                self.name
            )));
        }
        if let Some(held) = parts.borrows.get(self.number) {
            held.is_raw = true;
        }
        Ok(())
    }

    /// Call this before the guard cursor is sent, or the program gets the raw connection.
    fn get_ready(&self, is_raw: bool) {
        if let Err(reason) = self.context.refuse_unknown_task() {
            self.context.interrupt_for(reason);
        }
        let waits = self.context.waits(|held| {
            let is_due =
                held.number == self.number && (is_raw || matches!(held.snapshot, Snapshot::Pending(_)));
            is_due && (std::mem::take(&mut held.is_left_behind) || !held.is_eager())
        });
        if is_raw && let Err(reason) = self.make_raw() {
            return self.context.interrupt_for(reason);
        }
        self.context.block_for(waits);
        if let Some(held) = self.context.lock().borrows.get(self.number)
            && let Snapshot::Pending(branch) = held.snapshot
        {
            held.snapshot = Snapshot::Early(branch);
        }
    }
}

/// Tells the transaction of the statements on one held branch. Without a transaction, as in a resource's tests, it does nothing.
#[derive(Clone, Default)]
pub(crate) struct Watch(Option<Borrower>);

impl Watch {
    /// The program borrows the raw connection.
    pub(crate) fn lend_raw(&self) {
        if let Some(borrower) = &self.0 {
            borrower.get_ready(true);
            borrower.context.begin_work(&borrower.name);
        }
    }

    /// The program has a statement for [`run`](Self::run) or [`stream`](Self::stream).
    pub(crate) fn expect_statement(&self) {
        self.0.as_ref().inspect(|borrower| borrower.get_ready(false));
    }

    /// Keeps the transaction from committing until the result is dropped.
    #[cfg(feature = "sea-orm")]
    pub(crate) fn hold_commit(&self) -> Option<super::tasks::JoinedWork> {
        self.0.as_ref().map(|borrower| super::tasks::JoinedWork::new(&borrower.context))
    }

    /// Reads the statement's text, if it matters whether that is a query.
    #[cfg(any(feature = "executor", feature = "diesel", feature = "sea-orm", feature = "tokio-postgres"))]
    pub(crate) fn of_text<T: AsRef<str>>(mut self, text: impl FnOnce() -> T) -> Self {
        use pactum_guards::lexer::{Syntax, read};

        let is_early = |held: &mut BorrowedBranch| matches!(held.snapshot, Snapshot::Early(_));
        if let Some(borrower) = &mut self.0
            && borrower.context.lock().borrows.get(borrower.number).is_some_and(is_early)
        {
            borrower.is_setting = !read(text().as_ref().as_bytes(), Syntax::default()).has_query;
        }
        self
    }

    /// From its first query on, the branch has the snapshot that it would have without Pactum.
    fn note_query(&self) {
        if let Some(borrower) = self.0.as_ref().filter(|borrower| !borrower.is_setting)
            && let Some(held) = borrower.context.lock().borrows.get(borrower.number)
        {
            held.snapshot = Snapshot::Settled;
        }
    }

    async fn before(&self) {
        let Some(Borrower { context, name, database, .. }) = &self.0 else { return };
        if context.is_wait_due(name) {
            Arc::clone(database).catch_up_or_abort(context.clone()).await;
        }
        context.begin_work(name);
    }

    async fn after(&self) {
        let Some(Borrower { context, name, .. }) = &self.0 else { return };
        context.note_use(name);
        context.catch_up_where_held().await;
    }

    /// Runs a statement, which must not be sent before it is polled.
    pub(crate) fn run<F: Future>(self, statement: F) -> impl Future<Output = F::Output> {
        self.note_query();
        async move {
            self.before().await;
            let output = statement.await;
            self.after().await;
            output
        }
    }

    /// The same for a statement's rows. Each of them may have taken a lock.
    #[cfg(any(feature = "executor", feature = "diesel", feature = "sea-orm"))]
    pub(crate) fn stream<S: futures::Stream + Unpin>(
        self,
        rows: S,
        is_sent: bool,
    ) -> impl futures::Stream<Item = S::Item> {
        use futures::{FutureExt as _, StreamExt as _, stream};

        self.note_query();
        let batches = stream::unfold(Some((self, rows, is_sent)), |state| async move {
            let (watch, mut rows, is_sent) = state?;
            if !is_sent {
                watch.before().await;
            }
            let (mut batch, mut next) = (Vec::new(), Some(rows.next().await));
            while let Some(Some(row)) = next {
                batch.push(row);
                next = if batch.len() < ROWS_FOR_ONE_WAIT { rows.next().now_or_never() } else { None };
            }
            let goes_on = next.is_none();
            watch.after().await;
            Some((stream::iter(batch), goes_on.then_some((watch, rows, true))))
        });
        batches.flatten()
    }
}
