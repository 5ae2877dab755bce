//! The *last branch*: one in the log's database that is not prepared, and commits together with the decision.
//!
//! ```text
//! vote:      SET CONSTRAINTS ALL IMMEDIATE                  -- foreign keys can refuse the work, or wait for locks
//! decision:  LOCK …; EXECUTE <insert>; COMMIT AND CHAIN     -- fails outside of a transaction
//! ```
//! The log makes the insert, and judges the result. A branch that does not fit is prepared, such as one with
//! deferred triggers. In a database without
//! deferrable constraints, the vote needs no message.
//!
//! * The insert and the COMMIT are one message, so a process that stands still holds no lock of the log.
//! * After the proposal the branch waits for no lock of a service, and so is in no deadlock.
//! * The database is known by its name and the start time of its server, as read in the branch's own session.

use std::sync::{Arc, Once};
use std::time::Instant;

use futures::future::BoxFuture;
use pactum_core::vote::{AbortKind, AbortReason, Evidence};
use pactum_guards::last_branch::{Insert, LastBranch, Reservation};
use pactum_timers::sdk::{ABANDONED_GRACE, LAST_BRANCH_ROOM};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::begin::LocalTransaction;
use super::deciders::{Ability, Deciders};
use super::probe::Probe;
use super::settings::milliseconds;
use crate::participant::resource::{BranchContext, Prepared};
use crate::postgres::driver::{Session, SqlError};
use crate::postgres::recovery::evidence;
use crate::postgres::sessions::sql::{Sql, abort_reason, is_lost, run};
use crate::postgres::sessions::warnings::unwarned;
use crate::postgres::state::{Open, PostgresDatabase};
use crate::sql::database::Local as _;
use crate::sql::limits::bounded;

/// Limits how many connections of one pool wait for decisions. A quarter do not, since the other votes may need one, or wait
/// for a transaction that does.
///
/// A last branch accepts work that cannot be prepared, such as a NOTIFY. Load must not make such work fail. So the limit
/// goes away when it has done that once.
#[derive(Debug)]
pub(crate) struct Room {
    permits: Arc<Semaphore>,
    size: usize,
    lifted: Once,
}

impl Room {
    pub(crate) fn new(connections_max: u32) -> Self {
        let size = connections_max as usize * 3 / 4;
        Self { permits: Arc::new(Semaphore::new(size)), size, lifted: Once::new() }
    }

    /// Allows one more connection to wait.
    pub(crate) fn take(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.permits).try_acquire_owned().ok()
    }

    /// The same for work that cannot be run again.
    pub(crate) async fn wait(&self) -> Option<OwnedSemaphorePermit> {
        if self.size == 0 {
            return None;
        }
        tokio::time::timeout(LAST_BRANCH_ROOM.get(), Arc::clone(&self.permits).acquire_owned())
            .await
            .ok()?
            .ok()
    }

    /// A branch has found no room, and then voted no. Returns whether it would have been accepted with room, which there is
    /// from now on.
    pub(crate) fn lift_for(&self, reason: &AbortReason) -> bool {
        let is_cause =
            self.size > 0 && SqlError::of(reason).is_some_and(|error| error.sqlstate() == Some("0A000"));
        if is_cause {
            self.lifted.call_once(|| self.permits.add_permits(Semaphore::MAX_PERMITS / 2));
        }
        is_cause
    }

    /// The same, with a reason for which a closure runs again.
    pub(crate) fn excuse(&self, reason: AbortReason) -> AbortReason {
        if self.lift_for(&reason) { reason.with_kind(AbortKind::LockTimeout) } else { reason }
    }
}

/// What follows the work in the message of the vote. From here on the service's time limits do not apply, as to a prepared
/// branch.
pub(crate) fn hold(sql: Sql, branch: &BranchContext) -> Sql {
    let idle = milliseconds(until(branch).saturating_duration_since(Instant::now()));
    sql.text("SET LOCAL idle_in_transaction_session_timeout = ").splice(&idle)
}

/// Checks the deferred foreign keys and unique constraints. Only a branch without deferred triggers may run this.
pub(crate) const CHECK_CONSTRAINTS: &str = "SET CONSTRAINTS ALL IMMEDIATE";

/// The beginning of the message that commits. It leaves an empty transaction open. `is_known`: the session
/// [knows](pactum_guards::knows_insert) the statement.
///
/// The record waits only for the log's own short locks. A cursor WITH HOLD would run its query in the commit.
pub(crate) fn commit(insert: &Insert, is_known: bool) -> Sql {
    let sql = Sql::default().text("CLOSE ALL; SET LOCAL lock_timeout = 5000; ").text(Insert::LOCK).text("; ");
    let sql = if is_known { sql } else { sql.text(insert.prepare).text("; ") };
    sql.text("EXECUTE pactum_decide").splice(&insert.arguments).text("; COMMIT AND CHAIN")
}

/// What must precede [`commit`] on a session whose settings are the program's.
pub(crate) fn before_commit(probe: &Probe, deadline: Instant) -> Sql {
    if probe.needs_durable_end { probe.before_the_end(Sql::default(), deadline) } else { Sql::default() }
}

/// Runs the deferred constraints of checked work, if it may have any.
pub(crate) async fn run_deferred(
    inner: &PostgresDatabase,
    session: &mut dyn Session,
    branch: &BranchContext,
    probe: &Probe,
) -> Result<(), sqlx::Error> {
    if probe.may_have_deferred {
        let sql = probe.before_the_end(inner.usual.untracked(Sql::default()), branch.deadline);
        let sql = hold(sql.text(CHECK_CONSTRAINTS).text("; "), branch);
        inner.phase_two().hear_out(probe.pid, run(session, sql)).await?;
    }
    Ok(())
}

/// No commit is proposed after the deadline.
fn until(branch: &BranchContext) -> Instant {
    branch.deadline + ABANDONED_GRACE.get()
}

/// Lets the work wait for its record, and returns its vote.
pub(crate) fn offer(
    reservation: Reservation,
    branch: &BranchContext,
    evidence: Evidence,
    work: impl LastBranch + 'static,
) -> Prepared {
    reservation.offer(branch.name.branch, Box::new(work), until(branch));
    Prepared::Yes(evidence)
}

/// Rolls the branch back if it still waits. If it has got its record, that cannot be inserted any more, since the decision
/// is abort.
pub(crate) async fn withdraw(inner: &PostgresDatabase, branch: &BranchContext) {
    inner.ages.abort(&branch.name);
    let branches =
        inner.settings().enlister.as_ref().and_then(crate::participant::enlister::Enlister::last_branches);
    if let Some(work) = branches.and_then(|branches| branches.take(branch.name.id, branch.name.branch)) {
        work.roll_back().await;
    }
}

/// Makes finished work on a connection of the pool the last branch, if it fits. Returns its evidence then.
pub(crate) fn reserve(
    inner: &PostgresDatabase,
    branch: &BranchContext,
    probe: &Probe,
) -> Option<(Reservation, Evidence)> {
    let (place, (system, timeline)) = (probe.may_be_last_in.as_ref()?, probe.server.as_ref()?);
    let evidence = probe.mark(evidence::of_last_branch(probe.xid?, system, timeline));
    Some((inner.last_branches()?.reserve(branch.name.id, place)?, evidence))
}

/// Whether its role may write the log. This completes its probe.
pub(crate) async fn has_rights(inner: &PostgresDatabase, open: &mut Open) -> Result<bool, sqlx::Error> {
    let Some(decider) = &open.checked.decider else { return Ok(true) };
    let ability = bounded(inner.deciders.ability(decider, open.local.session())).await?;
    open.checked.knows_insert = ability == Ability::KnowsInsert;
    Ok(ability != Ability::LacksRights)
}

/// The vote of such work.
pub(crate) async fn vote(
    inner: &PostgresDatabase,
    branch: &BranchContext,
    open: Open,
    (reservation, evidence): (Reservation, Evidence),
    permit: OwnedSemaphorePermit,
) -> Result<Prepared, AbortReason> {
    let Open { mut local, checked: probe } = open;
    if let Err(error) = run_deferred(inner, local.session(), branch, &probe).await {
        return Err(refuse(local, &error).await);
    }
    let work = OnPool { local, probe, deciders: inner.deciders.clone(), _permit: permit };
    Ok(offer(reservation, branch, evidence, work))
}

/// Ends the work after a statement of its vote has failed, and returns the reason of the no vote.
pub(crate) async fn refuse(local: LocalTransaction, error: &sqlx::Error) -> AbortReason {
    give_up(local, error).await;
    abort_reason("the branch cannot be prepared", error)
}

async fn give_up(local: LocalTransaction, error: &sqlx::Error) {
    if is_lost(error) { local.close() } else { local.roll_back().await }
}

/// A last branch on a connection of the service's pool.
struct OnPool {
    local: LocalTransaction,
    probe: Probe,
    deciders: Deciders,
    _permit: OwnedSemaphorePermit,
}

impl LastBranch for OnPool {
    fn commit(self: Box<Self>, insert: Insert) -> BoxFuture<'static, Result<(), sqlx::Error>> {
        let Self { mut local, mut probe, deciders, _permit: _ } = *self;
        Box::pin(async move {
            let sql = before_commit(&probe, local.deadline).append(&commit(&insert, probe.knows_insert));
            let sql = local.then().after_chain(sql, &local.name);
            let answer = bounded(unwarned(local.session(), sql)).await;
            if let Some(decider) = probe.decider.take() {
                deciders.note(decider, answer.is_ok());
            }
            match answer {
                Ok(_) => {
                    local.let_go();
                    Ok(())
                }
                Err(error) => {
                    // It may have committed, with its settings.
                    local.spoil_session();
                    give_up(local, &error).await;
                    Err(error)
                }
            }
        })
    }

    fn roll_back(self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(self.local.roll_back())
    }
}
