//! Atomic transactions across databases and services. All work of a transaction commits, or none of it, even if processes
//! crash meanwhile.
//!
//! # What a service needs
//!
//! | Type | What you do with it |
//! |---|---|
//! | [`Pactum`] | Start it once, add your databases, and run each transaction with [`atomic`](Pactum::atomic). |
//! | [`Context`] | Your closure gets it as `tx`. Pass it to the code that works in the transaction. |
//! | [`PostgresResource`] | It stands for a database. Run statements on [`orders.on(&tx)`](PostgresResource::on), which needs the feature `executor`. |
//! | [`ContextLayer`] | It carries a transaction to another service, which calls [`participate`](Pactum::participate). |
//! | [`Store`] | Implement its four hooks to include files or another store. |
//! | [`StoreResource`] | It stands for such a store. Add changes to it in a transaction. |
//! | [`PactumError`] | Any error of Pactum converts into it. Before you repeat work, ask its [`certainty`](PactumError::certainty). |
//!
//! # Example
//!
//! A service makes one [`Pactum`], and adds its databases. The caller runs a closure with [`atomic`](Pactum::atomic). `Ok`
//! commits, and `Err` aborts:
//!
//! ```no_run
//! use pactum::{ContextLayer, Pactum};
//! use tower::Layer as _;
//! # struct StockClient<S>(S);
//! # impl<S> StockClient<S> {
//! #     fn new(channel: S) -> Self { Self(channel) }
//! #     async fn take(&self, _item: &str) -> std::io::Result<()> { Ok(()) }
//! # }
//!
//! # async fn example<C>(channel: C) -> anyhow::Result<()> {
//! let pactum = Pactum::connect_strict("http://127.0.0.1:7600").await?;
//! let orders = pactum.connect_postgres("orders", "postgres://me@localhost/orders").await?;
//! // The layer passes the transaction along with each call of a tower client, such as one of tonic.
//! let stock = StockClient::new(ContextLayer::client().layer(channel));
//!
//! let ordered = pactum.atomic(async |tx| {
//!     sqlx::query("INSERT INTO orders VALUES ('lamp')").execute(orders.on(&tx)).await?;
//!     stock.take("lamp").await?;
//!     Ok(())
//! });
//! ordered.await
//! # }
//! ```
//!
//! The called service runs its closure with [`participate`](Pactum::participate). Its work commits or aborts with that of
//! the caller:
//!
//! ```no_run
//! use axum::{Router, extract::State, http::StatusCode, routing::post};
//! use pactum::{ContextLayer, Pactum, PostgresResource};
//!
//! async fn take(State((pactum, stock)): State<(Pactum, PostgresResource)>, item: String) -> Result<(), StatusCode> {
//!     let taken = pactum.participate(async |tx| {
//!         let take = sqlx::query("UPDATE items SET pieces = pieces - 1 WHERE name = $1").bind(&item);
//!         take.execute(stock.on(&tx)).await.map_err(|_| StatusCode::CONFLICT)?;
//!         Ok(())
//!     });
//!     taken.await
//! }
//!
//! # async fn example(listener: tokio::net::TcpListener) -> anyhow::Result<()> {
//! let pactum = Pactum::connect_strict("http://127.0.0.1:7600").await?;
//! let stock = pactum.connect_postgres("stock", "postgres://me@localhost/stock").await?;
//! let routes = Router::new().route("/take", post(take)).with_state((pactum, stock));
//! axum::serve(listener, routes.layer(ContextLayer::server())).await?;
//! # Ok(())
//! # }
//! ```
//!
//! Both connect to a coordinator, which `pactum serve` starts. A single service needs none: with the feature `embedded-lean`,
//! `Pactum::embedded_strict` runs one inside it.
//!
//! # The rule
//!
//! **A program has the effect that it would have with nested local transactions, but atomically. Otherwise it gets an error and
//! has no effect, or it is told that the outcome is unknown.** Each database has one local transaction, from its first use
//! until the outermost commit. The word `strict` in a constructor's name stands for this rule, which always holds. Pactum refuses:
//!
//! * a `COMMIT` of your own in a branch;
//! * work that would not see earlier writes of its transaction;
//! * one transaction inside another;
//! * a commit while a task that was given the transaction still runs, or after it was cancelled.
//!
//! Databases commit one after the other, in the [reverse order](CommitOrder) of their first use. So a reader of two databases
//! can briefly see the changes in only one. A [snapshot](Pactum::snapshot) prevents this.
//!
//! # Where to look
//!
//! * [`resource`] has MySQL and MariaDB (with the feature `mysql`), [drivers](resource::postgres::driver) other than sqlx, and
//!   the four hooks of a [`Store`] of your own.
//! * [`testing`] has a Pactum for the tests of your service.
//! * The feature `outbox` adds messages and idempotency keys, and `journal` adds remote systems such as a payment provider.
//! * With the feature `opentelemetry`, commits and aborts appear in the current trace.
//! * Before migrations, wait for [`Pactum::recovered`]. At the end, [`Pactum::shutdown`] lets running commits finish.

// `ARCHITECTURE.md` describes the layers of these modules.
mod access;
mod any_error;
pub mod application;
pub mod catch_up;
pub mod context;
#[cfg(feature = "embedded-lean")]
pub mod embedded;
pub mod error;
mod give_way;
pub mod id;
mod members;
pub mod observe;
mod outcome;
pub mod participant;
pub mod resource;
mod session;
pub mod short_paths;
pub mod snapshot;
mod statuses;
pub mod testing;
mod transport;

pub use crate::any_error::PactumError;
#[doc(inline)]
pub use crate::application::Pactum;
#[doc(inline)]
pub use crate::context::{Context, ContextLayer};
#[doc(inline)]
pub use crate::error::{BoxError, Certainty, TransactionError};
#[cfg(feature = "journal")]
#[doc(inline)]
pub use crate::resource::journal;
#[cfg(feature = "outbox")]
#[doc(inline)]
pub use crate::resource::postgres::{idempotency, outbox};
#[doc(inline)]
pub use crate::resource::{PostgresResource, Store, StoreResource};
// This takes one line of the front page. `doc(hidden)` would take these paths out of the interface that is checked.
#[doc(no_inline)]
pub use crate::short_paths::*;
