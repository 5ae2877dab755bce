//! [`Resource`] as a trait object.
//!
//! Sessions call all hooks through it.

use futures::future::BoxFuture;
use pactum_core::coordinator::{Operation, RegisterAnswer};
use pactum_core::deadlock::LockWait;
use pactum_core::id::{Cluster, PreparedName, ResourceName};
use pactum_core::outcome::BranchOutcome;
use pactum_core::vote::{AbortReason, Evidence};

use super::enlister::Enlister;
use super::examine::{BranchFinding, BranchPresence, BranchQuestion, PreparedFindings};
use super::hook_error::HookError;
use super::resource::{BranchContext, Prepared, PreparedBranch, Registration, Resource};

macro_rules! hooks {
    ($($hook:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {
        /// [`Resource`], as a trait object.
        #[allow(clippy::elidable_lifetime_names, reason = "only for the hooks without arguments")]
        pub(crate) trait DynResource: Send + Sync {
            fn name(&self) -> &ResourceName;
            fn bind(&self, enlister: Enlister);
            fn database_host(&self) -> Option<String>;
            $(fn $hook<'a>(&'a self, $($argument: $type),*) -> BoxFuture<'a, $output>;)*
        }

        #[allow(clippy::elidable_lifetime_names, reason = "only for the hooks without arguments")]
        impl<R: Resource> DynResource for R {
            fn name(&self) -> &ResourceName {
                Resource::name(self)
            }

            fn bind(&self, enlister: Enlister) {
                Resource::bind(self, enlister);
            }

            fn database_host(&self) -> Option<String> {
                Resource::database_host(self)
            }

            $(fn $hook<'a>(&'a self, $($argument: $type),*) -> BoxFuture<'a, $output> {
                Box::pin(Resource::$hook(self, $($argument),*))
            })*
        }
    };
}

hooks! {
    check() -> Result<Registration, HookError>;
    why_unfit() -> Result<Option<String>, HookError>;
    prepare(branch: &'a BranchContext, operation: Option<&'a Operation>) -> Result<Prepared, AbortReason>;
    commit(branch: &'a BranchContext, decided: &'a Evidence, prepared: Option<&'a Evidence>) -> Result<BranchOutcome, HookError>;
    abort(branch: &'a BranchContext, prepared: Option<&'a Evidence>) -> Result<BranchOutcome, HookError>;
    recover(cluster: &'a Cluster) -> Result<Vec<PreparedBranch>, HookError>;
    cancel_waits_for(branches: &'a [PreparedName]) -> Result<(), HookError>;
    catch_up(cluster: &'a Cluster) -> Result<(), HookError>;
    list_evidence(cluster: &'a Cluster) -> Result<Vec<PreparedName>, HookError>;
    forget(branch: &'a BranchContext) -> ();
    check_reachable() -> Result<(), HookError>;
    lock_waits() -> Result<Vec<LockWait>, HookError>;
    stop_waiting(branch: &'a BranchContext) -> ();
    commit_one_phase(branch: &'a BranchContext, operation: Option<&'a Operation>) -> RegisterAnswer;
    settle(branch: &'a BranchContext) -> RegisterAnswer;
    examine(questions: &'a [BranchQuestion]) -> Result<Vec<BranchFinding>, HookError>;
    examine_all(cluster: &'a Cluster, limit: usize) -> Result<PreparedFindings, HookError>;
    overrule(branch: &'a BranchContext, prepared: &'a Evidence, commit: bool) -> Result<BranchPresence, HookError>;
}
