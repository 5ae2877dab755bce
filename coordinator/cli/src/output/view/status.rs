//! The status of a coordinator.

use pactum_documents::fields::{incarnation, millis, text};
use pactum_proto::v1;
use serde::Serialize;

use super::log_server::LogServerView;
use super::overview::{NodeView, ProblemView};
use super::waiting::WaitingView;

/// The status of a coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct StatusView {
    pub(crate) version: String,
    pub(crate) cluster: String,
    /// Null if it has no incarnation now. Then it accepts no new transactions.
    pub(crate) incarnation: Option<String>,
    pub(crate) uptime_ms: u64,
    pub(crate) transactions_open: u64,
    pub(crate) participants_attached: u64,
    pub(crate) log: LogStatusView,
    /// All running coordinators.
    pub(crate) coordinators: Vec<CoordinatorView>,
    /// Null if it is unknown.
    pub(crate) waiting: Option<WaitingView>,
    /// The problems of the whole cluster. Null if they are unknown.
    pub(crate) problems: Option<Vec<ProblemView>>,
    /// Null like `problems`.
    pub(crate) nodes: Option<Vec<NodeView>>,
}

/// The log, as the coordinator sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct LogStatusView {
    pub(crate) kind: String,
    pub(crate) available: bool,
    /// Why the log cannot be written. Null if it can.
    pub(crate) problem: Option<String>,
    /// Incarnations whose commits may be missing.
    pub(crate) doubted: u64,
    pub(crate) replication: Option<ReplicationView>,
    /// Empty if the log is not kept on several servers.
    pub(crate) servers: Vec<LogServerView>,
}

/// The replication of the log's server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct ReplicationView {
    pub(crate) configured: String,
    pub(crate) required: u32,
    pub(crate) confirmed: u32,
    pub(crate) visible: bool,
}

/// A running coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct CoordinatorView {
    pub(crate) incarnation: String,
    /// Null if the coordinator does not advertise one.
    pub(crate) address: Option<String>,
}

impl From<v1::GetServerInfoResponse> for StatusView {
    fn from(from: v1::GetServerInfoResponse) -> Self {
        Self {
            version: from.version,
            cluster: from.cluster,
            incarnation: incarnation(&from.incarnation),
            uptime_ms: millis(from.uptime).unwrap_or(0),
            transactions_open: from.transactions_open,
            participants_attached: from.participants_attached,
            log: LogStatusView {
                kind: from.log,
                available: from.log_available,
                problem: text(from.log_problem),
                doubted: from.log_doubted,
                replication: from.log_replication.map(|replication| ReplicationView {
                    configured: replication.configured,
                    required: replication.required,
                    confirmed: replication.confirmed,
                    visible: replication.visible,
                }),
                servers: from.log_servers.into_iter().map(LogServerView::from).collect(),
            },
            coordinators: from
                .coordinators
                .into_iter()
                .map(|living| CoordinatorView {
                    incarnation: incarnation(&living.incarnation).unwrap_or_default(),
                    address: text(living.address),
                })
                .collect(),
            waiting: None,
            problems: None,
            nodes: None,
        }
    }
}
