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

mod exact;
mod turns;

use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use sqlx::PgPool;

use self::turns::Ticket;
use super::PostgresResource;
use super::branch::required::rows;
use super::declared::statement::Statement;
use super::driver::{Driver, SqlError};
use super::tables::install::Tables;
use super::tables::{lease, outbox};
use crate::application::{Begin, Pactum};
use crate::context::Context;
use crate::error::{AsError, TransactionError};
use crate::resource::errors::BranchError;
use crate::resource::hooks::HookError;
use crate::resource::options::BeginOptions;

static TABLES: Tables = Tables::new(&[lease::INSTALL, outbox::INSTALL, INSTALL]);

const INSTALL: &str = include_str!("tables/idempotency.sql");

const CLAIM: &str = "SELECT result FROM (SELECT pg_catalog.set_config('pactum.result_follows', 'on', true), \
     pactum_participant.claim_key($1::text, $2::text, $3::text, $4::text::interval) AS result) AS claim \
     WHERE result IS NOT NULL";

const STORE: &str = "SELECT FROM pactum_participant.store_result($1::text, $2::text, $3::text)";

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

/// The name that a caller has given to a request, with that request.
#[derive(Clone)]
#[must_use = "pass it to `idempotent`"]
pub struct Key {
    scope: String,
    name: String,
    request: String,
    keep: Option<Duration>,
    options: BeginOptions,
}

impl Key {
    /// `scope` says whose key it is, such as the caller's account: everyone with the same scope can get the result. `request` is
    /// all that makes it this request: the operation and its arguments.
    ///
    /// # Errors
    /// The request cannot be written as JSON.
    pub fn new(
        scope: impl Display,
        key: impl Display,
        request: &(impl Serialize + ?Sized),
    ) -> Result<Self, KeyError> {
        let mut request = serde_json::to_value(request).map_err(KeyError::json)?;
        // A hash map has another order each time.
        request.sort_all_objects();
        let (scope, name) = (scope.to_string(), key.to_string());
        Ok(Self { scope, name, request: request.to_string(), keep: None, options: BeginOptions::new() })
    }

    /// How long a repetition is recognised: 1 second to 366 days. Default: 24 hours.
    pub fn keep(self, time: Duration) -> Self {
        Self { keep: Some(time), ..self }
    }

    /// The options of the branch that stores the key. Give those with which the work begins that database.
    pub fn begin_with(self, options: BeginOptions) -> Self {
        Self { options, ..self }
    }

    fn statement(&self, sql: &'static str, text: &str) -> Statement {
        Statement::new(sql).bind(&*self.scope).bind(&*self.name).bind(text)
    }

    async fn claim<D: Driver>(
        &self,
        database: &PostgresResource<D>,
        tx: &Context,
    ) -> Result<Option<String>, KeyError> {
        let keep = self.keep.map(|time| format!("{} seconds", time.as_secs()));
        let claim = self.statement(CLAIM, &self.request).bind(keep);
        let mut branch = database.begin_with(tx, self.options).await?;
        let found = rows(branch.local(), claim, "the idempotency key was not claimed").await;
        found.map_err(KeyError::of_claim)?.first().map(|row| row.get(0)).transpose().map_err(KeyError::json)
    }

    async fn store<D: Driver>(
        &self,
        database: &PostgresResource<D>,
        tx: &Context,
        result: &str,
    ) -> Result<(), KeyError> {
        let mut branch = database.begin_with(tx, self.options).await?;
        rows(branch.local(), self.statement(STORE, result), "the result was not stored").await?;
        Ok(())
    }
}

/// Leaves out the request, which may be confidential.
impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").field("scope", &self.scope).field("name", &self.name).finish_non_exhaustive()
    }
}

/// This run has no effect. An earlier one with the same key may have committed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The caller's mistake. HTTP has the status 422 for it.
    #[error("the idempotency key was used for another request")]
    Reused,
    /// The key, its scope or its expiry is over a limit.
    #[error("{0}")]
    Invalid(String),
    /// The request cannot be written as JSON.
    #[error("the request or the result of an idempotency key does not fit JSON: {0}")]
    Json(String),
    /// The key's database has failed.
    #[error("the idempotency key could not be used")]
    Branch(#[source] BranchError),
    /// Another call has had the key for as long as this one could wait. HTTP has the status 409 for it.
    #[error("a request with this idempotency key still runs")]
    InUse(#[source] Option<BranchError>),
    /// An earlier call has committed, so do not send the request with a new key. Its result did not fit JSON, or the result's type
    /// has changed since.
    #[error("the request with this idempotency key has committed, but its result cannot be read: {problem}")]
    Committed {
        /// The stored JSON. Empty if the result could not be written.
        result: String,
        /// Why it cannot be read.
        problem: String,
    },
}

impl KeyError {
    fn json(error: impl Display) -> Self {
        Self::Json(error.to_string())
    }

    /// A wait for the key ends with `lock_timeout` or `statement_timeout`.
    fn of_claim(error: BranchError) -> Self {
        let BranchError::Ended(reason) = &error else { return error.into() };
        let has_waited =
            SqlError::of(reason).is_some_and(|cause| matches!(cause.sqlstate(), Some("55P03" | "57014")));
        if has_waited { Self::InUse(Some(error)) } else { error.into() }
    }
}

impl From<BranchError> for KeyError {
    fn from(error: BranchError) -> Self {
        let BranchError::Ended(reason) = &error else { return Self::Branch(error) };
        match SqlError::of(reason) {
            Some(cause) if cause.constraint() == Some("pactum_idempotency_key") => Self::Reused,
            Some(cause) if cause.sqlstate().is_some_and(|code| code.starts_with("22")) => {
                Self::Invalid(reason.to_string())
            }
            Some(_) | None => Self::Branch(error),
        }
    }
}

impl Pactum {
    /// Like [`atomic`](Self::atomic), but `work` commits at most once for a [`Key`]. Its result is stored with the key in
    /// `database`, which commits last. A repetition returns that result, and one that comes meanwhile waits.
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
        let once = move |tx: Context| async move {
            let resource = Arc::as_ptr(&database.inner).addr();
            let ticket = Ticket::new((resource, key.scope.clone(), key.name.clone()));
            let turn = tokio::time::timeout(tx.time_left(), ticket.turn()).await;
            let _turn = turn.map_err(|_elapsed| KeyError::InUse(None))?;
            if let Some(result) = key.claim(database, &tx).await? {
                let read = exact::from_str::<T>(&result);
                return read
                    .map_err(|error| E::from(KeyError::Committed { result, problem: error.to_string() }));
            }
            let value = work(tx.clone()).await?;
            // The work commits as it would without a key, also if no repetition can get its result.
            let result = serde_json::to_string(&value).unwrap_or_default();
            key.store(database, &tx, &result).await?;
            Ok(value)
        };
        self.atomic(once).await
    }
}
