//! Hides the private types of a database behind those of sqlx, so that one public `Handle` serves all databases.

use std::any::Any;
use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_core::vote::AbortReason;

use crate::context::Context;
use crate::sql::backlog::Listing;
use crate::sql::branch::Branch;
use crate::sql::database::{Local as _, SqlDatabase};
use crate::sql::errors::BranchError;
use crate::sql::options::BeginOptions;
use crate::sql::turn::{BranchPermit, Purpose};

/// A database that lends its branches to statements.
pub(crate) trait AnyDatabase<DB: sqlx::Database>: Listing {
    /// See [`SqlDatabase::size_of`].
    #[cfg(feature = "executor")]
    fn size_of(&self, row: &DB::Row) -> usize;

    #[cfg(feature = "executor")]
    fn kept_rows(&self) -> &crate::sql::kept_rows::KeptRows;

    /// See [`SqlDatabase::is_doomed_by`].
    fn is_doomed_by(&self, error: &sqlx::Error) -> bool;

    fn lend(
        self: Arc<Self>,
        purpose: Purpose,
        context: Context,
        options: BeginOptions,
    ) -> BoxFuture<'static, Result<Box<dyn AnyBranch<DB>>, BranchError>>;

    /// Takes the turn, but not the branch.
    fn reserve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<Box<dyn Reserved>, AbortReason>>;
}

/// The turn of a savepoint.
pub(crate) trait Reserved: Send + Sync {
    /// How many savepoints of this database are around it.
    fn depth(&self) -> usize;
}

/// A branch that one statement is using.
pub(crate) trait AnyBranch<DB: sqlx::Database>: Any + Send {
    /// The connection, for a statement that follows at once.
    fn connection(&mut self) -> &mut DB::Connection;

    /// The raw connection, for the program.
    fn borrow_mut(&mut self) -> &mut DB::Connection;

    fn borrow(&self) -> &DB::Connection;

    /// See [`SqlDatabase::refusal`].
    #[cfg(feature = "executor")]
    fn refusal<'a>(
        &'a mut self,
        text: &'a str,
        reading: &'a pactum_guards::lexer::Reading,
    ) -> BoxFuture<'a, Result<Option<&'static str>, sqlx::Error>>;

    fn end_part(&mut self) -> BoxFuture<'_, Result<(), AbortReason>>;

    fn forget_part(&mut self);

    fn hand_back(self: Box<Self>);
}

impl<D: SqlDatabase> AnyDatabase<D::Sqlx> for D {
    #[cfg(feature = "executor")]
    fn size_of(&self, row: &<D::Sqlx as sqlx::Database>::Row) -> usize {
        D::size_of(row)
    }

    #[cfg(feature = "executor")]
    fn kept_rows(&self) -> &crate::sql::kept_rows::KeptRows {
        D::kept_rows(self)
    }

    fn is_doomed_by(&self, error: &sqlx::Error) -> bool {
        D::is_doomed_by(error)
    }

    fn lend(
        self: Arc<Self>,
        purpose: Purpose,
        context: Context,
        options: BeginOptions,
    ) -> BoxFuture<'static, Result<Box<dyn AnyBranch<D::Sqlx>>, BranchError>> {
        Box::pin(
            async move { Ok(Box::new(Branch::begin_for(purpose, &self, &context, options).await?) as _) },
        )
    }

    fn reserve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<Box<dyn Reserved>, AbortReason>> {
        Box::pin(async {
            Ok(Box::new(BranchPermit::wait(self, context, Purpose::Statement, BeginOptions::new()).await?)
                as _)
        })
    }
}

impl<D: SqlDatabase> Reserved for BranchPermit<D> {
    fn depth(&self) -> usize {
        self.request.as_ref().expect("only a separate branch has no turn").depth()
    }
}

impl<D: SqlDatabase> AnyBranch<D::Sqlx> for Branch<D> {
    fn connection(&mut self) -> &mut <D::Sqlx as sqlx::Database>::Connection {
        D::of_sqlx(self.local_for_statements().connection_for_seen())
    }

    fn borrow_mut(&mut self) -> &mut <D::Sqlx as sqlx::Database>::Connection {
        D::of_sqlx(self)
    }

    fn borrow(&self) -> &<D::Sqlx as sqlx::Database>::Connection {
        self.sqlx_ref()
    }

    #[cfg(feature = "executor")]
    fn refusal<'a>(
        &'a mut self,
        text: &'a str,
        reading: &'a pactum_guards::lexer::Reading,
    ) -> BoxFuture<'a, Result<Option<&'static str>, sqlx::Error>> {
        self.local().note_statement(text);
        D::refusal(AnyBranch::connection(self), text, reading)
    }

    fn end_part(&mut self) -> BoxFuture<'_, Result<(), AbortReason>> {
        Box::pin(self.local().end_part())
    }

    fn forget_part(&mut self) {
        self.local().forget_part();
    }

    fn hand_back(self: Box<Self>) {
        self.keep();
    }
}
