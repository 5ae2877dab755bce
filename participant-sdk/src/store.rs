//! Lets a store of your own take part in transactions, with four hooks.

mod hooks;
pub(crate) mod ids;

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use pactum_core::id::{BranchId, NameError, ResourceName, TransactionId};
use parking_lot::{Mutex, MutexGuard};

use self::ids::Contents;
use crate::context::Context;
use crate::error::BoxError;
use crate::participant::enlister::Enlister;
use crate::sql::backlog::Backlog;
use crate::sql::errors::BranchError;
use crate::sql::lookup::LookUps;

/// Storage that can save changes now, and apply or discard them later.
///
/// Add it with [`Pactum::store`](crate::Pactum::store), and call [`StoreResource::add`] in a transaction.
/// Test the hooks with [`check_store`](crate::testing::check_store). `docs/guides/stores.md` is the guide.
///
/// You promise that only these hooks commit or remove a *branch*, which is one transaction's saved changes. Pactum
/// therefore counts a branch that the store no longer lists as finished, and does not notice if somebody has deleted it
/// by hand. If your store can prove how a branch has ended, you may implement [`Resource`](crate::Resource) instead.
///
/// An `id` names one transaction's branch. It has at most 128 characters of `a-z 0-9 - _ .`, so it can be a file name
/// or a key. The hooks must not block their thread. Hooks for different ids run concurrently.
pub trait Store: Send + Sync + 'static {
    /// What an application [adds](StoreResource::add) to a transaction.
    type Change: Send + 'static;

    /// Your own error, such as `std::io::Error` or `anyhow::Error`.
    type Error: Into<BoxError> + Send;

    /// Saves the changes under `id`, durably and without applying them. The changes are in the order in which they were
    /// added. Return an error here for any change that `commit` could not apply.
    ///
    /// Save the id even if the list is empty. The SDK prepares a few empty entries and never commits or aborts them. One
    /// is the store's *label*, by which the SDK tells this store from others.
    ///
    /// # Errors
    /// The transaction aborts, and `abort` is called for whatever was saved.
    fn prepare(
        &self,
        id: &str,
        changes: Vec<Self::Change>,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Applies the saved changes and removes them, durably. Does nothing if `id` is gone.
    ///
    /// After a failure, two processes may run this for one id at once. So apply and remove a change in one atomic step.
    ///
    /// # Errors
    /// The hook is called again until it succeeds.
    fn commit(&self, id: &str) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Removes the saved changes. Does nothing if `id` is gone.
    ///
    /// # Errors
    /// The hook is called again until it succeeds.
    fn abort(&self, id: &str) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Lists all ids that are saved, by any process. Other names in the list are ignored.
    ///
    /// The SDK calls this hook several times for each transaction, and twice a second besides, so it must be cheap. The
    /// SDK may drop its future before it completes.
    ///
    /// # Errors
    /// If it fails or hangs for about 2 s, the store counts as down, and transactions that need it fail at once.
    fn recover(&self) -> impl Future<Output = Result<Vec<String>, Self::Error>> + Send;
}

/// A [`Store`] that takes part in transactions. Cheap to clone; all clones are the same resource.
pub struct StoreResource<S: Store> {
    inner: Arc<SharedStore<S>>,
}

struct SharedStore<S: Store> {
    pub(crate) name: ResourceName,
    store: S,
    listings: LookUps<(), Arc<Contents>>,
    pub(crate) backlog: Backlog,
    /// The store's label: the random id that identifies it. This process sends it in its registration and its votes.
    label: tokio::sync::OnceCell<String>,
    state: Mutex<StoreState<S::Change>>,
}

struct StoreState<Change> {
    enlister: Option<Enlister>,
    /// The changes that were added to each branch that has not voted yet. They exist only in memory.
    added: HashMap<(TransactionId, BranchId), Vec<Change>>,
    /// What the hook `recover` returned last.
    listed: Arc<Contents>,
    /// The labels of earlier stores that the user has declared lost. See [`StoreResource::replaces`].
    replaced: BTreeSet<String>,
}

impl<S: Store> StoreResource<S> {
    /// Creates a resource that you can pass to [`Pactum::attach`](crate::client::Pactum::attach).
    /// [`Pactum::store`](crate::client::Pactum::store) creates and attaches it in one call.
    ///
    /// # Errors
    /// The name must have 1 to 64 characters of `a-z 0-9 - _ .` and start with a letter or digit.
    pub fn new(name: &str, store: S) -> Result<Self, NameError> {
        let state = StoreState {
            enlister: None,
            added: HashMap::new(),
            listed: Arc::default(),
            replaced: BTreeSet::new(),
        };
        let inner = SharedStore {
            name: ResourceName::new(name)?,
            store,
            listings: LookUps::default(),
            backlog: Backlog::default(),
            label: tokio::sync::OnceCell::new(),
            state: Mutex::new(state),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Declares that the earlier store with this label (the random id that identifies a store) is permanently lost.
    /// Branches that were to commit there are then reported to operators with an unknown (heuristic) outcome, instead
    /// of waiting for that store to come back.
    #[must_use]
    pub fn replaces(self, label: impl Into<String>) -> Self {
        self.inner.state().replaced.insert(label.into());
        self
    }

    /// Adds a change to the context's transaction. It stays in memory until the commit, so reads of the store do not show it.
    /// Stores commit before all databases, so a lock in any database guards them.
    ///
    /// # Errors
    /// See [`BranchError`]. The change is not part of the transaction.
    pub async fn add(&self, context: &Context, change: S::Change) -> Result<(), BranchError> {
        let enlister = self.inner.state().enlister.clone().ok_or(BranchError::NotStarted)?;
        let availability = enlister.availability(&self.inner.name);
        availability.check().await.map_err(|outage| BranchError::no_connection(&outage))?;

        // While `turn` is alive, no hook runs for the branch, so the vote cannot miss this change.
        let turn = enlister.begin_as(BranchId::of_store, context, &self.inner.name).await;
        let turn = turn.map_err(BranchError::NotEnlisted)?;
        self.inner.state().added.entry((context.id(), turn.branch())).or_default().push(change);
        Ok(())
    }

    /// Returns your store, so that you can read from it. Call this for each read. If statements of `at_commit` have yet to take their
    /// locks, the closure then runs again, and runs them at once.
    pub fn store(&self) -> &S {
        if let Some(context) = Context::current() {
            context.check_read_after_statements(&self.inner.name);
        }
        &self.inner.store
    }
}

impl<S: Store> SharedStore<S> {
    fn state(&self) -> MutexGuard<'_, StoreState<S::Change>> {
        self.state.lock()
    }
}

impl<S: Store> Clone for StoreResource<S> {
    fn clone(&self) -> Self {
        Self { inner: Arc::clone(&self.inner) }
    }
}

impl<S: Store> fmt::Debug for StoreResource<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StoreResource").field(&self.inner.name).finish()
    }
}
