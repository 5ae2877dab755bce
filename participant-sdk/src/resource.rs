//! The hooks that the SDK calls to prepare, commit and abort a branch.
//!
//! A [`Resource`](crate::Resource) is a database, or anything else that can promise a change and later apply or undo it. Use
//! [`PostgresResource`](crate::PostgresResource), write the four hooks of a [`Store`](crate::Store), or implement the trait yourself.
//!
//! In a healthy system, each hook runs once for a branch, however many copies of the service run. A hook may run again after
//! an error, a crash, a lost answer or a restart. The SDK never asks to undo a decision. A panic in `prepare` is a no vote.
//! After a panic in `commit` or `abort` the hook is called again.
//!
//! One process calls one hook at a time for each branch. But `commit` or `abort` can run in two processes at once: if the
//! first has taken more than 10 s or has lost its coordinator, and after an error or a crash. Nobody can tell a slow process
//! from one that hangs. So the store must check and end a branch in one atomic step.
//!
//! A hook may wait as long as it needs, but it must not block its thread: that delays other hooks. Run
//! blocking or long computations in `tokio::task::spawn_blocking`.

#[cfg(feature = "mysql")]
pub mod mysql;
pub mod postgres;

// Types that an implementation of `Resource` needs, so that it depends only on this crate.
pub use pactum_core::coordinator::{Operation, RegisterAnswer};
pub use pactum_core::deadlock::{LockHolder, LockWait};
pub use pactum_core::id::PreparedName;
pub use pactum_core::outcome::BranchOutcome;
pub use pactum_core::vote::Evidence;

pub use crate::participant::examine::{
    BLOCKED_SESSIONS_MAX, BlockedSession, BranchFinding, BranchPresence, BranchQuestion, OTHER_CLUSTERS_MAX,
    OtherCluster, PreparedFindings,
};
pub use crate::participant::hook_error::HookError;
pub use crate::participant::resource::{BranchContext, Prepared, PreparedBranch, Registration};
pub use crate::postgres::declared::value::Parameter;
pub use crate::sql::handle::{Handle, HandleConnection};
pub use crate::sql::operation::{NoVote, OperationFuture};
pub use crate::sql::options::BeginOptions;
pub use crate::sql::transaction_view::TransactionView;
