//! Ends the work of a lent session: it is prepared, or waits to commit with the decision (`postgres/branch/last.rs`).
//!
//! A branch without changes is not prepared if it is READ ONLY or alone. It may have a NOTIFY, so a root then commits only after
//! the decision. Any other is prepared even without changes, so its check and its PREPARE can be sent together.

use futures::future::BoxFuture;
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_guards::last_branch::{Insert, LastBranch, LastBranches};
use tokio::sync::oneshot;

use super::admission::{Admitted, time_max};
use crate::participant::resource::{BranchContext, Prepared};
use crate::postgres::branch::deciders::{Decider, Deciders};
use crate::postgres::branch::probe::{self, Probe, ProbeInput, durable_end, lock_millis};
use crate::postgres::branch::then::Then;
use crate::postgres::branch::{last, prepare, same_database};
use crate::postgres::driver::{Message, Session};
use crate::postgres::sessions::backend::Backend;
use crate::postgres::sessions::sql::{Sql, abort_reason, ended_by_hand, is_lost, names, run};
use crate::postgres::sessions::warnings::{heard, unwarned};
use crate::postgres::state::PostgresDatabase;
use crate::sql::limits::bounded;

/// Its guard fails with [`ENDED`]. A division by zero could also be the error of a deferred trigger.
const PROMISE: &str = concat!(
    "SELECT (pg_current_xact_id_if_assigned() IS NULL)::text, pg_current_xact_id()::text, concat(",
    durable_end!("$2"),
    ") WHERE CASE current_setting('pactum.branch', true) WHEN $1 THEN true ELSE set_config('pactum: ended', '', true) = '' END"
);
const ENDED: &str = "pactum: ended";

/// What is left on the session after a vote.
pub(super) enum Left {
    /// Nothing. The branch is prepared, or has committed without changes.
    Idle,
    /// The open transaction of a root without changes.
    Reader,
    Last(Box<Waiting>),
}

/// Where a branch stands in its transaction. No part of the SDK's interface.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// Another session asks for the decision.
    Joined,
    /// Its session waits for the decision, and another branch must commit before it.
    Root,
    /// Its session waits for the decision, and no other branch must commit before it.
    First,
    /// The same, and there is no other branch.
    Alone,
}

async fn check(
    inner: &PostgresDatabase,
    session: &mut dyn Session,
    branch: &BranchContext,
    admitted: &Admitted,
    may_be_last: bool,
    is_alone: bool,
) -> Result<Probe, AbortReason> {
    let work = ProbeInput {
        name: &branch.name,
        is_read_only: false,
        // A standby may have been promoted since the join.
        backend: Some(&admitted.backend).filter(|backend| backend.server.is_some()),
        time_max: time_max(branch),
        may_be_last,
        may_stay_open: false,
        is_alone,
        is_cursor_first: false,
        was_begun_early: false,
    };
    let mut probe = probe::check(inner, session, work).await.map_err(|unfit| unfit.reason)?;
    probe.other_role &= !inner.phase_two().connections.purpose().is_superuser();
    Ok(probe)
}

/// Checks a joined branch before it waits for the coordinator. If it fits, its deferred constraints run now, so that its client
/// gets their errors, and they take their locks before those of the root.
pub(super) async fn check_ahead(
    inner: &PostgresDatabase,
    session: &mut dyn Session,
    branch: &BranchContext,
    admitted: &Admitted,
) -> Result<Probe, AbortReason> {
    let mut probe = check(inner, session, branch, admitted, true, false).await?;
    if probe.may_be_last_in.is_some() {
        run_deferred(inner, session, branch, &probe).await?;
        probe.may_have_deferred = false;
    }
    Ok(probe)
}

async fn run_deferred(
    inner: &PostgresDatabase,
    session: &mut dyn Session,
    branch: &BranchContext,
    probe: &Probe,
) -> Result<(), AbortReason> {
    let checked = last::run_deferred(inner, session, branch, probe).await;
    checked.map_err(|error| abort_reason("the branch cannot be prepared", &error))
}

/// `checked` is the result of [`check_ahead`], if that has run.
pub(super) async fn vote(
    inner: &PostgresDatabase,
    session: &mut dyn Session,
    branch: &BranchContext,
    admitted: &Admitted,
    checked: Option<Result<Probe, AbortReason>>,
    position: Position,
) -> Result<(Prepared, Left), AbortReason> {
    let is_alone = position == Position::Alone;
    let may_be_last =
        matches!(position, Position::First | Position::Alone) && inner.last_branches().is_some();
    let mut probe = match checked {
        Some(checked) => checked?,
        None if is_alone || may_be_last || admitted.is_read_only => {
            check(inner, session, branch, admitted, may_be_last, is_alone).await?
        }
        None => return prepare_at_once(inner, session, branch, admitted).await,
    };
    let around = (Sql::default(), Then::Idle);
    let Some(xid) = probe.xid else {
        if position != Position::Joined {
            return Ok((Prepared::ReadOnly, Left::Reader));
        }
        prepare::commit_read_only(inner, session, &branch.name, around, &probe).await?;
        return Ok((Prepared::ReadOnly, Left::Idle));
    };
    let has_waited = position == Position::Joined && probe.may_be_last_in.is_some();
    // With its request to prepare, the coordinator says whether a joined branch commits before all others.
    let commits_first = |last: LastBranches| last.allows(branch.name.id, branch.name.branch);
    if has_waited && !inner.last_branches().is_some_and(commits_first) {
        probe.may_be_last_in = None;
    }
    if let Some((reservation, evidence)) = last::reserve(inner, branch, &probe) {
        run_deferred(inner, session, branch, &probe).await?;
        let (offered, order) = oneshot::channel();
        let waiting = Waiting {
            order,
            knows_insert: probe.knows_insert,
            start: last::before_commit(&probe, branch.deadline),
            decider: probe.decider.take(),
        };
        return Ok((
            last::offer(reservation, branch, evidence, Offered(offered)),
            Left::Last(Box::new(waiting)),
        ));
    }
    match prepare::send(inner, session, branch, around, xid, &probe).await {
        Ok(evidence) => Ok((Prepared::Yes(evidence), Left::Idle)),
        Err(error) => {
            let reason = prepare::undo(inner, branch, &probe, &error).await;
            // Its client has not seen the connection fail, so the root's COMMIT must say that another run can help.
            let kind = if has_waited && is_lost(&error) { AbortKind::LockTimeout } else { reason.kind };
            Err(reason.with_kind(kind))
        }
    }
}

async fn prepare_at_once(
    inner: &PostgresDatabase,
    session: &mut dyn Session,
    branch: &BranchContext,
    admitted: &Admitted,
) -> Result<(Prepared, Left), AbortReason> {
    let Backend { pid, server, place } = admitted.backend.clone();
    if let Err(error) = same_database::check(inner.phase_two(), &place).await {
        return Err(AbortReason::new(
            AbortKind::LocalFailure,
            &format!("the branch cannot be prepared: {error}"),
        ));
    }
    // If the owner has taken another role since it joined, the branch is prepared and ended as that one.
    let probe = Probe {
        pid,
        server,
        other_role: !(admitted.is_owner || inner.phase_two().connections.purpose().is_superuser()),
        ..Probe::default()
    };
    let sql = prepare::prepare_message(Sql::default(), Then::Idle, inner, &branch.name, &probe);
    let sending = async {
        let (name, lock) = (branch.name.to_string(), lock_millis(branch.deadline).to_string());
        let answer =
            session.query_and_run(PROMISE, &[Some(&name), Some(&lock)], Message::new(&sql, true)).await?;
        let promise = answer.rows.first().ok_or(sqlx::Error::RowNotFound)?;
        let (has_only_read, xid) = (promise.get(0)?, promise.get(1)?);
        Ok((heard(session, answer).await?, has_only_read, xid))
    };
    let prepared = async {
        let (answer, has_only_read, xid) = inner.phase_two().hear_out(pid, sending).await?;
        let probe = Probe { has_only_read, ..probe.clone() };
        Ok((Prepared::Yes(prepare::judge(inner, branch, xid, &probe, &answer).await?), Left::Idle))
    };
    match prepared.await {
        Ok(voted) => Ok(voted),
        Err(error) if names(&error, ENDED) => Err(ended_by_hand("the branch cannot be prepared")),
        Err(error) => Err(prepare::undo(inner, branch, &probe, &error).await),
    }
}

type Order = (Insert, oneshot::Sender<Result<(), sqlx::Error>>);

/// A last branch, for the log. Only its lender can use its session.
struct Offered(oneshot::Sender<Order>);

impl LastBranch for Offered {
    fn commit(self: Box<Self>, insert: Insert) -> BoxFuture<'static, Result<(), sqlx::Error>> {
        let (reply, answer) = oneshot::channel();
        self.0.send((insert, reply)).ok();
        Box::pin(async {
            answer.await.unwrap_or_else(|_gone| Err(sqlx::Error::Io(std::io::ErrorKind::BrokenPipe.into())))
        })
    }

    fn roll_back(self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
}

/// The same for its lender.
pub(super) struct Waiting {
    order: oneshot::Receiver<Order>,
    knows_insert: bool,
    /// How the message that commits it begins.
    start: Sql,
    decider: Option<Decider>,
}

impl Waiting {
    /// Commits it with the record, or rolls it back once it is no longer offered.
    pub(super) async fn end(self, deciders: &Deciders, session: &mut dyn Session) {
        if let Ok((insert, reply)) = self.order.await {
            let is_ours =
                self.knows_insert && self.decider.as_ref().is_some_and(|it| deciders.has_inserted(it));
            let sql = self.start.text(if self.knows_insert && !is_ours {
                "DEALLOCATE pactum_decide; "
            } else {
                ""
            });
            let committed =
                bounded(unwarned(session, sql.append(&last::commit(&insert, is_ours)).text("; COMMIT")))
                    .await;
            if let Some(decider) = self.decider {
                deciders.note(decider, committed.is_ok());
            }
            let has_ended = committed.as_ref().err().is_none_or(is_lost);
            reply.send(committed.map(drop)).ok();
            if has_ended {
                return;
            }
        }
        bounded(run(session, Sql::default().text("ROLLBACK"))).await.ok();
    }
}
