//! Runs a closure at most once for an idempotency key. The steps in the key's database are in `idempotency/steps.rs`.

mod failure;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_core::id::{Cluster, TransactionId};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::failure::{KeyedFailure, KeyedKind};
use super::Pactum;
use super::repeatable::{Cloned, Repeatable};
use super::transaction::Begin;
use super::unfinished::unfinished;
use crate::context::Context;
use crate::error::{AsError, FromTransactionError, Unreachable};
use crate::idempotency::steps::{KeyCoordinators, KeyedCall};
use crate::idempotency::{Key, KeyError, replay};
use crate::postgres::PostgresResource;
use crate::postgres::driver::Driver;

impl Pactum {
    /// Like [`atomic`](Self::atomic), but `work` commits at most once for a [`Key`]. Its result is stored with the key in
    /// `database`. A repetition returns that result, and one that comes meanwhile waits. The work has the same commit order,
    /// isolation and connections as without a key.
    ///
    /// # Errors
    /// As of `atomic`, or a [`KeyError`]. An error is not stored. After each, also an unknown outcome, the call may be repeated.
    pub async fn idempotent<T, E, W, Kind>(
        &self,
        database: &PostgresResource<impl Driver>,
        key: &Key,
        work: impl FnOnce(Context) -> W + Repeatable,
    ) -> Result<T, E>
    where
        T: Serialize + DeserializeOwned,
        E: FromTransactionError + From<KeyError> + AsError<Kind>, // write `async |tx| -> Result<_, BoxError> { … }`
        W: Future<Output = Result<T, E>>,
    {
        self.begin().idempotent(database, key, work).await
    }
}

impl Begin {
    /// [`Pactum::idempotent`] with these options.
    ///
    /// # Errors
    /// The same.
    pub async fn idempotent<T, E, W, Kind>(
        self,
        database: &PostgresResource<impl Driver>,
        key: &Key,
        work: impl FnOnce(Context) -> W + Repeatable,
    ) -> Result<T, E>
    where
        T: Serialize + DeserializeOwned,
        E: FromTransactionError + From<KeyError> + AsError<Kind>, // write `async |tx| -> Result<_, BoxError> { … }`
        W: Future<Output = Result<T, E>>,
    {
        let pactum = Pactum { shared: Arc::clone(&self.shared) };
        let call = KeyedCall::new(&pactum, database, key);
        // The deadline of the last run that has begun the work.
        let worked_until = &Mutex::new(None);
        let work = Cloned(work);
        let once = move |tx: Context| async move {
            // This makes the closure own the wrapper, and not only its field.
            let Cloned(work) = { work };
            let stored = call.enter(&tx).await.map_err(KeyedFailure::<E>::Key)?;
            if let Some(result) = stored {
                return replay::<T>(result).map_err(KeyedFailure::<E>::Key);
            }
            *worked_until.lock() = Some(tx.deadline());
            let value = work(tx.clone()).await.map_err(KeyedFailure::Work)?;
            // The work commits as it would without a key, also if no repetition can get its result.
            let result = serde_json::to_string(&value).unwrap_or_default();
            call.store(database, &tx, &result)
                .await
                .map_err(KeyError::of_claim)
                .map_err(KeyedFailure::<E>::Key)?;
            Ok(value)
        };
        let failure =
            match self.named_after::<W>().atomic::<T, KeyedFailure<E>, _, KeyedKind<Kind>>(once).await {
                Ok(value) => return Ok(value),
                Err(failure) => failure,
            };
        let deadline = *worked_until.lock();
        let Some(deadline) = deadline.filter(|_| failure.is_abort()) else {
            return Err(failure.into_error());
        };
        match call.look_again(deadline).await? {
            Some(result) => Ok(replay(result)?),
            None => Err(failure.into_error()),
        }
    }
}

impl KeyCoordinators for Pactum {
    fn cluster(&self) -> Option<Cluster> {
        Pactum::cluster(self)
    }

    fn unfinished<'a>(
        &'a self,
        ids: &'a BTreeSet<TransactionId>,
    ) -> BoxFuture<'a, Result<BTreeSet<TransactionId>, Unreachable>> {
        unfinished(&self.shared, ids)
    }
}
