//! Heuristic outcomes, stored until they agree with a decision or an operator forgets them.

use std::time::{Duration, SystemTime};

use pactum_core::id::Gid;
use sqlx::sqlite::{SqliteConnection, SqliteRow};

use super::rows::get;
use super::values::{database, json, now};
use super::{rows, sql};
use crate::{CLEARED_MAX, DecisionLogError, HeuristicRecord, StoredHeuristic, codec, whole_gids};

/// As a JSON array, for `json_each`.
pub(super) fn text(heuristics: &[HeuristicRecord]) -> String {
    let row = |record: &HeuristicRecord| {
        (
            record.id.gid.to_string(),
            codec::branch_number(record.branch.id),
            record.id.incarnation.to_string(),
            record.branch.resource.to_string(),
            record.branch.instance.to_string(),
            i64::from(record.branch.marker),
            codec::outcome_text(record.outcome),
        )
    };
    json(&heuristics.iter().map(row).collect::<Vec<_>>())
}

/// Stores the outcomes in the JSON array of [`text`].
pub(super) async fn record(connection: &mut SqliteConnection, rows: String) -> Result<(), DecisionLogError> {
    let statement = sqlx::query(sql::RECORD_HEURISTICS).bind(rows).bind(now());
    statement.execute(connection).await.map_err(database).map(drop)
}

/// The outcomes of these transactions.
pub(super) async fn of(
    connection: &mut SqliteConnection,
    gids: String,
) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
    let rows = sqlx::query(sql::HEURISTICS_OF).bind(gids).fetch_all(connection).await.map_err(database)?;
    rows.iter().map(rows::heuristic).collect()
}

/// One page of all outcomes.
pub(super) async fn list(
    connection: &mut SqliteConnection,
    before: Option<Gid>,
    limit: u32,
) -> Result<Vec<StoredHeuristic>, DecisionLogError> {
    let statement =
        sqlx::query(sql::LIST_HEURISTICS).bind(before.map(|gid| gid.to_string())).bind(i64::from(limit) + 1);
    let found = statement.fetch_all(connection).await.map_err(database)?;
    Ok(whole_gids(found.iter().map(stored).collect::<Result<_, _>>()?, limit))
}

/// Deletes the outcomes of a gid.
pub(super) async fn forget(connection: &mut SqliteConnection, gid: Gid) -> Result<u64, DecisionLogError> {
    let statement = sqlx::query(sql::FORGET_HEURISTICS).bind(gid.to_string());
    Ok(statement.execute(connection).await.map_err(database)?.rows_affected())
}

/// Deletes outcomes that agree with a decision.
pub(super) async fn clear_agreeing(
    connection: &mut SqliteConnection,
) -> Result<Vec<HeuristicRecord>, DecisionLogError> {
    let statement = sqlx::query(sql::CLEAR_AGREEING_HEURISTICS).bind(i64::from(CLEARED_MAX));
    let found = statement.fetch_all(connection).await.map_err(database)?;
    found.iter().map(rows::heuristic).collect()
}

/// A row of `heuristics`, with the time and the decision.
fn stored(row: &SqliteRow) -> Result<StoredHeuristic, DecisionLogError> {
    let record = rows::heuristic(row)?;
    let since_1970 = Duration::from_millis(get::<i64>(row, "recorded_at")?.unsigned_abs());
    let decision = codec::read_decision(record.id.gid, get::<Option<String>>(row, "decision")?.as_deref())?;
    Ok(StoredHeuristic { record, recorded_at: SystemTime::UNIX_EPOCH + since_1970, decision })
}
