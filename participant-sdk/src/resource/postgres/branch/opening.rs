//! The message that opens the local transaction of a branch: BEGIN, the guards, the branch's name and its time limits.

use std::time::Duration;

use pactum_core::id::PreparedName;
use pactum_guards::statistics::{PAUSE, RESUME, Tracking};
use pactum_timers::sdk::ABANDONED_GRACE;

use super::guard::{CURSOR, Guard};
use super::settings::{Before, Limits, milliseconds, shorter};
use crate::resource::options::BeginOptions;
use crate::resource::postgres::owned::statements;
use crate::resource::postgres::sessions::sql::Sql;
use crate::resource::waits::SessionName;

/// Follows the savepoint of a part that only reads. The setting ends with that savepoint.
pub(super) const READ_ONLY_PART: &str = "; SET LOCAL transaction_read_only = on";

/// What the message depends on, besides the settings of the session.
#[derive(Clone, Copy)]
pub(super) struct Opening<'a> {
    pub(super) name: &'a PreparedName,
    pub(super) options: BeginOptions,
    pub(super) guard: Guard,
    /// Whether the message declares the cursor against COMMIT, which takes the transaction's snapshot.
    pub(super) with_cursor: bool,
    /// The time until the branch's deadline.
    pub(super) left: Duration,
    pub(super) tracking: Option<Tracking>,
}

impl Opening<'_> {
    pub(super) fn message(self, before: Before) -> Sql {
        let sql = if self.is_prepared() { self.by_prepared_call(before) } else { self.by_commands(before) };
        if self.options.is_shared_reader() && !self.options.is_checked_later {
            sql.text("; SAVEPOINT pactum_part").text(READ_ONLY_PART)
        } else {
            sql
        }
    }

    /// Whether the message calls a statement that an owned session has prepared. Such a call takes the snapshot, so only a
    /// message with the cursor can afford it. With sqlx, that is one at READ COMMITTED.
    pub(super) fn is_prepared(self) -> bool {
        self.with_cursor && self.guard.is_on_owned_session()
    }

    fn by_prepared_call(self, before: Before) -> Sql {
        // The level is named, since a new default of the server would make the cursor's snapshot last.
        let sql =
            Sql::default().text("BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; ").text(CURSOR).text("; ");
        let limits = branch_limits(self.options, self.left, before.limits);
        statements::begin(sql, self.name, limits, self.options.looks_for_prepared)
    }

    fn by_commands(self, before: Before) -> Sql {
        let if_allowed =
            |sql: Sql, command| if before.may_pause_tracking { sql.text("; ").text(command) } else { sql };
        let sql = begin(self.guard.before_begin(), self.options);
        let sql = sql.text(if self.options.may_write() { "" } else { " READ ONLY" });

        // If the pause is refused, that must happen before the guard has changed the session. The guard's commit ends it.
        let sql = self.guard.set(if_allowed(sql, PAUSE));
        let sql = if_allowed(sql, PAUSE);
        let sql = if self.with_cursor { sql.text("; ").text(CURSOR) } else { sql };

        // `pg_stat_statements` may keep an entry for each value of a `SET`, but has only one for a query. A query must be planned,
        // and takes the transaction's snapshot. So it is used only where it saves entries, and the cursor has taken the snapshot.
        let [start, between, end] =
            if self.with_cursor && self.tracking.is_some() && !before.may_pause_tracking {
                [
                    "; SELECT pg_catalog.set_config('pactum.branch', '",
                    "', true), pg_catalog.set_config('application_name', '",
                    "', true)",
                ]
            } else {
                ["; SET LOCAL pactum.branch = '", "'; SET LOCAL application_name = '", "'"]
            };
        let sql =
            sql.text(start).splice(self.name).text(between).splice(&SessionName::new(self.name)).text(end);
        if_allowed(time_limits(sql, self.options, self.left, before.limits), RESUME)
    }
}

fn begin(sql: Sql, options: BeginOptions) -> Sql {
    match options.isolation {
        None => sql.text("BEGIN"),
        Some(isolation) => sql.text("BEGIN ISOLATION LEVEL ").text(isolation.sql()),
    }
}

/// The limits for work that has this much time left. Shorter limits of the session stay.
fn branch_limits(options: BeginOptions, left: Duration, usual: Limits) -> Limits {
    let usual_lock = if options.has_lock_timeout() { 0 } else { usual.lock };
    Limits {
        lock: shorter(usual_lock, milliseconds(options.lock_time_max(left))),
        statement: shorter(usual.statement, milliseconds(left)),
        // The database must end the transaction if this process is paused or disconnected.
        idle: shorter(usual.idle, milliseconds(left.saturating_add(ABANDONED_GRACE.get()))),
    }
}

/// Limits the waits of the work that follows.
pub(super) fn time_limits(sql: Sql, options: BeginOptions, left: Duration, usual: Limits) -> Sql {
    let Limits { lock, statement, idle } = branch_limits(options, left, usual);
    let sql = sql.text("; SET LOCAL lock_timeout = ").splice(&lock);
    let sql = sql.text("; SET LOCAL idle_in_transaction_session_timeout = ").splice(&idle);
    // Last, since the server sets a timer for each command that follows.
    sql.text("; SET LOCAL statement_timeout = ").splice(&statement)
}
