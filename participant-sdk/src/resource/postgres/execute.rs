//! Runs the statements of a branch at its vote.
//!
//! The statements, the PREPARE and all checks are one message, so the branch takes two round trips in all. If one part
//! fails, the server skips the rest.
//!
//! ```text
//! BEGIN; EXECUTE …; EXECUTE pactum_promise; PREPARE TRANSACTION 'pactum:…'; EXECUTE pactum_position
//! ```
//!
//! `EXECUTE` can run no COMMIT, and nothing else uses these sessions. So a PREPARE that is reached is that of the
//! branch, and no guard is needed as in `prepare.rs`.

use std::time::{Duration, Instant};

use pactum_core::coordinator::RegisterAnswer;
use pactum_core::vote::{AbortKind, AbortReason, Evidence};
use sqlx::Row as _;

use super::begin::milliseconds;
use super::connections::Control;
use super::declared::{Statements, check_values};
use super::evidence::{self, Anchor};
use super::notices::listen;
use super::plans::{Message, Plans, may_be_outdated};
use super::prepare::confirmed;
use super::probe::as_owner;
use super::settings::{Limits, session_limits, session_settings, shorter};
use super::sql::{Answers, Sql, abort_reason, code, column, is_lost, leads_astray, names, run, synchronous};
use super::statement::Statement;
use super::{Inner, hooked, marker, waits};
use crate::resource::ages::Age;
use crate::resource::ending::Phase2 as _;
use crate::resource::limits::prompt;
use crate::resource::register::Register as _;
use crate::resource::{BeginOptions, BranchContext, HookError, Prepared, ending, register};

/// How long a branch tries again while the server has no room for it. It votes no then, since the prepared branches may be
/// waiting for it.
const CROWDED_TIME_MAX: Duration = Duration::from_secs(3);

/// The longest pause between these attempts.
const CROWDED_PAUSE_MAX: Duration = Duration::from_millis(200);

/// What a session needs to know for this. Set when it is connected.
#[derive(Debug, Default)]
pub(super) struct Known {
    /// The server's system identifier and timeline, which cannot change while a session can write.
    server: (String, String),
    /// The hash of its settings (`settings.rs`).
    settings: i64,
    /// The service's time limits.
    usual: Limits,
    /// The session's `lock_timeout` and `statement_timeout`, in milliseconds.
    limits: Option<(u32, u32)>,
    plans: Plans,
}

/// Leaves only our own statements prepared.
macro_rules! own_statements {
    () => {
        concat!(
            "DEALLOCATE ALL; \
            PREPARE pactum_promise AS SELECT pg_current_xact_id()::text, set_config('statement_timeout', '0', true), \
                   set_config('client_min_messages', 'warning', true), ",
            synchronous!(),
            "; PREPARE pactum_position AS SELECT pg_catalog.pg_current_wal_flush_lsn(), ",
            session_settings!()
        )
    };
}

/// Makes a new session ready. Its own statements may remain from another client of a pooler. In one phase a transaction
/// takes two messages. The time limit ends it if this process is stopped between them.
pub(super) const SET_UP: &str = concat!(
    own_statements!(),
    "; SELECT (pg_control_system()).system_identifier::text, substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8), \
              current_setting('client_encoding'), ",
    session_settings!(),
    ", ",
    session_limits!(),
    "; SET idle_in_transaction_session_timeout = '10s'"
);

/// Ends a failed transaction. It is not known which of its statements were prepared.
const RESET: &str = concat!("ROLLBACK; ", own_statements!());

impl Known {
    /// Reads the answer to [`SET_UP`].
    pub(super) fn read(answers: &Answers) -> Result<Self, sqlx::Error> {
        let row = answers.rows.last().ok_or(sqlx::Error::RowNotFound)?;
        // In some other encodings, text could leave its quotes.
        let encoding = column(row, 2)?;
        if encoding != "UTF8" {
            return Err(sqlx::Error::Configuration(
                format!("client_encoding is {encoding}, not UTF8").into(),
            ));
        }
        let server = (column(row, 0)?, column(row, 1)?);
        Ok(Self { server, settings: row.try_get(3)?, usual: Limits::read(row, 4)?, ..Self::default() })
    }

    /// Whether the session should not be used again.
    pub(super) fn is_full(&self) -> bool {
        self.plans.is_full()
    }

    /// Begins a message, with the branch's time limits if the session has others.
    fn message(&mut self, branch: &BranchContext) -> Message {
        let left = rounded(milliseconds(branch.deadline.saturating_duration_since(Instant::now())));
        let lock = milliseconds(BeginOptions::new().lock_time_max(Duration::from_millis(left.into())));
        let (lock, statement) = (shorter(self.usual.lock, lock), shorter(self.usual.statement, left));
        let message = Message::new(&branch.name);
        if self.limits.replace((lock, statement)) == Some((lock, statement)) {
            return message;
        }
        message
            .command(|sql| sql.text("SET lock_timeout = ").splice(&lock))
            .command(|sql| sql.text("SET statement_timeout = ").splice(&statement))
    }
}

/// Runs the statements and prepares the branch.
pub(super) async fn prepare(
    inner: &Inner,
    branch: &BranchContext,
    statements: Statements,
) -> Result<Prepared, AbortReason> {
    let Statements { list, connection } = statements;
    check_values(&list)?;
    if list.is_empty() {
        return Ok(Prepared::ReadOnly);
    }
    if let Some(connection) = connection {
        let open = Box::pin(hooked::work(inner, branch, connection, list)).await?;
        return Box::pin(super::prepare::prepare(inner, branch, open)).await;
    }
    let turn = inner.declared.turns.take(branch).await?;
    let end = |sql| {
        let sql = as_owner(sql, inner, inner.works_as_other_role());
        let sql =
            if inner.keeps_witness() { marker::insert(sql, &branch.name, "true").text("; ") } else { sql };
        sql.text("PREPARE TRANSACTION '").splice(&branch.name).text("'; EXECUTE pactum_position")
    };
    let Worked { session, answers, warning, wrong } = work(inner, branch, &list, end).await?;
    let evidence = session.evidence(&answers);
    session.release(&answers);
    let unconfirmed = match warning {
        Some(warning) if !Box::pin(confirmed(inner, branch, &warning)).await => {
            let message = format!("it may not have reached the synchronous standby: {warning}");
            Some(AbortReason::new(AbortKind::LocalFailure, &message))
        }
        _ => None,
    };
    match (wrong.or(unconfirmed), evidence) {
        (None, Some(evidence)) => {
            turn.keep();
            Ok(Prepared::Yes(evidence))
        }
        (reason, _) => {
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
pub(super) async fn commit(inner: &Inner, branch: &BranchContext, statements: Statements) -> RegisterAnswer {
    match commit_now(inner, branch, statements).await {
        Ok(()) => RegisterAnswer::Committed,
        // An error says nothing about the outcome, so read the marker.
        Err(reason) => register::aborted_for(inner, &branch.name, reason).await,
    }
}

async fn commit_now(
    inner: &Inner,
    branch: &BranchContext,
    statements: Statements,
) -> Result<(), AbortReason> {
    let Statements { list, connection } = statements;
    check_values(&list)?;
    if let Some(connection) = connection {
        let open = Box::pin(hooked::work(inner, branch, connection, list)).await?;
        return Box::pin(inner.commit_open(&branch.name, open)).await;
    }
    // A warning is one of the statements', since nothing was committed yet.
    let Worked { mut session, wrong, .. } = work(inner, branch, &list, |sql| sql).await?;
    if let Some(reason) = wrong {
        session.roll_back().await;
        return Err(reason);
    }
    let sql = as_owner(Sql::default(), inner, inner.works_as_other_role());
    let sql = marker::commit_sql(sql.text("SELECT "), &branch.name).text("; EXECUTE pactum_position");
    let (answers, warning) = match session.send(inner, sql).await {
        Ok(answered) => answered,
        Err(error) => {
            session.recover(&error).await;
            return Err(abort_reason("the branch failed", &error));
        }
    };
    session.release(&answers);
    let unconfirmed = |warning| {
        let message = format!("the commit may not have reached the synchronous standby: {warning}");
        AbortReason::new(AbortKind::LocalFailure, &message)
    };
    warning.map(unconfirmed).map_or(Ok(()), Err)
}

/// The result of a message with a branch's statements.
struct Worked {
    session: Session,
    answers: Answers,
    /// The last warning that came with the answers.
    warning: Option<String>,
    /// Why the branch votes no, if a count of rows is wrong.
    wrong: Option<AbortReason>,
}

/// Sends the statements, and what `end` adds. Sends them again if the server has refused the message, and so rolled it
/// back, for a reason that can pass.
async fn work(
    inner: &Inner,
    branch: &BranchContext,
    statements: &[Statement],
    end: impl Fn(Sql) -> Sql,
) -> Result<Worked, AbortReason> {
    let (mut is_outdated, mut crowded_since) = (false, None);
    loop {
        let mut session = Session::take(inner, branch).await?;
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
        let (sql, places) = state.plans.execute(message, statements).finish();
        let error = match session.send(inner, end(sql.text("EXECUTE pactum_promise; "))).await {
            Ok((answers, warning)) => {
                let wrong = places.wrong_count(&answers, statements);
                return Ok(Worked { session, answers, warning, wrong });
            }
            Err(error) => error,
        };
        Box::pin(session.undo(inner, branch, &error)).await;
        if known > 0 && may_be_outdated(&error) {
            is_outdated = true;
            continue;
        }
        if !is_lost(&error) && names(&error, "max_prepared_transactions") {
            inner.declared.turns.crowded();
            let until = *crowded_since.get_or_insert_with(Instant::now) + CROWDED_TIME_MAX;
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
struct Session {
    control: Control,
    _age: Age,
}

impl Session {
    async fn take(inner: &Inner, branch: &BranchContext) -> Result<Self, AbortReason> {
        let local = |error: HookError| {
            AbortReason::new(AbortKind::LocalFailure, &format!("the branch cannot be prepared: {error}"))
        };
        inner.ending().connections.role().await.map_err(local)?;
        let control = inner.working().acquire_by(branch.deadline).await.map_err(local)?;
        Ok(Self { control, _age: inner.ages.begin() })
    }

    fn pid(&self) -> i32 {
        self.control.known().pid().unwrap_or_default()
    }

    /// Forgets the service's statements, since their tables may have changed.
    async fn forget(&mut self) -> Result<(), AbortReason> {
        let (session, known) = self.control.working();
        known.statements.plans = Plans::default();
        let forgotten = prompt(run(session, Sql::default().text(own_statements!()))).await;
        forgotten.map(drop).map_err(|error| abort_reason("the branch cannot be prepared", &error))
    }

    /// Chooses the types of the statements' parameters. This can wait for locks, so the time limits are set first.
    async fn learn(
        &mut self,
        inner: &Inner,
        branch: &BranchContext,
        statements: &[Statement],
    ) -> Result<(), AbortReason> {
        let failed = |error| abort_reason("a statement cannot be prepared", &error);
        let pid = self.pid();
        let (session, known) = self.control.working();
        let (limits, _) = known.statements.message(branch).finish();
        inner.ending().hear_out(pid, run(session, limits)).await.map_err(failed)?;
        let plans = &mut known.statements.plans;
        for statement in statements {
            if !plans.knows(statement) {
                inner
                    .ending()
                    .hear_out(pid, plans.learn(session, &branch.name, statement))
                    .await
                    .map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Sends a message. Returns the answer, and the last warning that came with it.
    async fn send(&mut self, inner: &Inner, sql: Sql) -> Result<(Answers, Option<String>), sqlx::Error> {
        // The server limits each statement, but not the wait for a standby.
        let sent = inner.ending().hear_out(self.pid(), listen(self.control.session(), sql)).await;
        inner.cancelling.over().await;
        sent
    }

    /// Returns the session after its transaction, unless a statement has changed its settings for good.
    fn release(mut self, answers: &Answers) {
        let settings = answers.rows.last().and_then(|position| position.try_get(1).ok());
        if settings == Some(self.control.known().statements.settings) {
            self.control.answered();
        } else {
            self.control.close();
        }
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
    async fn undo(self, inner: &Inner, branch: &BranchContext, error: &sqlx::Error) {
        let pid = self.pid();
        self.recover(error).await;
        if is_lost(error) {
            waits::terminate(inner, pid, &branch.name).await;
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

    /// The xid, and the position after the PREPARE: the last two rows.
    fn evidence(&self, answers: &Answers) -> Option<Evidence> {
        let [.., promise, position] = answers.rows.as_slice() else { return None };
        let (system, timeline) = &self.control.known().statements.server;
        let xid = column(promise, 0).ok()?.parse().ok()?;
        let position: String = position.try_get_unchecked(0).ok()?;
        Some(evidence::evidence(xid, &Anchor::from_columns(system, timeline, &position)?))
    }
}

/// Whether the message was cancelled, perhaps after its PREPARE.
fn may_be_prepared(error: &sqlx::Error) -> bool {
    code(error).as_deref() == Some("57014")
}

/// Rounds down by at most a sixteenth. So sessions mostly keep their time limits from one branch to the next.
fn rounded(millis: u32) -> u32 {
    let low_bits = (32 - millis.leading_zeros()).saturating_sub(5);
    (millis >> low_bits) << low_bits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_limits_are_rounded_down_and_never_to_nothing() {
        assert_eq!(rounded(1), 1);
        assert_eq!(rounded(31), 31);
        assert_eq!(rounded(29_990), rounded(29_800));
        for millis in [33, 999, 30_000, u32::MAX] {
            let rounded = rounded(millis);
            assert!(rounded <= millis && rounded >= millis - millis / 16, "{millis}: {rounded}");
        }
    }
}
