//! Looks up prepared transactions by name, for many callers at once.
//!
//! Each query reads the whole list, which is never cached: an older one could show another execution under the same name (law 1).
//! Looking up each xid is slower when thousands are prepared.

use std::collections::BTreeMap;

use pactum_core::id::PreparedName;
use sqlx::Row as _;

use super::evidence::xid_of;
use crate::participant::hook_error::HookError;
use crate::postgres::branch::end_limits::PhaseTwo;
use crate::sql::limits::prompt;
use crate::sql::lookup;

/// Pending questions for the xid of a name.
pub(crate) type LookUps = lookup::LookUps<PreparedName, Option<u64>>;

/// The xids of the transactions that are prepared under these names in this database.
///
/// # Errors
/// The database did not answer.
pub(crate) async fn prepared_xids(
    phase_two: &PhaseTwo,
    names: Vec<PreparedName>,
) -> Result<Vec<Option<u64>>, HookError> {
    let names: Vec<String> = names.iter().map(PreparedName::to_string).collect();
    let mut control = phase_two.acquire().await?;
    let look = async {
        let rows = sqlx::query(
            // A join, so that the server hashes the names and does not compare each row with all of them. The
            // snapshot is taken only once, in a subquery: each one sorts all prepared transactions.
            "SELECT gid, transaction::text, (SELECT pg_snapshot_xmax(pg_current_snapshot())::text) \
               FROM pg_catalog.pg_prepared_xacts JOIN unnest($1::text[]) AS asked (name) ON gid = name \
              WHERE database = current_database()",
        )
        .bind(&names)
        .fetch_all(control.session())
        .await?;
        let xid = |low: String, next: String| xid_of(&low, &next);
        let read = rows.iter().map(|row| Ok((row.try_get(0)?, xid(row.try_get(1)?, row.try_get(2)?)?)));
        read.collect::<Result<BTreeMap<String, u64>, _>>()
    };
    let found = prompt(look).await;
    let found = control.conclude(found, "looking for the prepared branch")?;
    Ok(names.iter().map(|name| found.get(name).copied()).collect())
}
