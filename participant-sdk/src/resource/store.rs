//! Lets a store of your own take part in transactions, with four hooks.
//!
//! Implement [`Store`], add it with [`Pactum::store`](crate::Pactum::store), and call [`StoreResource::add`] in a transaction.
//! Test the hooks with [`check_store`](crate::testing::check_store). `docs/stores.md` is the guide.
//!
//! You promise that only these hooks finish a branch. So a branch that is gone counts as finished, and Pactum does not notice if
//! somebody has deleted it by hand. A store that can prove how a branch has ended may implement [`Resource`](super::Resource).

mod hooks;
pub(crate) mod ids;

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pactum_core::id::{BranchId, NameError, ResourceName, TransactionId};

use self::ids::Contents;
use super::backlog::Backlog;
use super::errors::BranchError;
use super::lookup::LookUps;
use crate::context::Context;
use crate::error::BoxError;
use crate::participant::Enlister;

/// A place that can save changes now, and apply or discard them later.
///
/// An `id` names one transaction's branch. It has at most 128 characters of `a-z 0-9 - _ .`, so it can be a file name or a key.
/// The hooks must not block their thread. Those of different ids run at once.
pub trait Store: Send + Sync + 'static {
    /// What an application [adds](StoreResource::add) to a transaction.
    type Change: Send + 'static;

    /// Your own error, such as `std::io::Error` or `anyhow::Error`.
    type Error: Into<BoxError> + Send;

    /// Saves the changes under `id`, durably and without applying them. They are in the order in which they were added. Refuse
    /// here whatever `commit` could not apply.
    ///
    /// Save an empty list too. The SDK prepares one such entry for good, the *label*, by which it tells this store from others.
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
    /// This is called several times for each transaction, and twice a second, so it must be cheap. Its future may be dropped.
    ///
    /// # Errors
    /// If it fails or hangs for about 2 s, the store counts as down, and transactions that need it fail at once.
    fn recover(&self) -> impl Future<Output = Result<Vec<String>, Self::Error>> + Send;
}

/// A [`Store`] that takes part in transactions. Cheap to clone; all clones are the same resource.
pub struct StoreResource<S: Store> {
    inner: Arc<Inner<S>>,
}

struct Inner<S: Store> {
    name: ResourceName,
    store: S,
    listings: LookUps<(), Arc<Contents>>,
    backlog: Backlog,
    /// The label with which this process registers and votes.
    label: tokio::sync::OnceCell<String>,
    state: Mutex<State<S::Change>>,
}

struct State<Change> {
    enlister: Option<Enlister>,
    /// The changes of the branches that have not voted.
    added: HashMap<(TransactionId, BranchId), Vec<Change>>,
    /// The last listing.
    listed: Arc<Contents>,
    /// See [`StoreResource::replaces`].
    replaced: BTreeSet<String>,
}

impl<S: Store> StoreResource<S> {
    /// Makes a resource for [`Pactum::attach`](crate::Pactum::attach). [`Pactum::store`](crate::Pactum::store) does both.
    ///
    /// # Errors
    /// The name must have 1 to 64 characters of `a-z 0-9 - _ .` and start with a letter or digit.
    pub fn new(name: &str, store: S) -> Result<Self, NameError> {
        let state = State {
            enlister: None,
            added: HashMap::new(),
            listed: Arc::default(),
            replaced: BTreeSet::new(),
        };
        let inner = Inner {
            name: ResourceName::new(name)?,
            store,
            listings: LookUps::default(),
            backlog: Backlog::default(),
            label: tokio::sync::OnceCell::new(),
            state: Mutex::new(state),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Says that the store with this label is lost for good. Its committed branches then end with a heuristic outcome, instead
    /// of waiting for its return.
    #[must_use]
    pub fn replaces(self, label: impl Into<String>) -> Self {
        self.inner.state().replaced.insert(label.into());
        self
    }

    /// Adds a change to the context's transaction. It stays in memory until the commit, so reads of the store do not show it.
    ///
    /// # Errors
    /// See [`BranchError`]. The change is not part of the transaction.
    pub async fn add(&self, context: &Context, change: S::Change) -> Result<(), BranchError> {
        let enlister = self.inner.state().enlister.clone().ok_or(BranchError::NotStarted)?;
        let availability = enlister.availability(&self.inner.name);
        availability.check().await.map_err(|message| BranchError::NoConnection { message })?;

        // No hook runs for the branch until the turn is dropped.
        let turn = enlister.begin(context, &self.inner.name).await.map_err(BranchError::NotEnlisted)?;
        self.inner.state().added.entry((context.id(), turn.branch())).or_default().push(change);
        Ok(())
    }

    /// Your store, for reading it.
    pub fn store(&self) -> &S {
        &self.inner.store
    }
}

impl<S: Store> Inner<S> {
    fn state(&self) -> MutexGuard<'_, State<S::Change>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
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
