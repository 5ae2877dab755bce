//! Help for tests of your service, and of your own [`Resource`].
//!
//! # A service
//! `start_strict` (with the feature `embedded-lean`) returns a [`Pactum`](crate::Pactum) that accepts throw-away databases, and
//! [`Faults`] that make its next commit abort or end unknown.
//!
//! # A store
//! [`check_store`] tests the four hooks of a [`Store`](crate::Store).
//!
//! # A resource
//! Implement [`Fixture`] for your resource and call [`contract`] in a test. It returns the rules that it
//! checked, or the first broken rule. It never panics.
//!
//! ```no_run
//! # use pactum::testing::{Fixture, contract};
//! # async fn example(fixture: impl Fixture) {
//! let checked = contract(&fixture).await.unwrap();
//! assert!(checked.len() > 8);
//! # }
//! ```

mod contract;
#[cfg(feature = "embedded-lean")]
mod service;
mod steps;
mod store;

use std::future::Future;
use std::time::{Duration, Instant};

use pactum_core::coordinator::Operation;
use pactum_core::id::{BranchId, Cluster, Gid, Incarnation, PreparedName, TransactionId};
use uuid::Uuid;

pub use self::contract::{ContractBroken, contract};
#[cfg(feature = "embedded-lean")]
pub use self::service::start_strict;
pub use self::store::{StoreFault, check_store};
pub use crate::client::faults::{Fault, Faults};
#[cfg(feature = "mysql")]
use crate::mysql::MysqlResource;
#[cfg(feature = "mysql")]
use crate::mysql::branch::MysqlBranch;
use crate::participant::resource::{BranchContext, Resource};
use crate::postgres::PostgresResource;
use crate::postgres::branch::borrowed::PostgresBranch;
use crate::sql::errors::BranchError;
use crate::sql::options::BeginOptions;

/// Tells the contract tests how to change something in a resource, and how to see the change.
pub trait Fixture: Sync {
    /// The resource under test.
    type Resource: Resource;

    /// Makes a new resource over the same store, without any memory of earlier ones, as after a restart.
    fn restart(&self) -> impl Future<Output = Self::Resource> + Send;

    /// Makes a change that belongs to `key`, as the branch's open work, and enlists it. Keys are random and
    /// never reused.
    ///
    /// # Errors
    /// The work could not be done. The tests end with this text.
    fn work(
        &self,
        resource: &Self::Resource,
        branch: &BranchContext,
        key: u64,
    ) -> impl Future<Output = Result<(), String>> + Send;

    /// How often the change of `key` is visible outside of its transaction. Correct values are 0 and 1.
    ///
    /// # Errors
    /// The store could not be read. The tests end with this text.
    fn count(&self, key: u64) -> impl Future<Output = Result<u64, String>> + Send;

    /// Like [`work`](Self::work), but writes something else in the same place, which [`count`](Self::count) does not count.
    /// Returns `true`. The tests then check that the later of the two wins, and for that may call both with one branch. By default
    /// it returns `false`, which says that no change of this resource replaces another.
    ///
    /// # Errors
    /// The work could not be done.
    fn overwrite(
        &self,
        resource: &Self::Resource,
        branch: &BranchContext,
        key: u64,
    ) -> impl Future<Output = Result<bool, String>> + Send {
        let _ = (resource, branch, key);
        std::future::ready(Ok(false))
    }

    /// The one-shot operation that makes the change of `key`. `None` if the resource supports none.
    fn operation(&self, key: u64) -> Option<Operation> {
        let _ = key;
        None
    }

    /// A one-shot operation that the resource refuses. `None` if there is none.
    fn refused_operation(&self) -> Option<Operation> {
        None
    }

    /// Whether the resource keeps one durable entry for each branch, from before its work until after its end, as a journal
    /// does. It may then list open work as prepared, and must refuse a second execution of a branch.
    fn keeps_entries(&self) -> bool {
        false
    }
}

/// A branch with a new name, in a transaction that has no coordinator.
pub fn branch_context(cluster: &Cluster, time_left: Duration) -> BranchContext {
    BranchContext {
        name: PreparedName {
            cluster: cluster.clone(),
            id: TransactionId {
                incarnation: Incarnation::from_uuid(Uuid::new_v4()),
                gid: Gid::from_uuid(Uuid::now_v7()),
            },
            branch: BranchId::new(rand::random()),
        },
        deadline: Instant::now() + time_left,
    }
}

/// Begins a PostgreSQL branch without a coordinator. Its `enlist` gives it to the resource, whose hooks then
/// end it.
///
/// # Errors
/// As [`PostgresResource::begin_with`].
pub async fn begin(
    resource: &PostgresResource,
    branch: &BranchContext,
    options: BeginOptions,
) -> Result<PostgresBranch, BranchError> {
    resource.open(branch, options).await
}

/// Begins a branch at MySQL or MariaDB without a coordinator, like [`begin`].
///
/// # Errors
/// As [`MysqlResource::begin_with`].
#[cfg(feature = "mysql")]
pub async fn begin_mysql(
    resource: &MysqlResource,
    branch: &BranchContext,
    options: BeginOptions,
) -> Result<MysqlBranch, BranchError> {
    resource.open(branch, options).await
}

/// Reserves in a branch without a coordinator. The resource's hooks then end it.
///
/// # Errors
/// As [`Journaled::reserve`](crate::journal::Journaled::reserve).
#[cfg(feature = "journal")]
pub async fn reserve<Request, Receipt>(
    resource: &crate::journal::Journaled<Request, Receipt>,
    branch: &BranchContext,
    request: Request,
) -> Result<(), crate::journal::ReserveError>
where
    Request: serde::Serialize + serde::de::DeserializeOwned + 'static,
    Receipt: serde::Serialize + serde::de::DeserializeOwned + 'static,
{
    resource.reserve_in(branch, request).await
}

/// Gives a PostgreSQL branch to its resource without the checks that `enlist` makes, as if the branch had
/// failed right after them. `xid` is what the checks would have found.
pub fn hold_unseen(branch: PostgresBranch, xid: u64) {
    branch.hold_unseen(Some(xid));
}
