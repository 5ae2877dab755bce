//! The trait [`Resource`], and what its hooks take and return.

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Instant;

use pactum_core::coordinator::{Operation, RegisterAnswer};
use pactum_core::deadlock::LockWait;
use pactum_core::id::{Cluster, PreparedName, ResourceName};
use pactum_core::outcome::BranchOutcome;
use pactum_core::vote::{AbortReason, Evidence};

use super::enlister::Enlister;
use super::examine::{BranchFinding, BranchPresence, BranchQuestion, PreparedFindings};
use super::hook_error::HookError;

/// The hooks of one resource. See the [module](crate::resource) for how the SDK calls them.
///
/// Most stores need only the four hooks of [`Store`](crate::Store). This trait is for one that can prove how a branch has ended.
///
/// Six are required: `name`, `check`, `prepare`, `commit`, `abort` and `recover`. The others have defaults. Write them
/// for
/// * one-phase commits: `commit_one_phase` and `settle`
/// * operators: `database_host`, `why_unfit`, `examine`, `examine_all` and `overrule`
/// * deadlocks with other resources: `lock_waits` and `stop_waiting`
/// * branches that the resource enlists by itself: `bind`
/// * work that is still owed after a decision: `catch_up`
/// * data that is kept about ended branches: `list_evidence` and `forget`
///
/// The later of two writes must win. With [`Enlister::begin`], a transaction has one branch here, and the resource keeps its writes
/// in order. If it has several, they are prepared in any order, and committed oldest first.
pub trait Resource: Send + Sync + 'static {
    /// The resource's name. It must be the same in every process that uses the same database.
    fn name(&self) -> &ResourceName;

    /// Checks that the resource can keep the promises of the hooks, and describes it. Called at start,
    /// before each attach, and by the default of [`why_unfit`](Self::why_unfit). If it takes long, its future is dropped,
    /// and the resource is attached once it passes the check.
    ///
    /// # Errors
    /// A setting or version that would break a promise. Say how to fix it.
    fn check(&self) -> impl Future<Output = Result<Registration, HookError>> + Send;

    /// Prepares the branch. With an operation (one-shot transaction), runs the operation first. After
    /// `Ok(Prepared::Yes)` it must be possible to commit or abort the branch at any later time, even after a
    /// crash of this process or of the resource.
    ///
    /// # Errors
    /// The branch votes no, and should have ended without effect. If it could not be rolled back, `recover` must list
    /// it, and it is aborted later. So never answer yes only because the branch is prepared.
    fn prepare(
        &self,
        branch: &BranchContext,
        operation: Option<&Operation>,
    ) -> impl Future<Output = Result<Prepared, AbortReason>> + Send;

    /// Commits the execution `decided`, which this or another instance prepared. The effect is durable on
    /// return. After a failure, this hook and `abort` can [overlap](crate::resource) with the same call in another process.
    ///
    /// `prepared` is the execution that this process prepared, or `None` if it does not remember the branch.
    /// Then check what is prepared under that name. A missing branch is not a success (law 8): find out
    /// whether it was committed before. If not, return a heuristic outcome. If another execution is prepared,
    /// roll it back once the decided one is known to be committed.
    ///
    /// # Errors
    /// The branch has not ended, or that is not known. The hook is called again.
    fn commit(
        &self,
        branch: &BranchContext,
        decided: &Evidence,
        prepared: Option<&Evidence>,
    ) -> impl Future<Output = Result<BranchOutcome, HookError>> + Send;

    /// Ends the branch without effect, whether it is open, prepared or unknown.
    ///
    /// # Errors
    /// The branch has not ended, or that is not known. The hook is called again.
    fn abort(
        &self,
        branch: &BranchContext,
        prepared: Option<&Evidence>,
    ) -> impl Future<Output = Result<BranchOutcome, HookError>> + Send;

    /// Lists all prepared branches of the cluster, including those that other processes prepared.
    ///
    /// # Errors
    /// The list is not available. The hook is called again.
    fn recover(
        &self,
        cluster: &Cluster,
    ) -> impl Future<Output = Result<Vec<PreparedBranch>, HookError>> + Send;

    // ---- Optional ----

    /// Receives the [`Enlister`], with which the resource can enlist branches. Called once, before any other
    /// hook.
    fn bind(&self, enlister: Enlister) {
        drop(enlister);
    }

    /// Commits a transaction whose only branch this is. Insert the marker (gid, committed) as the last
    /// statement before COMMIT, with a plain insert. [`RegisterAnswer::Committed`] means durable. Only called
    /// if [`Registration::marker`] is set.
    fn commit_one_phase(
        &self,
        branch: &BranchContext,
        operation: Option<&Operation>,
    ) -> impl Future<Output = RegisterAnswer> + Send {
        let _ = (branch, operation);
        std::future::ready(RegisterAnswer::Unknown)
    }

    /// Finds out how a transaction with a single branch ended, or aborts it. Roll back the branch if it is
    /// open. Insert the marker (gid, aborted) if there is none, then read the marker in a second statement.
    /// The answer must be durable. Only called if [`Registration::marker`] is set.
    fn settle(&self, branch: &BranchContext) -> impl Future<Output = RegisterAnswer> + Send {
        let _ = branch;
        std::future::ready(RegisterAnswer::Unknown)
    }

    /// Where the resource's server runs, as `host:port`, for operators. Separate several hosts by commas, and never
    /// include a password.
    fn database_host(&self) -> Option<String> {
        None
    }

    /// Why the attached resource can no longer take part, and how to fix that. `None` if it can. Operators see the
    /// answer, and no transaction depends on it.
    ///
    /// Once a coordinator has asked for operators, it is called every 15 s, and more often after a problem. Runs at the same
    /// time as other hooks, and is dropped after 10 s. By default this is the error of [`check`](Self::check).
    ///
    /// # Errors
    /// It could not be checked. Operators see this error if no check has passed for 30 s.
    fn why_unfit(&self) -> impl Future<Output = Result<Option<String>, HookError>> + Send {
        async move { Ok(self.check().await.err().map(|error| error.to_string())) }
    }

    /// Reports what the resource knows about each of these branches, for an operator. Must not change
    /// anything. Return one finding for each question, in any order. A branch without a finding counts as
    /// unknown.
    ///
    /// This runs at the same time as other hooks and must not hold up any of them. Its future is dropped
    /// after a few seconds. By default it reports what [`recover`](Self::recover) lists as prepared.
    ///
    /// # Errors
    /// Nothing could be found out. Say why.
    fn examine(
        &self,
        questions: &[BranchQuestion],
    ) -> impl Future<Output = Result<Vec<BranchFinding>, HookError>> + Send {
        async move {
            let Some(first) = questions.first() else { return Ok(Vec::new()) };
            let listed = self.recover(&first.name.cluster).await?;
            let find =
                |question: &BranchQuestion| match listed.iter().find(|listed| listed.name == question.name) {
                    Some(found) => found.clone().into(),
                    None => BranchFinding::new(question.name.clone(), BranchPresence::Unknown)
                        .with_note("it is not listed as prepared, and this resource keeps no evidence"),
                };
            Ok(questions.iter().map(find).collect())
        }
    }

    /// Reports on all prepared branches of the cluster, oldest first, and at most `limit`. The rules of
    /// [`examine`](Self::examine) apply.
    ///
    /// By default this is what [`recover`](Self::recover) lists.
    ///
    /// # Errors
    /// The list is not available. Say why.
    fn examine_all(
        &self,
        cluster: &Cluster,
        limit: usize,
    ) -> impl Future<Output = Result<PreparedFindings, HookError>> + Send {
        async move {
            let listed = self.recover(cluster).await?;
            Ok(PreparedFindings::first(limit, listed.into_iter().map(BranchFinding::from)))
        }
    }

    /// Ends the execution `prepared` of a branch on an operator's request, whatever was decided. Returns the
    /// branch's state after that. If that execution is not prepared, do nothing but report how it ended, or
    /// that this is unknown. A reported commit or abort must be durable. A later [`commit`](Self::commit) or
    /// [`abort`](Self::abort) must also notice how the branch ended.
    ///
    /// Runs at the same time as other hooks. By default the request is refused.
    ///
    /// # Errors
    /// Nothing was done. Say why.
    fn overrule(
        &self,
        branch: &BranchContext,
        prepared: &Evidence,
        commit: bool,
    ) -> impl Future<Output = Result<BranchPresence, HookError>> + Send {
        let _ = (branch, prepared, commit);
        std::future::ready(Err(HookError::new(
            "Pactum cannot overrule this resource: end the branch with the resource's own tools",
        )))
    }

    /// Asks the store for any answer. If this fails or hangs for the patience, by default 10 s, the resource counts as down until
    /// it succeeds again. Transactions that need the resource then fail at once, instead of waiting for their deadlines.
    ///
    /// Called twice a second, and more often while it fails. Runs at the same time as other hooks, and is dropped after 2 s.
    /// By default the resource never counts as down.
    ///
    /// # Errors
    /// The store cannot be reached. Say why.
    fn check_reachable(&self) -> impl Future<Output = Result<(), HookError>> + Send {
        std::future::ready(Ok(()))
    }

    /// Reports which branches wait for locks at this resource now, and for whom. From this coordinators recognise a
    /// deadlock that leads through another resource, and abort one of its transactions. At most 256 waits are sent.
    ///
    /// Called twice a second, up to twenty times a second after the waits have changed, and every few milliseconds after a
    /// transaction of a reported wait has aborted. It should do nothing if no branch has been open since the last call. Runs
    /// at the same time as other hooks. By default nothing is reported.
    ///
    /// # Errors
    /// It is not known. Say why.
    fn lock_waits(&self) -> impl Future<Output = Result<Vec<LockWait>, HookError>> + Send {
        std::future::ready(Ok(Vec::new()))
    }

    /// The branch will abort, but `prepare` or `commit_one_phase` is still running for it. If that waits for a lock, make
    /// it fail, so that others need not wait for the branch. Runs at the same time as that hook. By default nothing is
    /// done.
    fn stop_waiting(&self, branch: &BranchContext) -> impl Future<Output = ()> + Send {
        let _ = branch;
        std::future::ready(())
    }

    /// Cancels this service's statements that wait for a lock of these prepared branches, which wait for a service that is down.
    /// [`Pactum::recovered`](crate::client::Pactum::recovered) does not wait for such branches if this succeeds. It is then called regularly
    /// until they have ended, so that no migration queues behind them.
    ///
    /// # Errors
    /// The resource cannot do that, which is the default.
    fn cancel_waits_for(
        &self,
        branches: &[PreparedName],
    ) -> impl Future<Output = Result<(), HookError>> + Send {
        let _ = branches;
        std::future::ready(Err(HookError::new(
            "the resource cannot cancel the statements that wait for a branch",
        )))
    }

    /// Tries once more what earlier processes still owe for decided branches, which [`recover`](Self::recover) does not list.
    /// Called by [`Pactum::recovered`](crate::client::Pactum::recovered), and dropped at its time limit. By default nothing is done.
    ///
    /// # Errors
    /// Something is still owed. That is logged.
    fn catch_up(&self, cluster: &Cluster) -> impl Future<Output = Result<(), HookError>> + Send {
        let _ = cluster;
        std::future::ready(Ok(()))
    }

    /// Lists the ended branches of the cluster whose evidence the store still has, also those of other and earlier processes.
    /// The SDK calls this every 10 s, and then [`forget`](Self::forget) for each branch that no coordinator will ask about again.
    /// Leave out the markers of one-phase commits, since applications may ask for these outcomes later.
    ///
    /// # Errors
    /// The list is not available. The hook is called again.
    fn list_evidence(
        &self,
        cluster: &Cluster,
    ) -> impl Future<Output = Result<Vec<PreparedName>, HookError>> + Send {
        let _ = cluster;
        std::future::ready(Ok(Vec::new()))
    }

    /// The branch has ended, and its data can be deleted. This hook may be repeated, and may run in two processes at once.
    /// Without [`list_evidence`](Self::list_evidence), it is never called for the last 100 000 branches before a restart.
    fn forget(&self, branch: &BranchContext) -> impl Future<Output = ()> + Send {
        let _ = branch;
        std::future::ready(())
    }
}

/// Describes a resource to the coordinator.
///
/// ```
/// use pactum::resource::Registration;
///
/// let registration = Registration::new("files:/srv/orders").with_setting("format", "2");
/// assert!(!registration.marker);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Registration {
    /// Distinguishes this resource from a copy of it. For PostgreSQL: the system identifier and the database.
    /// At most 256 bytes.
    pub identity: String,
    /// Whether it has a marker table, so that a transaction with one branch needs no record in the log.
    pub marker: bool,
    /// Settings and versions that help an operator, for example `server_version`. The first 30 are sent. Keys
    /// are cut to 64 bytes and values to 256. Never include a secret.
    pub settings: BTreeMap<String, String>,
    /// Identities (or their beginnings) of resources that this one has replaced for good. Their branches are
    /// ended here. The first 16 are sent, with at most 256 bytes each.
    pub replaces: Vec<String>,
    /// See [`Self::with_nested_branches`].
    pub(crate) nests_branches: bool,
}

impl Registration {
    /// Describes a resource without a marker table.
    pub fn new(identity: impl Into<String>) -> Self {
        Self { identity: identity.into(), ..Self::default() }
    }

    /// Sets whether the resource has a marker table.
    #[must_use]
    pub fn with_marker(self, marker: bool) -> Self {
        Self { marker, ..self }
    }

    /// Adds a setting that operators will see.
    #[must_use]
    pub fn with_setting(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.insert(name.into(), value.into());
        self
    }

    /// Says that submitted operations take locks here. A transaction's operations at such resources run one after the other,
    /// in the order of the resources' names, so that they cause no deadlock across them.
    #[must_use]
    pub fn with_ordered_operations(self) -> Self {
        let (name, value) = pactum_proto::hello::ORDERED_OPERATIONS;
        self.with_setting(name, value)
    }

    /// Says that the order of commits does not decide which write wins, as in a database, where a write locks its row. Each
    /// branch of a transaction then has its own place in the commit order, so the newest commits first. By default they share
    /// the place of the first, and commit oldest first. Pactum's own resources say this, and so does a wrapper that returns
    /// their registration.
    #[must_use]
    pub fn with_nested_branches(self) -> Self {
        Self { nests_branches: true, ..self }
    }

    /// Adds the identity of a resource that this one has replaced, or the beginning of such identities.
    #[must_use]
    pub fn with_replaced(mut self, identity: impl Into<String>) -> Self {
        self.replaces.push(identity.into());
        self
    }
}

/// A branch, as the hooks get it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BranchContext {
    /// The branch's name, also inside the database.
    pub name: PreparedName,
    /// The transaction's deadline. It limits lock waits before the vote, and has no meaning afterwards.
    pub deadline: Instant,
}

/// The result of a successful prepare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Prepared {
    /// Prepared. The evidence identifies this execution.
    Yes(Evidence),
    /// The branch changed nothing. It has ended and holds no locks.
    ReadOnly,
}

/// A branch found prepared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreparedBranch {
    /// Its name.
    pub name: PreparedName,
    /// The execution that is prepared.
    pub evidence: Evidence,
}

impl From<PreparedBranch> for BranchFinding {
    fn from(prepared: PreparedBranch) -> Self {
        Self::prepared(prepared.name, prepared.evidence)
    }
}
