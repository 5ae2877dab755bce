//! Phase 1: prepares a branch, so that it can promise to commit.
//!
//! In a failed transaction, or outside of one, `PREPARE TRANSACTION` returns *success* (with the tag
//! ROLLBACK, which drivers do not show; `docs/evidence/failures.md`, C6, seen). So a guard comes first in the same
//! simple-protocol message. If it fails, the server skips the rest.
//!
//! ```text
//! SAVEPOINT pactum;                 -- fails in a failed transaction (25P02) and outside of one (25P01)
//! PREPARE TRANSACTION 'pactum:…';
//! BEGIN;                            -- on a borrowed session, so that an ordinary rollback follows
//! SELECT <position>                 -- a WAL position at or after the PREPARE
//! ```
//! `probe.rs` has checked that the transaction is the branch's own, and nothing else has used the session since. The
//! server parses and plans this text for every branch, and `SAVEPOINT` needs no plan.

use pactum_core::id::PreparedName;
use pactum_core::vote::{AbortReason, Evidence};

use super::begin::LocalTransaction;
use super::last::{self, Room};
use super::probe::Probe;
use super::then::Then;
use super::{finish, marker, role};
use crate::participant::hook_error::HookError;
use crate::participant::resource::{BranchContext, Prepared};
use crate::postgres::driver::{Answer, Session};
use crate::postgres::recovery::evidence::{self, ANCHOR_POSITION, Anchor, XidStatus};
use crate::postgres::sessions::sql::{
    self, KnownError, Sql, abort_reason, code, guard, guarded_reason, is_lost, run, simple,
};
use crate::postgres::sessions::warnings::listen;
use crate::postgres::state::{Open, PostgresDatabase};
use crate::sql::database::Local as _;
use crate::sql::ending::undo_lost_prepare;
use crate::sql::limits::bounded;
use crate::sql::lock_waits::SessionName;

/// Ends a server process, if it has the name `$2` or that is NULL. The program of a lent session could have told the number
/// of any other.
const TERMINATE: &str = concat!(
    "SELECT pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity WHERE pid = $1 AND ($2::text IS NULL OR ",
    pactum_guards::is_session_of!("$2"),
    ")"
);

/// The vote of a branch whose work is finished. With `room`, its connection may wait for the decision (`last.rs`).
pub(crate) async fn prepare(
    inner: &PostgresDatabase,
    branch: &BranchContext,
    mut open: Open,
    room: Option<&Room>,
) -> Result<Prepared, AbortReason> {
    let Some(xid) = open.checked.xid else { return end_read_only(inner, open.local, open.checked).await };
    let mut full = None;
    if let Some(room) = room
        && let Some(reserved) = last::reserve(inner, branch, &open.checked)
    {
        match last::has_rights(inner, &mut open).await {
            Ok(true) => match room.wait().await {
                Some(permit) => return last::vote(inner, branch, open, reserved, permit).await,
                None => full = Some(room),
            },
            Ok(false) => {}
            Err(error) => return Err(last::refuse(open.local, &error).await),
        }
    }
    let prepared = prepare_open(inner, branch, open.local, xid, open.checked).await;
    prepared.map_err(|reason| match full {
        Some(room) => room.excuse(reason),
        None => reason,
    })
}

/// A branch without changes may still have a NOTIFY, which no statement can tell. So it commits only after the transaction,
/// where this process learns of that. Elsewhere it has got an xid, unless it is READ ONLY (`probe.rs`).
async fn end_read_only(
    inner: &PostgresDatabase,
    mut local: LocalTransaction,
    probe: Probe,
) -> Result<Prepared, AbortReason> {
    if let Some(application) = local.application() {
        application.keep_reader(Box::pin(async move {
            let sql = local.then().after_chain(local.unguarded().text("COMMIT AND CHAIN"), &local.name);
            match bounded(run(local.session(), sql)).await {
                Ok(_) => local.let_go(),
                Err(error) => {
                    tracing::warn!(branch = %local.name, %error, "a branch without changes did not end as usual");
                    local.close();
                }
            }
        }));
        return Ok(Prepared::ReadOnly);
    }
    let (around, name) = ((local.unguarded(), local.then()), local.name.clone());
    match commit_read_only(inner, local.session(), &name, around, &probe).await {
        Ok(()) => {
            local.let_go();
            Ok(Prepared::ReadOnly)
        }
        Err(reason) => {
            local.roll_back().await;
            Err(reason)
        }
    }
}

/// Ends a branch that changed nothing. By COMMIT, so that its NOTIFYs are sent. The message begins with `start`.
pub(crate) async fn commit_read_only(
    inner: &PostgresDatabase,
    session: &mut dyn Session,
    name: &PreparedName,
    (start, then): (Sql, Then),
    probe: &Probe,
) -> Result<(), AbortReason> {
    let sql = then.after_end(guard(start.text("SELECT 1/"), name).text("::int; COMMIT"), name);
    let ended = inner.phase_two().hear_out(probe.pid, run(session, sql)).await;
    ended.map(drop).map_err(|error| guarded_reason("the read-only branch did not end", &error))
}

async fn prepare_open(
    inner: &PostgresDatabase,
    branch: &BranchContext,
    mut local: LocalTransaction,
    xid: u64,
    probe: Probe,
) -> Result<Prepared, AbortReason> {
    let around = (local.unguarded(), local.then());
    match send(inner, local.session(), branch, around, xid, &probe).await {
        Ok(evidence) => {
            local.let_go_at_outcome(inner);
            Ok(Prepared::Yes(evidence))
        }
        Err(error) => Err(Box::pin(give_up(inner, branch, local, &probe, &error)).await),
    }
}

/// Ends the work after its PREPARE has failed, and returns the reason of the no vote.
pub(crate) async fn give_up(
    inner: &PostgresDatabase,
    branch: &BranchContext,
    mut local: LocalTransaction,
    probe: &Probe,
    error: &sqlx::Error,
) -> AbortReason {
    // After the PREPARE, the session has the branch's settings for good. The statements that follow it in the message cannot
    // violate a constraint, find the transaction failed, meet a conflict, or use an unsupported feature.
    if !code(error).is_some_and(|code| ["23", "25", "40", "0A"].iter().any(|class| code.starts_with(class))) {
        local.spoil_session();
    }
    if is_lost(error) {
        local.close();
    } else {
        local.roll_back().await;
    }
    undo(inner, branch, probe, error).await
}

/// Sends the PREPARE, in a message that begins with `start`. Returns the evidence. After an error, call [`undo`].
pub(crate) async fn send(
    inner: &PostgresDatabase,
    session: &mut dyn Session,
    branch: &BranchContext,
    (start, then): (Sql, Then),
    xid: u64,
    probe: &Probe,
) -> Result<Evidence, sqlx::Error> {
    let start = probe.before_the_end(start, branch.deadline);
    let message = prepare_message(start, then, inner, &branch.name, probe);
    let answer = inner.phase_two().hear_out(probe.pid, listen(session, message)).await?;
    judge(inner, branch, xid, probe, &answer).await
}

/// The result of [`send`], from the answer to a [`prepare_message`].
pub(crate) async fn judge(
    inner: &PostgresDatabase,
    branch: &BranchContext,
    xid: u64,
    probe: &Probe,
    answer: &Answer,
) -> Result<Evidence, sqlx::Error> {
    if let Some(warning) = &answer.warning
        && !Box::pin(confirmed(inner, branch, warning)).await
    {
        return Err(sqlx::Error::Protocol(format!(
            "it may not have reached the synchronous standby: {warning}"
        )));
    }
    read_prepared(probe, answer).map(|anchor| probe.mark(evidence::evidence(xid, &anchor)))
}

/// Makes sure that a failed PREPARE left nothing prepared, and returns the reason of the no vote. Even a plain refusal may
/// come from a statement after the PREPARE.
pub(crate) async fn undo(
    inner: &PostgresDatabase,
    branch: &BranchContext,
    probe: &Probe,
    error: &sqlx::Error,
) -> AbortReason {
    let lingering = is_lost(error).then_some(probe.pid);
    Box::pin(undo_lost_prepare(branch, || undo_once(inner, &branch.name, probe.xid, lingering))).await;
    abort_reason("PREPARE TRANSACTION failed", error)
}

/// Reads the WAL position after the PREPARE.
fn read_prepared(probe: &Probe, answer: &Answer) -> Result<Anchor, sqlx::Error> {
    let (system, timeline) = probe.server.as_ref().ok_or(sqlx::Error::RowNotFound)?;
    let position: String = answer.last_row()?.get(0)?;
    let anchor = Anchor::from_columns(system, timeline, &position);
    let unreadable = || sqlx::Error::Protocol(String::from("the server's identity cannot be read"));
    anchor.ok_or_else(unreadable)
}

/// Whether a PREPARE with a warning is durable. The warning may come from a deferred trigger, or a wait for a
/// standby was cancelled. Once a later write of our own is replicated, the PREPARE is as well.
pub(crate) async fn confirmed(inner: &PostgresDatabase, branch: &BranchContext, warning: &str) -> bool {
    tracing::debug!(branch = %branch.name, warning, "the server answered PREPARE TRANSACTION with a warning");
    let writing = async {
        let mut control = inner.control().await?;
        let written = bounded(finish::make_durable(control.session())).await;
        control.conclude(written, "confirming a PREPARE").map_err(HookError::from)
    };
    matches!(tokio::time::timeout_at(branch.deadline.into(), writing).await, Ok(Ok(())))
}

pub(crate) fn prepare_message(
    sql: Sql,
    then: Then,
    inner: &PostgresDatabase,
    name: &PreparedName,
    probe: &Probe,
) -> Sql {
    let mut sql = inner.usual.untracked(sql);
    if inner.keeps_witness() && !probe.is_read_only {
        sql = role::as_owner(sql, inner, probe.other_role, |sql| marker::insert(sql, name, "true"));
    }
    if probe.other_role {
        // Either of the two roles may be the one with the right.
        sql = inner.usual.untracked(role::before_prepare(sql, inner, true));
    }
    // The savepoint comes after the marker, which would otherwise belong to a subtransaction. On a lent session, a query has
    // just shown that the transaction is intact.
    let sql = sql.text(if inner.settings().is_lent { "" } else { "SAVEPOINT pactum; " });
    let sql = then.after_end(sql.text("PREPARE TRANSACTION '").splice(name).text("'"), name);
    sql.text("; ").ask("SELECT ").text(ANCHOR_POSITION).text("::text")
}

/// Checks once. A server may finish a PREPARE after the connection was lost. The xid shows when that is over: it is in
/// progress while the server process runs or the branch is prepared, and aborted otherwise. A remaining process is found
/// by the lock on its own xid, and terminated. The vote is no even if the branch turns out to be prepared, because its
/// standby may not have it yet.
///
/// Returns true when nothing is prepared and nothing can be any more. `lingering` is the server
/// process that may still be working on the PREPARE. If the `xid` was in the lost answer, the process is found by its name.
async fn undo_once(
    inner: &PostgresDatabase,
    name: &PreparedName,
    xid: Option<u64>,
    lingering: Option<i32>,
) -> Result<bool, HookError> {
    let mut control = inner.control().await?;
    let look = async {
        if let (None, Some(pid)) = (xid, lingering) {
            let terminate = sqlx::query(TERMINATE).bind(pid).bind(SessionName::new(name).to_string());
            if terminate.execute(control.session()).await?.rows_affected() > 0 {
                return Ok(false);
            }
        }
        if evidence::prepared_xid(control.session(), name)
            .await?
            .is_some_and(|found| xid.is_none_or(|xid| xid == found))
        {
            let sql = Sql::default().text("ROLLBACK PREPARED '").splice(name).text("'");
            return match simple(control.session(), sql).await {
                Ok(_) => Ok(true),
                Err(error) => match sql::refusal(&error) {
                    Some(KnownError::Missing) => Ok(true),
                    Some(KnownError::Busy) => Ok(false),
                    Some(KnownError::Exists | KnownError::Lock) | None => Err(error),
                },
            };
        }
        let Some((xid, pid)) = xid.zip(lingering) else {
            // The server process has answered, or has left the transaction.
            return Ok(true);
        };
        let (status, _) = evidence::look_up(control.session(), xid).await?;
        if status != XidStatus::InProgress {
            return Ok(true);
        }
        let holder: Option<Option<i32>> = sqlx::query_scalar(
            "SELECT pid FROM pg_catalog.pg_locks \
              WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock' AND granted \
                AND transactionid = $1::text::xid",
        )
        .bind((xid & 0xffff_ffff).to_string())
        .fetch_optional(control.session())
        .await?;
        match holder {
            Some(Some(holder)) if holder == pid => {
                // The next check shows the result. Without the right to terminate it, we wait.
                let name = inner.settings().is_lent.then(|| SessionName::new(name).to_string());
                sqlx::query(TERMINATE).bind(pid).bind(name).execute(control.session()).await?;
                Ok(false)
            }
            // Another transaction's: the server crashed and assigned our xid again.
            Some(Some(_)) => Ok(true),
            // Prepared since the first query, or just ended.
            Some(None) | None => Ok(false),
        }
    };
    let looked = bounded(look).await;
    control.conclude(looked, "checking the result of a lost PREPARE").map_err(HookError::from)
}
