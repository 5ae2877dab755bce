//! For applications: begin a transaction, call services inside it and commit, or submit it in one request.
//!
//! # Two ways to run a transaction
//!
//! [`Pactum::begin`](crate::Pactum::begin) returns a [`Transaction`](crate::Transaction) that you end yourself: `tx.commit().await?`.
//!
//! [`Pactum::atomic`](crate::Pactum::atomic) runs a closure, and runs it again after a deadlock, a lock timeout or a serialization failure. It
//! returns the closure's error type. That may be `anyhow::Error`, [`BoxError`](crate::BoxError), or a type of your own that converts from
//! [`TransactionError`](crate::TransactionError). If the compiler cannot infer it, name it:
//! `async |tx| -> Result<_, OrderError> { … }`.
//!
//! ```no_run
//! use pactum::{Certainty, Pactum, PactumError, PostgresResource};
//!
//! #[derive(Debug, thiserror::Error)]
//! enum OrderError {
//!     #[error("{0} is sold out")]
//!     SoldOut(String),
//!     #[error("the database has failed")]
//!     Database(#[from] sqlx::Error),
//!     #[error(transparent)]
//!     Pactum(PactumError),
//! }
//! pactum::errors_into!(OrderError::Pactum);
//!
//! async fn order(pactum: Pactum, stock: PostgresResource, item: String) -> &'static str {
//!     let ordered = pactum.atomic(async move |tx| {
//!         let take = sqlx::query("UPDATE items SET pieces = pieces - 1 WHERE name = $1 AND pieces > 0");
//!         match take.bind(&item).execute(&mut *stock.begin(&tx).await?).await?.rows_affected() {
//!             0 => Err(OrderError::SoldOut(item)),
//!             _ => Ok(()),
//!         }
//!     });
//!     match ordered.await {
//!         Ok(()) => "ordered",
//!         Err(OrderError::SoldOut(_)) => "sold out",
//!         Err(OrderError::Pactum(error)) if error.certainty() != Certainty::DidNotHappen => "not known yet",
//!         Err(_) => "not ordered",
//!     }
//! }
//! ```
//!
//! With anyhow, `error.downcast_ref::<TransactionError>()` finds Pactum's error.
//!
//! # How it works
//!
//! ```text
//!  begin ── gid made here, above the floor ──▶ Transaction ── .with(&tx) calls ──▶ branches named
//!  commit / submit / abort / outcome ──▶ ask: repeat until known ──▶ pipeline: one stream per coordinator
//! ```
//!
//! Invariants:
//! * Every repetition of a commit sends the same gid and the same branches. `client/ask.rs` says why that is enough.
//! * An unknown outcome is an error of its own and never guessed (law 5).
//! * Commit names the branches that calls reported. It never commits an incomplete list (law 9).
//!
//! A public `async fn` only awaits a plain function that returns a box. Otherwise each crate that awaits it would compile
//! all futures below it again.

pub use crate::client::Builder;
pub use crate::client::repeatable::Repeatable;
pub use crate::client::submit::Submit;
pub use crate::client::transaction::{Abort, Begin, BoxFuture, Commit};
