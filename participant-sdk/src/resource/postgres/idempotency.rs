//! A transaction that takes effect once, however often its request is sent. Needs the feature `outbox`.
//!
//! ```no_run
//! # async fn example(pactum: pactum::Pactum, orders: pactum::PostgresResource, header: &str) -> Result<(), pactum::BoxError> {
//! use pactum::idempotency::{self, Key};
//!
//! idempotency::install(orders.own_pool()).await?; // once for the database
//! let key = Key::new("customer 7", header, &("order", "lamp"))?;
//! let number: i64 = pactum
//!     .idempotent(&orders, &key, async |tx| -> Result<_, pactum::BoxError> {
//!         let insert = sqlx::query_scalar("INSERT INTO orders (item) VALUES ('lamp') RETURNING id");
//!         Ok(insert.fetch_one(&mut *orders.begin(&tx).await?).await?)
//!     })
//!     .await?;
//! # Ok(())
//! # }
//! ```
//!
//! All rules are in the SQL functions of `tables/idempotency.sql`, which other languages call too. `docs/idempotency.md` describes them.

mod error;
mod exact;
mod failure;
mod key;
pub(super) mod locks;
mod steps;
mod turns;

use std::sync::{Mutex, PoisonError};

use serde::Serialize;
use serde::de::DeserializeOwned;
use sqlx::PgPool;

pub use self::error::KeyError;
use self::failure::{Around, Failure};
pub use self::key::Key;
use self::steps::Call;
use super::PostgresResource;
use super::driver::Driver;
use super::tables::install::Tables;
use super::tables::{lease, outbox};
use crate::application::{Begin, Pactum};
use crate::context::Context;
use crate::error::{AsError, TransactionError};
use crate::session::resource::HookError;

static TABLES: Tables = Tables::new(&[lease::INSTALL, outbox::INSTALL, INSTALL]);

const INSTALL: &str = include_str!("tables/idempotency.sql");

/// Creates [the outbox and the inbox](outbox::install), and adds keys to the inbox. Can be repeated, and then updates the SQL
/// functions of an earlier version, if the role owns them.
///
/// # Errors
/// The database cannot be reached, its inbox is busy for 2 s, or the role may not change it. In that case run [`install_sql`] as
/// its owner.
pub async fn install(pool: &PgPool) -> Result<(), HookError> {
    TABLES.install(pool).await
}

/// The SQL that [`install()`] runs.
pub fn install_sql() -> String {
    TABLES.sql().to_owned()
}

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
        work: impl FnOnce(Context) -> W + Clone,
    ) -> Result<T, E>
    where
        T: Serialize + DeserializeOwned,
        W: Future<Output = Result<T, E>>,
        E: From<TransactionError> + From<KeyError> + AsError<Kind>,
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
        work: impl FnOnce(Context) -> W + Clone,
    ) -> Result<T, E>
    where
        T: Serialize + DeserializeOwned,
        W: Future<Output = Result<T, E>>,
        E: From<TransactionError> + From<KeyError> + AsError<Kind>,
    {
        let pactum = self.pactum();
        let call = Call { pactum: &pactum, inner: &database.inner, key };
        // The deadline of the last run that has begun the work.
        let worked_until = &Mutex::new(None);
        let once = move |tx: Context| async move {
            let stored = call.enter(&tx).await.map_err(Failure::<E>::Key)?;
            if let Some(result) = stored {
                return replay::<T>(result).map_err(Failure::<E>::Key);
            }
            *worked_until.lock().unwrap_or_else(PoisonError::into_inner) = Some(tx.deadline());
            let value = work(tx.clone()).await.map_err(Failure::Work)?;
            // The work commits as it would without a key, also if no repetition can get its result.
            let result = serde_json::to_string(&value).unwrap_or_default();
            call.store(database, &tx, &result)
                .await
                .map_err(KeyError::of_claim)
                .map_err(Failure::<E>::Key)?;
            Ok(value)
        };
        let failure = match self.named_after::<W>().atomic::<T, Failure<E>, _, Around<Kind>>(once).await {
            Ok(value) => return Ok(value),
            Err(failure) => failure,
        };
        let deadline = *worked_until.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(deadline) = deadline.filter(|_| failure.is_abort()) else {
            return Err(failure.into_error());
        };
        match call.look_again(deadline).await? {
            Some(result) => Ok(replay(result)?),
            None => Err(failure.into_error()),
        }
    }
}

fn replay<T: DeserializeOwned>(result: String) -> Result<T, KeyError> {
    let read = exact::from_str::<T>(&result);
    read.map_err(|error| KeyError::Committed { result, problem: error.to_string() })
}
