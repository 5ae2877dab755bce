//! Times, lists and errors in the forms that the statements of this log need.

use std::time::{Duration, SystemTime};

use pactum_core::id::Gid;

use crate::DecisionLogError;

pub(super) fn database(error: sqlx::Error) -> DecisionLogError {
    DecisionLogError::Database(Box::new(error))
}

/// The time in milliseconds since 1970, for people and retention.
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

pub(super) fn json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).expect("strings and numbers always have a JSON form")
}
