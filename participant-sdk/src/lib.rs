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

#![cfg_attr(
    not(feature = "proxy"),
    allow(dead_code, unreachable_pub, reason = "the databases have parts that only `proxy` calls")
)]

// The modules that do the work. `ARCHITECTURE.md` describes their layers.
mod any_error;
mod client;
mod error;
mod locks;
#[cfg(feature = "mysql")]
mod mysql;
mod outcome;
mod postgres;
#[cfg(feature = "proxy")]
mod proxy;
mod sql;
mod statuses;
mod store;
mod transport;

// Each public item has one path: in one of these modules, or in the list below.
#[doc(hidden)]
pub mod __private;
pub mod application;
pub mod catch_up;
pub mod context;
#[cfg(feature = "embedded-lean")]
pub mod embedded;
#[cfg(feature = "outbox")]
pub mod idempotency;
#[cfg(feature = "journal")]
pub mod journal;
pub mod observe;
#[cfg(feature = "outbox")]
pub mod outbox;
pub mod participant;
pub mod resource;
pub mod snapshot;
pub mod testing;

pub use pactum_core::commit_order::CommitOrder;
pub use pactum_core::id::{
    Branch, BranchId, Cluster, Gid, Incarnation, InstanceId, ResourceName, TransactionId,
};
pub use pactum_core::outcome::HeuristicOutcome;
pub use pactum_core::vote::{AbortCause, AbortKind, AbortReason};

pub use crate::any_error::PactumError;
pub use crate::client::Pactum;
pub use crate::client::transaction::Transaction;
pub use crate::context::layer::ContextLayer;
pub use crate::context::state::Context;
pub use crate::context::with::WithTransaction;
pub use crate::error::{
    AbortError, AsError, BeginError, BoxError, Certainty, CommitError, ConnectError, FromTransactionError,
    InvalidInput, OutcomeError, Refusal, TransactionError, Unreachable, is_worth_repeating,
};
pub use crate::locks::lease::{Lease, LeaseError};
#[cfg(feature = "mysql")]
pub use crate::mysql::{MysqlResource, branch::MysqlBranch};
pub use crate::outcome::{Outcome, Standing};
pub use crate::participant::lifecycle::Participant;
pub use crate::participant::resource::Resource;
pub use crate::postgres::PostgresResource;
pub use crate::postgres::branch::borrowed::PostgresBranch;
pub use crate::postgres::declared::statement::Statement;
pub use crate::postgres::driver::error::SqlError;
pub use crate::postgres::owned::options::SessionOptions;
pub use crate::postgres::sessions::primary::follow_primary;
pub use crate::sql::errors::BranchError;
#[cfg(feature = "mysql")]
pub use crate::sql::handle::MysqlHandle;
pub use crate::sql::handle::PostgresHandle;
pub use crate::store::{Store, StoreResource};
pub use crate::transport::connector::Connector;
pub use crate::transport::endpoint::Tls;
