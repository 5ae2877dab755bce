//! A bank in a SQLite file. It implements its own hooks, since SQLite has no `PREPARE TRANSACTION`. Instead it uses
//! *holds*: a hold is written durably at prepare, applied at commit, and deleted at abort.
//!
//! Before prepare, a change is kept only in memory. If the bank is killed then, it has not voted, and the transaction
//! aborts.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use pactum::participant::Enlister;
use pactum::resource::{BranchContext, HookError, Prepared, PreparedBranch, Registration};
use pactum::{AbortKind, AbortReason, BranchId, Cluster, Context, Resource, ResourceName, TransactionId};
use pactum_core::coordinator::Operation;
use pactum_core::outcome::{BranchOutcome, HeuristicOutcome};
use pactum_core::vote::Evidence;
use pactum_terminal::{Context as _, Failure};
use parking_lot::{Mutex, MutexGuard};

use super::ChangeError;
use super::store::{Asked, CommitAnswer, HoldAnswer, StoreFile};

/// A bank in a SQLite file.
#[derive(Clone, Debug)]
pub(super) struct SqliteBank {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    name: ResourceName,
    store: StoreFile,
    enlister: OnceLock<Enlister>,
    /// Requested changes that are not prepared yet.
    asked: Mutex<HashMap<(TransactionId, BranchId), Asked>>,
}

impl SqliteBank {
    /// Opens the bank's file, which must exist.
    pub(super) async fn open(name: &str, path: &Path) -> Result<Self, Failure> {
        let failed = format!("{name} cannot use its file {}", path.display());
        let name: ResourceName = name.parse().context(&failed)?;
        let store = StoreFile::open(path).await.context(&failed)?;
        let (enlister, asked) = (OnceLock::new(), Mutex::default());
        Ok(Self { inner: Arc::new(Inner { name, store, enlister, asked }) })
    }

    /// Adds a change to the transaction, as a new branch. The balance is checked at prepare.
    pub(super) async fn change(
        &self,
        context: &Context,
        account: i64,
        amount: i64,
    ) -> Result<(), ChangeError> {
        let Some(enlister) = self.inner.enlister.get() else {
            return Err(ChangeError::NotNow("the bank has not started".into()));
        };
        let branch = BranchId::new(rand::random());
        // Store it before it is enlisted, since Prepare may arrive at once.
        self.asked().insert((context.id(), branch), Asked { account, amount });
        if let Err(error) = enlister.enlist(context, &self.inner.name, branch).await {
            self.asked().remove(&(context.id(), branch));
            return Err(ChangeError::NotNow(error.to_string()));
        }
        Ok(())
    }

    fn asked(&self) -> MutexGuard<'_, HashMap<(TransactionId, BranchId), Asked>> {
        // No panic can leave the map in an inconsistent state.
        self.inner.asked.lock()
    }

    fn take(&self, branch: &BranchContext) -> Option<Asked> {
        self.asked().remove(&(branch.name.id, branch.name.branch))
    }
}

impl Resource for SqliteBank {
    fn name(&self) -> &ResourceName {
        &self.inner.name
    }

    async fn check(&self) -> Result<Registration, HookError> {
        self.inner.store.check().await.map_err(|error| HookError::new(error.to_string()))?;
        Ok(Registration::new(self.inner.store.identity()))
    }

    fn bind(&self, enlister: Enlister) {
        // Called only once.
        drop(self.inner.enlister.set(enlister));
    }

    async fn prepare(
        &self,
        branch: &BranchContext,
        operation: Option<&Operation>,
    ) -> Result<Prepared, AbortReason> {
        if let Some(operation) = operation {
            let message = format!("this bank has no operation {}", operation.name);
            return Err(AbortReason::new(AbortKind::VotedNo, &message));
        }
        let Some(asked) = self.take(branch) else {
            return Err(AbortReason::new(
                AbortKind::LocalFailure,
                "the branch has ended, or the bank's process restarted",
            ));
        };
        match self.inner.store.hold(&branch.name, asked).await {
            Ok(HoldAnswer::Held(evidence)) => Ok(Prepared::Yes(evidence)),
            Ok(HoldAnswer::Refused(why)) => Err(AbortReason::new(AbortKind::VotedNo, &why)),
            Err(error) => {
                // The hold may have been written, so delete it. If that fails too, `recover` finds it, and the
                // coordinator aborts it because this vote is no.
                drop(self.inner.store.abort(&branch.name).await);
                Err(AbortReason::new(AbortKind::LocalFailure, &error.to_string()))
            }
        }
    }

    async fn commit(
        &self,
        branch: &BranchContext,
        decided: &Evidence,
        _prepared: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        match self.inner.store.commit(&branch.name, decided).await {
            Ok(CommitAnswer::Committed) => Ok(BranchOutcome::Committed),
            Ok(CommitAnswer::AbortedBefore) => Ok(BranchOutcome::Heuristic(HeuristicOutcome::Aborted)),
            Ok(CommitAnswer::NotFound) => Ok(BranchOutcome::Heuristic(HeuristicOutcome::Hazard)),
            Err(error) => Err(HookError::new(error.to_string())),
        }
    }

    async fn abort(
        &self,
        branch: &BranchContext,
        _prepared: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        self.take(branch);
        match self.inner.store.abort(&branch.name).await {
            Ok(true) => Ok(BranchOutcome::Aborted),
            Ok(false) => Ok(BranchOutcome::Heuristic(HeuristicOutcome::Committed)),
            Err(error) => Err(HookError::new(error.to_string())),
        }
    }

    async fn recover(&self, cluster: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        self.inner.store.held(cluster).await.map_err(|error| HookError::new(error.to_string()))
    }

    async fn forget(&self, branch: &BranchContext) {
        self.inner.store.forget(&branch.name).await;
    }
}
