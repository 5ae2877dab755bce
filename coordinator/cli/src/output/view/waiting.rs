//! What waits in a coordinator.

use pactum_documents::fields::{gid, millis, plain, text, unknown};
use pactum_proto::v1;
use serde::Serialize;

/// What waits in a coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct WaitingView {
    /// One sentence.
    pub(crate) summary: String,
    /// The highest level of all entries: none, warning or critical.
    pub(crate) concern: String,
    /// Includes transactions that are just being processed.
    pub(crate) transactions_in_doubt: u64,
    /// Whether there may be more transactions in doubt.
    pub(crate) at_least: bool,
    pub(crate) in_doubt_oldest_ms: Option<u64>,
    /// The worst first. At most 100 of each kind.
    pub(crate) waiting: Vec<WaitsView>,
    pub(crate) totals: Vec<TotalView>,
    pub(crate) prepared: Vec<PreparedTotalView>,
}

/// A transaction or another thing that waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct WaitsView {
    pub(crate) kind: String,
    pub(crate) concern: String,
    pub(crate) age_ms: Option<u64>,
    pub(crate) gid: Option<String>,
    pub(crate) resources: Vec<String>,
    pub(crate) cluster: Option<String>,
    pub(crate) count: u64,
    pub(crate) text: String,
    pub(crate) next: Option<String>,
}

/// The total of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct TotalView {
    pub(crate) kind: String,
    pub(crate) count: u64,
    pub(crate) oldest_ms: Option<u64>,
    pub(crate) concern: String,
}

/// The prepared branches of a resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct PreparedTotalView {
    pub(crate) resource: String,
    pub(crate) count: u64,
    pub(crate) at_least: bool,
    pub(crate) oldest_ms: Option<u64>,
}

fn concern(concern: i32) -> String {
    v1::Concern::try_from(concern).map_or_else(unknown, |concern| plain(concern.as_str_name(), "CONCERN_"))
}

fn kind(kind: i32) -> String {
    let own = v1::WaitingKind::try_from(kind).map(|kind| plain(kind.as_str_name(), "WAITING_KIND_"));
    own.or_else(|_| v1::ReportKind::try_from(kind).map(|kind| plain(kind.as_str_name(), "REPORT_KIND_")))
        .unwrap_or_else(unknown)
}

impl From<v1::GetWaitingResponse> for WaitingView {
    fn from(from: v1::GetWaitingResponse) -> Self {
        Self {
            summary: from.summary,
            concern: concern(from.concern),
            transactions_in_doubt: from.transactions_in_doubt,
            at_least: from.at_least,
            in_doubt_oldest_ms: millis(from.in_doubt_oldest),
            waiting: from.waiting.into_iter().map(WaitsView::from).collect(),
            totals: from
                .totals
                .into_iter()
                .map(|total| TotalView {
                    kind: kind(total.kind),
                    count: total.count,
                    oldest_ms: millis(total.oldest),
                    concern: concern(total.concern),
                })
                .collect(),
            prepared: from
                .prepared
                .into_iter()
                .map(|total| PreparedTotalView {
                    resource: total.resource,
                    count: total.count,
                    at_least: total.at_least,
                    oldest_ms: millis(total.oldest),
                })
                .collect(),
        }
    }
}

impl From<v1::Waiting> for WaitsView {
    fn from(from: v1::Waiting) -> Self {
        Self {
            kind: kind(from.kind),
            concern: concern(from.concern),
            age_ms: millis(from.age),
            gid: from.id.is_some().then(|| gid(from.id.as_ref())),
            resources: from.resources,
            cluster: text(from.cluster),
            count: from.count,
            text: from.text,
            next: text(from.next),
        }
    }
}
