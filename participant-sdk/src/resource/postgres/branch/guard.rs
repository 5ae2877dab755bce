//! Keeps a service from committing a branch's local transaction by itself, which would break atomicity. Drivers do not
//! let us inspect what the service sends, so the server must refuse it. There are two guards:
//!
//! * **Against COMMIT.** We declare the *guard cursor*: a cursor WITH HOLD whose query fails. The server runs that
//!   query at COMMIT, gets the error, and rolls back. It also refuses `PREPARE TRANSACTION` while the cursor is open.
//!   The price is that declaring the cursor takes the transaction's snapshot, as would any other statement that can
//!   make a COMMIT fail. After that, the service's own `SET TRANSACTION ISOLATION LEVEL` would fail.
//!   Above READ COMMITTED the transaction keeps that snapshot, so the cursor is declared as
//!   late as possible: when the service first borrows the connection for work that may write.
//! * **Against writes after a ROLLBACK.** If the service rolls back, each of its later statements would commit by
//!   itself. So the session's default is set to read-only before the branch, and the branch's first statement resets
//!   it. A COMMIT or PREPARE keeps the reset, while a rollback undoes it and leaves the session read-only. This guard
//!   takes no snapshot. An [owned](crate::resource::postgres::owned) session is read-only by default all the time, and
//!   only the transaction of its branch may write.

use super::settings::{Before, session_settings};
use super::then::unlock_all;
use crate::resource::options::BeginOptions;
use crate::resource::postgres::driver::Session;
use crate::resource::postgres::sessions::sql::{Sql, one_row};

/// An SQL expression that tells whether the session's transactions may write by default, both now and after a `RESET`.
/// It must be the last column of its query, because it changes the setting until the end of the statement.
macro_rules! writes_by_default {
    () => {
        "(NOT (current_setting('default_transaction_read_only')::bool \
         OR set_config('default_transaction_read_only', NULL, true)::bool))::text"
    };
}
pub(crate) use writes_by_default;

/// Builds the statement that declares the guard cursor. A later COMMIT fails with an error that contains `$advice`.
macro_rules! forbid_commit {
    ($advice:literal) => {
        concat!(
            "DECLARE pactum_guard NO SCROLL CURSOR WITH HOLD FOR SELECT current_setting('pactum: ",
            $advice,
            "')"
        )
    };
}
pub(crate) use forbid_commit;

/// Declares the guard cursor in a service's branch.
pub(crate) const CURSOR: &str =
    forbid_commit!("do not commit here, inside a global transaction; use a savepoint");

/// The state of the guard cursor in a local transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cursor {
    /// Nothing is left to do: the cursor stays until the transaction ends, or is not needed.
    Settled,
    /// The cursor must be declared before the service's next statement that may write.
    Due,
    /// The cursor was declared after the savepoint of the service's current piece of work (`pactum_part`), so rolling
    /// back to that savepoint closes the cursor.
    InPart,
}

/// Runs after the rollback, on a session that is borrowed from the service's pool. Tells whether the server accepts
/// writes: it may be read-only, or a standby after a failover. If `$1` is true, the query also makes the session
/// writable again.
const AFTER_ROLLBACK: &str = "SELECT (NOT (CASE WHEN $1::text::bool \
     THEN set_config('default_transaction_read_only', NULL, false) \
     ELSE current_setting('default_transaction_read_only') END::bool OR pg_is_in_recovery()))::text";

/// Runs after the rollback, on an owned session (one that the resource has opened itself). Returns the hash of the
/// session's settings and whether the server accepts writes, and releases the session's advisory locks.
const OWNED_AFTER_ROLLBACK: &str = concat!(
    "SELECT ",
    session_settings!(),
    ", (NOT (set_config('default_transaction_read_only', NULL, true)::bool OR pg_is_in_recovery()))::text, ",
    unlock_all!(),
    "::text"
);

/// Resets an owned session's read-only default, so that the next transaction may write if the server's default allows
/// it. `BEGIN READ WRITE` would be shorter, but would also write to a server that its administrator has made read-only.
pub(crate) const UNLOCK_SESSION: &str = "BEGIN; RESET default_transaction_read_only; COMMIT; ";

/// Follows the BEGIN that comes after `UNLOCK_SESSION`, and makes the session read-only by default again.
/// `COMMIT AND CHAIN` saves that setting and starts a transaction with the options of the BEGIN, which may still write.
pub(crate) const LOCK_SESSION: &str = "; SET default_transaction_read_only = on; COMMIT AND CHAIN";

/// Follows the BEGIN on a borrowed session. It commits the read-only default, and then resets it in the chained
/// transaction, which has the options of the BEGIN. A rollback undoes that reset.
const LOCK_AFTER_ROLLBACK: &str =
    "; SET default_transaction_read_only = on; COMMIT AND CHAIN; RESET default_transaction_read_only";

/// The guards that apply to one branch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Guard {
    /// Whether the branch gets the guard cursor, which makes a COMMIT fail.
    pub(crate) commit: bool,
    /// Whether the server refuses writes after a rollback.
    after_rollback: bool,
    /// The hash of the session's settings before the branch. It is set only for an owned session that we keep read-only
    /// by default.
    owned_settings: Option<i64>,
}

/// The state of a session after a rollback.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AfterRollback {
    pub(crate) takes_writes: bool,
    /// Whether the session's settings are as before the branch. This is false only on an owned session, if the service
    /// has ended the transaction by itself and then changed a setting.
    pub(crate) is_unchanged: bool,
}

impl Guard {
    pub(crate) fn new(options: BeginOptions, before: Before, is_owned: bool) -> Self {
        let writes = options.may_write();
        Self {
            commit: writes,
            after_rollback: writes && before.writes_by_default,
            owned_settings: (is_owned && before.writes_by_default).then_some(before.settings),
        }
    }

    pub(crate) fn is_on_owned_session(self) -> bool {
        self.owned_settings.is_some()
    }

    /// The statements that must precede BEGIN. They lift an owned session's read-only default for a branch that may
    /// write. Other branches need none.
    pub(crate) fn before_begin(self) -> Sql {
        Sql::default().text(if self.is_on_owned_session() && self.after_rollback {
            UNLOCK_SESSION
        } else {
            ""
        })
    }

    /// Appends the guard statements that follow BEGIN. The guard cursor is sent separately.
    pub(crate) fn set(self, sql: Sql) -> Sql {
        sql.text(match (self.after_rollback, self.is_on_owned_session()) {
            (false, _) => "",
            (true, true) => LOCK_SESSION,
            (true, false) => LOCK_AFTER_ROLLBACK,
        })
    }

    /// Checks a session after its branch was rolled back. On a borrowed session, this also removes the read-only
    /// default that the guard has set.
    pub(crate) async fn check_after_rollback(
        self,
        session: &mut dyn Session,
    ) -> Result<AfterRollback, sqlx::Error> {
        if let Some(settings) = self.owned_settings {
            let row = one_row(session, OWNED_AFTER_ROLLBACK, &[]).await?;
            let is_unchanged = row.get::<i64>(0)? == settings;
            return Ok(AfterRollback { takes_writes: row.get(1)?, is_unchanged });
        }

        let was_made_read_only = self.after_rollback.to_string();
        let row = one_row(session, AFTER_ROLLBACK, &[Some(&was_made_read_only)]).await?;
        Ok(AfterRollback { takes_writes: row.get(0)?, is_unchanged: true })
    }

    /// The SQL that closes the guard cursor. The message that prepares or commits the branch must start with it.
    pub(crate) fn lift(self) -> Sql {
        // Closing the cursor by name would fail if the service has already run `CLOSE ALL`.
        Sql::default().text(if self.commit { "CLOSE ALL; " } else { "" })
    }
}
