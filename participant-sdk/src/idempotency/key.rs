//! What a caller says about its request.

use std::fmt::{self, Display};
use std::time::Duration;

use serde::Serialize;

use super::error::KeyError;
use crate::sql::options::BeginOptions;

/// The name that a caller has given to a request, with that request.
#[derive(Clone)]
#[must_use = "pass it to `idempotent`"]
pub struct Key {
    pub(super) scope: String,
    pub(super) name: String,
    pub(super) request: String,
    keep: Option<Duration>,
    pub(super) options: BeginOptions,
}

impl Key {
    /// `scope` says whose key it is, such as the caller's account: everyone with the same scope can get the result. `request` is
    /// all that makes it this request: the operation and its arguments.
    ///
    /// # Errors
    /// The request cannot be written as JSON.
    pub fn new(
        scope: impl Display,
        key: impl Display,
        request: &(impl Serialize + ?Sized),
    ) -> Result<Self, KeyError> {
        let mut request = serde_json::to_value(request).map_err(KeyError::json)?;
        // A hash map has another order each time.
        request.sort_all_objects();
        let (scope, mut name) = (scope.to_string(), key.to_string());
        // An empty header may arrive quoted or repeated. Functions that older versions have installed refuse only an empty key.
        if name.trim_matches(['"', '\'', '\\', ',', ' ', '\t']).is_empty() {
            name.clear();
        }
        Ok(Self { scope, name, request: request.to_string(), keep: None, options: BeginOptions::new() })
    }

    /// How long a repetition is recognised: 1 second to 366 days. Default: 24 hours.
    pub fn keep(self, time: Duration) -> Self {
        Self { keep: Some(time), ..self }
    }

    /// The isolation level and the lock timeout of the work in the key's database, unless its begin names others. The lock
    /// timeout also limits each wait for another process that has the key.
    pub fn begin_with(self, options: BeginOptions) -> Self {
        Self { options, ..self }
    }

    /// The expiry as an interval of SQL.
    pub(super) fn interval(&self) -> Option<String> {
        self.keep.map(|time| format!("{} seconds", time.as_secs()))
    }
}

/// Leaves out the request, which may be confidential.
impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").field("scope", &self.scope).field("name", &self.name).finish_non_exhaustive()
    }
}
