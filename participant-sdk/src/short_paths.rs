//! Items of other modules that also have a short path, such as `pactum::Outcome`.

#[doc(no_inline)]
pub use crate::application::{
    AbortCause, AbortKind, AbortReason, CommitOrder, Connector, HeuristicOutcome, Outcome, Standing, Tls,
    Transaction,
};
#[doc(no_inline)]
pub use crate::context::WithTransaction;
#[doc(no_inline)]
pub use crate::error::{AbortError, BeginError, CommitError, ConnectError, OutcomeError, Refusal};
#[doc(no_inline)]
pub use crate::id::{Branch, BranchId, Cluster, Gid, Incarnation, InstanceId, ResourceName, TransactionId};
#[doc(no_inline)]
pub use crate::participant::Participant;
#[doc(no_inline)]
pub use crate::resource::postgres::follow_primary;
#[doc(no_inline)]
pub use crate::resource::{
    BranchError, Lease, LeaseError, PostgresBranch, PostgresHandle, Resource, SessionOptions, SqlError,
    Statement, Store, StoreResource,
};
#[cfg(feature = "mysql")]
#[doc(no_inline)]
pub use crate::resource::{MysqlBranch, MysqlHandle, MysqlResource};
