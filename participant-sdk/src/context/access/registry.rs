//! Runs the state machine of `access.rs`, which decides who may use a *branch* (a transaction's local transaction at
//! one resource). There is one machine for each transaction at a resource.
//!
//! The program holds two kinds of guard: [`BranchInUse`] for a branch, and [`TurnRequest`] for its *turn*, the right to use the
//! branch before other code of the same transaction. Each guard reports its own drop to the machine, so a cancelled
//! future or a panic leaves no state behind. A *hook* is a call such as `prepare` or `abort` that the SDK makes on the
//! resource when the coordinator asks. The first hook removes the branch from the machine.
//!
//! Dropping a local transaction can run code of a driver. So the methods here never drop one while they hold the lock.

use std::collections::hash_map::Entry;
use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, Once};
use std::task::{Poll, Waker};
use std::time::Duration;

use foldhash::HashMap;
use pactum_core::id::{BranchId, TransactionId};
use pactum_core::vote::AbortReason;
use pactum_timers::sdk::{TASKS_PATIENCE, TURN_MARGIN, UNPOLLED_AFTER};
use parking_lot::Mutex;
use tokio::task;
use tokio::time::{Instant, timeout};

use super::owners::Owner;
use super::{Access, Asker, BranchState, Event, OpenBranches, RequestId, Role};
use crate::context::Context;
use crate::context::savepoint::use_innermost;

/// The branches that this process has begun at one resource, until their first hook. `L` is an open local transaction.
pub(crate) struct Registry<L>(Mutex<Records<L>>);

struct Records<L> {
    by_transaction: HashMap<TransactionId, Record<L>>,
    last_request: u64,
}

/// The state machine of one transaction, together with the wakers and channels that the machine itself does not hold.
struct Record<L> {
    access: Access<L, Caller>,
    /// The wakers of the tasks that wait for their turn.
    wakers: Vec<(RequestId, Waker)>,
    /// The owners of the requests of handles. A job is listed only until it is detached.
    owners: Vec<(RequestId, Owner)>,
}

/// Identifies the code that asks for a turn, by its task and its `Context`. A called service has a separate context for
/// each call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Caller {
    task: Option<task::Id>,
    context: usize,
}

impl Caller {
    /// Identifies the current task, working with this context.
    pub(crate) fn current(context: &Context) -> Self {
        Self { task: task::try_id(), context: context.identity() }
    }
}

impl Asker<Caller> {
    /// Describes a caller that never shares its turn with another request. The exceptions in `access.rs`, for readers
    /// and for code outside a closure, do not apply to it.
    pub(crate) fn exclusive(caller: Caller) -> Self {
        Self { caller, is_reader: false, is_outside_closure: false, within: None }
    }
}

impl<L> Registry<L> {
    /// Adds a branch that has no work yet. Call this before the coordinator knows of the branch, since a hook may then come at once.
    pub(crate) fn begin(self: &Arc<Self>, id: TransactionId, branch: BranchId, role: Role) -> BranchInUse<L> {
        self.0.lock().by_transaction.entry(id).or_default().access.begin(branch, role);
        BranchInUse { registry: Arc::clone(self), id, branch, is_returned: false }
    }

    /// Lets the program continue an idle branch of the transaction: the oldest one for whose local transaction `fits`
    /// returns true.
    pub(crate) fn resume(
        self: &Arc<Self>,
        id: TransactionId,
        fits: impl Fn(&L) -> bool,
    ) -> Option<(BranchInUse<L>, L)> {
        let (branch, local) = self.with(id, |record| {
            let (branch, _) = record.access.idle().find(|(_, local)| fits(local))?;
            Some((branch, record.access.handle(branch, Event::Continue)?))
        })?;

        Some((BranchInUse { registry: Arc::clone(self), id, branch, is_returned: false }, local))
    }

    /// Calls `look` with the local transaction of each idle branch, oldest first, until it returns a value.
    pub(crate) fn find_idle<T>(
        &self,
        id: TransactionId,
        mut look: impl FnMut(&mut L) -> Option<T>,
    ) -> Option<T> {
        self.with(id, |record| record.access.idle().find_map(|(_, local)| look(local)))
    }

    /// Describes the open branches of a transaction.
    pub(crate) fn open(&self, id: TransactionId) -> OpenBranches {
        self.with(id, |record| record.access.open(None))
    }

    /// Returns the reason if the database has refused work of this transaction.
    pub(crate) fn failure(&self, id: TransactionId) -> Option<AbortReason> {
        self.with(id, |record| record.access.failure().cloned())
    }

    /// Rolls back the work of a branch, if that is idle. The branch then votes no.
    pub(crate) fn abandon(&self, id: TransactionId, branch: BranchId) {
        drop(self.with(id, |record| record.access.handle(branch, Event::Abandon)));
    }

    /// Removes a branch from the machine, so that its first hook can prepare or abort it. If the program still uses the
    /// branch, it can no longer hand its work back.
    pub(crate) fn take(&self, id: TransactionId, branch: BranchId) -> Option<BranchState<L>> {
        self.with(id, |record| record.access.take(branch))
    }

    /// Whether this process has begun the branch, and no hook has removed it yet to prepare or abort it.
    pub(crate) fn contains(&self, id: TransactionId, branch: BranchId) -> bool {
        self.with(id, |record| record.access.contains(branch))
    }

    /// Asks for the turn of a transaction at this resource. The request keeps its place in the queue until it is dropped. It is
    /// within the savepoint of this resource that is around the calling code, if there is one.
    pub(crate) fn ask(self: &Arc<Self>, id: TransactionId, mut asker: Asker<Caller>) -> TurnRequest<L> {
        let mut records = self.0.lock();
        records.last_request += 1;
        let request = RequestId(records.last_request);
        let record = records.by_transaction.entry(id).or_default();
        asker.within = use_innermost(|savepoint| {
            let owns = |owner: &Owner| matches!(owner, Owner::Savepoint(it) if Arc::ptr_eq(it, savepoint));
            record.owners.iter().find(|(_, owner)| owns(owner)).map(|(request, _)| *request)
        });
        record.owners.extend(Owner::current().map(|owner| (request, owner)));
        let has_turn = record.access.ask(request, asker);

        TurnRequest { registry: Arc::clone(self), id, number: request, was_queued: !has_turn }
    }

    /// Runs `act` on the record of a transaction, and removes the record if that leaves it empty. Without a record, the result is
    /// what an empty machine would answer.
    fn with<T>(&self, id: TransactionId, act: impl FnOnce(&mut Record<L>) -> T) -> T {
        match self.0.lock().by_transaction.entry(id) {
            Entry::Vacant(_) => act(&mut Record::default()),
            Entry::Occupied(mut entry) => {
                let result = act(entry.get_mut());
                if entry.get().access.is_empty() {
                    entry.remove();
                }
                result
            }
        }
    }
}

/// A guard for a branch that the program is using. Dropping the guard reports [`Event::Drop`] to the state machine.
#[must_use = "dropped, the branch may vote no"]
pub(crate) struct BranchInUse<L> {
    registry: Arc<Registry<L>>,
    id: TransactionId,
    branch: BranchId,
    /// Set once `hand_back`, `leave`, `fail` or `forget` has ended this use of the branch. Dropping the guard must then
    /// report nothing, because other code may already be using the branch.
    is_returned: bool,
}

impl<L> BranchInUse<L> {
    pub(crate) fn branch(&self) -> BranchId {
        self.branch
    }

    /// Call this before the program does work that must not be lost. If the guard is dropped afterwards, the branch votes no.
    pub(crate) fn may_lose_work(&self) {
        self.handle(Event::Work);
    }

    pub(crate) fn set_role(&self, role: Role) {
        self.registry.with(self.id, |record| record.access.set_role(self.branch, role));
    }

    /// Describes the other open branches of the same transaction.
    pub(crate) fn others(&self) -> OpenBranches {
        self.registry.with(self.id, |record| record.access.open(Some(self.branch)))
    }

    /// Whether a hook has removed the branch from the registry meanwhile, to prepare or abort it.
    pub(crate) fn has_ended(&self) -> bool {
        !self.registry.contains(self.id, self.branch)
    }

    /// Hands the local transaction back to the registry, so that its work commits with the transaction.
    ///
    /// # Errors
    /// A hook has removed the branch meanwhile. The caller gets its local transaction back, and must roll it back.
    pub(crate) fn hand_back(mut self, local: L) -> Result<(), L> {
        self.give_up(Event::Return(local)).map_or(Ok(()), Err)
    }

    /// Records that the program has rolled the branch back on purpose. The transaction may then commit without that
    /// branch.
    pub(crate) fn leave(mut self) {
        self.give_up(Event::Leave);
    }

    /// Makes the branch vote no, for this reason.
    pub(crate) fn fail(mut self, reason: AbortReason) {
        self.give_up(Event::Fail(reason));
    }

    /// Removes the branch from the registry. Use this if no coordinator knows the branch, so that no hook would ever
    /// remove it.
    pub(crate) fn forget(mut self) {
        self.is_returned = true;
        self.registry.take(self.id, self.branch);
    }

    fn give_up(&mut self, event: Event<L>) -> Option<L> {
        self.is_returned = true;
        self.handle(event)
    }

    fn handle(&self, event: Event<L>) -> Option<L> {
        self.registry.with(self.id, |record| record.access.handle(self.branch, event))
    }
}

impl<L> Drop for BranchInUse<L> {
    fn drop(&mut self) {
        if !self.is_returned {
            self.handle(Event::Drop);
        }
    }
}

/// A request for the turn to use a transaction's branch at a resource. It first waits in the queue, and then holds the
/// turn. Dropping it leaves the queue, or passes the turn on.
pub(crate) struct TurnRequest<L> {
    registry: Arc<Registry<L>>,
    id: TransactionId,
    number: RequestId,
    was_queued: bool,
}

/// A request did not get its turn before the transaction's deadline.
#[derive(Debug)]
pub(crate) struct TooLate;

impl<L> TurnRequest<L> {
    /// Waits for the turn, at most until the deadline of the context.
    pub(crate) async fn wait(&self, context: &Context, is_statement: bool) -> Result<(), TooLate> {
        // Most requests get their turn at once. Box the waiting future, so that its timer does not enlarge the futures
        // of those requests.
        if self.was_queued { Box::pin(self.wait_in_queue(context, is_statement)).await } else { Ok(()) }
    }

    async fn wait_in_queue(&self, context: &Context, is_statement: bool) -> Result<(), TooLate> {
        let began = Instant::now();
        loop {
            let pause = self.look_at_others(is_statement, context.is_busy_elsewhere());
            let left = context.time_left().saturating_sub(TURN_MARGIN.get());
            if timeout(left.min(pause), self.turn()).await.is_ok() {
                return Ok(());
            }
            if left.is_zero() {
                return Err(TooLate);
            }

            let is_behind_own_task = began.elapsed() >= TASKS_PATIENCE.get()
                && self.registry.with(self.id, |record| {
                    record.access.has_waited(self.number);
                    !record.access.has_turn(self.number)
                        && record.access.is_held_by(&Caller::current(context))
                });
            if is_behind_own_task && (!is_statement || context.holds_branch()) {
                warn_of_wait_for_own_task(self.id);
            }
        }
    }

    /// Makes sure that this request waits for no future that nobody polls. Returns when to look again.
    fn look_at_others(&self, is_statement: bool, is_busy: bool) -> Duration {
        let (jobs, pause) = self.registry.with(self.id, |Record { access, owners, .. }| {
            let mut pause = TASKS_PATIENCE.get();
            if is_statement {
                access.overtake(self.number);
            }
            while let Some(blocker) = access.blocker(self.number)
                && let Some((_, Owner::Savepoint(savepoint))) =
                    owners.iter().find(|(request, _)| *request == blocker)
            {
                if !savepoint.has_stopped(is_busy) {
                    pause = pause.min(UNPOLLED_AFTER.get());
                    break;
                }
                savepoint.enter();
                access.enter(self.number, blocker);
            }
            let is_other_job =
                |(request, owner): &mut _| *request != self.number && matches!(owner, Owner::Job(_));
            (owners.extract_if(.., is_other_job).collect::<Vec<_>>(), pause)
        });
        for (_, owner) in jobs {
            if let Owner::Job(job) = owner
                && let Some(job) = job.upgrade()
            {
                job.detach();
            }
        }
        pause
    }

    /// Waits for the turn, without a limit.
    pub(crate) async fn turn(&self) {
        poll_fn(|cx| {
            self.registry.with(self.id, |record| {
                record.wakers.retain(|(request, _)| *request != self.number);
                if record.access.claim(self.number) {
                    return Poll::Ready(());
                }

                record.wakers.push((self.number, cx.waker().clone()));
                Poll::Pending
            })
        })
        .await;
    }

    /// Records that the resource's `begin` has finished, and has given the connection to the program.
    pub(crate) fn has_begun(&self) {
        self.registry.with(self.id, |record| record.access.has_begun(self.number));
    }

    /// How many savepoints of this database are around the request.
    pub(crate) fn depth(&self) -> usize {
        self.registry.with(self.id, |record| record.access.depth(self.number))
    }
}

impl<L> Drop for TurnRequest<L> {
    fn drop(&mut self) {
        let next = self.registry.with(self.id, |record| {
            record.wakers.retain(|(request, _)| *request != self.number);
            record.owners.retain(|(request, _)| *request != self.number);
            let next = record.access.release(self.number)?;
            record.wakers.extract_if(.., |(request, _)| *request == next).next()
        });

        if let Some((_, waker)) = next {
            waker.wake();
        }
    }
}

/// Warns that a `begin` waits for a branch that its own task holds. This tells a programmer why the program hangs, long
/// before the error at the deadline does. A slow helper in a `join!` looks the same and is no mistake, so the process
/// warns only once.
fn warn_of_wait_for_own_task(id: TransactionId) {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        tracing::warn!(
            transaction = %id,
            "work is waiting for a branch that its own task holds, and fails at the deadline unless that branch is dropped: \
             drop a connection, or a handle that you have lent with `&mut`, before other code uses that database"
        );
    });
}

impl<L> Default for Registry<L> {
    fn default() -> Self {
        Self(Mutex::new(Records { by_transaction: HashMap::default(), last_request: 0 }))
    }
}

impl<L> Default for Record<L> {
    fn default() -> Self {
        Self { access: Access::default(), wakers: Vec::new(), owners: Vec::new() }
    }
}

impl<L> fmt::Debug for Registry<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").field("transactions", &self.0.lock().by_transaction.len()).finish()
    }
}

impl<L> fmt::Debug for BranchInUse<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InUse").field("branch", &self.branch).finish_non_exhaustive()
    }
}

impl<L> fmt::Debug for TurnRequest<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request").field("number", &self.number).finish_non_exhaustive()
    }
}
