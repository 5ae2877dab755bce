//! Keeps a service from committing in a branch's database alone. No driver shows what the service sends, so the
//! server must refuse it.
//!
//! * **A COMMIT** fails while a cursor WITH HOLD is open whose query fails. The server runs that query at the commit,
//!   and rolls back. It also refuses `PREPARE TRANSACTION` then. Declaring the cursor takes the transaction's snapshot,
//!   and no statement without one can make a COMMIT fail. After that the service's own
//!   `SET TRANSACTION ISOLATION LEVEL` would fail. So not every branch has the cursor. Above READ COMMITTED that snapshot
//!   stays, so the cursor is sent as late as possible: when the service first borrows the connection for work that may write.
//! * **After a rollback**, each statement would commit by itself. So the session is made read-only before the branch,
//!   and the branch's first statement takes that back. A commit or PREPARE keeps this statement's effect, and a rollback
//!   undoes it. This takes no snapshot. An [owned](crate::resource::postgres::owned) session is read-only all the time
//!   instead, and only the transaction of its branch is not.
//! * **A COMMIT that could not be refused** shows in the same setting, which is then off after the rollback. A session that
//!   cannot be made read-only in this way gets a setting that serves only for this.

use super::settings::{Before, session_settings};
use super::then::unlock_all;
use crate::resource::options::{BeginOptions, Isolation};
use crate::resource::postgres::driver::Session;
use crate::resource::postgres::sessions::sql::{Sql, one_row};

/// A column: whether the session takes writes, and still does after a `RESET`. It must come last, because it changes the
/// setting until the end of its statement.
macro_rules! writes_by_default {
    () => {
        "(NOT (current_setting('default_transaction_read_only')::bool \
         OR set_config('default_transaction_read_only', NULL, true)::bool))::text"
    };
}
pub(crate) use writes_by_default;

/// The statement after which a COMMIT fails, with this advice in its message.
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

/// Declares the cursor in a branch of a service.
pub(crate) const CURSOR: &str =
    forbid_commit!("do not commit here, inside a global transaction; use a savepoint");

/// Whether a local transaction has the cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cursor {
    /// It has it for good, or needs none.
    Settled,
    Due,
    /// It was declared in the present part, and ends if that is undone.
    InPart,
}

/// Asks after a rollback whether the transaction had committed before, by the [`Guard::mark`] in `$2`. Then asks whether the
/// server takes writes: it may be a standby after a failover, or read-only. Makes the session writable again if `$1`.
const AFTER_ROLLBACK: &str = "SELECT (current_setting($2::text, true) <> 'on')::text, \
     (NOT (CASE WHEN $1::text::bool \
     THEN set_config('default_transaction_read_only', NULL, false) \
     ELSE current_setting('default_transaction_read_only') END::bool OR pg_is_in_recovery()))::text";

/// Asks an owned session for the hash of its settings, and whether the server takes writes. Also releases its advisory locks.
const OWNED_AFTER_ROLLBACK: &str = concat!(
    "SELECT ",
    session_settings!(),
    ", (NOT (set_config('default_transaction_read_only', NULL, true)::bool OR pg_is_in_recovery()))::text, ",
    unlock_all!(),
    "::text"
);

/// On an owned session, lets the next transaction be as writable as the server's own default makes it. `BEGIN READ WRITE` would
/// also write to a server that its administrator has made read-only.
pub(crate) const UNLOCK_SESSION: &str = "BEGIN; RESET default_transaction_read_only; COMMIT; ";

/// Follows the BEGIN of that transaction. The chained transaction has the options of the BEGIN.
pub(crate) const LOCK_SESSION: &str = "; SET default_transaction_read_only = on; COMMIT AND CHAIN";

/// What the server refuses in one branch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Guard {
    /// A COMMIT.
    pub(crate) commit: bool,
    /// Writes after a rollback.
    after_rollback: bool,
    /// Whether it writes, and a COMMIT is not refused.
    pub(crate) may_commit_alone: bool,
    /// The hash of the session's settings, if the session is owned and so stays read-only.
    owned_settings: Option<i64>,
}

/// The state of a session after a rollback.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AfterRollback {
    /// Whether the service had committed the transaction by hand.
    pub(crate) has_committed: bool,
    pub(crate) takes_writes: bool,
    /// False if the service has left the transaction, and then changed the settings of an owned session.
    pub(crate) is_unchanged: bool,
}

impl Guard {
    /// `asked`: the resource is [guarded](crate::resource::postgres::PostgresResource::guarded).
    pub(crate) fn new(options: BeginOptions, asked: bool, before: Before, is_owned: bool) -> Self {
        // The service has chosen its level, and at this one each statement has a new snapshot.
        let is_harmless = options.isolation == Some(Isolation::ReadCommitted);
        let writes = options.may_write();
        let commit = writes && (asked || is_harmless);
        Self {
            commit,
            after_rollback: writes && before.writes_by_default,
            may_commit_alone: writes && !commit,
            owned_settings: (is_owned && before.writes_by_default).then_some(before.settings),
        }
    }

    pub(crate) fn is_on_owned_session(self) -> bool {
        self.owned_settings.is_some()
    }

    /// The setting that is on after a rollback, and not after a commit.
    fn mark(self) -> Option<&'static str> {
        if self.after_rollback {
            Some("default_transaction_read_only")
        } else {
            self.may_commit_alone.then_some("pactum.rolled_back")
        }
    }

    /// The statements that precede BEGIN.
    pub(crate) fn before_begin(self) -> Sql {
        Sql::default().text(if self.is_on_owned_session() && self.after_rollback {
            UNLOCK_SESSION
        } else {
            ""
        })
    }

    /// The statements that follow BEGIN, except for the cursor.
    pub(crate) fn set(self, sql: Sql) -> Sql {
        match self.mark() {
            None => sql,
            Some(_) if self.is_on_owned_session() => sql.text(LOCK_SESSION),
            // The chained transaction has the options of the BEGIN.
            Some(mark) => sql.text("; SET ").text(mark).text(" = on; COMMIT AND CHAIN; RESET ").text(mark),
        }
    }

    /// Checks a session whose branch was rolled back. A borrowed session is made as it was before.
    pub(crate) async fn check_after_rollback(
        self,
        session: &mut dyn Session,
    ) -> Result<AfterRollback, sqlx::Error> {
        if let Some(settings) = self.owned_settings {
            let row = one_row(session, OWNED_AFTER_ROLLBACK, &[]).await?;
            let is_unchanged = row.get::<i64>(0)? == settings;
            return Ok(AfterRollback { has_committed: false, takes_writes: row.get(1)?, is_unchanged });
        }

        let was_made_read_only = self.after_rollback.to_string();
        let row = one_row(session, AFTER_ROLLBACK, &[Some(&was_made_read_only), self.mark()]).await?;
        Ok(AfterRollback { has_committed: row.is(0, "true"), takes_writes: row.get(1)?, is_unchanged: true })
    }

    /// The start of the message that prepares or commits the branch.
    pub(crate) fn lift(self) -> Sql {
        // Not by name, since the service may have closed all cursors.
        Sql::default().text(if self.commit { "CLOSE ALL; " } else { "" })
    }
}
