//! Sends SQL text, quotes what it contains, and interprets PostgreSQL's errors.

use std::fmt;

use pactum_core::id::PreparedName;
use pactum_core::vote::{AbortCause, AbortKind, AbortReason};
use pactum_guards::rights::WAL_LEVEL_CURE;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Row as _};

use crate::postgres::declared::statement::Name;
use crate::postgres::driver::error::{SqlError, hint, is_fatal};
use crate::postgres::driver::{Answer, Message, Row, Session};
use crate::sql::errors::describe;
pub(crate) use crate::sql::text::{Splice, Sql};

impl Splice for Name {}
impl Splice for pactum_guards::last_branch::Arguments {}

/// A role's name. It is quoted when written into SQL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identifier(String);

impl Identifier {
    pub(crate) fn new(name: &str) -> Self {
        Self(name.to_owned())
    }

    /// The name as in the server's catalogue, for comparison.
    pub(crate) fn name(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Identifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Only double quotes are special in a quoted name, and a message ends at NUL.
        write!(f, "\"{}\"", self.0.replace('"', "\"\"").replace('\0', ""))
    }
}

impl Splice for Identifier {}

/// A parameter's value. It is quoted when written into SQL, in the notation that has the same meaning with all settings.
pub(crate) struct Literal<'a>(pub(crate) &'a str);

impl fmt::Display for Literal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("E'")?;
        for part in self.0.split_inclusive(['\'', '\\']) {
            // The last character once more, if it is one of the two.
            let special = part.chars().next_back().filter(|last| matches!(last, '\'' | '\\'));
            f.write_str(part)?;
            special.map_or(Ok(()), |special| fmt::Write::write_char(f, special))?;
        }
        f.write_str("'")
    }
}

impl Splice for Literal<'_> {}

/// True only inside the branch's own transaction, since `SET LOCAL` ends with it. A missing setting is NULL,
/// for which `=` would not fail.
pub(crate) fn guard(sql: Sql, name: &PreparedName) -> Sql {
    sql.text("(current_setting('pactum.branch', true) IS NOT DISTINCT FROM '").splice(name).text("')")
}

/// An expression that makes the commit durable and replicated, whatever the session had set. Keeps the one
/// stronger value (`docs/evidence/failures.md`, D16).
macro_rules! synchronous {
    () => {
        $crate::postgres::sessions::sql::synchronous!(is_local = true)
    };
    (is_local = $is_local:literal) => {
        concat!(
            "set_config('synchronous_commit', \
             CASE current_setting('synchronous_commit') WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, ",
            $is_local,
            ")"
        )
    };
}
pub(crate) use synchronous;

/// The same as a constant.
pub(crate) const SYNCHRONOUS: &str = synchronous!();

/// Whether the lock `held` keeps `waits` waiting, if both are for the same object (PostgreSQL manual, section *Explicit
/// Locking*, table *Conflicting Lock Modes*). An `SIReadLock` blocks nothing.
macro_rules! conflicts {
    () => {
        "CASE held.mode \
        WHEN 'AccessShareLock' THEN waits.mode = 'AccessExclusiveLock' \
        WHEN 'RowShareLock' THEN waits.mode IN ('ExclusiveLock', 'AccessExclusiveLock') \
        WHEN 'RowExclusiveLock' THEN waits.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock') \
        WHEN 'ShareUpdateExclusiveLock' THEN waits.mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock') \
        WHEN 'ShareLock' THEN waits.mode NOT IN ('AccessShareLock', 'RowShareLock', 'ShareLock') \
        WHEN 'ShareRowExclusiveLock' THEN waits.mode NOT IN ('AccessShareLock', 'RowShareLock') \
        WHEN 'ExclusiveLock' THEN waits.mode <> 'AccessShareLock' \
        ELSE held.mode = 'AccessExclusiveLock' END "
    };
}
pub(crate) use conflicts;

/// Sends one simple-protocol message and returns the rows of all its statements, as text.
pub(crate) async fn simple(connection: &mut PgConnection, sql: Sql) -> Result<Vec<PgRow>, sqlx::Error> {
    sqlx::raw_sql(sql.trusted()).fetch_all(connection).await
}

/// Sends one message on any session.
pub(crate) async fn run(session: &mut dyn Session, sql: Sql) -> Result<Answer, sqlx::Error> {
    Ok(session.run(Message::new(&sql, false)).await?)
}

/// The first row of a query whose parameters and columns are text.
pub(crate) async fn one_row(
    session: &mut dyn Session,
    query: &str,
    values: &[Option<&str>],
) -> Result<Row, sqlx::Error> {
    session.query(query, values).await?.into_iter().next().ok_or(sqlx::Error::RowNotFound)
}

/// A column of text.
pub(crate) fn column(row: &PgRow, index: usize) -> Result<String, sqlx::Error> {
    row.try_get::<String, _>(index)
}

/// The database errors that the protocol distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KnownError {
    /// 42704: no branch of that name is prepared.
    Missing,
    /// 55000 at the end of a prepared branch: another session is ending it.
    Busy,
    /// 23505: that key exists.
    Exists,
    /// 55P03: a lock timeout.
    Lock,
}

/// Returns the kind of a database error, if the protocol distinguishes it.
pub(crate) fn refusal(error: &sqlx::Error) -> Option<KnownError> {
    match code(error)?.as_str() {
        "42704" => Some(KnownError::Missing),
        "55000" => Some(KnownError::Busy),
        "23505" => Some(KnownError::Exists),
        "55P03" => Some(KnownError::Lock),
        _ => None,
    }
}

/// Whether the error means that this server takes no writes, so that another one should be asked. Check for
/// [`Busy`](KnownError::Busy) first.
pub(crate) fn leads_astray(error: &sqlx::Error) -> bool {
    // During recovery, an order fails with 25006, and a query for the end of the WAL with 55000.
    matches!(code(error).as_deref(), Some("25006" | "55000"))
}

/// The SQLSTATE, if the database answered with one.
pub(crate) fn code(error: &sqlx::Error) -> Option<String> {
    Some(error.as_database_error()?.code()?.into_owned())
}

/// Whether the session may be lost, so that the result of its work is unknown (law 5). False only if the
/// server refused a statement and the session goes on.
pub(crate) fn is_lost(error: &sqlx::Error) -> bool {
    match error.as_database_error() {
        Some(error) => is_fatal(error),
        None => !matches!(
            error,
            sqlx::Error::RowNotFound | sqlx::Error::ColumnDecode { .. } | sqlx::Error::Decode(_)
        ),
    }
}

/// Whether an error names a setting. This works in every language of the server.
pub(crate) fn names(error: &sqlx::Error, setting: &str) -> bool {
    let names = |text: &str| text.contains(setting);
    error.as_database_error().is_some_and(|error| names(error.message()) || hint(error).is_some_and(names))
}

/// Advice if no more transactions can be prepared. A standby with a lower value stops replaying.
const NO_ROOM: &str = "no room for one more prepared transaction: raise max_prepared_transactions, on the standbys \
     first, each with a restart; or retry";

/// The reason of a no vote, from the database's error.
pub(crate) fn abort_reason(doing: &str, error: &sqlx::Error) -> AbortReason {
    let code = code(error).unwrap_or_default();
    let (kind, advice) = match code.as_str() {
        "25P02" => (AbortKind::LocalFailure, "a statement of the branch had failed before"),
        "25P01" => return ended_by_hand(doing),
        code if is_conflict(code) => (AbortKind::LockTimeout, ""),
        "57014" => (AbortKind::Deadline, ""),
        "42710" => (AbortKind::VotedNo, "a branch of this name is prepared already"),
        "25006" => (
            AbortKind::LocalFailure,
            "this server takes no writes (it is a standby, or read-only), or the branch was rolled back by hand",
        ),
        "3F000" | "42883" if doing.contains("idempotency key") => {
            (AbortKind::VotedNo, "call pactum::idempotency::install, or run `pactum outbox install --keys`")
        }
        "3F000" | "42883" if names(error, "pactum_participant") => {
            (AbortKind::VotedNo, "call pactum::outbox::install, or run `pactum outbox install`")
        }
        _ if names(error, "max_prepared_transactions") => (AbortKind::VotedNo, NO_ROOM),
        _ if names(error, "wal_level") => (AbortKind::VotedNo, WAL_LEVEL_CURE),
        "0A000" => (
            AbortKind::VotedNo,
            "the branch used what PostgreSQL cannot prepare: a temporary table, LISTEN or \
             NOTIFY, a cursor WITH HOLD, or a foreign table. Send a NOTIFY after the commit",
        ),
        _ if is_lost(error) => (AbortKind::LocalFailure, ""),
        _ => (AbortKind::VotedNo, ""),
    };
    let Some(refusal) = error.as_database_error() else {
        return AbortReason::new(kind, &format!("{doing}: {}", describe(error)));
    };
    let separator = if advice.is_empty() { "" } else { "; " };
    let text = format!("{doing}: {}{separator}{advice}", refusal.message());
    AbortReason::of_statement(kind, &code, refusal.constraint(), &text)
}

/// The same for a statement of our own that has a [`guard`], which divides by zero.
pub(crate) fn guarded_reason(doing: &str, error: &sqlx::Error) -> AbortReason {
    if code(error).as_deref() == Some("22012") { ended_by_hand(doing) } else { abort_reason(doing, error) }
}

pub(crate) fn ended_by_hand(doing: &str) -> AbortReason {
    let why =
        "the branch's transaction was ended by its user, with COMMIT or ROLLBACK, or its settings were reset";
    AbortReason::new(AbortKind::LocalFailure, &format!("{doing}: {why}"))
}

impl SqlError {
    /// The error of PostgreSQL that made a branch vote no: of a statement of `at_commit`, of a handler, or of a deferred
    /// constraint. `None` if the reason is another one. It works for the branches of any process that uses this crate.
    pub fn of(reason: &AbortReason) -> Option<Self> {
        let AbortCause::Statement { sqlstate, constraint } = reason.cause()? else { return None };
        Some(Self::refused(sqlstate, &reason.message, None, constraint))
    }
}

/// Whether this is a lock timeout, a deadlock or a serialization failure. The next try may succeed.
pub(crate) fn is_conflict(sqlstate: &str) -> bool {
    matches!(sqlstate, "55P03" | "40P01" | "40001")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_role_cannot_leave_its_quotes() {
        assert_eq!(Identifier::new("o\"; DROP TABLE t; --").to_string(), "\"o\"\"; DROP TABLE t; --\"");
        assert_eq!(Identifier::new("a\\\0b").to_string(), "\"a\\b\"");
    }

    #[test]
    fn a_parameter_cannot_leave_its_quotes() {
        for (text, quoted) in [("", "E''"), ("a b", "E'a b'"), ("'", "E''''"), ("\\", r"E'\\'")] {
            assert_eq!(Literal(text).to_string(), quoted);
        }
        assert_eq!(Literal(r"a\'; DROP TABLE t; --").to_string(), r"E'a\\''; DROP TABLE t; --'");
    }

    #[test]
    fn a_reason_keeps_the_servers_code_whatever_its_message_contains() {
        let forged = "bad value (SQLSTATE 11111) (constraint forged)";
        for message in [forged, &"\u{e9}".repeat(600)] {
            for constraint in [None, Some("a (b)")] {
                let reason =
                    abort_reason("failed", &SqlError::refused("23505", message, None, constraint).into());
                let named = reason.within(&"r".repeat(64));
                let found = SqlError::of(&named).unwrap();
                assert_eq!((found.sqlstate(), found.constraint()), (Some("23505"), constraint));
            }
        }
        assert!(SqlError::of(&abort_reason("failed", &SqlError::lost(forged).into())).is_none());
    }

    #[test]
    fn a_missing_setting_does_not_pass_the_guard() {
        let name: PreparedName = "pactum:c:00000000000000000000000000000001:\
             00000000000000000000000000000002:0000000000000003"
            .parse()
            .unwrap();
        let text = guard(Sql::default(), &name);
        assert!(text.as_str().contains("IS NOT DISTINCT FROM 'pactum:c:"), "{text:?}");
    }
}
