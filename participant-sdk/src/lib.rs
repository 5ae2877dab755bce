//! Atomic transactions across databases: the Pactum SDK for applications and participants.
//!
//! A service that owns a database takes part in a transaction. Its work commits if, and only if, all other
//! work in that transaction commits.
//!
//! ```no_run
//! use axum::http::StatusCode;
//! use axum::{Extension, Router, routing::post};
//! use pactum::{Context, ContextLayer, Participant, PostgresResource};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let pool = sqlx::PgPool::connect("postgres://bank_a@db-a/bank").await?;
//!     let bank = PostgresResource::new("bank-a", pool)?;
//!     // Dials in and stays attached: the coordinator needs no way to this service.
//!     let participant = Participant::builder(["http://127.0.0.1:7600"]).strict().resource(bank.clone()).start().await?;
//!
//!     // An ordinary service; the layer finds out which transaction a request is part of.
//!     let router = Router::new()
//!         .route("/debit", post(debit))
//!         .layer(Extension(bank))
//!         .layer(ContextLayer::server());
//!     let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
//!     axum::serve(listener, router).await?;
//!     participant.shutdown().await;
//!     Ok(())
//! }
//!
//! async fn debit(
//!     Extension(context): Extension<Context>,
//!     Extension(bank): Extension<PostgresResource>,
//! ) -> Result<(), StatusCode> {
//!     work(&context, &bank).await.map_err(|_| StatusCode::CONFLICT)
//! }
//!
//! async fn work(context: &Context, bank: &PostgresResource) -> Result<(), Box<dyn std::error::Error>> {
//!     // An ordinary sqlx connection, in a transaction ...
//!     let mut branch = bank.begin(context).await?;
//!     sqlx::query("UPDATE accounts SET balance = balance - 100 WHERE id = 1").execute(&mut *branch).await?;
//!     // ... that the coordinator decides from here on.
//!     branch.enlist().await?;
//!     Ok(())
//! }
//! ```
//!
//! Work belongs to the transaction from `begin` on. If `enlist` is forgotten or the handler fails, the whole
//! transaction aborts, and the reason names the resource. To take work out, use [`PostgresBranch::leave`].
//!
//! An application calls such services inside a transaction. All of their work commits, or none of it:
//!
//! ```no_run
//! use pactum::{ContextLayer, Pactum};
//! # mod bank {
//! #     pub struct Client<S>(pub S);
//! #     impl<S> Client<S> {
//! #         pub async fn debit(&self, amount: i64) -> Result<(), std::io::Error> { drop(amount); Ok(()) }
//! #         pub async fn credit(&self, amount: i64) -> Result<(), std::io::Error> { drop(amount); Ok(()) }
//! #     }
//! # }
//! use tower::Layer as _;
//!
//! # async fn example<C>(channel_a: C, channel_b: C) -> anyhow::Result<()> {
//! let pactum = Pactum::connect_strict("http://127.0.0.1:7600").await?;
//! // Any client of a tower service, for instance one that tonic generated, over its channel.
//! let bank_a = bank::Client(ContextLayer::client().layer(channel_a));
//! let bank_b = bank::Client(ContextLayer::client().layer(channel_b));
//!
//! let transfer = pactum.begin().name("transfer").label("order", 4711).atomic(async |_tx| {
//!     bank_a.debit(100).await?; // an error here aborts
//!     bank_b.credit(100).await?;
//!     Ok(())
//! });
//! transfer.await
//! # }
//! ```
//!
//! A single service needs no separate coordinator: with the feature `embedded-lean` or `embedded`,
//! `Pactum::embedded_strict` runs one inside it.
//! Services that do not use sqlx keep their [driver](resource::postgres::driver).
//! Statements that are known before they run are fastest with [`PostgresResource::at_commit`].
//!
//! A function that may be called inside a transaction uses [`Pactum::join`]. Before migrations,
//! wait for [`Pactum::recovered`].
//!
//! # Strict mode
//!
//! **A program has the effect that it would have with nested local transactions, but atomically. Otherwise it gets an error and
//! has no effect, or it is told that the outcome is unknown.** Each local transaction lasts until the outermost commit.
//! Branches commit in the reverse order of their begin ([`CommitOrder`]), and strict mode refuses the rest:
//!
//! * a `COMMIT` of your own in a branch;
//! * work that would not see earlier writes of its transaction;
//! * [`Pactum::join`] without a transaction, and one transaction inside another;
//! * a commit while a task that was given the transaction still runs, or after it was cancelled.
//!
//! Start with [`Pactum::connect_strict`] or `Pactum::embedded_strict`, or call `strict()` on a builder.
//!
//! # Two ways to run a transaction
//!
//! [`Pactum::begin`] returns a [`Transaction`] that you end yourself: `tx.commit().or_fail().await?`.
//!
//! [`Pactum::atomic`] runs a closure, and runs it again after a deadlock, a lock timeout or a serialization failure. It
//! returns the closure's error type. That may be `anyhow::Error`, [`BoxError`], or a type of your own that converts from
//! [`TransactionError`]. If the compiler cannot infer it, name it: `async |tx| -> Result<_, OrderError> { … }`.
//!
//! ```no_run
//! use pactum::resource::BranchError;
//! use pactum::{Certainty, Pactum, PostgresResource, TransactionError};
//!
//! #[derive(Debug, thiserror::Error)]
//! enum OrderError {
//!     #[error("{0} is sold out")]
//!     SoldOut(String),
//!     #[error("the database has failed")]
//!     Database(#[from] sqlx::Error),
//!     #[error(transparent)]
//!     Branch(#[from] BranchError),
//!     #[error(transparent)]
//!     Pactum(#[from] TransactionError),
//! }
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
//! # Where to look
//!
//! * [`application`]: begin, commit, abort or submit a transaction, and ask for its outcome
//! * [`catch_up`]: see all of a transaction, once you have seen a part of it
//! * [`context`]: pass a transaction along with calls, by one tower layer for tonic and axum
//! * `embedded`: run a coordinator inside the service (with the feature of that name)
//! * [`error`]: errors, which say whether something may have happened
//! * `journal`: a payment provider or another remote system as a resource (with the feature of that name)
//! * `idempotency`: a key with which a repeated request takes effect once (with the feature `outbox`)
//! * `outbox`: messages that are sent if the transaction commits (with the feature of that name)
//! * [`participant`]: connect a service's resources to the coordinators
//! * [`resource`]: PostgreSQL, MySQL and MariaDB (with the feature `mysql`), and the trait for your own resource
//! * [`snapshot`]: read several databases at one moment
//! * [`testing`]: a Pactum for the tests of your service, and tests for your own resource
//! * [`observe`]: stop a participant at a chosen step in a test
//!
//! # What it guarantees
//!
//! A committed transaction commits at every branch, even if processes crash meanwhile. An aborted one has no
//! effect at any branch. Each database keeps its own isolation: branches commit one after the other, so a
//! reader of two databases can briefly see the changes in only one. A [snapshot](Pactum::snapshot) prevents this.

pub mod application;
pub mod catch_up;
pub mod context;
#[cfg(feature = "embedded-lean")]
pub mod embedded;
pub mod error;
mod lone_commit;
mod members;
pub mod observe;
pub mod participant;
pub mod resource;
mod session;
pub mod snapshot;
pub mod testing;

pub use crate::application::{Connector, Outcome, Pactum, Standing, Tls, Transaction};
pub use crate::context::{Context, ContextLayer, WithTransaction};
pub use crate::error::{
    AbortError, BeginError, BoxError, Certainty, CommitError, ConnectError, OutcomeError, Refusal,
    TransactionError,
};
pub use crate::participant::Participant;
#[cfg(feature = "journal")]
pub use crate::resource::journal;
pub use crate::resource::postgres::follow_primary;
#[cfg(feature = "outbox")]
pub use crate::resource::postgres::{idempotency, outbox};
pub use crate::resource::{
    Lease, LeaseError, PostgresBranch, PostgresResource, Resource, SqlError, Statement,
};
#[cfg(feature = "mysql")]
pub use crate::resource::{MysqlBranch, MysqlResource};
pub use pactum_core::commit_order::CommitOrder;
pub use pactum_core::id::{
    Branch, BranchId, Cluster, Gid, Incarnation, InstanceId, ResourceName, TransactionId,
};
pub use pactum_core::outcome::HeuristicOutcome;
pub use pactum_core::vote::{AbortKind, AbortReason};
