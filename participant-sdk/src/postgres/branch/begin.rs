//! Opens the local transaction of a branch.
//!
//! If the future of a begin is dropped half-way, its session stays inside a transaction. The pool's next user then
//! writes rows that never become visible (seen with sqlx 0.9). This is common, because a service's handler is dropped
//! whenever its caller disconnects. So a session is closed unless its BEGIN was answered.
//!
//! Several pieces of the service's work can share one local transaction. Each is a *part*, and a later part starts with
//! the savepoint `pactum_part`. A *reader* is a part that was begun read-only. The *guard cursor* makes a COMMIT by the
//! service fail, as `guard.rs` explains.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pactum_core::id::PreparedName;
use pactum_core::vote::{AbortKind, AbortReason};
use pactum_timers::sdk::ABANDONED_GRACE;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::guard::{CURSOR, Cursor, Guard, send_ahead};
use super::held::EndedSession;
use super::opening::{Opening, READ_ONLY_PART, lock_timeout};
use super::rollback::PlainRollback;
use super::settings::{Before, Usual};
use super::then::Then;
use crate::context::Context;
use crate::postgres::declared::statement::Statement;
use crate::postgres::driver::{Message, Pooled, Session};
use crate::postgres::owned::facts_of;
use crate::postgres::owned::statements::Facts;
use crate::postgres::sessions::sql::{Sql, abort_reason, code, one_row, run};
use crate::postgres::state::PostgresDatabase;
use crate::sql::ages::Age;
use crate::sql::database::Local;
use crate::sql::errors::{BranchError, local_failure};
use crate::sql::limits::{bounded, limited};
use crate::sql::options::{BeginOptions, Isolation};
use crate::sql::pool::{self, Doubtful, OpenSession};

/// Asks whether the current transaction has written anything, whether it is read-only, and for its level.
const AFTER_READER: &str = "SELECT (pg_current_xact_id_if_assigned() IS NOT NULL)::text, \
    current_setting('transaction_read_only'), current_setting('transaction_isolation')";

/// An open local transaction. It is rolled back when dropped.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct LocalTransaction {
    session: OpenSession<PlainRollback>,
    /// The name under which the branch will be prepared.
    pub(crate) name: PreparedName,
    /// The options of this local transaction. See [`Local::options`].
    pub(crate) options: BeginOptions,
    /// The time at which the server ends this transaction at the latest.
    pub(crate) deadline: Instant,
    /// The reason why the branch must vote no, if the database itself may have seen no error. For example, the service
    /// has dropped the future of a statement that takes a lock. See `required.rs`.
    pub(crate) unmet: Option<AbortReason>,
    /// The session's limit for lock waits before the transaction.
    usual_lock_timeout: u32,
    /// Whether the present part has a lock timeout in its options. The next part must then undo that.
    has_lock_timeout: bool,
    /// Statements that the service has declared with `at_commit`. They run in this transaction when the branch votes.
    pub(crate) declared: Vec<Statement>,
    /// Whether this local transaction has no work yet, and only keeps a connection for statements that run at the vote.
    /// See [`Local::is_placeholder`].
    pub(crate) is_placeholder: bool,
    /// Whether the savepoint `pactum_part` exists now.
    in_part: bool,
    /// Whether the first part was begun read-only, but the server does not enforce that. `check_reader` later verifies
    /// that the part has not written.
    is_unchecked_reader: bool,
    /// Whether the first part gets the guard cursor although it is a reader, because the server does not enforce its
    /// read-only mode. Otherwise only parts that may write get the cursor.
    is_guarded_reader: bool,
    keeps_snapshot: bool,
    /// Whether the message that began the transaction has also found that no branch is prepared in the database. See
    /// [`Local::found_none_prepared`].
    found_none_prepared: bool,
    /// It is behind a mutex, because some drivers run statements through a shared reference to the connection.
    ahead: Mutex<Ahead>,
    user: Option<Context>,
    _age: Age,
}

/// Tracks the guard cursor, which Pactum sends ahead of the service's statements.
#[derive(Debug)]
struct Ahead {
    cursor: Cursor,
    /// Whether the service may have run a statement.
    was_used: bool,
    /// Whether it began its work on a raw connection, so that the guard cursor has taken the snapshot.
    is_cursor_first: bool,
}

impl LocalTransaction {
    /// Begins a transaction on a connection of the pool, for work that ends at `deadline`. Dropping the
    /// future at any await does not harm the pool.
    pub(in crate::postgres) async fn begin(
        inner: &PostgresDatabase,
        name: &PreparedName,
        deadline: Instant,
        options: BeginOptions,
    ) -> Result<Self, BranchError> {
        let begin_on = |connection| begin_on(inner, connection, name.clone(), deadline, options);
        let mut may_repeat = inner.owns_sessions;
        loop {
            match pool::begin(&*inner.pool, &inner.ages, name, deadline, begin_on).await {
                // An owned session (from the resource's own pool) that was used a moment ago is handed out untested,
                // and may be dead. Retry once: after a failure, the pool tests the next session.
                Err(BranchError::NotBegun(_)) if may_repeat => may_repeat = false,
                begun => return begun,
            }
        }
    }

    /// Fails if a part that was begun read-only has written. Otherwise makes the transaction read-only from here on, so
    /// that the server enforces it as for any other reader.
    async fn check_reader(&mut self) -> Result<(), AbortReason> {
        const DOING: &str = "the read-only branch cannot be checked";
        let row = limited(self.statement_time_max(), one_row(self.session(), AFTER_READER, &[])).await;
        let row = row.map_err(|error| abort_reason(DOING, &error))?;
        if row.is(0, "true") {
            return Err(AbortReason::new(
                AbortKind::LocalFailure,
                "a branch that was begun read-only has written",
            ));
        }

        self.options.may_write_later = !row.is(1, "on");
        self.keeps_snapshot = !row.is(2, "read committed");
        self.release_part().await?;
        (self.is_unchecked_reader, self.in_part) = (false, true);
        self.send(Sql::default().text("SAVEPOINT pactum_part").text(READ_ONLY_PART), DOING).await
    }

    async fn release_part(&mut self) -> Result<(), AbortReason> {
        self.move_cursor(Cursor::InPart, Cursor::Settled);
        if std::mem::take(&mut self.in_part) {
            self.send(Sql::default().text("RELEASE pactum_part"), "the branch cannot be prepared").await?;
        }
        Ok(())
    }

    /// Changes the state of the guard cursor from `from` to `to`. If the state is not `from`, changes nothing and
    /// returns false.
    fn move_cursor(&self, from: Cursor, to: Cursor) -> bool {
        let cursor = &mut self.ahead.lock().cursor;
        let is_there = *cursor == from;
        if is_there {
            *cursor = to;
        }
        is_there
    }

    /// Declares the guard cursor, if it is needed and has not been declared yet. Call this before the service runs
    /// statements, and only while the connection is not waiting for an answer.
    pub(super) fn send_guard(&mut self) {
        if self.needs_cursor() && self.move_cursor(Cursor::Due, Cursor::InPart) {
            send_ahead(self.session().execute(CURSOR));
        }
    }

    fn is_guard_due(&self, ahead: &Ahead) -> bool {
        self.needs_cursor() && ahead.cursor == Cursor::Due
    }

    fn needs_cursor(&self) -> bool {
        self.session.how.guard.commit && (self.is_guarded_reader || !self.is_read_only())
    }

    /// The connection, for Pactum's own statements. Unlike `connection`, this does not declare the guard cursor.
    pub(crate) fn session(&mut self) -> &mut dyn Session {
        &mut **self.session.connection()
    }

    /// The connection, for the state that its driver keeps.
    #[cfg(feature = "diesel")]
    pub(in crate::postgres) fn pooled(&mut self) -> &mut dyn Pooled {
        &mut **self.session.connection()
    }

    /// The SQL that closes the guard cursor. The message that prepares or commits the transaction must start with it.
    pub(crate) fn unguarded(&self) -> Sql {
        // Closing the cursor by name would fail if the service has already run `CLOSE ALL`.
        Sql::default().text(if self.ahead.lock().cursor == Cursor::Due { "" } else { "CLOSE ALL; " })
    }

    /// Whether the snapshot was taken by the guard cursor, and not by a query of the program.
    pub(crate) fn is_cursor_first(&self) -> bool {
        self.ahead.lock().is_cursor_first && !self.is_read_only()
    }

    /// What the resource has recorded about the session, if the resource has opened that session itself. `None` if it
    /// is borrowed from the service's pool.
    pub(crate) fn owned_session(&self) -> Option<&Arc<Facts>> {
        facts_of(&**self.session.connection_ref())
    }

    /// The state in which the message that prepares or commits the transaction must leave the session.
    pub(crate) fn then(&self) -> Then {
        self.session.how.then
    }

    /// Marks the session to be closed after the transaction, instead of being reused.
    pub(crate) fn spoil_session(&mut self) {
        self.session.how.is_spoiled = true;
    }

    /// Sets whether the session must be closed after the transaction, and returns the previous value.
    pub(crate) fn set_spoiled(&mut self, is_spoiled: bool) -> bool {
        std::mem::replace(&mut self.session.how.is_spoiled, is_spoiled)
    }

    async fn send(&mut self, sql: Sql, doing: &str) -> Result<(), AbortReason> {
        let sent = limited(self.statement_time_max(), run(self.session(), sql)).await;
        sent.map(drop).map_err(|error| abort_reason(doing, &error))
    }

    /// How long to wait for the answer to a statement. Statements are cancelled at the transaction's deadline, so
    /// if no answer has come shortly after that, the connection is dead.
    pub(crate) fn statement_time_max(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now()).saturating_add(ABANDONED_GRACE.get())
    }

    /// Returns the session to the pool. Call this after the message that committed the branch, which must have left the
    /// session in the state that [`then`](Self::then) names.
    pub(crate) fn let_go(self) {
        if let Some(session) = self.ended() {
            session.release();
        }
    }

    /// The same after the message that prepared the branch.
    pub(in crate::postgres) fn let_go_at_outcome(self, inner: &PostgresDatabase) {
        let name = self.name.clone();
        if let Some(session) = self.ended() {
            inner.held.hold(&name, |commits| {
                if commits {
                    session.release();
                }
            });
        }
    }

    fn ended(self) -> Option<EndedSession> {
        if self.session.how.is_spoiled {
            self.session.close();
            return None;
        }
        let (cancelling, is_idle) = (Arc::clone(&self.session.how.cancelling), self.then() != Then::Open);
        Some(EndedSession { session: Doubtful::new(self.session.ended()), cancelling, is_idle })
    }
}

impl Local for LocalTransaction {
    type Connection = Box<dyn Pooled>;

    fn name(&self) -> &PreparedName {
        &self.name
    }

    fn is_shared(&self) -> bool {
        self.session.connection_ref().is_shared()
    }

    fn user(&mut self) -> &mut Option<Context> {
        &mut self.user
    }

    fn options(&self) -> BeginOptions {
        self.options
    }

    fn is_placeholder(&self) -> bool {
        self.is_placeholder
    }

    async fn isolation(&mut self) -> Result<String, AbortReason> {
        let asked = async { one_row(self.session(), "SHOW transaction_isolation", &[]).await?.get(0) };
        bounded(asked).await.map_err(|error| abort_reason("the earlier work cannot be continued", &error))
    }

    async fn begin_part(
        &mut self,
        deadline: Instant,
        options: BeginOptions,
        has_savepoint: bool,
    ) -> Result<(), AbortReason> {
        self.end_part().await?;
        self.release_part().await?;
        self.options.read_only &= options.read_only;
        self.options.sees_statements &= options.sees_statements;
        self.is_unchecked_reader &= options.read_only;

        let mut sql = Sql::default().text(if has_savepoint { "SAVEPOINT pactum_part" } else { "" });
        if std::mem::replace(&mut self.has_lock_timeout, options.has_lock_timeout()) {
            sql = sql.text("; SET LOCAL lock_timeout = ").splice(&self.usual_lock_timeout);
        }
        sql = lock_timeout(sql, options, deadline.saturating_duration_since(Instant::now()));
        sql = sql.text(if options.read_only && !self.is_unchecked_reader { READ_ONLY_PART } else { "" });

        // This driver cannot send the guard cursor when the service borrows the connection, so it must be sent now.
        let is_last_chance = self.needs_cursor() && !self.session.connection_ref().sends_at_once();
        if is_last_chance && self.move_cursor(Cursor::Due, Cursor::InPart) {
            sql = sql.text("; ").text(CURSOR);
        }

        (self.in_part, self.is_placeholder) = (has_savepoint, false);
        if sql.as_str().is_empty() {
            return Ok(());
        }
        self.send(sql, "the earlier work cannot be continued").await
    }

    async fn takes_writer(&mut self) -> Result<bool, AbortReason> {
        self.end_part().await?;
        Ok(self.options.may_write())
    }

    /// Ends the current part of the service's work. This releases the part's savepoint, because Pactum may next write a
    /// marker row (its record of the commit), which must not belong to a subtransaction.
    async fn end_part(&mut self) -> Result<(), AbortReason> {
        if let Some(reason) = &self.unmet {
            return Err(reason.clone());
        }
        // Check that the reader has not written, unless it has run no statement. In that case the check's query would
        // take the transaction's snapshot too early.
        if self.is_unchecked_reader && self.ahead.lock().was_used {
            Box::pin(self.check_reader()).await?;
        }
        // Work that has only read keeps its savepoint, and with it the read-only setting, until the vote.
        if self.is_read_only() { Ok(()) } else { self.release_part().await }
    }

    fn forget_part(&mut self) {
        self.in_part = false;
        self.move_cursor(Cursor::InPart, Cursor::Settled);
    }

    async fn undo_part(&mut self) -> Result<(), AbortReason> {
        self.send(Sql::default().text("ROLLBACK TO pactum_part"), "the work cannot be left").await?;
        self.unmet = None;
        self.move_cursor(Cursor::InPart, Cursor::Due);
        Ok(())
    }

    fn refuses_writes(&self) -> bool {
        !self.is_unchecked_reader
    }

    fn keeps_snapshot(&self) -> bool {
        self.keeps_snapshot
    }

    fn found_none_prepared(&self) -> bool {
        self.found_none_prepared
    }

    fn has_early_snapshot(&self) -> bool {
        self.ahead.lock().cursor != Cursor::Due
    }

    fn guards_first_statement(&self) -> bool {
        self.keeps_snapshot && self.needs_cursor() && !self.ahead.lock().was_used
    }

    fn connection(&mut self) -> &mut Box<dyn Pooled> {
        {
            let mut ahead = self.ahead.lock();
            ahead.is_cursor_first |= !ahead.was_used;
        }
        self.send_guard();
        self.connection_for_seen()
    }

    fn connection_for_seen(&mut self) -> &mut Box<dyn Pooled> {
        self.ahead.lock().was_used = true;
        self.session.connection()
    }

    fn connection_ref(&self) -> &Box<dyn Pooled> {
        let connection = self.session.connection_ref();
        // Hold the lock until the guard cursor is sent, so that no other thread's statement can run before it.
        let mut ahead = self.ahead.lock();
        ahead.is_cursor_first |= !ahead.was_used;
        ahead.was_used = true;
        if self.is_guard_due(&ahead)
            && let Some(command) = connection.execute_shared(CURSOR)
        {
            send_ahead(command);
            ahead.cursor = Cursor::InPart;
        }
        connection
    }

    async fn roll_back(self) {
        self.session.roll_back().await;
    }

    fn close(self) {
        self.session.close();
    }
}

/// Begins a transaction on this connection.
pub(crate) async fn begin_on(
    inner: &PostgresDatabase,
    connection: Box<dyn Pooled>,
    name: PreparedName,
    deadline: Instant,
    mut options: BeginOptions,
) -> Result<LocalTransaction, BranchError> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() {
        return Err(BranchError::DeadlinePassed);
    }

    // Get the session's settings. They are usually known from an earlier branch, and only otherwise is the server
    // asked.
    let mut beginning = Doubtful::new(connection);
    let of_owned = facts_of(&**beginning.session()).map(|facts| facts.before);
    let before = match of_owned.or_else(|| inner.usual.known()) {
        Some(before) => before,
        None => Box::pin(ask_settings(&inner.usual, &mut **beginning.session(), left)).await?,
    };

    let level = options.isolation.or(before.isolation).unwrap_or(Isolation::ReadCommitted);
    // Under SERIALIZABLE, a transaction that is read-only when it takes its snapshot is assumed never to write. But a
    // writer may continue this reader's transaction. So such a reader is not made read-only: it gets the guard cursor,
    // and is checked for writes afterwards. A reader that sends its own `SET TRANSACTION` gets no cursor, because that
    // statement must come first.
    let is_guarded_reader =
        options.is_shared_reader() && level == Isolation::Serializable && !options.is_checked_later;
    options.is_checked_later |= is_guarded_reader;

    // Declaring the guard cursor takes the snapshot. If the transaction will keep that snapshot, postpone the cursor
    // until the service first borrows the connection, where the driver allows it.
    let (guard, is_owned) = (Guard::new(options, before), of_owned.is_some());
    let keeps_snapshot = options.is_checked_later || level != Isolation::ReadCommitted;
    let can_wait = options.read_only && !is_guarded_reader || beginning.session().sends_at_once();
    let with_cursor = guard.commit && !(can_wait && (keeps_snapshot || options.sees_statements));

    let opening = Opening { name: &name, options, guard, is_owned, with_cursor, left };
    let sending = open(&inner.usual, &mut **beginning.session(), opening, before);
    let reason = match timeout(left.saturating_add(ABANDONED_GRACE.get()), sending).await {
        Ok(Ok(Opened { before, found_none_prepared })) => {
            let how = PlainRollback {
                pool: inner.pool.clone(),
                monitoring: inner.monitoring().clone(),
                name: name.clone(),
                cancelling: Arc::clone(&inner.cancelling),
                guard,
                then: if is_owned { Then::Unlocked } else { Then::Open },
                is_spoiled: false,
            };

            let (session, age) = (OpenSession::new(beginning, how), inner.ages.begin(&name));
            return Ok(LocalTransaction {
                session,
                name,
                options,
                deadline,
                unmet: None,
                usual_lock_timeout: before.limits.lock,
                has_lock_timeout: options.has_lock_timeout(),
                declared: Vec::new(),
                is_placeholder: false,
                keeps_snapshot,
                found_none_prepared,
                in_part: options.is_shared_reader() && !options.is_checked_later,
                is_unchecked_reader: options.is_checked_later,
                is_guarded_reader,
                ahead: Mutex::new(Ahead {
                    cursor: if with_cursor { Cursor::Settled } else { Cursor::Due },
                    was_used: false,
                    is_cursor_first: false,
                }),
                user: None,
                _age: age,
            });
        }
        Ok(Err(error)) => local_failure(&error),
        Err(_) => AbortReason::new(AbortKind::LocalFailure, "the database did not answer in time"),
    };
    Err(BranchError::NotBegun(reason))
}

/// The result of sending the message that begins the local transaction, which [`Opening`] builds.
struct Opened {
    /// The settings for which the message was built.
    before: Before,
    found_none_prepared: bool,
}

async fn open(
    usual: &Usual,
    session: &mut dyn Pooled,
    opening: Opening<'_>,
    before: Before,
) -> Result<Opened, sqlx::Error> {
    let sql = opening.message(before);
    if opening.is_owned {
        let answer = session.run(Message::new(&sql, false)).await?;
        let row = answer.last_row()?;
        if opening.is_short(before) && !row.is(0, "t") {
            // An earlier branch has changed the session's defaults.
            session.execute("ROLLBACK").await?;
            let mut opening = opening;
            opening.options.begins_with_query = false;
            return Box::pin(open(usual, session, opening, before)).await;
        }
        return Ok(Opened {
            before,
            found_none_prepared: opening.options.looks_for_prepared && row.is(2, "f"),
        });
    }

    let begun = session.begin(sql.as_str()).await.map_err(sqlx::Error::from);
    let is_denied = begun.as_ref().is_err_and(|error| code(error).as_deref() == Some("42501"));
    if !(is_denied && before.may_pause_tracking) {
        return begun.map(|()| Opened { before, found_none_prepared: false });
    }

    // The server refused to pause `pg_stat_statements`: this connection has another role than the pool's others, or the
    // privilege was revoked. Begin again without the pause.
    usual.doubt();
    session.execute("ROLLBACK").await?;
    let before = Before { may_pause_tracking: false, ..before };
    session.begin(opening.message(before).as_str()).await?;
    Ok(Opened { before, found_none_prepared: false })
}

/// Reads the session's settings. This runs before BEGIN, because the service's own `SET TRANSACTION` fails if any query
/// has already run in the transaction.
async fn ask_settings(
    usual: &Usual,
    session: &mut dyn Session,
    left: Duration,
) -> Result<Before, BranchError> {
    let ask = async { Before::read(&one_row(session, &usual.question(), &[]).await?) };
    let reason = match timeout(left, ask).await {
        Ok(Ok(before)) => {
            usual.seen(before);
            return Ok(before);
        }
        Ok(Err(error)) => local_failure(&error),
        Err(_) => return Err(BranchError::DeadlinePassed),
    };
    Err(BranchError::NotBegun(reason))
}
