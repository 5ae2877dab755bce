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
//! All rules are in the SQL functions of `idempotency/install.sql`, which other languages call too. `docs/guides/idempotency.md` describes them.

mod error;
mod exact;
mod key;
pub(crate) mod steps;
mod turns;

use serde::de::DeserializeOwned;
use sqlx::PgPool;

pub use self::error::KeyError;
pub use self::key::Key;
use crate::locks::lease;
use crate::outbox;
use crate::participant::hook_error::HookError;
use crate::postgres::install::Tables;

static TABLES: Tables = Tables::new(&[lease::INSTALL, outbox::INSTALL, INSTALL]);

const INSTALL: &str = include_str!("idempotency/install.sql");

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

/// Reads the result that an earlier call has stored.
pub(crate) fn replay<T: DeserializeOwned>(result: String) -> Result<T, KeyError> {
    let read = exact::from_str::<T>(&result);
    read.map_err(|error| KeyError::Committed { result, problem: error.to_string() })
}
