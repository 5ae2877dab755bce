//! The hooks of the public resources are those of their shared state.
//!
//! They are called through a trait object. Their large futures would otherwise be compiled again in each crate that
//! attaches a resource.

/// Implements `Resource` for a type with a method `hooks`. Generic parameters come first, in brackets.
macro_rules! delegate_hooks {
    ([$($generics:tt)*] $resource:ty) => {
        const _: () = {
            use pactum_core::coordinator::{Operation, RegisterAnswer};
            use pactum_core::deadlock::LockWait;
            use pactum_core::id::{Cluster, PreparedName, ResourceName};
            use pactum_core::outcome::BranchOutcome;
            use pactum_core::vote::{AbortReason, Evidence};
            use $crate::participant::enlister::Enlister;
            use $crate::participant::examine::{BranchFinding, BranchPresence, BranchQuestion, PreparedFindings};
            use $crate::participant::hook_error::HookError;
            use $crate::participant::resource::{BranchContext, Prepared, PreparedBranch, Registration, Resource};

            impl<$($generics)*> Resource for $resource {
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
            }
        };
    };
    ($($hook:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {
        $(async fn $hook(&self, $($argument: $type),*) -> $output {
            self.hooks().$hook($($argument),*).await
        })*
    };
}
pub(crate) use delegate_hooks;
