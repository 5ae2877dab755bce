//! The audit. There is one connection, so entries are never added concurrently.

use sqlx::Connection as _;
use sqlx::sqlite::SqliteConnection;

use super::values::{Statement, database};
use crate::audit::{UNENDED_MAX, now_microseconds, texts};
use crate::row::Row as _;
use crate::{AuditDraft, AuditEntry, AuditPage, DecisionLogError};

const ADD: &str = "\
INSERT INTO audit (number, at, kind, begun, who, origin, act, target, reason, plan, state_before,
                   state_after, result, incarnation, previous, hash)
VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?16)";

macro_rules! columns {
    () => {
        "SELECT a.number, a.at, a.kind, a.begun, a.who, a.origin, a.act, a.target, a.reason, a.plan,
       a.state_before, a.state_after, a.result, a.incarnation, a.previous, a.hash
FROM audit AS a "
    };
}

/// Reads at most `?2` entries whose number is above `?1`, oldest first.
const AFTER: &str = concat!(columns!(), "WHERE a.number > ?1 ORDER BY a.number LIMIT ?2");

/// Reads at most `?2` entries whose number is below `?1`, newest first.
const BEFORE: &str = concat!(columns!(), "WHERE a.number < ?1 ORDER BY a.number DESC LIMIT ?2");

/// Reads at most `?1` entries that begin an act which has no end. `postgres/operators/audit.rs` explains the
/// conditions.
const UNENDED: &str = concat!(
    columns!(),
    "WHERE a.kind = 'begun' AND a.incarnation IS NOT NULL
  AND NOT EXISTS (SELECT 1 FROM audit AS e WHERE e.begun = a.number AND e.number > a.number)
  AND NOT EXISTS (SELECT 1 FROM incarnations AS i WHERE i.id = a.incarnation AND i.ended_at IS NULL)
ORDER BY a.number LIMIT ?1"
);

/// Adds an entry; see [`DecisionLog::append_audit`](crate::DecisionLog::append_audit).
pub(super) async fn append(
    connection: &mut SqliteConnection,
    draft: AuditDraft,
) -> Result<AuditEntry, DecisionLogError> {
    let mut tx = connection.begin_with("BEGIN IMMEDIATE").await.map_err(database)?;
    let statement = sqlx::query(BEFORE).bind(i64::MAX).bind(1);
    let last = statement.fetch_optional(&mut *tx).await.map_err(database)?;
    let last = last.map(|row| row.audit_entry()).transpose()?.map(|last| (last.number, last.hash));
    let entry = AuditEntry::after(last, now_microseconds(), draft);
    let draft = &entry.draft;
    let statement = sqlx::query(ADD)
        .bind(entry.number.cast_signed())
        .bind(entry.at_microseconds)
        .bind(draft.kind.name())
        .bind(draft.begun.map(u64::cast_signed));
    let statement = texts(draft)
        .into_iter()
        .fold(statement, Statement::bind)
        .bind(draft.incarnation.map(|incarnation| incarnation.to_string()))
        .bind(&entry.previous.0[..])
        .bind(&entry.hash.0[..]);
    statement.execute(&mut *tx).await.map_err(database)?;
    tx.commit().await.map_err(database)?;
    Ok(entry)
}

/// The statement that reads a page.
pub(super) fn page(page: AuditPage, limit: u32) -> Statement {
    let (sql, number) = page.choose(AFTER, BEFORE);
    sqlx::query(sql).bind(number).bind(i64::from(limit))
}

/// The statement that reads acts without an end whose coordinator has ended.
pub(super) fn unended() -> Statement {
    sqlx::query(UNENDED).bind(i64::from(UNENDED_MAX))
}
