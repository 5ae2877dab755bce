//! Keeps apart why a transaction with a key has failed. The caller's error type may not show that.

use std::error::Error;
use std::marker::PhantomData;

use crate::error::{AsError, TransactionError};
use crate::idempotency::KeyError;

pub(super) enum KeyedFailure<E> {
    Work(E),
    Key(KeyError),
    Transaction(TransactionError),
}

impl<E: From<TransactionError> + From<KeyError>> KeyedFailure<E> {
    /// Whether all of the work is certainly rolled back.
    pub(super) fn is_abort(&self) -> bool {
        matches!(self, Self::Work(_) | Self::Key(_) | Self::Transaction(TransactionError::Aborted { .. }))
    }

    pub(super) fn into_error(self) -> E {
        match self {
            Self::Work(error) => error,
            Self::Key(error) => error.into(),
            Self::Transaction(error) => error.into(),
        }
    }
}

impl<E> From<TransactionError> for KeyedFailure<E> {
    fn from(error: TransactionError) -> Self {
        Self::Transaction(error)
    }
}

/// The kind of a [`KeyedFailure`] whose inner error has this kind.
pub(super) struct KeyedKind<Kind>(PhantomData<Kind>);

impl<E: AsError<Kind>, Kind> AsError<KeyedKind<Kind>> for KeyedFailure<E> {
    fn as_error(&self) -> &(dyn Error + 'static) {
        match self {
            Self::Work(error) => AsError::<Kind>::as_error(error),
            Self::Key(error) => AsError::<()>::as_error(error),
            Self::Transaction(error) => AsError::<()>::as_error(error),
        }
    }
}
