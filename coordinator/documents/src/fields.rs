//! How values of the admin service are written in a document.

use std::time::Duration;

use jiff::Timestamp;
use pactum_core::id::{BranchId, Gid, Incarnation};
use pactum_proto::v1;

/// A transaction's gid, or [`Gid::NIL`] if it is invalid.
pub fn gid(id: Option<&v1::TransactionId>) -> String {
    id.and_then(|id| Gid::from_slice(&id.gid).ok()).unwrap_or(Gid::NIL).to_string()
}

/// An incarnation, if it is valid.
pub fn incarnation(bytes: &[u8]) -> Option<String> {
    Incarnation::from_slice(bytes).ok().map(|incarnation| incarnation.to_string())
}

/// A branch's id, as in the names of prepared branches.
pub fn branch_id(id: u64) -> String {
    BranchId::new(id).to_string()
}

/// A branch's outcome, if it has one.
pub fn branch_outcome(outcome: i32) -> Option<String> {
    match v1::BranchOutcome::try_from(outcome) {
        Ok(v1::BranchOutcome::Unspecified) => None,
        Ok(outcome) => Some(plain(outcome.as_str_name(), "BRANCH_OUTCOME_")),
        Err(error) => Some(unknown(error)),
    }
}

/// An enum value without its prefix, in lower case.
pub fn plain(name: &str, prefix: &str) -> String {
    name.strip_prefix(prefix).unwrap_or(name).to_lowercase()
}

/// An enum value that this version does not know.
pub fn unknown(_: impl std::error::Error) -> String {
    "unknown".to_owned()
}

/// A text, unless it is empty.
pub fn text(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

/// A duration in milliseconds.
pub fn millis(duration: Option<impl TryInto<Duration>>) -> Option<u64> {
    let duration: Duration = duration?.try_into().ok()?;
    u64::try_from(duration.as_millis()).ok()
}

/// A point in time.
pub fn moment(at: Option<prost_types::Timestamp>) -> Option<Timestamp> {
    at.and_then(|at| Timestamp::new(at.seconds, at.nanos).ok())
}
