//! See all of a transaction, once you have seen a part of it.
//!
//! Branches commit one after the other. So a worker may find a job in one database before the job's rows are visible in
//! another, and the next holder of a lock may read old rows. [`Pactum::catch_up`] waits for them:
//!
//! ```no_run
//! # use pactum::{BoxError, Pactum, PostgresResource};
//! # async fn work(pactum: Pactum, orders: PostgresResource, stock: PostgresResource) -> Result<(), BoxError> {
//! // Take a lock or read a job in `orders`. Then, before the next statement in `stock`:
//! pactum.catch_up(&stock).after(&orders).await?;
//! # Ok(())
//! # }
//! ```
//!
//! A transaction does this by itself whenever it turns to another database. Call it for work outside of a transaction, and for
//! the exceptions that `docs/start/concepts.md` lists. Above READ COMMITTED, call it before the first query in that database.

use std::fmt;
use std::time::Duration;

use futures::future::BoxFuture;
use pactum_core::id::{ResourceName, TransactionId};

use crate::client::Pactum;
use crate::context::Context;
use crate::sql::backlog::AsListing;
pub use crate::sql::waiting::CatchUpError;
use crate::sql::waiting::CatchUpWait;

/// A resource for PostgreSQL, MySQL or a [`Store`](crate::Store).
pub trait Database: AsListing {}

impl<T: AsListing> Database for T {}

impl Pactum {
    /// When awaited, waits until `database` shows each transaction of which this program may have seen a part. Returns how
    /// long it has waited for them, which is usually zero. The [module](crate::catch_up) has an example.
    ///
    /// # Errors
    /// See [`CatchUpError`].
    pub fn catch_up<'a>(&'a self, database: &'a dyn Database) -> CatchUp<'a> {
        CatchUp(CatchUpWait { coordinators: self, database: database.listing(), used: None })
    }
}

/// Made by [`Pactum::catch_up`].
#[must_use = "it waits only when it is awaited"]
pub struct CatchUp<'a>(CatchUpWait<'a>);

impl<'a> CatchUp<'a> {
    /// Names a database that the program has used since it last caught up here. Call it for each one. Without it, the program
    /// waits for all decided branches, also for those that wait for an unrelated database that is down.
    pub fn after(self, used: &'a dyn Database) -> Self {
        self.after_resource(used.listing().resource().clone())
    }

    /// The same for a database of another service, by its name.
    pub fn after_resource(mut self, used: ResourceName) -> Self {
        self.0.used.get_or_insert_default().databases.insert(used);
        self
    }

    /// The same for all databases of one open transaction. For the gateway; no part of the SDK's interface.
    #[doc(hidden)]
    pub fn after_services(mut self, id: TransactionId) -> Self {
        self.0.used.get_or_insert_default().services = Some(id);
        self
    }
}

impl<'a> IntoFuture for CatchUp<'a> {
    type Output = Result<Duration, CatchUpError>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async {
            // Their locks must come before the wait.
            if let Some(context) = Context::current() {
                context.run_statements().await;
            }
            self.0.run().await
        })
    }
}

impl fmt::Debug for CatchUp<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CatchUp").field(self.0.database.resource()).finish()
    }
}
