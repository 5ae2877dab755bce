//! Builds the message that opens the local transaction of a branch.
//!
//! Any query takes a snapshot, after which `SET TRANSACTION` fails and `LOCK TABLE` comes too late. So Pactum's query runs in a
//! transaction of its own, the *prelude*, and the branch's transaction is chained to that.
//!
//! ```text
//! BEGIN …; SELECT <the locks that name the session>; COMMIT AND CHAIN; SET LOCAL …
//! ```
//!
//! At READ COMMITTED, the program cannot notice that query if its own first statement is a query too. A handle knows this, so on an
//! owned session its branch then needs no prelude. One prepared call makes the locks and the settings, and checks the level.

use std::time::Duration;

use pactum_core::id::PreparedName;
use pactum_guards::statistics::{PAUSE, RESUME};

use super::guard::{CURSOR, Guard};
use super::marks;
use super::settings::{Before, milliseconds};
use crate::postgres::owned::statements;
use crate::postgres::sessions::sql::Sql;
use crate::sql::options::{BeginOptions, Isolation};

/// Makes one piece of the service's work read-only. This SQL follows that work's savepoint, and the setting ends with
/// the savepoint.
pub(super) const READ_ONLY_PART: &str = "; SET LOCAL transaction_read_only = on";

/// The inputs of the opening message, apart from the session's settings.
#[derive(Clone, Copy)]
pub(super) struct Opening<'a> {
    pub(super) name: &'a PreparedName,
    pub(super) options: BeginOptions,
    pub(super) guard: Guard,
    pub(super) is_owned: bool,
    /// Whether the message declares the guard cursor, which makes a COMMIT fail and takes the transaction's snapshot.
    pub(super) with_cursor: bool,
    /// The time until the branch's deadline.
    pub(super) left: Duration,
}

impl Opening<'_> {
    /// Whether the branch is opened without a prelude.
    pub(super) fn is_short(self, before: Before) -> bool {
        let level = self.options.isolation.or(before.isolation).unwrap_or(Isolation::ReadCommitted);
        self.is_owned
            && self.options.begins_with_query
            && level == Isolation::ReadCommitted
            && !self.with_cursor
    }

    pub(super) fn message(self, before: Before) -> Sql {
        // A cursor that comes first must not meet a higher level than expected. An owned session's default is read only once.
        let expected = before.isolation.unwrap_or(Isolation::ReadCommitted);
        let level = self.options.isolation.or((self.is_owned && self.with_cursor).then_some(expected));
        let sql = Sql::default().text("BEGIN");
        let sql = level.iter().fold(sql, |sql, level| sql.text(" ISOLATION LEVEL ").text(level.sql()));
        let sql = sql.text(match (self.options.may_write(), self.is_owned && self.guard.after_rollback) {
            (false, _) => " READ ONLY; ",
            (true, true) => " READ WRITE; ",
            (true, false) => "; ",
        });
        let sql = if self.is_owned {
            let idle = marks::idle_limit(self.left, before.limits.idle);
            statements::mark(sql, self.name, idle, self.guard, self.options.looks_for_prepared)
        } else {
            // This pause is the first command, so that the session is unchanged if the server refuses it.
            let sql = if before.may_pause_tracking { sql.text(PAUSE).text("; ") } else { sql };
            marks::call_for_keys(sql.text(self.guard.in_prelude()), "pg_advisory_lock_shared", self.name)
        };
        if self.is_short(before) {
            return self.begin_work(lock_timeout(sql, self.options, self.left));
        }
        sql.text("; COMMIT AND CHAIN; ").append(&self.set_up(before))
    }

    /// The commands in the branch's own transaction.
    fn set_up(self, before: Before) -> Sql {
        // `pg_stat_statements` may keep an entry for each value of a `SET`.
        let sql = Sql::default();
        let sql = if before.may_pause_tracking { sql.text(PAUSE).text("; ") } else { sql };
        let sql = sql.text(self.guard.in_branch(self.is_owned));
        let sql = marks::set(sql, self.name, marks::idle_limit(self.left, before.limits.idle));
        let sql = lock_timeout(sql, self.options, self.left);
        let sql = if before.may_pause_tracking { sql.text("; ").text(RESUME) } else { sql };
        self.begin_work(sql)
    }

    fn begin_work(self, sql: Sql) -> Sql {
        let sql = if self.with_cursor { sql.text("; ").text(CURSOR) } else { sql };
        if self.options.is_shared_reader() && !self.options.is_checked_later {
            sql.text("; SAVEPOINT pactum_part").text(READ_ONLY_PART)
        } else {
            sql
        }
    }
}

/// Sets the limit for lock waits, if the program has chosen one in its options.
pub(super) fn lock_timeout(sql: Sql, options: BeginOptions, left: Duration) -> Sql {
    if options.has_lock_timeout() {
        sql.text("; SET LOCAL lock_timeout = ").splice(&milliseconds(options.lock_time_max(left)))
    } else {
        sql
    }
}
