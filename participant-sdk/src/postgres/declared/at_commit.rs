//! Takes statements that run at the vote, from a service or from a one-shot operation.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use pactum_core::coordinator::Operation;
use pactum_core::id::PreparedName;
use pactum_core::vote::{AbortKind, AbortReason};

use super::in_transaction::run_declared;
use super::statement::Statement;
use super::{Key, Statements, Wait};
use crate::context::Context;
use crate::context::visibility::Used;
use crate::participant::enlister::Enlister;
use crate::postgres::PostgresResource;
use crate::postgres::driver::Driver;
use crate::postgres::state::{Handler, PostgresDatabase};
use crate::sql::branch::Branch;
use crate::sql::database::{Local as _, SqlDatabase as _, give_up};
use crate::sql::errors::BranchError;
use crate::sql::options::BeginOptions;
use crate::sql::turn::Purpose;
use crate::sql::waiting::in_transaction::{catch_up, wait};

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
    /// If a statement fails, the transaction aborts, and [`TransactionError::sql_error`](crate::error::TransactionError::sql_error)
    /// has the database's error. If the transaction has also
    /// [begun](Self::begin) work in this database, the statements run after that work, on its connection.
    ///
    /// Drop a branch of this database before this call. Later work sees the statements' rows
    /// and has their locks, so they are only faster as the application's last work. They run before the next `begin` or call. In
    /// a called service, while you hold another branch, and with the hooks described below, they run at once.
    ///
    /// At the commit, the statements of several databases run one database after the other, in the order of these calls, so
    /// a lock in one guards the later ones. That is fastest if you call the resources in the order of their names. Otherwise the
    /// earlier statements run at once. A transaction [without the waiting rule](crate::client::transaction::Begin::without_waiting_rule) is
    /// sorted by the names instead, and so is in no deadlock across databases with others like it.
    ///
    /// If the hooks of your pool send statements (`before_acquire`, `after_release`), for example to set a tenant's
    /// `search_path`, the first call of a transaction takes a connection with these hooks. The statements then run on
    /// it, which takes more round trips. As with `begin`, call the resources in the same order everywhere. So it is with
    /// every resource that was made [with a driver and a URL](Self::with_driver).
    ///
    /// If you drop the future, the statements are not part of the transaction, or it aborts.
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
    inner: &'a Arc<PostgresDatabase>,
    context: &'a Context,
    mut statements: Vec<Statement>,
) -> BoxFuture<'a, Result<(), BranchError>> {
    Box::pin(async move {
        let enlister = inner.settings().enlister.clone().ok_or(BranchError::NotStarted)?;
        if enlister.is_draining() {
            return Err(BranchError::NotEnlisted(enlister.refuse_in_drain(&inner.name)));
        }
        context.refuse_unknown_task().map_err(BranchError::Ended)?;
        context.keep_order_before(&inner.name).await;
        if may_wait(inner, context).await? {
            catch_up(inner, context).await?;
            let key = enlist(inner, context, &enlister).await?;
            let resource = Arc::clone(inner);
            let run = Box::new(move |context| run_waiting(resource, context));
            let wait = wait_at_vote(inner, context);
            let add = || inner.declared.add(&key, std::mem::take(&mut statements), wait);
            if let Some(is_open) = context.let_statements_wait(&inner.name, run, add) {
                return is_open.then_some(()).ok_or_else(BranchError::ended);
            }
        }
        Box::pin(run_now(Purpose::Declared, inner, context, || statements)).await?;
        context.catch_up_where_held().await;
        Ok(())
    })
}

/// The wait that statements need at the vote, if those of another database run before them.
fn wait_at_vote(inner: &Arc<PostgresDatabase>, context: &Context) -> Option<Wait> {
    let databases = Some(context.statements_before(&inner.name)).filter(|earlier| !earlier.is_empty())?;
    let waiting = wait(Arc::clone(inner), context, Used { databases, services: None });
    Some(waiting.map_err(|error| error.reason(AbortKind::LocalFailure)).boxed().shared())
}

/// Whether the statements could run at the vote, with the same effect as now.
async fn may_wait(inner: &PostgresDatabase, context: &Context) -> Result<bool, BranchError> {
    let hooked = &inner.declared.hooked;
    // These need the local transaction of a `begin`.
    let has_level = inner.begun.open(context.id()).has_reader || inner.preferred_options(context).is_some();
    if has_level || hooked.is_known() || !context.lets_statements_wait() {
        return Ok(false);
    }
    // Hooks must run in the caller's task.
    Ok(!inner.own_is_like_pool
        || hooked
            .connection(&inner.own, inner.statement_connections_max(), context.deadline())
            .await?
            .is_none())
}

/// Runs the statements that have waited, because other work follows.
fn run_waiting(inner: Arc<PostgresDatabase>, context: Context) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let take = || inner.declared.take_early(context.id());
        if let Err(error) = run_now(Purpose::WaitingStatements, &inner, &context, take).await {
            context.set_rollback_only(&format!("the statements for {} could not run: {error}", inner.name));
        }
    })
}

/// Runs statements in the local transaction. If one fails, the vote tells that, as if they had run then.
async fn run_now(
    purpose: Purpose,
    inner: &Arc<PostgresDatabase>,
    context: &Context,
    statements: impl FnOnce() -> Vec<Statement>,
) -> Result<(), BranchError> {
    let mut branch = match Branch::begin_for(purpose, inner, context, BeginOptions::new()).await {
        Err(_) if inner.begun.failure(context.id()).is_some() => return Ok(()),
        begun => begun?,
    };
    let local = branch.local_for_statements();
    local.declared = statements();
    if !local.declared.is_empty() {
        // They take the snapshot.
        local.connection_for_seen();
    }
    match run_declared(local).await {
        Ok(()) => branch.keep(),
        Err(reason) => branch.fail(reason).await,
    }
    context.note_use(&inner.name);
    Ok(())
}

/// Makes the branch of the context's statements a part of the transaction.
async fn enlist(
    inner: &Arc<PostgresDatabase>,
    context: &Context,
    enlister: &Enlister,
) -> Result<Key, BranchError> {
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
            if !inner.begun.open(context.id()).has_writer {
                let begin =
                    Branch::begin_for(Purpose::WaitingStatements, inner, context, BeginOptions::new());
                let mut branch = Box::pin(begin).await?;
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
    Ok(branch.key)
}

impl PostgresDatabase {
    /// Catches up for the statements that run at this vote, unless their own message can do that (`execute.rs`).
    ///
    /// # Errors
    /// The branch must vote no, and has ended.
    pub(crate) async fn catch_up_for_statements(&self, name: &PreparedName) -> Result<(), AbortReason> {
        let Some(wait) = self.declared.wait_of(name.id).filter(|_| self.begun.open(name.id).has_writer)
        else {
            return Ok(());
        };
        let waited = wait.await;
        if waited.is_err() {
            self.declared.take(name);
            Box::pin(give_up(self, name)).await;
        }
        waited
    }

    /// Takes the statements that a branch runs alone at its vote.
    fn gather(&self, name: &PreparedName) -> Option<Statements> {
        self.declared.gather(name, |take| {
            // A placeholder is the last choice. It may be older than work that was begun at the same time.
            [false, true].into_iter().find_map(|is_placeholder| {
                self.begun.find_idle(name.id, |begun| {
                    let fits = begun.local.options.is_shared_writer()
                        && begun.local.is_placeholder == is_placeholder;
                    fits.then(|| {
                        begun.local.declared.extend(take());
                        (begun.checked, begun.local.is_placeholder) = (None, false);
                    })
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
                Some(list.map(|list| Statements { list, ..Statements::default() }))
            }
            Handler::Work(_) => None,
        }
    }
}
