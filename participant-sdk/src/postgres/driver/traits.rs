//! What an adapter implements.

use std::any::Any;
use std::future::Future;
use std::ops::{Deref, DerefMut};
use std::pin::Pin;
use std::sync::Arc;

use futures::future::BoxFuture;

use super::error::SqlError;
use super::lending::Lending;
use super::message::{Answer, Message, Row};
use crate::sql::pool::{Closable, PoolSource, PoolStatus};

/// The future of a call to the database. If it is dropped, the session is closed afterwards.
pub type SqlFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, SqlError>> + Send + 'a>>;

/// A pool of connections to PostgreSQL, on which a service does its work.
pub trait Driver: Send + Sync + 'static {
    /// One of its connections. What this derefs to is the *raw* connection.
    type Pooled: Pooled + DerefMut;

    /// What a branch derefs to. Write [`Raw`](super::Raw).
    type Lending: Lending;

    /// Takes a connection that is outside of any transaction. The future may be dropped at any time.
    fn take(&self) -> SqlFuture<'_, Self::Pooled>;

    /// How many connections the pool has now.
    fn pool_status(&self) -> PoolStatus;

    /// Closes the idle connections without waiting for them. They are dead, or lead to a former primary.
    fn close_idle(&self);

    /// What the service gets of a session. No part of the SDK's interface.
    #[doc(hidden)]
    fn connection(pooled: &mut dyn Pooled) -> &mut <Self::Pooled as Deref>::Target
    where
        Self: Sized,
    {
        (pooled as &mut dyn Any).downcast_mut::<Self::Pooled>().expect(OF_DRIVER)
    }

    /// The same through a shared reference.
    #[doc(hidden)]
    fn shared_connection(pooled: &dyn Pooled) -> &<Self::Pooled as Deref>::Target
    where
        Self: Sized,
    {
        (pooled as &dyn Any).downcast_ref::<Self::Pooled>().expect(OF_DRIVER)
    }
}

pub(super) const OF_DRIVER: &str = "a resource takes the connections of branches from its own driver";

/// A connection of a service's pool. Dropping it returns it there.
pub trait Pooled: Session + Any + Sync {
    /// Closes the connection, whatever state it is in. The pool must never hand it out again.
    fn close(self: Box<Self>);

    /// Runs commands that leave a transaction open. Write this if the library counts its nested transactions, so that
    /// the service's next one is a savepoint.
    fn begin<'a>(&'a mut self, commands: &'a str) -> SqlFuture<'a, ()> {
        self.execute(commands)
    }

    /// Rolls back the whole transaction of [`begin`](Self::begin). After an error the connection is closed.
    fn roll_back(&mut self) -> SqlFuture<'_, ()> {
        self.execute("ROLLBACK")
    }

    /// Makes the library roll back before the connection's next use, if it can do that without waiting. Otherwise
    /// returns false, and [`roll_back`](Self::roll_back) is called.
    fn queue_roll_back(&mut self) -> bool {
        false
    }

    /// Whether the service has dropped a statement before the end of its answer. False if that is not known.
    fn is_interrupted(&mut self) -> bool {
        false
    }

    /// Whether [`execute`](Session::execute) sends its commands when it is first polled, and the connection skips their answer if
    /// the future is then dropped. The guard against `COMMIT` then takes no snapshot until the service borrows the connection.
    fn sends_at_once(&self) -> bool {
        false
    }

    /// The same as [`execute`](Session::execute). A connection that [sends at once](Self::sends_at_once) must have this if a
    /// service can run statements through a shared reference.
    fn execute_shared<'a>(&'a self, _commands: &'a str) -> Option<SqlFuture<'a, ()>> {
        None
    }

    /// Whether a nested transaction keeps the connection without borrowing it. An abort then waits for the service's closure.
    fn is_shared(&self) -> bool {
        false
    }
}

/// Runs SQL on one session of the server.
pub trait Session: Send {
    /// Runs one or several commands, by the simple protocol.
    fn execute<'a>(&'a mut self, commands: &'a str) -> SqlFuture<'a, ()>;

    /// Runs one command, and returns how many rows it has changed or returned. It must use the extended protocol, in
    /// which the server refuses a text with several commands. The text does not come again.
    fn count<'a>(&'a mut self, command: &'a str) -> SqlFuture<'a, u64>;

    /// Runs one query whose parameters and columns are text. The same query comes often, and may stay prepared.
    fn query<'a>(&'a mut self, query: &'a str, values: &'a [Option<&'a str>]) -> SqlFuture<'a, Vec<Row>>;

    /// Runs a message. Write this if the library shows the rows of the simple protocol, which saves round trips, or the
    /// server's warnings.
    fn run<'a>(&'a mut self, message: Message<'a>) -> SqlFuture<'a, Answer> {
        Box::pin(message.run_in_steps(self))
    }

    /// Runs a [`query`](Self::query) that returns one row, and then a message. The answer begins with that row. Write this if
    /// the library can send both at once.
    fn query_and_run<'a>(
        &'a mut self,
        query: &'a str,
        values: &'a [Option<&'a str>],
        message: Message<'a>,
    ) -> SqlFuture<'a, Answer> {
        Box::pin(async move {
            let rows = self.query(query, values).await?;
            let mut answer = self.run(message).await?;
            answer.rows.splice(..0, rows);
            Ok(answer)
        })
    }
}

impl Closable for Box<dyn Pooled> {
    fn close(self) {
        Pooled::close(self);
    }
}

/// The pool of any driver. So the rules are compiled once.
pub(crate) struct ServicePool(Arc<dyn PoolSource<Taken = Box<dyn Pooled>>>);

struct Boxing<D>(D);

impl<D: Driver> PoolSource for Boxing<D> {
    type Taken = Box<dyn Pooled>;

    fn acquire(&self) -> BoxFuture<'_, Result<Box<dyn Pooled>, sqlx::Error>> {
        Box::pin(async { Ok(Box::new(self.0.take().await?) as Box<dyn Pooled>) })
    }

    fn status(&self) -> PoolStatus {
        self.0.pool_status()
    }

    fn drop_idle(&self) {
        self.0.close_idle();
    }
}

impl ServicePool {
    pub(crate) fn new(driver: impl Driver) -> Self {
        Self::of(Boxing(driver))
    }

    pub(in crate::postgres) fn of(source: impl PoolSource<Taken = Box<dyn Pooled>> + 'static) -> Self {
        Self(Arc::new(source))
    }
}

impl Clone for ServicePool {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl Deref for ServicePool {
    type Target = dyn PoolSource<Taken = Box<dyn Pooled>>;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}
