//! The hooks that Pactum calls, implemented with a [`Store`].
//!
//! Before prepare, work is kept only in memory. If the process dies then, it has promised nothing and the
//! transaction aborts. After the vote everything is on disk, and no hook depends on this process's memory.

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use pactum::participant::{EnlistError, Enlister};
use pactum::resource::{
    BranchContext, BranchOutcome, Evidence, HookError, Operation, Prepared, PreparedBranch, PreparedName,
    Registration,
};
use pactum::{
    AbortKind, AbortReason, BranchId, Cluster, Context, HeuristicOutcome, Resource, ResourceName,
    TransactionId,
};

use super::store::{End, Freeze, Publication, StageError, Staged, Store};

/// A one-shot operation. Its payload is the file's name, a line feed, and the content.
const PUBLISH: &str = "publish";

/// A directory of published files. Cheap to clone; all clones are the same resource.
#[derive(Clone, Debug)]
pub struct FileResource {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    name: ResourceName,
    store: Store,
    enlister: OnceLock<Enlister>,
    /// Publications that are not prepared yet, oldest first. A branch id is unique only within its transaction.
    asked: Mutex<HashMap<(TransactionId, BranchId), Vec<Publication>>>,
}

/// A file could not be added to a transaction. It will not be published.
#[derive(Debug)]
pub enum PublishError {
    /// The file's name is not valid for [`Publication::new`].
    Name,
    /// The resource does not belong to a started participant.
    NotStarted,
    /// The coordinator did not accept the branch.
    NotEnlisted(EnlistError),
}

impl std::fmt::Display for PublishError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Name => f.write_str("the file's name is not valid"),
            Self::NotStarted => f.write_str("the resource does not belong to a started participant"),
            Self::NotEnlisted(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for PublishError {}

impl FileResource {
    /// Opens the directory `root` as a resource with this name, for files of at most `content_bytes_max`
    /// bytes.
    ///
    /// # Errors
    /// The name is invalid, or the disk failed.
    pub fn open(name: &str, root: &Path, content_bytes_max: usize) -> io::Result<Self> {
        let name =
            ResourceName::new(name).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let store = Store::open(root, content_bytes_max)?;
        Ok(Self {
            inner: Arc::new(Inner { name, store, enlister: OnceLock::new(), asked: Mutex::default() }),
        })
    }

    /// Publishes a file in the context's transaction. Nothing is written yet. Prepare finds out
    /// whether the directory accepts the file. A later file with the same name replaces this one.
    ///
    /// # Errors
    /// See [`PublishError`].
    pub async fn publish(
        &self,
        context: &Context,
        name: &str,
        bytes: impl Into<Arc<[u8]>>,
    ) -> Result<(), PublishError> {
        let publication = Publication::new(name, bytes).ok_or(PublishError::Name)?;
        let enlister = self.inner.enlister.get().ok_or(PublishError::NotStarted)?;
        // All files of a transaction get the same branch. No hook runs for it until the turn is dropped.
        let turn = enlister.begin(context, &self.inner.name).await.map_err(PublishError::NotEnlisted)?;
        self.asked().entry((context.id(), turn.branch())).or_default().push(publication);
        Ok(())
    }

    /// Adds work for a branch that no coordinator knows, for contract tests.
    pub fn hold(&self, branch: &BranchContext, publication: Publication) {
        self.asked().entry(key(&branch.name)).or_default().push(publication);
    }

    /// The published file with this name, if there is one.
    ///
    /// # Errors
    /// The disk failed.
    pub fn published(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.inner.store.published(name)
    }

    /// The number of prepared branches on disk.
    ///
    /// # Errors
    /// The disk failed.
    pub fn promises(&self) -> io::Result<usize> {
        Ok(self.inner.store.staged()?.len())
    }

    /// Prevents all changes to the directory, for instance during a backup.
    ///
    /// # Errors
    /// The disk failed.
    pub async fn freeze(&self) -> io::Result<Freeze> {
        self.blocking(Store::freeze).await
    }

    fn asked(&self) -> MutexGuard<'_, HashMap<(TransactionId, BranchId), Vec<Publication>>> {
        // No panic is possible while the lock is held.
        self.inner.asked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self, branch: &PreparedName) -> Option<Vec<Publication>> {
        self.asked().remove(&key(branch))
    }

    /// File operations block, so they run on threads for blocking work.
    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce(&Store) -> T + Send + 'static) -> T {
        let store = self.inner.store.clone();
        match tokio::task::spawn_blocking(move || work(&store)).await {
            Ok(value) => value,
            // Pass the panic on, since the SDK handles panics in hooks.
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_shutting_down) => std::future::pending().await,
            },
        }
    }

    fn evidence(&self, execution: &str) -> Evidence {
        // The execution identifies the staged files, and the anchor identifies the directory.
        Evidence::new(execution, self.inner.store.identity())
    }
}

impl Resource for FileResource {
    fn name(&self) -> &ResourceName {
        &self.inner.name
    }

    async fn check(&self) -> Result<Registration, HookError> {
        self.blocking(Store::check).await.map_err(disk)?;
        // No marker: it would allow one-phase commit, which needs two more hooks.
        Ok(Registration::new(self.inner.store.identity()))
    }

    fn bind(&self, enlister: Enlister) {
        drop(self.inner.enlister.set(enlister)); // called once
    }

    async fn prepare(
        &self,
        branch: &BranchContext,
        operation: Option<&Operation>,
    ) -> Result<Prepared, AbortReason> {
        let publications = match operation {
            None => self.take(&branch.name),
            Some(operation) => Some(vec![read(operation)?]),
        };
        let name = branch.name.clone();
        let Some(publications) = publications else {
            // Also if a file is staged: an earlier call may have voted no, and failed to remove it.
            return Err(no(AbortKind::LocalFailure, "the branch has ended, or its process restarted"));
        };
        let staged = self.blocking(move |store| {
            let staged = store.stage(&name, &publications);
            if let Err(StageError::Disk(_)) = &staged {
                // The file may be staged nevertheless. If this abort fails too, `recover` finds the file, and
                // the coordinator aborts it because this vote is no.
                drop(abort(store, &name, None));
            }
            staged
        });
        match staged.await {
            Ok(staged) => Ok(Prepared::Yes(self.evidence(&staged.execution))),
            Err(StageError::Refused(why)) => Err(no(AbortKind::VotedNo, &why)),
            Err(StageError::Disk(error)) => Err(no(AbortKind::LocalFailure, &error.to_string())),
        }
    }

    async fn commit(
        &self,
        branch: &BranchContext,
        decided: &Evidence,
        _prepared: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        // Rely on the disk and not on this process's memory.
        let (name, decided) = (branch.name.clone(), Arc::clone(&decided.execution));
        self.blocking(move |store| commit(store, &name, &decided)).await.map_err(disk)
    }

    async fn abort(
        &self,
        branch: &BranchContext,
        prepared: Option<&Evidence>,
    ) -> Result<BranchOutcome, HookError> {
        if self.take(&branch.name).is_some() {
            return Ok(BranchOutcome::Aborted);
        }
        let (name, prepared) =
            (branch.name.clone(), prepared.map(|evidence| Arc::clone(&evidence.execution)));
        self.blocking(move |store| abort(store, &name, prepared.as_deref())).await.map_err(disk)
    }

    async fn recover(&self, cluster: &Cluster) -> Result<Vec<PreparedBranch>, HookError> {
        let mut staged = self.blocking(Store::staged).await.map_err(disk)?;
        // Other clusters may have staged files here.
        staged.retain(|staged| staged.branch.cluster == *cluster);
        let found = |staged: Staged| PreparedBranch {
            evidence: self.evidence(&staged.execution),
            name: staged.branch,
        };
        Ok(staged.into_iter().map(found).collect())
    }

    async fn list_evidence(&self, cluster: &Cluster) -> Result<Vec<PreparedName>, HookError> {
        let ended = self.blocking(Store::ended).await.map_err(disk)?;
        Ok(ended.into_iter().filter(|branch| branch.cluster == *cluster).collect())
    }

    async fn forget(&self, branch: &BranchContext) {
        let name = branch.name.clone();
        if let Err(error) = self.blocking(move |store| store.forget(&name)).await {
            tracing::warn!(branch = %branch.name, %error, "evidence of an ended branch is kept for longer");
        }
    }
}

/// Publishes only the decided execution, then removes other staged files of the branch.
fn commit(store: &Store, branch: &PreparedName, decided: &str) -> io::Result<BranchOutcome> {
    let staged = store.staged_for(branch)?;
    if let Some(staged) = staged.as_ref().filter(|staged| staged.execution == decided) {
        return Ok(match store.end(staged, End::Committed)? {
            End::Committed => BranchOutcome::Committed,
            End::Aborted => BranchOutcome::Heuristic(HeuristicOutcome::Aborted),
        });
    }
    // A missing file does not mean success. The evidence tells how it ended.
    Ok(match store.end_of(branch, decided)? {
        Some(End::Committed) => {
            if let Some(another) = staged {
                store.end(&another, End::Aborted)?;
            }
            BranchOutcome::Committed
        }
        Some(End::Aborted) => BranchOutcome::Heuristic(HeuristicOutcome::Aborted),
        // It was never here, its evidence was deleted, or this is another directory.
        None => BranchOutcome::Heuristic(HeuristicOutcome::Hazard),
    })
}

/// Removes the branch's staged files. `prepared` is the execution that this process knows.
fn abort(store: &Store, branch: &PreparedName, prepared: Option<&str>) -> io::Result<BranchOutcome> {
    let end = match (store.staged_for(branch)?, prepared) {
        (Some(staged), _) => Some(store.end(&staged, End::Aborted)?),
        (None, Some(execution)) => store.end_of(branch, execution)?,
        (None, None) => store.was_committed(branch)?.then_some(End::Committed),
    };
    Ok(match end {
        Some(End::Committed) => BranchOutcome::Heuristic(HeuristicOutcome::Committed),
        Some(End::Aborted) | None => BranchOutcome::Aborted,
    })
}

fn read(operation: &Operation) -> Result<Publication, AbortReason> {
    if &*operation.name != PUBLISH {
        let message = format!("a directory of files has no operation {:?}", operation.name);
        return Err(no(AbortKind::VotedNo, &message));
    }
    let mut parts = operation.payload.splitn(2, |byte| *byte == b'\n');
    let name = parts.next().and_then(|name| std::str::from_utf8(name).ok());
    name.zip(parts.next())
        .and_then(|(name, content)| Publication::new(name, content))
        .ok_or_else(|| no(AbortKind::VotedNo, "the payload is not a file's name, a line feed, and content"))
}

fn key(branch: &PreparedName) -> (TransactionId, BranchId) {
    (branch.id, branch.branch)
}

fn no(kind: AbortKind, message: &str) -> AbortReason {
    AbortReason::new(kind, message)
}

fn disk(error: impl std::fmt::Display) -> HookError {
    HookError::new(error.to_string())
}
