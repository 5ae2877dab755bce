//! Takes statements that run at the vote, from a service or from a one-shot operation.

use std::sync::Arc;

use futures::future::BoxFuture;
use pactum_core::coordinator::Operation;
use pactum_core::id::PreparedName;
use pactum_core::vote::AbortReason;

use super::Statements;
use super::statement::Statement;
use crate::context::Context;
use crate::participant::EnlistError;
use crate::resource::branch::Branch;
use crate::resource::errors::BranchError;
use crate::resource::options::BeginOptions;
use crate::resource::postgres::PostgresResource;
use crate::resource::postgres::driver::Driver;
use crate::resource::postgres::state::{Handler, Inner};

impl<D: Driver> PostgresResource<D> {
    /// Adds statements that run when the transaction commits, all of them in one branch. This is the fastest way to
    /// change a database: the statements and the vote take one round trip, and no lock is held before the commit.
    ///
    /// ```no_run
    /// # async fn example(
    /// #     pactum: pactum::Pactum, orders: pactum::PostgresResource, stock: pactum::PostgresResource,
    /// # ) -> anyhow::Result<()> {
    /// use pactum::Statement;
    ///
    /// pactum
    ///     .atomic(async |tx| {
    ///         orders.at_commit(&tx, Statement::new("INSERT INTO orders VALUES ($1)").bind("lamp")).await?;
    ///         let take = Statement::new("UPDATE items SET left = left - 1 WHERE name = $1").bind("lamp");
    ///         stock.at_commit(&tx, take.rows(1)).await?;
    ///         Ok(())
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// If a statement fails, the transaction aborts, and [`TransactionError::sql_error`](crate::TransactionError::sql_error)
    /// has the database's error. If the transaction has also
    /// [begun](Self::begin) work in this database, the statements run after that work, on its connection. In
    /// [strict mode](crate#strict-mode), drop that branch before this call, and use no connection after it.
    ///
    /// The statements of several databases run one database after the other, in the order of the resources' names. So
    /// transactions that use only `at_commit` cause no deadlock across databases, in whatever order they call it.
    ///
    /// If the hooks of your pool send statements (`before_acquire`, `after_release`), for example to set a tenant's
    /// `search_path`, the first call of a transaction takes a connection with these hooks. The statements then run on
    /// it, which takes more round trips. As with `begin`, call the resources in the same order everywhere. So it is with
    /// every resource that was made [with a driver and a URL](Self::with_driver).
    ///
    /// If you drop the future, the statements are not part of the transaction.
    ///
    /// # Errors
    /// See [`BranchError`]. The statements are not part of the transaction.
    pub async fn at_commit(
        &self,
        context: &Context,
        statements: impl IntoIterator<Item = Statement>,
    ) -> Result<(), BranchError> {
        declare(&self.inner, context, statements.into_iter().collect()).await
    }
}

fn declare<'a>(
    inner: &'a Arc<Inner>,
    context: &'a Context,
    statements: Vec<Statement>,
) -> BoxFuture<'a, Result<(), BranchError>> {
    Box::pin(async move {
        let enlister = inner.settings().enlister.clone().ok_or(BranchError::NotStarted)?;
        if enlister.is_draining() {
            return Err(BranchError::NotEnlisted(EnlistError::Draining));
        }
        let branch = inner.declared.branch(context);
        let enlist = || async {
            let (declared, name, id) = (&inner.declared, &inner.name, branch.key.1);
            let connection = if inner.own_is_like_pool {
                declared
                    .hooked
                    .connection(&inner.own, inner.statement_connections_max(), context.deadline())
                    .await?
            } else {
                // Only a connection of the pool has the service's schema and role. The vote moves the statements to it.
                if !inner.begun.has_writer(context.id()) {
                    let mut branch = Box::pin(Branch::begin(inner, context, BeginOptions::new())).await?;
                    // Another task may have begun work meanwhile, which this one continues.
                    let is_new = !branch.continues();
                    branch.local().is_placeholder = is_new;
                    branch.keep();
                }
                None
            };
            let Some(connection) = connection else {
                return enlister.declare(context, name, id).await.map_err(BranchError::NotEnlisted);
            };
            declared.hold(&branch.key, connection);
            // The coordinator must know this branch, so that an abort frees the connection before the deadline.
            let added = enlister.add(context, name, id).await.map_err(BranchError::NotEnlisted)?;
            context.record_declared(added).then_some(()).ok_or_else(BranchError::ended)
        };
        branch.enlisted.get_or_try_init(enlist).await?;
        if enlister.is_strict() {
            context.note_statements(&inner.name, inner.begun.has_open_writer(context.id()));
        }
        inner.declared.add(&branch.key, statements).then_some(()).ok_or_else(BranchError::ended)
    })
}

impl Inner {
    /// Takes the statements that a branch runs alone at its vote.
    fn gather(&self, name: &PreparedName) -> Option<Statements> {
        self.declared.gather(name, |take| {
            self.begun.find_finished(name, |begun| {
                begun.local.options.is_shared_writer().then(|| {
                    begun.local.declared.extend(take());
                    (begun.checked, begun.local.is_placeholder) = (None, false);
                })
            });
        })
    }

    /// The branch's work, if it consists of statements: of this transaction, or of a one-shot operation.
    pub(crate) fn statements_of(
        &self,
        name: &PreparedName,
        operation: Option<&Operation>,
    ) -> Option<Result<Statements, AbortReason>> {
        let Some(operation) = operation else { return self.gather(name).map(Ok) };
        let handler = self.settings().operations.get(&*operation.name).cloned();
        match handler? {
            Handler::Statements(make) => {
                let list = make(&operation.payload).map_err(|no| no.reason().clone());
                Some(list.map(|list| Statements { list, connection: None }))
            }
            Handler::Work(_) => None,
        }
    }
}
