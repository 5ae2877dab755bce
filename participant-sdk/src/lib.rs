//! Atomic transactions across databases and services. All work of a transaction commits, or none of it, even if processes
//! crash meanwhile.
//!
//! # What a service needs
//!
//! Most services use only these functions:
//!
//! | When | Function | What it does |
//! |---|---|---|
//! | at the start | [`Pactum::connect_strict`] | Connects to a coordinator. |
//! | | [`Pactum::postgres`] | Adds a database, so that transactions can change it. |
//! | for each transaction | [`Pactum::atomic`] | Runs a closure, and commits all of its work or none. |
//! | | [`PostgresResource::on`] | Returns a handle on which sqlx runs statements of the transaction. It needs the feature `executor`. |
//! | between services | [`ContextLayer::client`], [`ContextLayer::server`] | Pass the transaction along with each call. |
//! | | [`Pactum::participate`] | Runs a closure as a part of the caller's transaction. |
//! | at the end | [`Pactum::shutdown`] | Lets running commits finish, and stops. |
//!
//! Once it has started, such a service meets two errors. Both convert into
//! [the closure's own error type](application#two-ways-to-run-a-transaction), such as `anyhow::Error` or [`BoxError`]:
//!
//! * [`BranchError`]: a database could not join the transaction. Pass it on with `?`.
//! * [`TransactionError`]: the transaction has failed, or its outcome is unknown. Before you repeat the work, ask
//!   [`certainty`](TransactionError::certainty) whether it may have committed.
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
//! # async fn example<C>(pool: sqlx::PgPool, channel: C) -> anyhow::Result<()> {
//! let pactum = Pactum::connect_strict("http://127.0.0.1:7600").await?;
//! let orders = pactum.postgres("orders", pool).await?;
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
//! # async fn example(pool: sqlx::PgPool, listener: tokio::net::TcpListener) -> anyhow::Result<()> {
//! let pactum = Pactum::connect_strict("http://127.0.0.1:7600").await?;
//! let stock = pactum.postgres("stock", pool).await?;
//! let routes = Router::new().route("/take", post(take)).with_state((pactum, stock));
//! axum::serve(listener, routes.layer(ContextLayer::server())).await?;
//! # Ok(())
//! # }
//! ```
//!
//! Both connect to a coordinator, which `pactum serve` starts. A single service needs none: with the feature `embedded-lean`,
//! `Pactum::embedded_strict` runs one inside it.
//!
//! # Strict mode
//!
//! **A program has the effect that it would have with nested local transactions, but atomically. Otherwise it gets an error and
//! has no effect, or it is told that the outcome is unknown.** Each database has one local transaction, from its first use
//! until the outermost commit. Every constructor that is not deprecated turns this mode on. It refuses:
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
//! * Before migrations, wait for [`Pactum::recovered`].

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
mod lone_commit;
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
#[doc(inline)]
pub use crate::resource::PostgresResource;
#[cfg(feature = "journal")]
#[doc(inline)]
pub use crate::resource::journal;
#[cfg(feature = "outbox")]
#[doc(inline)]
pub use crate::resource::postgres::{idempotency, outbox};
// This takes one line of the front page. `doc(hidden)` would take these paths out of the interface that is checked.
#[doc(no_inline)]
pub use crate::short_paths::*;
