//! Prepare records: transactions that are undecided for long, for operators.

use sqlx::Connection as _;
use sqlx::sqlite::SqliteConnection;

use super::sql;
use super::values::{database, json, millis, now};
use crate::{DecisionLogError, UNDECIDED_KEPT, UndecidedRecord, codec};

/// As a JSON array, for `json_each`.
pub(super) fn text(records: &[UndecidedRecord]) -> String {
    let row = |record: &UndecidedRecord| {
        (
            record.id.gid.to_string(),
            record.id.incarnation.to_string(),
            codec::undecided_branches_text(&record.branches),
            codec::details_text(&record.details),
            now().saturating_sub(millis(record.age)),
        )
    };
    json(&records.iter().map(row).collect::<Vec<_>>())
}

/// Adds the records in the JSON array of [`text`], and removes those of an array of gids.
pub(super) async fn update(
    connection: &mut SqliteConnection,
    added: String,
    removed: String,
) -> Result<(), DecisionLogError> {
    let mut tx = connection.begin_with("BEGIN IMMEDIATE").await.map_err(database)?;
    let statement = sqlx::query(sql::KEEP_UNDECIDED).bind(added).bind(codec::FORMAT);
    statement.execute(&mut *tx).await.map_err(database)?;
    let statement = sqlx::query(sql::DROP_UNDECIDED).bind(removed);
    statement.execute(&mut *tx).await.map_err(database)?;
    tx.commit().await.map_err(database)
}

/// Deletes old prepare records of coordinators that have ended.
pub(super) async fn delete_of_the_dead(connection: &mut SqliteConnection) -> Result<(), DecisionLogError> {
    let before = now().saturating_sub(millis(UNDECIDED_KEPT));
    let statement = sqlx::query(sql::DELETE_UNDECIDED_OF_THE_DEAD).bind(before);
    statement.execute(connection).await.map_err(database).map(drop)
}
