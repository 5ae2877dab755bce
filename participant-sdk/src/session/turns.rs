//! The owner of the one local transaction that a global transaction has at a resource, in this process.
//!
//! All work asks it for a turn: each `begin`, whatever its options, statements of `at_commit` that cannot wait, each call of
//! another service, and resources of the user's own. So work never meets a local transaction that is in use, unless it would
//! wait for itself.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use foldhash::HashMap;
use pactum_core::id::{BranchId, PreparedName, ResourceName, TransactionId};
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_timers::sdk::TASKS_PATIENCE;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task;
use tokio::time::timeout;

use super::enlister::{EnlistError, Enlister};
use crate::context::stall::{self, Watched};
use crate::context::{Context, Held};

/// A wait ends this long before the deadline, so that its error is the first and names the cause.
const GIVE_UP_BEFORE: Duration = Duration::from_millis(100);

type Key = (TransactionId, ResourceName);

/// The owners at one participant. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalOwners(Arc<Mutex<HashMap<Key, Owner>>>);

#[derive(Debug)]
struct Owner {
    /// Has one permit, and hands it out in the order of arrival.
    queue: Arc<Semaphore>,
    /// How many have the turn or wait for it.
    tickets: usize,
    holder: Option<Holder>,
    /// The branch of a resource of the user's own, until its first hook. Databases keep theirs in `resource/begun.rs`.
    branch: Option<BranchId>,
}

/// The code that has the turn.
#[derive(Debug)]
struct Holder {
    context: Context,
    task: Option<task::Id>,
    futures: Vec<Watched>,
}

impl LocalOwners {
    fn ticket(&self, key: Key) -> Ticket {
        let new = || Owner { queue: Arc::new(Semaphore::new(1)), tickets: 0, holder: None, branch: None };
        self.lock().entry(key.clone()).or_insert_with(new).tickets += 1;
        Ticket { owners: self.clone(), key, permit: None }
    }

    /// Waits until no [`Turn`] has this branch, and gives it to none afterwards. Call this before each hook.
    pub(crate) async fn close(&self, resource: &ResourceName, name: &PreparedName) {
        let key = (name.id, resource.clone());
        if self.lock().get(&key).is_some_and(|owner| owner.branch == Some(name.branch)) {
            let mut ticket = self.ticket(key);
            ticket.permit = ticket.queue().acquire_owned().await.ok();
            ticket.with_owner(|owner| owner.branch.take_if(|branch| *branch == name.branch));
        }
    }

    /// No panic is possible while the lock is held.
    fn lock(&self) -> MutexGuard<'_, HashMap<Key, Owner>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A place in an owner's queue, and then the turn.
#[derive(Debug)]
struct Ticket {
    owners: LocalOwners,
    key: Key,
    permit: Option<OwnedSemaphorePermit>,
}

impl Ticket {
    fn with_owner<T>(&self, look: impl FnOnce(&mut Owner) -> T) -> T {
        look(self.owners.lock().get_mut(&self.key).expect("an owner stays while it has tickets"))
    }

    fn queue(&self) -> Arc<Semaphore> {
        self.with_owner(|owner| Arc::clone(&owner.queue))
    }

    fn is_holder(&self, fits: impl FnOnce(&Holder) -> bool) -> bool {
        self.with_owner(|owner| owner.holder.as_ref().is_some_and(fits))
    }

    /// Whether this task has the turn, outside of any closure. Nobody would notice if it waited for itself.
    fn may_wait_for_itself(&self, context: &Context) -> bool {
        self.is_holder(|holder| {
            holder.futures.is_empty() && holder.task == task::try_id() && holder.context.is_same(context)
        })
    }

    /// Returns `None` if the program would wait for itself, or the deadline has passed. Work that needs no turn stops
    /// waiting sooner, since the holder may be waiting for it in a way that cannot be seen.
    async fn wait(mut self, context: &Context, may_go_beside: impl Fn() -> bool) -> Option<Self> {
        let permit = if let Ok(permit) = self.queue().try_acquire_owned() {
            permit
        } else {
            let wait = async {
                let mut queued = pin!(self.queue().acquire_owned());
                loop {
                    let left = context.time_left().saturating_sub(GIVE_UP_BEFORE);
                    match timeout(left.min(TASKS_PATIENCE.get()), &mut queued).await {
                        Ok(permit) => return permit.ok(),
                        Err(_) if left.is_zero() || may_go_beside() => return None,
                        Err(_) => {}
                    }
                }
            };
            let is_held_in = |future| self.is_holder(|holder| holder.futures.contains(&future));
            Box::pin(stall::unless_stalled(wait, is_held_in)).await??
        };
        self.permit = Some(permit);
        let holder = Holder { context: context.clone(), task: task::try_id(), futures: Watched::around() };
        self.with_owner(|owner| owner.holder = Some(holder));
        Some(self)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut all = self.owners.lock();
        let Some(owner) = all.get_mut(&self.key) else { return };
        let holder = owner.holder.take_if(|_| self.permit.is_some());
        owner.tickets -= 1;
        if owner.tickets == 0 && owner.branch.is_none() {
            all.remove(&self.key);
        }
        drop(all);
        if holder.is_some() {
            stall::note_release();
        }
    }
}

/// What a strict program holds with a branch of a database.
#[derive(Debug)]
pub(crate) struct Access {
    pub(crate) held: Held,
    /// `None` for a separate branch, and if the turn cannot come. The work then finds the local transaction in use.
    _turn: Option<Ticket>,
}

/// What asks for [`Access`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Work,
    /// Work that has asked for a local transaction of its own.
    SeparateWork,
    /// Statements of `at_commit` that wait. All other work lets them run first.
    WaitingStatements,
    /// The row of an idempotency key. It depends on no other rows, so it waits neither for statements nor for commits.
    KeyRow,
}

/// The right to add work to a transaction's branch at your own resource. Others wait until it is dropped, and so do the hooks of
/// the branch. Made by [`Enlister::begin`].
#[derive(Debug)]
#[must_use = "keep it until the work is added to the branch"]
pub struct Turn {
    branch: BranchId,
    _ticket: Ticket,
    _held: Held,
}

impl Turn {
    /// The branch. Its id is unique only within its transaction.
    pub fn branch(&self) -> BranchId {
        self.branch
    }
}

impl Enlister {
    /// Begins or continues the one branch that the context's transaction has at this resource, in this process. Waits while
    /// other work of the transaction has a turn there. Add your work to the branch, and drop the turn.
    ///
    /// If you drop the future, `prepare` may be called for a branch without work.
    ///
    /// # Errors
    /// The branch was not enlisted, or the caller still holds an earlier turn. Add no work then.
    pub async fn begin(&self, context: &Context, resource: &ResourceName) -> Result<Turn, EnlistError> {
        self.apply_mode(context);
        context.note_task();
        let held = Held::new(context);
        context.run_statements().await;
        let ticket = self.owners().ticket((context.id(), resource.clone()));
        let mut ticket = ticket.wait(context, || false).await.ok_or(EnlistError::TurnHeld)?;
        let earlier = ticket.with_owner(|owner| owner.branch).filter(|_| !context.is_closed());
        let branch = earlier.unwrap_or_else(|| BranchId::new(rand::random()));
        if earlier.is_some() {
            self.add_for_call(context, resource).await?;
        } else {
            ticket.with_owner(|owner| owner.branch = Some(branch));
            let forget_if_failed = move |has_failed| {
                ticket.with_owner(|owner| owner.branch.take_if(|_| has_failed));
                ticket
            };
            ticket = self.add_in_task(context, resource, branch, forget_if_failed).await?;
        }
        held.note_use(resource, branch);
        Ok(Turn { branch, _ticket: ticket, _held: held })
    }

    /// Waits for the turn at a database. Without strict mode there is none, and work that finds the local transaction in use gets
    /// a second one.
    pub(crate) async fn access(
        &self,
        context: &Context,
        resource: &ResourceName,
        purpose: Purpose,
        may_go_beside: impl Fn() -> bool,
    ) -> Result<Option<Access>, AbortReason> {
        if !self.is_strict() {
            return Ok(None);
        }
        context.make_strict();
        let held = Held::new(context);
        if matches!(purpose, Purpose::Work | Purpose::SeparateWork) {
            context.run_statements().await;
        }
        let ticket = self.owners().ticket((context.id(), resource.clone()));
        let queues = purpose != Purpose::SeparateWork && !ticket.may_wait_for_itself(context);
        let turn = if queues { ticket.wait(context, may_go_beside).await } else { None };
        let is_late = context.time_left() <= GIVE_UP_BEFORE;
        if queues && turn.is_none() && is_late {
            let problem = format!(
                "other work of this transaction has held its branch of {resource} until the deadline, and may be waiting for \
                 this work: drop a branch before a call, a task or a begin that leads back to it"
            );
            context.spoil(&problem);
            return Err(AbortReason::new(AbortKind::Deadline, &problem));
        }
        Ok(Some(Access { held, _turn: turn }))
    }
}
