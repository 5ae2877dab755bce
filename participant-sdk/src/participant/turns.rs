//! Lets code take *turns* at a custom resource, one that the user has implemented. As in a database, each transaction
//! then has one branch there, and only the code that has the turn may use it. `context/access.rs` has the rules.
//!
//! A custom resource stores its work itself. So where the state machine of `context/access.rs` holds a database's local
//! transaction, it holds `()` here.

use std::collections::BTreeMap;
use std::sync::Arc;

use pactum_core::id::{BranchId, PreparedName, ResourceName};
use parking_lot::{Mutex, MutexGuard};

use super::enlister::{EnlistError, Enlister};
use crate::context::Context;
use crate::context::access::registry::{BranchInUse, Caller, Registry, TurnRequest};
use crate::context::access::{Asker, Role};
use crate::context::at_commit::HeldResource;

/// For each custom resource that has used [`Enlister::begin`], the registry of its open branches. Clones share the
/// registries.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnResources(Arc<Mutex<BTreeMap<ResourceName, Arc<Registry<()>>>>>);

impl OwnResources {
    /// Call this before each hook of the resource, such as `prepare` or `abort`. It waits until the program has dropped
    /// its [`Turn`] for this branch, and makes sure that no later turn gets the branch. So a hook never runs while the
    /// program adds work.
    pub(crate) async fn close(&self, resource: &ResourceName, name: &PreparedName) {
        let registry = self.lock().get(resource).cloned();
        let Some(registry) = registry.filter(|registry| registry.contains(name.id, name.branch)) else {
            return;
        };

        let request = registry.ask(name.id, Asker::exclusive(Caller::default()));
        request.turn().await;
        registry.take(name.id, name.branch);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ResourceName, Arc<Registry<()>>>> {
        self.0.lock()
    }
}

/// The right to add work to a transaction's branch at your own resource. Other work of the transaction waits until the turn is
/// dropped, and so do the hooks of the branch. Made by [`Enlister::begin`].
#[derive(Debug)]
#[must_use = "keep it until the work is added to the branch"]
pub struct Turn {
    branch: BranchId,
    /// The guard that records this use of the branch in the registry. `None` once the use has ended, or the branch was
    /// removed.
    in_use: Option<BranchInUse<()>>,
    _request: TurnRequest<()>,
    held: HeldResource,
}

// Its locks guard nothing that a panic could leave half changed.
impl std::panic::UnwindSafe for Turn {}
impl std::panic::RefUnwindSafe for Turn {}

impl Turn {
    /// The id of the branch. It is unique only within its transaction.
    pub fn branch(&self) -> BranchId {
        self.branch
    }

    /// Removes the branch from the registry if it could not be registered with the coordinator, so that the next turn
    /// does not continue it.
    fn after_enlistment(mut self, has_failed: bool) -> Self {
        if let Some(in_use) = self.in_use.take_if(|_| has_failed) {
            in_use.forget();
        }
        self
    }
}

impl Drop for Turn {
    /// Marks the branch as idle before `_request` is dropped, which passes the turn on. The next turn can then continue
    /// the branch.
    fn drop(&mut self) {
        if let Some(in_use) = self.in_use.take() {
            in_use.hand_back(()).ok();
        }
    }
}

impl Enlister {
    /// Begins or continues the one branch that the context's transaction has at this resource, in this process. Waits while
    /// other work of the transaction has a turn there. Add your work to the branch, and drop the turn.
    ///
    /// If you drop the future, `prepare` may be called for a branch without work.
    ///
    /// # Errors
    /// The branch was not enlisted, or an earlier turn was not dropped before the deadline. Add no work then.
    pub async fn begin(&self, context: &Context, resource: &ResourceName) -> Result<Turn, EnlistError> {
        self.begin_as(BranchId::new, context, resource).await
    }

    /// The same, with a function that makes the id of a new branch from a random number.
    pub(crate) async fn begin_as(
        &self,
        id: fn(u64) -> BranchId,
        context: &Context,
        resource: &ResourceName,
    ) -> Result<Turn, EnlistError> {
        context.refuse_unknown_task().map_err(|_reason| EnlistError::UnknownTask)?;
        let held = HeldResource::new(context);
        context.run_statements().await;

        let registry = Arc::clone(self.own_resources().lock().entry(resource.clone()).or_default());
        let request = registry.ask(context.id(), Asker::exclusive(Caller::current(context)));
        request.wait(context, false).await.map_err(|_too_late| EnlistError::TurnHeld)?;

        // Once the transaction's commit or abort was requested, do not continue its earlier branch. The work gets a new
        // branch instead, which the coordinator refuses.
        let earlier = if context.is_closed() { None } else { registry.resume(context.id(), |()| true) };
        let is_new = earlier.is_none();
        let in_use = match earlier {
            Some((in_use, ())) => in_use,
            None => registry.begin(context.id(), id(rand::random()), Role::Writer),
        };
        let branch = in_use.branch();
        let mut turn = Turn { branch, in_use: Some(in_use), _request: request, held };

        if is_new {
            // Move the turn into the task that registers the branch with the coordinator. If this future is dropped,
            // other work of the transaction then still waits until that registration has ended.
            let give_back = move |has_failed| turn.after_enlistment(has_failed);
            turn = self.add_in_task(context, resource, branch, give_back).await?;
        } else {
            self.add_for_call(context, resource).await?;
        }

        turn.held.note_work(resource);
        Ok(turn)
    }
}
