//! Lends the connection behind a handle to the program, for `COPY` and for helpers that need a connection.

use std::fmt;
use std::ops::{Deref, DerefMut};

use futures::future::BoxFuture;
use sqlx::{Acquire, Connection as _, Database, Error, Transaction};

use super::any_database::AnyBranch;
use super::{CancelGuard, Handle};
use crate::sql::turn::Purpose;

/// The connection of a transaction in one database, from [`Handle::acquire`]. Other work of the transaction in that database
/// waits until this is dropped.
pub struct HandleConnection<DB: Database>(Box<dyn AnyBranch<DB>>);

impl<DB: Database> Handle<DB> {
    /// Takes the transaction's connection, as `acquire` of a pool takes one. Use it for `COPY`, and for helpers that take
    /// `&mut PgConnection`. A transaction that you begin on it is a savepoint.
    ///
    /// ```no_run
    /// # async fn example(stock: &pactum::PostgresHandle) -> sqlx::Result<()> {
    /// let mut connection = stock.acquire().await?;
    /// let mut copy = connection.copy_in_raw("COPY items FROM STDIN").await?;
    /// copy.send(&b"lamp\t10\n"[..]).await?;
    /// copy.finish().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Drop the connection before you use a handle of the same database. Otherwise that statement waits until the
    /// transaction's deadline.
    ///
    /// # Errors
    /// The database cannot take part, as for a statement.
    pub async fn acquire(&self) -> Result<HandleConnection<DB>, Error> {
        self.refuse_misuse()?;
        let mut guard = CancelGuard::new(&self.context);
        let lent = self.lend(Purpose::Connection).await;
        guard.arm(false);
        lent.map(HandleConnection)
    }
}

/// A `Transaction` of sqlx can only borrow a connection that is not a pool's, so `begin` keeps that connection in the
/// handle. That needs `&mut`. The next use of the handle, or its drop, gives the connection back.
impl<'c, DB: Database> Acquire<'c> for &'c mut Handle<DB> {
    type Database = DB;
    type Connection = HandleConnection<DB>;

    fn acquire(self) -> BoxFuture<'c, Result<Self::Connection, Error>> {
        Box::pin(Handle::acquire(self))
    }

    fn begin(self) -> BoxFuture<'c, Result<Transaction<'c, DB>, Error>> {
        Box::pin(async {
            let connection = Handle::acquire(self).await?;
            let kept = self.kept.get_mut();
            kept.insert(connection).begin().await
        })
    }
}

impl<DB: Database> Deref for HandleConnection<DB> {
    type Target = DB::Connection;

    fn deref(&self) -> &DB::Connection {
        self.0.borrow()
    }
}

impl<DB: Database> DerefMut for HandleConnection<DB> {
    fn deref_mut(&mut self) -> &mut DB::Connection {
        self.0.borrow_mut()
    }
}

impl<DB: Database> fmt::Debug for HandleConnection<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HandleConnection").finish_non_exhaustive()
    }
}
