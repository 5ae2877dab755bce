//! Converts times, lists and errors to the forms that the SQLite log uses.

use std::time::{Duration, SystemTime};

use pactum_core::id::Gid;

use crate::{DecisionLogError, HeuristicRecord, UndecidedRecord, codec};

/// A statement with its arguments.
pub(super) type Statement = sqlx::query::Query<'static, sqlx::Sqlite, sqlx::sqlite::SqliteArguments>;

pub(super) fn database(error: sqlx::Error) -> DecisionLogError {
    DecisionLogError::Database(Box::new(error))
}

/// The current time in milliseconds since 1970. Stored times are used for display, and to delete old records.
pub(super) fn now() -> i64 {
    millis(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

pub(super) fn millis(length: Duration) -> i64 {
    i64::try_from(length.as_millis()).unwrap_or(i64::MAX)
}

/// Gids as a JSON array, for `json_each`.
pub(super) fn gids_text<'a>(gids: impl IntoIterator<Item = &'a Gid>) -> String {
    let texts: Vec<String> = gids.into_iter().map(Gid::to_string).collect();
    json(&texts)
}

/// Encodes heuristic outcomes (of branches that ended without the decision) as a JSON array, for the SQL function
/// `json_each`.
pub(super) fn heuristics_text(heuristics: &[HeuristicRecord]) -> String {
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

/// Encodes the records of undecided transactions as a JSON array, for the SQL function `json_each`.
pub(super) fn undecided_text(records: &[UndecidedRecord]) -> String {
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

pub(super) fn json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).expect("strings and numbers always have a JSON form")
}
