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
//!   undoes it. This takes no snapshot.
//! * **A COMMIT that could not be refused** shows in the same setting, which is then off after the rollback. A session that
//!   cannot be made read-only in this way gets a setting that serves only for this.

use crate::resource::options::BeginOptions;
use crate::resource::options::Isolation;
use crate::resource::postgres::sessions::sql::Sql;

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
/// server takes writes: it may be a standby after a failover, or read-only. Makes the session as it was if `$1`, which is
/// [`Guard::after_rollback`].
pub(crate) const AFTER_ROLLBACK: &str = "SELECT (current_setting($2::text, true) <> 'on')::text, \
     (NOT (CASE WHEN $1::text::bool \
     THEN set_config('default_transaction_read_only', NULL, false) \
     ELSE current_setting('default_transaction_read_only') END::bool OR pg_is_in_recovery()))::text";

/// What the server refuses in one branch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Guard {
    /// A COMMIT.
    pub(crate) commit: bool,
    /// Writes after a rollback.
    pub(crate) after_rollback: bool,
    /// Whether it writes, and a COMMIT is not refused.
    pub(crate) may_commit_alone: bool,
}

impl Guard {
    /// `asked`: the resource is [guarded](crate::resource::postgres::PostgresResource::guarded). `writes_by_default`: the column of that name.
    pub(crate) fn new(options: BeginOptions, asked: bool, writes_by_default: bool) -> Self {
        // The service has chosen its level, and at this one each statement has a new snapshot.
        let is_harmless = options.isolation == Some(Isolation::ReadCommitted);
        let writes = options.may_write();
        let commit = writes && (asked || is_harmless);
        Self { commit, after_rollback: writes && writes_by_default, may_commit_alone: writes && !commit }
    }

    /// The setting that is on after a rollback, and not after a commit.
    pub(crate) fn mark(self) -> Option<&'static str> {
        if self.after_rollback {
            Some("default_transaction_read_only")
        } else {
            self.may_commit_alone.then_some("pactum.rolled_back")
        }
    }

    /// The statements that follow BEGIN, except for the cursor.
    pub(crate) fn set(self, mut sql: Sql) -> Sql {
        if let Some(mark) = self.mark() {
            // The chained transaction has the options of the BEGIN.
            sql = sql.text("; SET ").text(mark).text(" = on; COMMIT AND CHAIN; RESET ").text(mark);
        }
        sql
    }

    /// The start of the message that prepares or commits the branch.
    pub(crate) fn lift(self) -> Sql {
        // Not by name, since the service may have closed all cursors.
        Sql::default().text(if self.commit { "CLOSE ALL; " } else { "" })
    }
}
