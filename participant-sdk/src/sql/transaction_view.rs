//! Lets a function that takes `&mut sqlx::Transaction` work in a branch.

use std::fmt;
use std::mem::ManuallyDrop;
use std::ops::{Deref, DerefMut};

use sqlx::{Connection as _, Database, Transaction};
use sqlx_core::transaction::TransactionManager as _;

/// A branch that can be used as a `sqlx::Transaction`.
/// [`PostgresBranch::as_transaction`](crate::postgres::branch::borrowed::PostgresBranch::as_transaction) creates it. Statements that run through
/// the view belong to the branch. The view needs no commit, and dropping it rolls nothing back.
pub struct TransactionView<'a, D: Database> {
    transaction: ManuallyDrop<Transaction<'a, D>>,
}

impl<'a, D: Database> TransactionView<'a, D> {
    /// Creates the view. Inside an open transaction, sqlx sets a savepoint for each `Transaction` value, so we release
    /// that savepoint at once. The value then only borrows the connection, and nothing leaks although its destructor
    /// never runs.
    pub(crate) async fn new(connection: &'a mut D::Connection) -> Result<Self, sqlx::Error> {
        let mut transaction = connection.begin().await?;
        D::TransactionManager::commit(&mut *transaction).await?;
        Ok(Self { transaction: ManuallyDrop::new(transaction) })
    }
}

impl<'a, D: Database> Deref for TransactionView<'a, D> {
    type Target = Transaction<'a, D>;

    fn deref(&self) -> &Self::Target {
        &self.transaction
    }
}

impl<D: Database> DerefMut for TransactionView<'_, D> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.transaction
    }
}

impl<D: Database> fmt::Debug for TransactionView<'_, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransactionView").finish_non_exhaustive()
    }
}
