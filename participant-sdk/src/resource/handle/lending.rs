//! Hides the private types of a database behind those of sqlx, so that one public `Handle` serves all databases.

use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_core::vote::AbortReason;

use crate::access::enclosure::Enclosure;
use crate::context::Context;
use crate::resource::backlog::Listing;
use crate::resource::branch::Branch;
use crate::resource::database::{Database, Local as _};
use crate::resource::errors::BranchError;
use crate::resource::options::BeginOptions;
use crate::resource::turn::{Purpose, Turn};

/// A database that lends its branches to statements.
pub(in crate::resource) trait Lender<DB: sqlx::Database>: Listing {
    /// Whether it has started without strict mode.
    fn is_lenient(&self) -> bool;

    fn lend(
        self: Arc<Self>,
        purpose: Purpose,
        context: Context,
        options: BeginOptions,
    ) -> BoxFuture<'static, Result<Box<dyn Lent<DB>>, BranchError>>;

    /// Takes the turn, but not the branch.
    fn reserve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<Box<dyn Reserved>, AbortReason>>;
}

/// The turn of a savepoint.
pub(in crate::resource) trait Reserved: Send + Sync {
    fn enclosure(&self) -> Enclosure;
}

/// A branch that one statement is using.
pub(in crate::resource) trait Lent<DB: sqlx::Database>: Send {
    fn connection(&mut self) -> &mut DB::Connection;

    /// See [`Branch::pauses`].
    #[cfg(feature = "executor")]
    fn pauses(&self) -> Box<dyn Fn(bool) + Send>;

    fn end_part(&mut self) -> BoxFuture<'_, Result<(), AbortReason>>;

    fn forget_part(&mut self);

    fn hand_back(self: Box<Self>);
}

impl<D: Database> Lender<D::Sqlx> for D {
    fn is_lenient(&self) -> bool {
        self.enlister().is_some_and(|enlister| !enlister.is_strict())
    }

    fn lend(
        self: Arc<Self>,
        purpose: Purpose,
        context: Context,
        options: BeginOptions,
    ) -> BoxFuture<'static, Result<Box<dyn Lent<D::Sqlx>>, BranchError>> {
        Box::pin(
            async move { Ok(Box::new(Branch::begin_for(purpose, &self, &context, options).await?) as _) },
        )
    }

    fn reserve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<Box<dyn Reserved>, AbortReason>> {
        Box::pin(async {
            Ok(Box::new(Turn::wait(self, context, Purpose::Statement, BeginOptions::new()).await?) as _)
        })
    }
}

impl<D: Database> Reserved for Turn<D> {
    fn enclosure(&self) -> Enclosure {
        self.request.as_ref().expect("only a separate branch has no turn").enclosure()
    }
}

impl<D: Database> Lent<D::Sqlx> for Branch<D> {
    fn connection(&mut self) -> &mut <D::Sqlx as sqlx::Database>::Connection {
        self.note_use();
        D::of_sqlx(self.local_for_statements().connection())
    }

    #[cfg(feature = "executor")]
    fn pauses(&self) -> Box<dyn Fn(bool) + Send> {
        Box::new(Self::pauses(self))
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
