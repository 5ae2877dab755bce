//! Runs the statements of a branch at its vote.
//!
//! The statements, the PREPARE and all checks are one message, so the branch takes two round trips in all. If one part
//! fails, the server skips the rest.
//!
//! ```text
//! BEGIN; SET LOCAL …; EXECUTE …; EXECUTE pactum_promise; PREPARE TRANSACTION 'pactum:…'; EXECUTE pactum_position
//! ```
//!
//! `EXECUTE` can run no COMMIT, and nothing else uses these sessions. So a PREPARE that is reached is that of the
//! branch, and no guard is needed as in `branch/prepare.rs`.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, OptionFuture};
use pactum_core::coordinator::RegisterAnswer;
use pactum_core::vote::{AbortKind, AbortReason, Evidence};
use pactum_guards::last_branch::{Insert, LastBranch, Reservation};
use pactum_guards::settings::{HAS_SETTER, may_set};
use pactum_timers::sdk::{CROWDED_TIME_MAX, UNHEALTHY_PAUSE};
use tokio::sync::OwnedSemaphorePermit;

use super::plans::{CommandBatch, Plans, may_be_outdated};
use super::session_state::{HAS_PREPARED, OWN_STATEMENTS, RESET};
use super::statement::Statement;
use super::{Statements, Wait, check_values, in_transaction};
use crate::participant::hook_error::HookError;
use crate::participant::resource::{BranchContext, Prepared};
use crate::postgres::branch::deciders::{Ability, Decider, Deciders};
use crate::postgres::branch::prepare::confirmed;
use crate::postgres::branch::{last, marker, role};
use crate::postgres::driver::Answer;
use crate::postgres::recovery::evidence::{self, Anchor};
use crate::postgres::sessions::connections::Control;
use crate::postgres::sessions::lock_waits;
use crate::postgres::sessions::sql::{Sql, abort_reason, code, is_lost, leads_astray, names, run};
use crate::postgres::sessions::warnings::{listen, unwarned};
use crate::postgres::state::PostgresDatabase;
use crate::sql::ages::Age;
use crate::sql::ending::{self, Phase2 as _};
use crate::sql::limits::{bounded, prompt};
use crate::sql::lock_waits::SessionName;
use crate::sql::register::{self, Register as _};

/// The longest pause between these attempts.
const CROWDED_PAUSE_MAX: Duration = Duration::from_millis(200);

/// Runs the statements and prepares the branch. `may_be_last`: see `branch/last.rs`.
pub(crate) async fn prepare(
    inner: &PostgresDatabase,
    branch: &BranchContext,
    statements: Statements,
    may_be_last: bool,
) -> Result<Prepared, AbortReason> {
    let Statements { list, connection, wait } = statements;
    check_values(&list)?;
    if list.is_empty() {
        return Ok(Prepared::ReadOnly);
    }
    if connection.is_some() || !inner.own_is_like_pool {
        OptionFuture::from(wait).await.transpose()?;
        let open = Box::pin(in_transaction::work(inner, branch, connection, list)).await?;
        let room = if inner.own_is_like_pool { inner.last_sessions() } else { inner.last_connections() };
        return Box::pin(crate::postgres::branch::prepare::prepare(
            inner,
            branch,
            open,
            may_be_last.then_some(room),
        ))
        .await;
    }
    let (turn, room) = (inner.declared.turns.take(branch).await?, inner.last_sessions());
    let permit = may_be_last.then(|| room.take()).flatten();
    let was_full = may_be_last && permit.is_none();
    let vote = match on_own_session(inner, branch, &list, wait.as_ref(), permit).await {
        Err(reason) if was_full && room.lift_for(&reason) => {
            Box::pin(on_own_session(inner, branch, &list, wait.as_ref(), room.take())).await
        }
        vote => vote,
    };
    if matches!(&vote, Ok(Prepared::Yes(evidence)) if !evidence.is_of_last_branch()) {
        turn.keep();
    }
    vote
}

/// With a `permit`, the statements may become the last branch.
async fn on_own_session(
    inner: &PostgresDatabase,
    branch: &BranchContext,
    list: &[Statement],
    wait: Option<&Wait>,
    permit: Option<OwnedSemaphorePermit>,
) -> Result<Prepared, AbortReason> {
    let end = |sql| {
        let (other_role, mark) =
            (inner.works_as_other_role(), |sql| marker::insert(sql, &branch.name, "true"));
        let sql = if inner.keeps_witness() { role::as_owner(sql, inner, other_role, mark) } else { sql };
        let sql = role::before_prepare(sql, inner, other_role);
        sql.text("PREPARE TRANSACTION '").splice(&branch.name).text("'; EXECUTE pactum_position")
    };
    let tried = match permit.and_then(|permit| LastBranchTrial::new(inner, branch, permit)) {
        None => None,
        Some(trial) => match Box::pin(trial.run(inner, branch, list, wait, end(Sql::default()))).await? {
            ControlFlow::Break(vote) => return Ok(vote),
            ControlFlow::Continue(prepared) => prepared,
        },
    };
    let Worked { session, mut answers, wrong } = match tried {
        Some(prepared) => prepared,
        None => work(inner, branch, list, wait, end).await?,
    };
    let evidence = session.evidence(&answers);
    let warning = answers.warning.take();
    let may_have_set = list.iter().any(|statement| may_set(statement.sql.as_str().as_bytes()));
    inner.held.hold(&branch.name, move |commits| {
        if commits {
            session.release();
        } else if !may_have_set {
            tokio::spawn(session.release_unless_set());
        }
    });
    let unconfirmed = match warning {
        Some(warning) if !Box::pin(confirmed(inner, branch, &warning)).await => {
            let message = format!("it may not have reached the synchronous standby: {warning}");
            Some(AbortReason::new(AbortKind::LocalFailure, &message))
        }
        _ => None,
    };
    match (wrong.or(unconfirmed), evidence) {
        (None, Some(evidence)) => Ok(Prepared::Yes(evidence)),
        (reason, _) => {
            inner.held.end(&branch.name, false);
            // If this fails, the next scan finds the branch, and the coordinator aborts it.
            if let Err(error) = ending::abort(inner, branch, None).await {
                tracing::debug!(branch = %branch.name, %error, "a refused branch could not be rolled back yet");
            }
            let unreadable =
                || AbortReason::new(AbortKind::LocalFailure, "the server's answer cannot be read");
            Err(reason.unwrap_or_else(unreadable))
        }
    }
}

/// Runs the statements and commits the branch in one phase.
pub(crate) async fn commit(
    inner: &PostgresDatabase,
    branch: &BranchContext,
    statements: Statements,
) -> RegisterAnswer {
    match commit_now(inner, branch, statements).await {
        Ok(()) => RegisterAnswer::Committed,
        // An error says nothing about the outcome, so read the marker.
        Err(reason) => register::aborted_for(inner, &branch.name, reason).await,
    }
}

async fn commit_now(
    inner: &PostgresDatabase,
    branch: &BranchContext,
    statements: Statements,
) -> Result<(), AbortReason> {
    // A single branch follows no other.
    let Statements { list, connection, .. } = statements;
    check_values(&list)?;
    if connection.is_some() || !inner.own_is_like_pool {
        let open = Box::pin(in_transaction::work(inner, branch, connection, list)).await?;
        return Box::pin(inner.commit_open(&branch.name, open)).await;
    }
    // A warning is one of the statements', since nothing was committed yet.
    let Worked { mut session, wrong, .. } = work(inner, branch, &list, None, |sql| sql).await?;
    if let Some(reason) = wrong {
        session.roll_back().await;
        return Err(reason);
    }
    let sql = marker::commit_sql(Sql::default(), inner, &branch.name, inner.works_as_other_role());
    let answers = match session.send(inner, sql).await {
        Ok(answered) => answered,
        Err(error) => {
            session.recover(&error).await;
            return Err(abort_reason("the branch failed", &error));
        }
    };
    session.release();
    marker::replicated(&answers)
}

/// Statements that may become the last branch.
struct LastBranchTrial {
    reservation: Reservation,
    /// That of the log.
    place: String,
    permit: OwnedSemaphorePermit,
}

impl LastBranchTrial {
    fn new(inner: &PostgresDatabase, branch: &BranchContext, permit: OwnedSemaphorePermit) -> Option<Self> {
        let branches = inner.last_branches()?;
        let place = inner.phase_two().connections.purpose().place().to_string();
        Some(Self { reservation: branches.reserve(branch.name.id, &place)?, place, permit })
    }

    /// Runs the statements. Returns the vote if they fit, and otherwise sends `prepare`. `None`: the server had no
    /// room for that, and has rolled them back.
    async fn run(
        self,
        inner: &PostgresDatabase,
        branch: &BranchContext,
        statements: &[Statement],
        wait: Option<&Wait>,
        prepare: Sql,
    ) -> Result<ControlFlow<Prepared, Option<Worked>>, AbortReason> {
        // While it waits, only its name shows who holds its locks.
        let end = |sql| {
            let sql = last::hold(sql, branch).text("; SET LOCAL application_name = '");
            sql.splice(&SessionName::new(&branch.name)).text("'; EXECUTE pactum_last")
        };
        let Worked { mut session, answers, wrong } = work(inner, branch, statements, wait, end).await?;
        if let Some(reason) = wrong {
            session.roll_back().await;
            return Err(reason);
        }
        let Self { reservation, place, permit } = self;
        if let Some((evidence, decider)) = session.as_last_branch(&answers, &place) {
            // After an error the session is closed.
            let ability = bounded(inner.deciders.ability(&decider, session.control.session())).await;
            let ability = ability.map_err(|error| abort_reason("the branch failed", &error))?;
            if ability != Ability::LacksRights {
                let has_constraints = answers.rows.last().is_some_and(|fits| fits.is(3, "true"));
                if has_constraints
                    && let Err(error) =
                        session.send(inner, Sql::default().text(last::CHECK_CONSTRAINTS)).await
                {
                    session.recover(&error).await;
                    return Err(abort_reason("the branch failed", &error));
                }
                let knows_insert = ability == Ability::KnowsInsert;
                let deciders = inner.deciders.clone();
                let work = Last { session, knows_insert, decider, deciders, _permit: permit };
                return Ok(ControlFlow::Break(last::offer(reservation, branch, evidence, work)));
            }
        }
        tokio::spawn(async move {
            tokio::time::sleep(UNHEALTHY_PAUSE.get()).await;
            drop(permit);
        });
        // With its name, so that the session is found if the answer is lost.
        let sql =
            CommandBatch::new(&branch.name).finish().0.text("EXECUTE pactum_promise; ").append(&prepare);
        match session.send(inner, sql).await {
            Ok(answers) => Ok(ControlFlow::Continue(Some(Worked { session, answers, wrong: None }))),
            Err(error) => {
                session.undo(inner, branch, &error).await;
                if is_crowded(&error) {
                    return Ok(ControlFlow::Continue(None));
                }
                Err(abort_reason("the branch failed", &error))
            }
        }
    }
}

/// A last branch of statements.
struct Last {
    session: StatementSession,
    knows_insert: bool,
    decider: Decider,
    deciders: Deciders,
    _permit: OwnedSemaphorePermit,
}

impl LastBranch for Last {
    fn commit(mut self: Box<Self>, insert: Insert) -> BoxFuture<'static, Result<(), sqlx::Error>> {
        Box::pin(async move {
            let sql = last::commit(&insert, self.knows_insert).text("; COMMIT");
            // After an error the session is closed.
            let answers = bounded(unwarned(self.session.control.session(), sql)).await;
            self.deciders.note(self.decider, answers.is_ok());
            answers?;
            self.session.release();
            Ok(())
        })
    }

    fn roll_back(mut self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move { self.session.roll_back().await })
    }
}

/// The result of a message with a branch's statements.
struct Worked {
    session: StatementSession,
    answers: Answer,
    /// Why the branch votes no, if a count of rows is wrong.
    wrong: Option<AbortReason>,
}

/// Sends the statements, and what `end` adds. Sends them again if the server has refused the message, and so rolled it
/// back, for a reason that can pass.
///
/// There is nothing to `wait` for in a database without prepared branches. If that is likely, the message itself checks it, and fails
/// otherwise. Above READ COMMITTED it cannot, because the check would take the snapshot.
async fn work(
    inner: &PostgresDatabase,
    branch: &BranchContext,
    statements: &[Statement],
    wait: Option<&Wait>,
    end: impl Fn(Sql) -> Sql,
) -> Result<Worked, AbortReason> {
    let (mut is_outdated, mut crowded_since) = (false, None);
    loop {
        let mut session = StatementSession::take(inner, branch).await?;
        let mut looks = false;
        if let Some(wait) = wait.filter(|wait| wait.peek().is_none()) {
            looks = !(inner.declared.separate_waits.are_due()
                || session.control.known().statements.keeps_snapshot);
            if !looks {
                // The session is unused, and goes back to its pool if the wait fails.
                if let Err(reason) = wait.clone().await {
                    session.release();
                    return Err(reason);
                }
                inner.declared.separate_waits.note(inner.backlog.was_empty());
            }
        }
        if is_outdated {
            session.forget().await?;
        }
        let plans = &session.control.known().statements.plans;
        let known = statements.iter().filter(|statement| plans.knows(statement)).count();
        if known < statements.len() {
            Box::pin(session.learn(inner, branch, statements)).await?;
        }
        let state = &mut session.control.working().1.statements;
        let message = state.message(branch).command(|sql| sql.text("BEGIN"));
        let look = |sql: Sql| sql.text("EXECUTE pactum_look(").splice(&state.database).text(")");
        let message = if looks { message.command(look) } else { message };
        // Any statement may publish a message, also by a trigger. The outbox keeps this name with it.
        let message =
            message.command(|sql| sql.text("SET LOCAL pactum.branch = '").splice(&branch.name).text("'"));
        let (sql, places) = state.plans.execute(message, statements).finish();
        let error = match session.send(inner, end(sql.text("EXECUTE pactum_promise; "))).await {
            Ok(answers) => {
                let wrong = places.wrong_count(&answers, statements);
                return Ok(Worked { session, answers, wrong });
            }
            Err(error) => error,
        };
        Box::pin(session.undo(inner, branch, &error)).await;
        if looks && names(&error, HAS_PREPARED) {
            inner.declared.separate_waits.note(false);
            continue;
        }
        if known > 0 && may_be_outdated(&error) {
            is_outdated = true;
            continue;
        }
        if is_crowded(&error) {
            inner.declared.turns.crowded();
            let until = *crowded_since.get_or_insert_with(Instant::now) + CROWDED_TIME_MAX.get();
            let next = Instant::now() + CROWDED_PAUSE_MAX.mul_f32(rand::random_range(0.1..1.0));
            if next < until.min(branch.deadline) {
                tokio::time::sleep_until(next.into()).await;
                continue;
            }
        }
        return Err(abort_reason("the branch failed", &error));
    }
}

/// A session that runs a branch's statements.
struct StatementSession {
    control: Control,
    _age: Age,
}

impl StatementSession {
    async fn take(inner: &PostgresDatabase, branch: &BranchContext) -> Result<Self, AbortReason> {
        let local = |error: HookError| {
            AbortReason::new(AbortKind::LocalFailure, &format!("the branch cannot be prepared: {error}"))
        };
        inner.phase_two().connections.role().await.map_err(local)?;
        let control = inner.working().acquire_by(branch.deadline).await.map_err(local)?;
        Ok(Self { control, _age: inner.ages.begin(&branch.name) })
    }

    fn pid(&self) -> i32 {
        self.control.known().pid().unwrap_or_default()
    }

    /// Forgets the service's statements, since their tables may have changed.
    async fn forget(&mut self) -> Result<(), AbortReason> {
        let (session, known) = self.control.working();
        known.statements.plans = Plans::default();
        let forgotten = prompt(run(session, Sql::default().text(OWN_STATEMENTS))).await;
        forgotten.map(drop).map_err(|error| abort_reason("the branch cannot be prepared", &error))
    }

    /// Chooses the types of the statements' parameters. This can wait for locks, so the time limits are set first.
    async fn learn(
        &mut self,
        inner: &PostgresDatabase,
        branch: &BranchContext,
        statements: &[Statement],
    ) -> Result<(), AbortReason> {
        let failed = |error| abort_reason("a statement cannot be prepared", &error);
        let pid = self.pid();
        let (session, known) = self.control.working();
        let (limits, _) = known.statements.message(branch).finish();
        inner.phase_two().hear_out(pid, run(session, limits)).await.map_err(failed)?;
        let plans = &mut known.statements.plans;
        for statement in statements {
            if !plans.knows(statement) {
                inner
                    .phase_two()
                    .hear_out(pid, plans.learn(session, &branch.name, statement))
                    .await
                    .map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Sends a message. The answer has the first warning that came with it.
    async fn send(&mut self, inner: &PostgresDatabase, sql: Sql) -> Result<Answer, sqlx::Error> {
        // The server limits each statement, but not the wait for a standby.
        let sent = inner.phase_two().hear_out(self.pid(), listen(self.control.session(), sql)).await;
        inner.cancelling.over().await;
        sent
    }

    /// Returns the session after its transaction.
    fn release(mut self) {
        self.control.answered();
    }

    /// The same after its prepared branch has aborted. Here each refused statement in a later database causes that, as for an item
    /// that is sold out. A new session costs several times as much as this query.
    async fn release_unless_set(mut self) {
        let found = prompt(run(self.control.session(), Sql::default().text(HAS_SETTER))).await;
        if found.is_ok_and(|found| found.rows.is_empty()) { self.release() } else { self.control.close() }
    }

    /// Returns the session after a failed message, if it can be used again.
    async fn recover(mut self, error: &sqlx::Error) {
        if leads_astray(error) {
            // New sessions go where the address leads now.
            self.control.renew();
        } else if !is_lost(error) && !may_be_prepared(error) {
            self.roll_back().await;
        } else if !is_lost(error) {
            // Its settings are not known.
            self.control.close();
        }
    }

    /// Makes sure that a failed message leaves nothing prepared. If this does not succeed, the next scan finds the branch.
    async fn undo(self, inner: &PostgresDatabase, branch: &BranchContext, error: &sqlx::Error) {
        let pid = self.pid();
        self.recover(error).await;
        if is_lost(error) {
            lock_waits::terminate(inner, pid, &branch.name).await;
        } else if !may_be_prepared(error) {
            return;
        }
        let undone = async {
            if inner.prepared(&branch.name).await?.is_some() {
                ending::abort(inner, branch, None).await?;
            }
            Ok::<_, HookError>(())
        };
        if let Err(error) = undone.await {
            tracing::debug!(branch = %branch.name, %error, "could not check the result of a lost PREPARE");
        }
    }

    /// Rolls back, so that the session can be used again.
    async fn roll_back(&mut self) {
        let (session, known) = self.control.working();
        // The time limits were set in the same message as BEGIN, and end with it.
        known.statements.limits = None;
        known.statements.plans.deallocated();
        if prompt(run(session, Sql::default().text(RESET))).await.is_ok() {
            self.control.answered();
        }
    }

    /// Reads the answers to `pactum_promise` and `pactum_last`. `None` if the work cannot commit with a record in this `place`.
    fn as_last_branch(&self, answers: &Answer, place: &str) -> Option<(Evidence, Decider)> {
        let [.., promise, fits] = answers.rows.as_slice() else { return None };
        let known = self.control.known();
        if !fits.is(0, "true") || *known.place != *place {
            return None;
        }
        let (system, timeline) = &known.statements.server;
        let evidence = evidence::of_last_branch(promise.get(0).ok()?, system, timeline);
        Some((evidence, Decider { pid: self.pid(), role: fits.get(1).ok()?, parsed_at: fits.get(2).ok()? }))
    }

    /// The xid, and the position after the PREPARE: the last two rows.
    fn evidence(&self, answers: &Answer) -> Option<Evidence> {
        let [.., promise, position] = answers.rows.as_slice() else { return None };
        let (system, timeline) = &self.control.known().statements.server;
        let xid = promise.get(0).ok()?;
        let position: String = position.get(0).ok()?;
        Some(evidence::evidence(xid, &Anchor::from_columns(system, timeline, &position)?))
    }
}

/// Whether the server has no room for another prepared transaction.
fn is_crowded(error: &sqlx::Error) -> bool {
    !is_lost(error) && names(error, "max_prepared_transactions")
}

/// Whether the message was cancelled, perhaps after its PREPARE.
fn may_be_prepared(error: &sqlx::Error) -> bool {
    code(error).as_deref() == Some("57014")
}
