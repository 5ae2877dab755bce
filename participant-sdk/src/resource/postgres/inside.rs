//! Runs declared statements inside a local transaction on a connection of the service's pool: after the work of a
//! `begin`, or because the pool has hooks (`hooked.rs`).

use pactum_core::vote::AbortReason;

use super::begin::LocalTransaction;
use super::declared::check_values;
use super::plans::{Message, Plans};
use super::sql::{abort_reason, run};
use crate::resource::database::Local as _;
use crate::resource::limits::limited;

/// Runs the statements that wait in the transaction.
///
/// # Errors
/// The branch must vote no.
pub(super) async fn run_declared(local: &mut LocalTransaction) -> Result<(), AbortReason> {
    let (statements, name) = (std::mem::take(&mut local.declared), local.name.clone());
    check_values(&statements)?;
    // An earlier check has lifted the time limits.
    local.begin_part(local.deadline, local.options).await?;
    let time_max = local.statement_time_max();
    let work = async {
        // The types are chosen for each branch, since another caller's names may mean other tables.
        let mut plans = Plans::for_one_branch();
        for statement in &statements {
            if !plans.knows(statement) {
                plans.learn(local.connection(), &name, statement).await?;
            }
        }
        let (sql, places) = plans.execute(Message::new(&name), &statements).finish();
        // With an xid it does not vote read-only, like any branch of statements.
        let answers =
            run(local.connection(), sql.text("SELECT pg_catalog.pg_current_xact_id()::text")).await?;
        Ok(places.wrong_count(&answers, &statements))
    };
    match limited(time_max, work).await {
        Ok(wrong) => wrong.map_or(Ok(()), Err),
        Err(error) => {
            // A statement may have stayed prepared.
            local.spoil_session();
            Err(abort_reason("the branch failed", &error))
        }
    }
}
