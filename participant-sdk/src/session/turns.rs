//! Turns at a resource of the user's own. They give such a resource what a database has: one branch for each transaction, which
//! only one piece of code uses at a time. `access.rs` has the rules.
//!
//! The resource keeps its work itself, so the local transaction that the state machine passes around is `()` here.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pactum_core::id::{BranchId, PreparedName, ResourceName};

use super::enlister::{EnlistError, Enlister};
use crate::access::registry::{Caller, InUse, Registry, Request, TooLate};
use crate::access::{Asker, Role};
use crate::context::{Context, Held};

/// The registries of the resources that have used [`Enlister::begin`]. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnResources(Arc<Mutex<BTreeMap<ResourceName, Arc<Registry<()>>>>>);

impl OwnResources {
    /// Call this before each hook. It waits until the program has dropped its [`Turn`] for this branch, and makes sure that no later
    /// turn gets the branch. So a hook never runs while the program adds work.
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
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The right to add work to a transaction's branch at your own resource. Other work of the transaction waits until the turn is
/// dropped, and so do the hooks of the branch. Made by [`Enlister::begin`].
#[derive(Debug)]
#[must_use = "keep it until the work is added to the branch"]
pub struct Turn {
    branch: BranchId,
    /// `None` once the branch was handed back or forgotten.
    in_use: Option<InUse<()>>,
    _request: Request<()>,
    held: Held,
}

impl Turn {
    /// The id of the branch. It is unique only within its transaction.
    pub fn branch(&self) -> BranchId {
        self.branch
    }

    /// Removes the branch if its enlistment has failed, so that the next turn does not continue it.
    fn after_enlistment(mut self, has_failed: bool) -> Self {
        if let Some(in_use) = self.in_use.take_if(|_| has_failed) {
            in_use.forget();
        }
        self
    }
}

impl Drop for Turn {
    /// Hands the branch back before the request is released, so that the next turn finds the branch idle.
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
        self.apply_mode(context);
        context.note_task();
        let held = Held::new(context);
        context.run_statements().await;

        let registry = Arc::clone(self.own_resources().lock().entry(resource.clone()).or_default());
        let request = registry.ask(context.id(), Asker::exclusive(Caller::current(context)));
        request.wait(context).await.map_err(|TooLate| EnlistError::TurnHeld)?;

        // After commit or abort was called, the work gets a new branch, which the coordinator refuses.
        let earlier = if context.is_closed() { None } else { registry.resume(context.id(), |()| true) };
        let is_new = earlier.is_none();
        let in_use = match earlier {
            Some((in_use, ())) => in_use,
            None => registry.begin(context.id(), BranchId::new(rand::random()), Role::Writer),
        };
        let branch = in_use.branch();
        let mut turn = Turn { branch, in_use: Some(in_use), _request: request, held };

        if is_new {
            // The enlisting task owns the turn meanwhile. If this future is dropped, other work still waits for the result.
            let give_back = move |has_failed| turn.after_enlistment(has_failed);
            turn = self.add_in_task(context, resource, branch, give_back).await?;
        } else {
            self.add_for_call(context, resource).await?;
        }

        turn.held.note_use(resource, branch);
        Ok(turn)
    }
}
