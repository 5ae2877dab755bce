//! Reads the columns of the PostgreSQL log. `row.rs` builds the records from them.

use std::time::{Duration, SystemTime};

use sqlx::postgres::PgRow;
use sqlx::{Row as _, ValueRef as _};
use uuid::Uuid;

use super::connections::answer::SessionError;
use crate::DecisionLogError;
use crate::row::{Row, Value};

/// Reads one column.
pub(super) fn get<T: Value<sqlx::Postgres>>(row: &PgRow, name: &'static str) -> Result<T, DecisionLogError> {
    row.try_get(name).map_err(|error| SessionError::from(error).into())
}

/// The error for a log whose single state row is missing.
pub(super) fn no_state() -> DecisionLogError {
    DecisionLogError::SchemaNotReady { problem: "its row in pactum.log_state is missing".into() }
}

impl Row for PgRow {
    fn value<T: Value<sqlx::Postgres>>(&self, column: &'static str) -> Result<T, DecisionLogError> {
        get(self, column)
    }

    fn id<T>(&self, column: &'static str, from_uuid: fn(Uuid) -> T) -> Result<T, DecisionLogError> {
        get(self, column).map(from_uuid)
    }

    fn time(&self, column: &'static str) -> Result<SystemTime, DecisionLogError> {
        get(self, column).map(at)
    }

    fn age_millis(&self) -> Result<i64, DecisionLogError> {
        get(self, "age_millis")
    }

    fn is_null(&self, column: &'static str) -> Result<bool, DecisionLogError> {
        Ok(self.try_get_raw(column).map_err(SessionError::from)?.is_null())
    }
}

/// Converts microseconds since 1970.
pub(super) fn at(micros: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_micros(micros.unsigned_abs())
}
