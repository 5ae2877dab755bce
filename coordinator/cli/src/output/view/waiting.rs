//! How much is in doubt at a coordinator.

use pactum_documents::fields::millis;
use pactum_proto::v1;
use serde::Serialize;

/// How much is in doubt at a coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct WaitingView {
    /// Includes transactions that are just being processed.
    pub(crate) transactions_in_doubt: u64,
    /// Whether there may be more transactions in doubt.
    pub(crate) at_least: bool,
    pub(crate) in_doubt_oldest_ms: Option<u64>,
    prepared: Vec<PreparedTotalView>,
}

/// The prepared branches of a resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct PreparedTotalView {
    resource: String,
    count: u64,
    at_least: bool,
    oldest_ms: Option<u64>,
}

impl From<v1::InDoubt> for WaitingView {
    fn from(from: v1::InDoubt) -> Self {
        let prepared = |total: v1::PreparedTotal| PreparedTotalView {
            resource: total.resource,
            count: total.count,
            at_least: total.at_least,
            oldest_ms: millis(total.oldest),
        };
        Self {
            transactions_in_doubt: from.transactions_in_doubt,
            at_least: from.at_least,
            in_doubt_oldest_ms: millis(from.in_doubt_oldest),
            prepared: from.prepared.into_iter().map(prepared).collect(),
        }
    }
}
