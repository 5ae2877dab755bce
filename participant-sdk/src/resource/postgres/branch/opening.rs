//! Builds the message that opens the local transaction of a branch. It has BEGIN, the guards against a commit by the
//! service, the branch's name, and the time limits.

use std::time::Duration;

use pactum_core::id::PreparedName;
use pactum_guards::statistics::{PAUSE, RESUME, Tracking};

use super::guard::{CURSOR, Guard};
use super::marks::{LIMITS, NAMES};
use super::settings::{Before, Limits};
use crate::resource::options::BeginOptions;
use crate::resource::postgres::owned::statements;
use crate::resource::postgres::sessions::sql::Sql;
use crate::resource::waits::SessionName;

/// Makes one piece of the service's work read-only. This SQL follows that work's savepoint, and the setting ends with
/// the savepoint.
pub(super) const READ_ONLY_PART: &str = "; SET LOCAL transaction_read_only = on";

/// The inputs of the opening message, apart from the session's settings.
#[derive(Clone, Copy)]
pub(super) struct Opening<'a> {
    pub(super) name: &'a PreparedName,
    pub(super) options: BeginOptions,
    pub(super) guard: Guard,
    /// Whether the message declares the guard cursor, which makes a COMMIT fail and takes the transaction's snapshot.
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

    /// Whether the message executes a prepared statement instead of separate `SET` commands. Only an owned session (one
    /// that the resource has opened itself) has that statement. Executing it takes the snapshot, so it is used only if
    /// the guard cursor, which makes a COMMIT fail, takes the snapshot anyway. With sqlx, that is the case at READ
    /// COMMITTED.
    pub(super) fn is_prepared(self) -> bool {
        self.with_cursor && self.guard.is_on_owned_session()
    }

    fn by_prepared_call(self, before: Before) -> Sql {
        // Name the isolation level explicitly. If the server's default were raised, the transaction would otherwise
        // keep the early snapshot that declaring `CURSOR` takes.
        let sql =
            Sql::default().text("BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; ").text(CURSOR).text("; ");
        let limits = Limits::of_branch(self.options, self.left, before.limits);
        statements::begin(sql, self.name, limits, self.options.looks_for_prepared)
    }

    fn by_commands(self, before: Before) -> Sql {
        let if_allowed =
            |sql: Sql, command| if before.may_pause_tracking { sql.text("; ").text(command) } else { sql };
        let sql = begin(self.guard.before_begin(), self.options);
        let sql = sql.text(if self.options.may_write() { "" } else { " READ ONLY" });

        // Pause `pg_stat_statements` twice, so that it does not record our `SET` commands. The first pause comes before
        // the statements of `guard.set`, so that the session is unchanged if the server refuses the pause. Those
        // statements may include a `COMMIT AND CHAIN`, which ends the pause, so a second one follows.
        let sql = self.guard.set(if_allowed(sql, PAUSE));
        let sql = if_allowed(sql, PAUSE);
        let sql = if self.with_cursor { sql.text("; ").text(CURSOR) } else { sql };

        // Choose how to set the branch's names. `pg_stat_statements` may keep an entry for each value of a `SET`, but
        // keeps only one for a query that calls `set_config`. However, a query must be planned, and takes the
        // transaction's snapshot. So the query is used only if `pg_stat_statements` cannot be paused, and declaring
        // `CURSOR` has already taken the snapshot.
        let [start, after_name, between, end] =
            if self.with_cursor && self.tracking.is_some() && !before.may_pause_tracking {
                ["; SELECT pg_catalog.set_config('", "', '", "', true), pg_catalog.set_config('", "', true)"]
            } else {
                ["; SET LOCAL ", " = '", "'; SET LOCAL ", "'"]
            };
        let sql = sql.text(start).text(NAMES[0]).text(after_name).splice(self.name);
        let sql =
            sql.text(between).text(NAMES[1]).text(after_name).splice(&SessionName::new(self.name)).text(end);
        if_allowed(time_limits(sql, Limits::of_branch(self.options, self.left, before.limits)), RESUME)
    }
}

fn begin(sql: Sql, options: BeginOptions) -> Sql {
    match options.isolation {
        None => sql.text("BEGIN"),
        Some(isolation) => sql.text("BEGIN ISOLATION LEVEL ").text(isolation.sql()),
    }
}

/// Appends the `SET LOCAL` commands for the time limits of the work that follows.
pub(super) fn time_limits(sql: Sql, limits: Limits) -> Sql {
    let set = |sql: Sql, (name, value)| sql.text("; SET LOCAL ").text(name).text(" = ").splice(&value);
    LIMITS.into_iter().zip(limits.values()).fold(sql, set)
}
