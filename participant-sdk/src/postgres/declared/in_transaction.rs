//! Runs declared statements inside a local transaction on a connection of the service's pool: after the work of a
//! `begin`, or because the resource's own connections are not set up like the pool's (`pool_hooks.rs`).

use pactum_core::vote::{AbortKind, AbortReason};

use super::check_values;
use super::plans::{CommandBatch, Plans};
use super::statement::Statement;
use crate::participant::resource::BranchContext;
use crate::postgres::branch::begin::{LocalTransaction, begin_on};
use crate::postgres::driver::Pooled;
use crate::postgres::sessions::notices::unlogged;
use crate::postgres::sessions::sql::{abort_reason, run};
use crate::postgres::state::{Open, PostgresDatabase};
use crate::sql::database::checked;
use crate::sql::limits::limited;
use crate::sql::options::BeginOptions;

/// Runs the statements in a new local transaction that is ready for the vote: on this connection, or on any of the pool.
pub(crate) async fn work(
    inner: &PostgresDatabase,
    branch: &BranchContext,
    connection: Option<Box<dyn Pooled>>,
    statements: Vec<Statement>,
) -> Result<Open, AbortReason> {
    let (name, options) = (&branch.name, BeginOptions::new());
    let begun = match connection {
        Some(connection) => begin_on(inner, connection, name.clone(), branch.deadline, options).await,
        None => LocalTransaction::begin(inner, name, branch.deadline, options).await,
    };
    let mut local = begun.map_err(|error| error.reason(AbortKind::LocalFailure))?;
    local.declared = statements;
    checked(inner, local).await
}

/// Runs the statements that wait in the transaction.
///
/// # Errors
/// The branch must vote no.
pub(crate) async fn run_declared(local: &mut LocalTransaction) -> Result<(), AbortReason> {
    let (statements, name) = (std::mem::take(&mut local.declared), local.name.clone());
    check_values(&statements)?;
    if let Some(reason) = &local.unmet {
        return Err(reason.clone());
    }
    // It stays if the future is dropped, with some of the statements run.
    local.unmet =
        Some(AbortReason::new(AbortKind::LocalFailure, "at_commit was dropped while its statements ran"));
    // After a drop or an error, a statement may have stayed prepared.
    let was_spoiled = local.set_spoiled(true);
    let time_max = local.statement_time_max();
    let work = async {
        // The types are chosen for each branch, since another caller's names may mean other tables.
        let mut plans = Plans::for_one_branch();
        for statement in &statements {
            if !plans.knows(statement) {
                plans.learn(local.session(), &name, statement).await?;
            }
        }
        let (sql, places) = plans.execute(CommandBatch::new(&name), &statements).finish();
        // With an xid it does not vote read-only, like any branch of statements.
        let sql = sql.text("SELECT pg_catalog.pg_current_xact_id()::text");
        let answers = unlogged(Box::pin(run(local.session(), sql))).await?;
        Ok(places.wrong_count(&answers, &statements))
    };
    let done = limited(time_max, work).await;
    local.unmet = None;
    let wrong = done.map_err(|error| abort_reason("the branch failed", &error))?;
    local.set_spoiled(was_spoiled);
    wrong.map_or(Ok(()), Err)
}
