//! Reads the columns of the SQLite log. `row.rs` builds the records from them.

use std::str::FromStr;
use std::time::{Duration, SystemTime};

use pactum_core::id::NameError;
use sqlx::sqlite::SqliteRow;
use sqlx::{Row as _, Sqlite, ValueRef as _};
use uuid::Uuid;

use super::values::{database, now};
use crate::DecisionLogError;
use crate::row::{Row, Value};

/// The error for a log whose single state row is missing.
pub(super) fn no_state() -> DecisionLogError {
    DecisionLogError::SchemaNotReady { problem: "its row in log_state is missing".into() }
}

/// The error for an invalid name in the log.
#[expect(clippy::needless_pass_by_value, reason = "used as a function for map_err")]
pub(super) fn unreadable(error: NameError) -> DecisionLogError {
    DecisionLogError::Corrupt { gid: error.given.clone(), problem: error.to_string() }
}

impl Row for SqliteRow {
    fn value<T: Value<Sqlite>>(&self, column: &'static str) -> Result<T, DecisionLogError> {
        self.try_get(column).map_err(database)
    }

    fn id<T: FromStr<Err = NameError>>(
        &self,
        column: &'static str,
        _: fn(Uuid) -> T,
    ) -> Result<T, DecisionLogError> {
        self.value::<String>(column)?.parse().map_err(unreadable)
    }

    fn time(&self, column: &'static str) -> Result<SystemTime, DecisionLogError> {
        self.value(column).map(at)
    }

    fn age_millis(&self) -> Result<i64, DecisionLogError> {
        Ok(now().saturating_sub(self.value("began_at")?))
    }

    fn is_null(&self, column: &'static str) -> Result<bool, DecisionLogError> {
        Ok(self.try_get_raw(column).map_err(database)?.is_null())
    }
}

/// Converts milliseconds since 1970 to a `SystemTime`.
pub(super) fn at(millis: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(u64::try_from(millis).unwrap_or(0))
}
