//! Checks and prepares a branch on an owned session, in one message.
//!
//! Most branches are *usual*: they have changed rows, as the role that ends branches, and not under REPEATABLE READ. For any other
//! the check raises an error, which is the only way to make the server skip the PREPARE. A savepoint keeps the work, and the branch
//! then takes the same steps as on a borrowed connection. So a branch without changes forces no write.
//!
//! The server logs that error. To keep it rare, a resource with unusual branches sends its checks separately.

use std::sync::Arc;

use pactum_core::vote::AbortReason;

use super::statements::{Facts, TAKE_BACK, UNUSUAL, check_and_prepare as message};
use crate::resource::database::{Local as _, checked_for_vote, note_success, refuse};
use crate::resource::limits::bounded;
use crate::resource::options::Isolation;
use crate::resource::postgres::branch::begin::LocalTransaction;
use crate::resource::postgres::branch::prepare::{give_up, judge};
use crate::resource::postgres::branch::probe::Probe;
use crate::resource::postgres::sessions::sql::{Sql, code, is_lost, run};
use crate::resource::postgres::sessions::warnings::listen;
use crate::resource::postgres::state::{Inner, Open};
use crate::session::resource::{BranchContext, Prepared};

/// How far [`check_and_prepare`] has come.
pub(crate) enum Step {
    Voted(Prepared),
    /// The work has passed a separate check, and is not prepared yet.
    Checked(Box<Open>),
}

/// Whether the work is on an owned session, and nothing is known that would make it unusual.
pub(crate) fn fits(inner: &Inner, local: &LocalTransaction) -> bool {
    let ending = &inner.ending().connections;
    let is_at_home = |facts: &Arc<Facts>| {
        ending.known_role().is_some_and(|owner| owner.name() == facts.role)
            && facts.backend.as_ref().is_some_and(|backend| **ending.purpose().place() == *backend.place)
    };
    local.owned_session().is_some_and(is_at_home)
        && !local.is_read_only()
        && local.options.isolation != Some(Isolation::RepeatableRead)
        && local.declared.is_empty()
        && !inner.keeps_witness()
}

/// Prepares work that [`fits`], or only checks it.
///
/// # Errors
/// The branch must vote no, and has ended.
pub(crate) async fn check_and_prepare(
    inner: &Inner,
    branch: &BranchContext,
    mut local: LocalTransaction,
) -> Result<Step, AbortReason> {
    let backend = local.owned_session().and_then(|facts| facts.backend.as_ref());
    let Some(backend) = backend.filter(|_| !inner.separate_checks.are_due()) else {
        return Box::pin(check_separately(inner, local)).await;
    };
    let (pid, server) = (backend.pid, backend.server.clone());
    let probe = Probe { pid, server, settings_changed: true, ..Probe::default() };
    if let Err(reason) = local.end_part().await {
        return Err(Box::pin(refuse(local, reason)).await);
    }

    let voting = async {
        let answer = inner.ending().hear_out(pid, listen(local.session(), message(&branch.name))).await?;
        let xid = answer.rows.first().ok_or(sqlx::Error::RowNotFound)?.get(0)?;
        judge(inner, branch, xid, &probe, &answer).await
    };
    match voting.await {
        Ok((evidence, settings)) => {
            note_success(inner, false);
            local.let_go(&inner.usual, settings);
            Ok(Step::Voted(Prepared::Yes(evidence)))
        }
        Err(error) => Box::pin(recover(inner, branch, local, &probe, error)).await,
    }
}

/// Goes on with an unusual branch. After any other error the branch votes no.
async fn recover(
    inner: &Inner,
    branch: &BranchContext,
    mut local: LocalTransaction,
    probe: &Probe,
    mut error: sqlx::Error,
) -> Result<Step, AbortReason> {
    if code(&error).is_some_and(|code| UNUSUAL.contains(&code.as_str())) {
        match bounded(run(local.session(), Sql::default().text(TAKE_BACK))).await {
            Ok(_) => {
                inner.separate_checks.note(false);
                return check_separately(inner, local).await;
            }
            Err(lost) if is_lost(&lost) => error = lost,
            // The error was that of a deferred trigger.
            Err(_) => {}
        }
    }
    Err(give_up(inner, branch, local, probe, &error).await)
}

async fn check_separately(inner: &Inner, local: LocalTransaction) -> Result<Step, AbortReason> {
    let open = checked_for_vote(inner, local).await?;
    inner.separate_checks.note(open.checked.is_usual);
    Ok(Step::Checked(Box::new(open)))
}
