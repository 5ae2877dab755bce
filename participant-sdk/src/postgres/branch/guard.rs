//! Keeps a service that has a raw connection from ending the branch's local transaction, which would break atomicity. Drivers
//! do not show what is sent on such a connection, so the server must refuse it. A handle needs no guard, since it
//! [reads](pactum_guards::lexer) each statement.
//!
//! * **Against COMMIT.** We declare the *guard cursor*: a cursor WITH HOLD whose query fails. The server runs that
//!   query at COMMIT, gets the error, and rolls back. It also refuses `PREPARE TRANSACTION` while the cursor is open.
//!   The price is that declaring the cursor takes the transaction's snapshot, as would any other statement that can
//!   make a COMMIT fail. Above READ COMMITTED the transaction keeps that snapshot, so the cursor is declared as
//!   late as possible: when the service first borrows the connection for work that may write.
//! * **Against writes after a ROLLBACK.** If the service rolls back, each of its later statements would commit by
//!   itself. So the session's default is set to read-only before the branch, and the branch's first statement resets
//!   it. A rollback undoes that reset. An [owned](crate::postgres::owned) session keeps that default all the
//!   time. This guard takes no snapshot, and each branch gets it, because a handle can lend its connection later.

use futures::FutureExt as _;
use pactum_core::id::PreparedName;
use tokio::task::unconstrained;

use super::settings::Before;
use super::then::Then;
use crate::postgres::driver::Session;
use crate::postgres::sessions::sql::{Sql, run};
use crate::sql::options::BeginOptions;

/// An SQL expression that tells whether the session's transactions may write by default, both now and after a `RESET`.
/// It must be the last column of its query, because it changes the setting until the end of the statement.
macro_rules! writes_by_default {
    () => {
        "(NOT (current_setting('default_transaction_read_only')::bool \
         OR set_config('default_transaction_read_only', NULL, true)::bool))::text"
    };
}
pub(crate) use writes_by_default;

/// Declares the guard cursor.
pub(crate) const CURSOR: &str = "DECLARE pactum_guard NO SCROLL CURSOR WITH HOLD FOR \
    SELECT current_setting('pactum: do not commit here, inside a global transaction; use a savepoint')";

/// Sends a command by polling its future once. The driver reads and discards the answer before the next statement.
pub(super) fn send_ahead(command: impl Future) {
    unconstrained(command).now_or_never();
}

/// The state of the guard cursor in a local transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cursor {
    /// The cursor stays until the transaction ends.
    Settled,
    /// The cursor must be declared before the service gets the connection for work that may write.
    Due,
    /// The cursor was declared after the savepoint of the service's current piece of work (`pactum_part`), so rolling
    /// back to that savepoint closes the cursor.
    InPart,
}

/// The guards that apply to one branch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Guard {
    /// Whether the branch needs the guard cursor when its connection is lent.
    pub(crate) commit: bool,
    /// Whether the server refuses writes after a rollback.
    pub(crate) after_rollback: bool,
}

impl Guard {
    pub(crate) fn new(options: BeginOptions, before: Before) -> Self {
        Self { commit: options.may_write(), after_rollback: options.may_write() && before.writes_by_default }
    }

    /// The commands for the prelude of a borrowed session.
    pub(super) fn in_prelude(self) -> &'static str {
        if self.after_rollback { "SET default_transaction_read_only = on; " } else { "" }
    }

    /// The first commands of the branch.
    pub(super) fn in_branch(self, is_owned: bool) -> &'static str {
        match (self.after_rollback, is_owned) {
            (false, _) => "",
            (true, true) => "SET LOCAL default_transaction_read_only TO DEFAULT; ",
            (true, false) => "RESET default_transaction_read_only; ",
        }
    }

    /// Makes a session ready for reuse after its branch was rolled back. Returns whether the server accepts writes: it may
    /// be read-only, or a standby after a failover.
    pub(super) async fn after_rollback(
        self,
        session: &mut dyn Session,
        then: Then,
        name: &PreparedName,
    ) -> Result<bool, sqlx::Error> {
        let is_read_only = match (then, self.after_rollback) {
            (Then::Unlocked, _) => "set_config('default_transaction_read_only', NULL, true)",
            (_, true) => "set_config('default_transaction_read_only', NULL, false)",
            (_, false) => "current_setting('default_transaction_read_only')",
        };
        let sql = then.unlock(Sql::default(), name).text("; ").ask("SELECT (NOT (").text(is_read_only);
        run(session, sql.text("::bool OR pg_is_in_recovery()))::text")).await?.last_row()?.get(0)
    }
}
