//! Checks and prepares a branch in one message. This works only on an *owned session*, a connection that the resource
//! has opened itself.
//!
//! Most branches are *usual*: they have changed rows, and run as the role that finishes prepared branches.
//! For any other branch the check raises an error, which is the only way to make the server skip the
//! PREPARE in the same message. A savepoint preserves the work, and the branch then takes the same steps as on a
//! connection of the service's pool. So a branch that has changed nothing is not prepared, and causes no write to disk.
//!
//! The server logs that error. To keep such entries rare, a resource that has recently seen an unusual branch sends the
//! check and the PREPARE separately.

use std::sync::Arc;

use pactum_core::vote::AbortReason;

use super::statements::{Facts, TAKE_BACK, UNUSUAL, check_and_prepare as message};
use crate::participant::resource::{BranchContext, Prepared};
use crate::postgres::branch::begin::LocalTransaction;
use crate::postgres::branch::prepare::{give_up, judge};
use crate::postgres::branch::probe::{Probe, lock_millis};
use crate::postgres::sessions::sql::{Sql, code, is_lost, run};
use crate::postgres::sessions::warnings::listen;
use crate::postgres::state::{Open, PostgresDatabase};
use crate::sql::database::{Local as _, checked, refuse};
use crate::sql::limits::bounded;

/// The result of [`check_and_prepare`]: the branch has voted, or was only checked.
pub(crate) enum VoteStep {
    Voted(Prepared),
    /// The work has passed a separate check, and is not prepared yet.
    Checked(Box<Open>),
}

/// Whether the branch can use `check_and_prepare`: it runs on an owned session, and nothing known so far makes it
/// unusual.
pub(crate) fn fits(inner: &PostgresDatabase, local: &LocalTransaction) -> bool {
    let phase_two = &inner.phase_two().connections;
    let is_at_home = |facts: &Arc<Facts>| {
        phase_two.known_role().is_some_and(|owner| owner.name() == facts.role)
            && facts.backend.as_ref().is_some_and(|backend| **phase_two.purpose().place() == *backend.place)
    };
    local.owned_session().is_some_and(is_at_home)
        && !local.is_read_only()
        && !(local.keeps_snapshot() && local.is_cursor_first())
        && local.declared.is_empty()
        && !inner.keeps_witness()
}

/// Prepares a branch for which [`fits`] is true. If the branch turns out to be unusual, or checks are sent separately
/// at present, the branch is only checked.
///
/// # Errors
/// The branch must vote no, and has ended.
pub(crate) async fn check_and_prepare(
    inner: &PostgresDatabase,
    branch: &BranchContext,
    mut local: LocalTransaction,
) -> Result<VoteStep, AbortReason> {
    let backend = local.owned_session().and_then(|facts| facts.backend.as_ref());
    let Some(backend) = backend.filter(|_| !inner.separate_checks.are_due()) else {
        return Box::pin(check_separately(inner, local)).await;
    };

    let (pid, server) = (backend.pid, backend.server.clone());
    let probe = Probe { pid, server, ..Probe::default() };
    if let Err(reason) = local.end_part().await {
        return Err(Box::pin(refuse(local, reason)).await);
    }

    let voting = async {
        let sql = message(&branch.name, lock_millis(branch.deadline), &local.unguarded());
        let answer = inner.phase_two().hear_out(pid, listen(local.session(), sql)).await?;
        let xid = answer.rows.first().ok_or(sqlx::Error::RowNotFound)?.get(0)?;
        judge(inner, branch, xid, &probe, &answer).await
    };
    match voting.await {
        Ok(evidence) => {
            local.let_go_at_outcome(inner);
            Ok(VoteStep::Voted(Prepared::Yes(evidence)))
        }
        Err(error) => Box::pin(recover(inner, branch, local, &probe, error)).await,
    }
}

/// Handles an error of the message that both checks and prepares a branch. If the error only says that the branch is
/// unusual, the branch is checked separately. After any other error it votes no.
async fn recover(
    inner: &PostgresDatabase,
    branch: &BranchContext,
    mut local: LocalTransaction,
    probe: &Probe,
    mut error: sqlx::Error,
) -> Result<VoteStep, AbortReason> {
    if code(&error).is_some_and(|code| UNUSUAL.contains(&code.as_str())) {
        match bounded(run(local.session(), Sql::default().text(TAKE_BACK))).await {
            Ok(_) => {
                inner.separate_checks.note(false);
                return check_separately(inner, local).await;
            }
            Err(lost) if is_lost(&lost) => error = lost,
            // The rollback to the savepoint has failed, so the original error came from the PREPARE itself: a deferred
            // trigger raised the same SQLSTATE as the check does.
            Err(_) => {}
        }
    }
    Err(give_up(inner, branch, local, probe, &error).await)
}

async fn check_separately(
    inner: &PostgresDatabase,
    local: LocalTransaction,
) -> Result<VoteStep, AbortReason> {
    let open = checked(inner, local).await?;
    inner.separate_checks.note(open.checked.is_usual);
    Ok(VoteStep::Checked(Box::new(open)))
}
