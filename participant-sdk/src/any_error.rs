//! One type for all errors that a request can get from Pactum.

use crate::catch_up::CatchUpError;
use crate::error::{BeginError, Certainty, CommitError, TransactionError};
#[cfg(feature = "outbox")]
use crate::idempotency::KeyError;
#[cfg(feature = "journal")]
use crate::journal::ReserveError;
use crate::locks::lease::LeaseError;
use crate::participant::enlister::EnlistError;
use crate::snapshot::SnapshotError;
use crate::sql::errors::BranchError;

/// Any error that a request can get from Pactum. Give your error enum one variant of this type, and name it in
/// [`errors_into!`](crate::errors_into).
// No variant is `#[error(transparent)]`. That would hide the inner error from the chain of sources, where `atomic`
// looks for it to decide whether to retry the transaction.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PactumError {
    /// The transaction as a whole has failed, or its outcome is unknown.
    #[error("{0}")]
    Transaction(#[from] TransactionError),
    /// A database or a store could not join the transaction.
    #[error("{0}")]
    Branch(#[from] BranchError),
    /// A custom resource could not join the transaction.
    #[error("{0}")]
    Enlist(#[from] EnlistError),
    /// The program could not [catch up](crate::catch_up): its wait for other transactions to finish committing has
    /// failed.
    #[error("{0}")]
    CatchUp(#[from] CatchUpError),
    /// A lease could not be taken or kept.
    #[error("{0}")]
    Lease(#[from] LeaseError),
    /// A snapshot could not be taken.
    #[error("{0}")]
    Snapshot(#[from] SnapshotError),
    /// An idempotency key was refused.
    #[cfg(feature = "outbox")]
    #[error("{0}")]
    Key(#[from] KeyError),
    /// A reservation in a remote system, such as a payment provider, was refused or has failed.
    #[cfg(feature = "journal")]
    #[error("{0}")]
    Reserve(#[from] ReserveError),
}

impl PactumError {
    /// Whether the transaction that has returned this error may have committed.
    pub fn certainty(&self) -> Certainty {
        #[cfg(feature = "outbox")]
        if let Self::Key(KeyError::Committed { .. } | KeyError::InUse(_)) = self {
            return Certainty::MayHaveHappened;
        }
        if let Self::Transaction(error) = self { error.certainty() } else { Certainty::DidNotHappen }
    }
}

impl From<BeginError> for PactumError {
    fn from(error: BeginError) -> Self {
        Self::Transaction(error.into())
    }
}

impl From<CommitError> for PactumError {
    fn from(error: CommitError) -> Self {
        Self::Transaction(error.into())
    }
}

/// Lets `?` convert each of Pactum's errors into one variant of your enum, which holds a [`PactumError`].
///
/// ```
/// #[derive(Debug, thiserror::Error)]
/// enum OrderError {
///     #[error(transparent)]
///     Database(#[from] sqlx::Error),
///     #[error(transparent)]
///     Pactum(pactum::PactumError),
/// }
/// pactum::errors_into!(OrderError::Pactum);
/// ```
#[macro_export]
macro_rules! errors_into {
    ($target:ident::$variant:ident) => {
        $crate::errors_into!(@each $target::$variant:
            $crate::TransactionError, $crate::BeginError, $crate::CommitError, $crate::BranchError, $crate::LeaseError,
            $crate::participant::EnlistError, $crate::catch_up::CatchUpError, $crate::snapshot::SnapshotError);
        $crate::key_errors_into!($target::$variant);
        $crate::reserve_errors_into!($target::$variant);
    };
    (@each $target:ident::$variant:ident: $($error:ty),*) => {
        $(impl ::core::convert::From<$error> for $target {
            fn from(error: $error) -> Self {
                Self::$variant($crate::PactumError::from(error))
            }
        })*
    };
}

// A `cfg` inside a macro would test the features of the calling crate, not ours. So each helper macro below is defined
// twice: with its conversion if our feature is on, and empty if the feature is off.

#[cfg(feature = "outbox")]
#[doc(hidden)]
#[macro_export]
macro_rules! key_errors_into {
    ($target:ident::$variant:ident) => {
        $crate::errors_into!(@each $target::$variant: $crate::idempotency::KeyError);
    };
}

#[cfg(not(feature = "outbox"))]
#[doc(hidden)]
#[macro_export]
macro_rules! key_errors_into {
    ($target:ident::$variant:ident) => {};
}

#[cfg(feature = "journal")]
#[doc(hidden)]
#[macro_export]
macro_rules! reserve_errors_into {
    ($target:ident::$variant:ident) => {
        $crate::errors_into!(@each $target::$variant: $crate::journal::ReserveError);
    };
}

#[cfg(not(feature = "journal"))]
#[doc(hidden)]
#[macro_export]
macro_rules! reserve_errors_into {
    ($target:ident::$variant:ident) => {};
}
