//! The hooks of the public resources are those of their shared state.
//!
//! They are called through a trait object. Their large futures would otherwise be compiled again in each crate that
//! attaches a resource.

use pactum_core::coordinator::{Operation, RegisterAnswer};
use pactum_core::deadlock::LockWait;
use pactum_core::id::{Cluster, PreparedName, ResourceName};
use pactum_core::outcome::BranchOutcome;
use pactum_core::vote::{AbortReason, Evidence};

use super::postgres::driver::Driver;
use super::postgres::{LentResource, PostgresResource};
use crate::participant::Enlister;
use crate::session::examine::{BranchFinding, BranchPresence, BranchQuestion, PreparedFindings};
use crate::session::resource::{BranchContext, HookError, Prepared, PreparedBranch, Registration, Resource};

/// The body of `impl Resource` for a type with a method `hooks`.
macro_rules! delegate_hooks {
    () => {
        fn name(&self) -> &ResourceName {
            self.hooks().name()
        }

        fn bind(&self, enlister: Enlister) {
            self.hooks().bind(enlister);
        }

        fn database_host(&self) -> Option<String> {
            self.hooks().database_host()
        }

        delegate_hooks! {
            check() -> Result<Registration, HookError>;
            why_unfit() -> Result<Option<String>, HookError>;
            prepare(branch: &BranchContext, operation: Option<&Operation>) -> Result<Prepared, AbortReason>;
            commit(branch: &BranchContext, decided: &Evidence, prepared: Option<&Evidence>) -> Result<BranchOutcome, HookError>;
            abort(branch: &BranchContext, prepared: Option<&Evidence>) -> Result<BranchOutcome, HookError>;
            recover(cluster: &Cluster) -> Result<Vec<PreparedBranch>, HookError>;
            check_reachable() -> Result<(), HookError>;
            lock_waits() -> Result<Vec<LockWait>, HookError>;
            cancel_waits_for(branches: &[PreparedName]) -> Result<(), HookError>;
            stop_waiting(branch: &BranchContext) -> ();
            commit_one_phase(branch: &BranchContext, operation: Option<&Operation>) -> RegisterAnswer;
            settle(branch: &BranchContext) -> RegisterAnswer;
            examine(questions: &[BranchQuestion]) -> Result<Vec<BranchFinding>, HookError>;
            examine_all(cluster: &Cluster, limit: usize) -> Result<PreparedFindings, HookError>;
            overrule(branch: &BranchContext, prepared: &Evidence, commit: bool) -> Result<BranchPresence, HookError>;
        }
    };
    ($($hook:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {
        $(async fn $hook(&self, $($argument: $type),*) -> $output {
            self.hooks().$hook($($argument),*).await
        })*
    };
}

impl<D: Driver> Resource for PostgresResource<D> {
    delegate_hooks!();
}

impl Resource for super::lent::AnyLent {
    delegate_hooks!();
}

impl Resource for LentResource {
    delegate_hooks!();
}

#[cfg(feature = "mysql")]
impl Resource for super::mysql::MysqlResource {
    delegate_hooks!();
}
