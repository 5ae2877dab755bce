//! Who may use a branch: the state machine of one transaction at one resource, in one process.
//!
//! A branch is a local transaction, which only one piece of code can use at a time. Three parties want it: the code of the
//! program, other code of the same transaction (a helper, a task, or a call from another service), and the coordinator, whose
//! Prepare or Abort can arrive at any moment. [`Access`] decides between them.
//!
//! This file is pure: it takes no lock, reads no clock and never waits. `context/access/registry.rs` does all that around it.
//!
//! A *closure* here is the code that a program gives to `atomic` or `participate`, or wraps in `with`. A *hook* is the SDK's call
//! that prepares, commits or aborts a branch for the coordinator.
//!
//! # The states of a branch
//!
//! | State | Meaning | Its vote, if Prepare arrives now |
//! |---|---|---|
//! | Begun | The program has the connection, and has not sent `Work` since it got it. | no |
//! | Working | The program has the connection, and the branch may have work that must not be lost. | no |
//! | Idle | The program has handed the local transaction back. A later `begin` continues it. | yes, if it can be prepared |
//! | Left | The program has withdrawn the branch. The transaction may commit without it. | read-only |
//! | Lost | The program has dropped work without handing it back, outside of a closure or in a panic. | no |
//! | Abandoned | The application has given the transaction up, and the idle work was rolled back. | no |
//! | Failed | The SDK has found that the work cannot be prepared, and has rolled it back. | no |
//!
//! A new branch is Begun. The table below gives the next state for each [`Event`]. An empty cell means that nothing changes, and
//! so Left, Lost, Abandoned and Failed are final. A test compares this table with the code.
//!
//! | Transitions | Work | Return | Leave | Fail | Drop | Continue | Abandon |
//! |---|---|---|---|---|---|---|---|
//! | Begun | Working | Idle | Left | Failed | Left | | |
//! | Working | | Idle | Left | Failed | Lost | | |
//! | Idle | | | | | | Begun | Abandoned |
//!
//! The machine does not look into a local transaction. So the code that begins or continues a branch sends `Work` right away,
//! before it awaits anything, unless the branch only reads and nothing depends on its locks or its snapshot. Otherwise a
//! `Drop` would make the branch Left, and the transaction would commit without its work.
//!
//! The first hook [removes](Access::take) a branch from the machine, whatever its state. If the program still has the connection at
//! that moment, the machine refuses the later `Return`, and the program rolls back.
//!
//! # The states of a request
//!
//! If a `begin` comes while the branch is in use, it can only open a second local transaction, which does not see the changes of
//! the first. So a `begin` first asks for its *turn*.
//!
//! | State | Meaning | Becomes |
//! |---|---|---|
//! | Queued | Another request has the turn. | Beginning, when no request has the turn and this is the oldest |
//! | Beginning | The request has the turn, and its `begin` is talking to the database. | Holding, when that `begin` returns |
//! | Holding | The request has the turn, and the program has the connection. | |
//!
//! A request is released in any state: when the program drops the branch, or when its `begin` fails or is cancelled.
//!
//! A program that holds a branch and begins the same resource again waits for itself. The machine cannot tell that from two helpers
//! in a `join!`, which only have to take turns. So such a wait ends with an error at the transaction's deadline. There are two
//! exceptions, in which a request passes the queue, shares the turn, and gets a second local transaction:
//!
//! 1. **Readers.** At READ COMMITTED, two readers see the same rows in two local transactions as in one, provided that the
//!    transaction has no open writer at this resource. So a reader may share the turn with readers that are Holding. That costs a
//!    connection, so a reader does so at once only if it is next in the queue, and the sole holder is its own task, as with a
//!    read-only helper. Any other reader must have been queued for 1 s.
//! 2. **Code outside of any closure.** Such code manages its transaction by hand, and usually runs one step after the other. So if a
//!    task has got the turn outside of a closure, its further requests do not wait. If the second local transaction would miss
//!    changes, `sql/branch/split.rs` refuses it.
//!
//! A statement of a handle asks for the turn like a `begin`, and neither exception applies to it. But it may
//! [overtake](Access::overtake) a `begin` that nobody polls. A savepoint of a handle keeps the turn, and the requests of the
//! code *within* it take turns only with each other. `context/access/owners.rs` has the rules for statements and savepoints that nobody polls.

pub(crate) mod owners;
pub(crate) mod registry;
#[cfg(test)]
mod tests;

use pactum_core::id::{BranchId, ResourceName};
use pactum_core::vote::{AbortKind, AbortReason};

/// The branches and requests of one transaction at one resource.
///
/// `L` is an open local transaction. `C` identifies a caller, that is, one task that works on one request or closure.
#[derive(Debug)]
pub(crate) struct Access<L, C> {
    /// In the order of their begin. There is usually one.
    branches: Vec<BranchEntry<L>>,
    /// In the order of their arrival. If there are any, at least one of them has the turn.
    requests: Vec<QueuedRequest<C>>,
}

#[derive(Debug)]
struct BranchEntry<L> {
    id: BranchId,
    role: Role,
    state: BranchState<L>,
}

/// The state of a branch. The table at the top of this file explains each one.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum BranchState<L> {
    Begun,
    Working,
    Idle(L),
    Left,
    Lost,
    Abandoned,
    Failed(AbortReason),
}

/// What can happen to a branch before its first hook.
#[derive(Debug)]
pub(crate) enum Event<L> {
    /// The program is about to do work that must not be lost.
    Work,
    /// The program has finished a part of its work, and hands the local transaction back. It does so by calling
    /// `enlist`, or by dropping the branch inside a closure.
    Return(L),
    /// The program has rolled its work back on purpose, by calling `leave`.
    Leave,
    /// The SDK has found that the work cannot be prepared, for example because a statement had failed.
    Fail(AbortReason),
    /// The program has dropped the local transaction without `Return`, `Leave` or `Fail`.
    Drop,
    /// A later `begin` wants the local transaction.
    Continue,
    /// The application has stopped waiting for the transaction. A branch that is in use is not affected, because only
    /// its user can roll it back.
    Abandon,
}

/// What a branch means for other work of its transaction at the same resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Other work expects to see the changes of this branch.
    Writer,
    /// The branch has only read so far, at READ COMMITTED. It expects to see the changes of other work.
    Reader,
    /// The branch is a reader above READ COMMITTED. A second reader would have another snapshot, and see other rows.
    SnapshotReader,
    /// The branch and other work expect nothing of each other, for example because of `BeginOptions::separate`.
    Separate,
}

/// Says which roles some open branches have. A branch is open while it is in use or idle.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct OpenBranches {
    pub(crate) has_writer: bool,
    /// Whether there is a reader of either kind, idle or in use.
    pub(crate) has_reader: bool,
    pub(crate) has_reader_in_use: bool,
    pub(crate) has_snapshot_in_use: bool,
}

/// Identifies a request for the turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestId(pub(crate) u64);

/// Describes the code that asks for the turn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asker<C> {
    pub(crate) caller: C,
    /// Whether the code will only read. Such code may share the turn with other readers.
    pub(crate) is_reader: bool,
    /// Whether the code runs outside of any closure. While such code has the turn, further requests of its task do not
    /// wait.
    pub(crate) is_outside_closure: bool,
    /// The request of the savepoint in which the code runs.
    pub(crate) within: Option<RequestId>,
}

#[derive(Debug)]
struct QueuedRequest<C> {
    id: RequestId,
    asker: Asker<C>,
    state: RequestState,
    /// Whether the request has been queued for at least a second.
    has_waited: bool,
    /// Whether the turn was passed on to the request, and its future has not been polled since.
    is_unclaimed: bool,
}

/// The state of a request. The table at the top of this file explains each one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestState {
    Queued,
    Beginning,
    Holding,
}

impl<L> BranchState<L> {
    /// Returns the next state. Also returns the local transaction, if the event takes it out of the machine or it is not accepted.
    fn after(self, event: Event<L>) -> (Self, Option<L>) {
        match (self, event) {
            (Self::Begun, Event::Work) => (Self::Working, None),
            (Self::Begun | Self::Working, Event::Return(local)) => (Self::Idle(local), None),
            (Self::Begun | Self::Working, Event::Leave) | (Self::Begun, Event::Drop) => (Self::Left, None),
            (Self::Begun | Self::Working, Event::Fail(reason)) => (Self::Failed(reason), None),
            (Self::Working, Event::Drop) => (Self::Lost, None),

            (Self::Idle(local), Event::Continue) => (Self::Begun, Some(local)),
            (Self::Idle(local), Event::Abandon) => (Self::Abandoned, Some(local)),

            (state, event) => (state, event.into_local()),
        }
    }

    /// Whether the program has the connection.
    pub(crate) fn is_in_use(&self) -> bool {
        matches!(self, Self::Begun | Self::Working)
    }

    /// Returns the local transaction to prepare, or `None` if the branch votes read-only.
    ///
    /// # Errors
    /// The branch must vote no, for this reason.
    pub(crate) fn for_vote(self, resource: &ResourceName) -> Result<Option<L>, AbortReason> {
        let what = match self {
            Self::Idle(local) => return Ok(Some(local)),
            Self::Left => return Ok(None),
            Self::Failed(reason) => return Err(reason),
            Self::Begun | Self::Working => {
                "is still in progress: commit was requested before the service called enlist()"
            }
            Self::Lost => {
                "has failed, as after an error of a statement, or was dropped without enlist() or leave() outside of a closure"
            }
            Self::Abandoned => "was rolled back, because the application stopped waiting for the transaction",
        };

        Err(AbortReason::new(AbortKind::LocalFailure, &format!("work in {resource} {what}")))
    }
}

impl<L> Event<L> {
    fn into_local(self) -> Option<L> {
        if let Self::Return(local) = self { Some(local) } else { None }
    }
}

impl<L, C> Default for Access<L, C> {
    fn default() -> Self {
        Self { branches: Vec::new(), requests: Vec::new() }
    }
}

/// The branches.
impl<L, C> Access<L, C> {
    /// Adds a branch in the state Begun.
    pub(crate) fn begin(&mut self, id: BranchId, role: Role) {
        debug_assert!(!self.contains(id), "branch ids are drawn at random");

        // A local transaction is large, and a second branch is rare.
        self.branches.reserve_exact(1);
        self.branches.push(BranchEntry { id, role, state: BranchState::Begun });
    }

    /// Applies an event to a branch. Returns the local transaction if the caller is now responsible for it: after `Continue` and
    /// `Abandon`, and after a `Return` that came too late.
    pub(crate) fn handle(&mut self, id: BranchId, event: Event<L>) -> Option<L> {
        let Some(branch) = self.branch_mut(id) else { return event.into_local() };

        let (state, local) = std::mem::replace(&mut branch.state, BranchState::Lost).after(event);
        branch.state = state;
        local
    }

    pub(crate) fn set_role(&mut self, id: BranchId, role: Role) {
        if let Some(branch) = self.branch_mut(id) {
            branch.role = role;
        }
    }

    /// Removes a branch, and returns its last state. Later events for the branch change nothing.
    pub(crate) fn take(&mut self, id: BranchId) -> Option<BranchState<L>> {
        let place = self.branches.iter().position(|branch| branch.id == id)?;
        Some(self.branches.remove(place).state)
    }

    pub(crate) fn contains(&self, id: BranchId) -> bool {
        self.branches.iter().any(|branch| branch.id == id)
    }

    /// The idle branches with their local transactions, oldest first.
    pub(crate) fn idle(&mut self) -> impl Iterator<Item = (BranchId, &mut L)> {
        self.branches.iter_mut().filter_map(|branch| {
            if let BranchState::Idle(local) = &mut branch.state { Some((branch.id, local)) } else { None }
        })
    }

    /// The reason of the oldest branch in the state Failed.
    pub(crate) fn failure(&self) -> Option<&AbortReason> {
        self.branches.iter().find_map(|branch| {
            if let BranchState::Failed(reason) = &branch.state { Some(reason) } else { None }
        })
    }

    /// Describes the open branches, apart from the one in `except`.
    pub(crate) fn open(&self, except: Option<BranchId>) -> OpenBranches {
        let mut open = OpenBranches::default();

        for branch in self.branches.iter().filter(|branch| Some(branch.id) != except) {
            let is_in_use = branch.state.is_in_use();
            let is_open = is_in_use || matches!(branch.state, BranchState::Idle(_));
            let is_reader = matches!(branch.role, Role::Reader | Role::SnapshotReader);

            open.has_writer |= is_open && branch.role == Role::Writer;
            open.has_reader |= is_open && is_reader;
            open.has_reader_in_use |= is_in_use && is_reader;
            open.has_snapshot_in_use |= is_in_use && branch.role == Role::SnapshotReader;
        }

        open
    }

    /// Whether there is no branch and no request, so that the registry can drop this machine.
    pub(crate) fn is_empty(&self) -> bool {
        self.branches.is_empty() && self.requests.is_empty()
    }

    fn branch_mut(&mut self, id: BranchId) -> Option<&mut BranchEntry<L>> {
        self.branches.iter_mut().find(|branch| branch.id == id)
    }
}

/// The requests.
impl<L, C: PartialEq> Access<L, C> {
    /// Adds a request. Returns whether it has the turn at once.
    pub(crate) fn ask(&mut self, id: RequestId, asker: Asker<C>) -> bool {
        self.requests.push(QueuedRequest {
            id,
            asker,
            state: RequestState::Queued,
            has_waited: false,
            is_unclaimed: false,
        });
        self.admit(|request| request.id == id).is_some()
    }

    /// A queued request has waited for 1 s, or for a further second. If it is a reader that may share the turn, it gets the turn now.
    pub(crate) fn has_waited(&mut self, id: RequestId) {
        if let Some(request) = self.requests.iter_mut().find(|request| request.id == id) {
            request.has_waited = true;
        }
        self.admit(|request| request.id == id);
    }

    /// The `begin` of a request has returned, and so the program has the connection.
    pub(crate) fn has_begun(&mut self, id: RequestId) {
        if let Some(request) = self.requests.iter_mut().find(|request| request.id == id) {
            request.state = RequestState::Holding;
        }
    }

    /// Removes a request. Returns the request that gets the turn because of that, which the registry must wake.
    pub(crate) fn release(&mut self, id: RequestId) -> Option<RequestId> {
        // A request that has entered a savepoint can outlast it. It then takes turns with those around that savepoint.
        let around = self.within(id);
        for inner in self.requests.iter_mut().filter(|request| request.asker.within == Some(id)) {
            inner.asker.within = around;
        }
        self.requests.retain(|request| request.id != id);
        let next = self.admit(|_| true)?;
        self.set_unclaimed(next, true);
        Some(next)
    }

    /// The future of a request is polled. Returns whether it has the turn, which nobody can take from it then.
    pub(crate) fn claim(&mut self, id: RequestId) -> bool {
        self.set_unclaimed(id, false);
        self.has_turn(id)
    }

    /// Lets a queued request take the turn from another request of its task that has not claimed it. The task may poll
    /// that one only after this one has ended, as in a loop over a `buffered` stream.
    pub(crate) fn overtake(&mut self, id: RequestId) {
        let Some(own) = self.requests.iter().position(|it| it.id == id && it.state == RequestState::Queued)
        else {
            return;
        };
        let asker = &self.requests[own].asker;
        let rivals: Vec<_> = self.holders().filter(|holder| holder.asker.within == asker.within).collect();
        if let [holder] = rivals[..]
            && holder.is_unclaimed
            && holder.asker.caller == asker.caller
        {
            let holder = holder.id;
            self.requests
                .iter_mut()
                .filter(|it| it.id == holder)
                .for_each(|it| (it.state, it.is_unclaimed) = (RequestState::Queued, false));
            self.requests[own].state = RequestState::Beginning;
        }
    }

    /// The request that has the turn for which this one is queued.
    pub(crate) fn blocker(&self, id: RequestId) -> Option<RequestId> {
        let within = self.within(id);
        self.holders()
            .find(|holder| holder.asker.within == within)
            .map(|holder| holder.id)
            .filter(|it| *it != id)
    }

    /// Lets a queued request go on within a savepoint, instead of waiting for its end.
    pub(crate) fn enter(&mut self, id: RequestId, savepoint: RequestId) {
        if let Some(request) = self.requests.iter_mut().find(|request| request.id == id) {
            request.asker.within = Some(savepoint);
        }
        self.admit(|request| request.id == id);
    }

    /// How many savepoints are around a request.
    pub(crate) fn depth(&self, id: RequestId) -> usize {
        std::iter::successors(self.within(id), |outer| self.within(*outer)).count()
    }

    fn within(&self, id: RequestId) -> Option<RequestId> {
        self.requests.iter().find(|request| request.id == id)?.asker.within
    }

    fn set_unclaimed(&mut self, id: RequestId, is_unclaimed: bool) {
        if let Some(request) = self.requests.iter_mut().find(|request| request.id == id) {
            request.is_unclaimed = is_unclaimed;
        }
    }

    pub(crate) fn has_turn(&self, id: RequestId) -> bool {
        self.holders().any(|holder| holder.id == id)
    }

    /// Whether a request of this caller has the turn.
    pub(crate) fn is_held_by(&self, caller: &C) -> bool {
        self.holders().any(|holder| holder.asker.caller == *caller)
    }

    /// Gives the turn to the oldest of the queued `candidates` that may have it now, and returns that request.
    fn admit(&mut self, candidates: impl Fn(&QueuedRequest<C>) -> bool) -> Option<RequestId> {
        let is_admitted = |request: &QueuedRequest<C>| {
            request.state == RequestState::Queued
                && candidates(request)
                && (self.holders().all(|holder| holder.asker.within != request.asker.within)
                    || self.may_share_as_reader(request)
                    || self.is_held_outside_closure(&request.asker.caller))
        };
        let place = self.requests.iter().position(is_admitted)?;

        self.requests[place].state = RequestState::Beginning;
        Some(self.requests[place].id)
    }

    /// Whether this request only reads and may start now, in a local transaction of its own, instead of waiting for the
    /// current readers to finish. See "Readers" at the top of this file for the conditions.
    fn may_share_as_reader(&self, request: &QueuedRequest<C>) -> bool {
        // The isolation level of a branch is known only when its `begin` has returned, so each holder must be Holding.
        let is_reading =
            |holder: &QueuedRequest<C>| holder.asker.is_reader && holder.state == RequestState::Holding;
        let open = self.open(None);
        let sees_same_rows = self.holders().all(is_reading) && !open.has_writer && !open.has_snapshot_in_use;

        let oldest_queued = self.requests.iter().find(|other| other.state == RequestState::Queued);
        let is_second_of_its_task = oldest_queued.is_some_and(|oldest| oldest.id == request.id)
            && self.holders().count() == 1
            && self.is_held_by(&request.asker.caller);

        request.asker.is_reader && sees_same_rows && (request.has_waited || is_second_of_its_task)
    }

    /// Whether this caller has got the turn outside of any closure, as the second exception at the top of this file requires.
    fn is_held_outside_closure(&self, caller: &C) -> bool {
        self.holders().any(|holder| holder.asker.is_outside_closure && holder.asker.caller == *caller)
    }

    /// The requests that have the turn.
    fn holders(&self) -> impl Iterator<Item = &QueuedRequest<C>> {
        self.requests.iter().filter(|request| request.state != RequestState::Queued)
    }
}
