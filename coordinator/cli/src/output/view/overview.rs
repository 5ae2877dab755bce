//! The problems of a cluster, its nodes, and its recent aborts, in the form that commands print as JSON.

use std::time::Duration;

use jiff::Timestamp;
use pactum_documents::fields::{gid, moment, text};
use pactum_proto::v1;
use serde::Serialize;

/// A problem of the cluster: one cause, such as a database that is down, with the transactions that it affects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct ProblemView {
    /// The problem's id, in the form `kind:part`, such as `database_down:stock`.
    pub(crate) id: String,
    pub(crate) kind: String,
    pub(crate) severity: Severity,
    pub(crate) part: String,
    pub(crate) host: Option<String>,
    pub(crate) since: Option<Timestamp>,
    pub(crate) cause: String,
    pub(crate) next: String,
    pub(crate) transactions_affected: u64,
    pub(crate) actions: Vec<String>,
    /// The oldest of the affected transactions. The list may have a thousand entries, so only [`WholeProblemView`] prints it.
    #[serde(skip)]
    pub(crate) transactions: Vec<AffectedView>,
}

/// How urgent a problem is. The names are those that the metrics and the alert rules use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    /// A warning: an operator should look at the problem during working hours.
    Ticket,
    /// Critical: an operator should be called at once.
    Page,
}

/// A transaction that a problem affects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct AffectedView {
    pub(crate) gid: String,
    pub(crate) name: Option<String>,
    /// Whether only the transaction's prepared branches are known. Then `pactum tx show` does not find the transaction.
    pub(crate) branches_only: bool,
}

/// A problem with the list of its transactions.
#[derive(Debug, Serialize)]
pub(crate) struct WholeProblemView<'a> {
    #[serde(flatten)]
    problem: &'a ProblemView,
    transactions: &'a [AffectedView],
}

/// A process of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct NodeView {
    pub(crate) name: String,
    pub(crate) host: Option<String>,
    /// The node's role: `coordinator`, `gateway`, `embedded` or `participant`.
    pub(crate) role: String,
    pub(crate) version: Option<String>,
    pub(crate) address: Option<String>,
    pub(crate) since: Option<Timestamp>,
    pub(crate) resources: Vec<String>,
    pub(crate) vanished: bool,
    /// Whether this node is the coordinator that answered the request.
    pub(crate) is_here: bool,
}

/// Recent aborts with the same reason. The error's message is left out, because a database's error may quote rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct AbortGroupView {
    pub(crate) reason: String,
    pub(crate) resource: Option<String>,
    pub(crate) sqlstate: Option<String>,
    pub(crate) count: u64,
    pub(crate) last_at: Option<Timestamp>,
}

impl ProblemView {
    /// Converts the problems in a coordinator's answer into their printable form, and keeps their order.
    pub(crate) fn all(problems: Vec<v1::Problem>) -> Vec<Self> {
        problems.into_iter().map(Self::from).collect()
    }

    /// How long the problem has lasted, by this machine's clock. Zero if its start is not known.
    pub(crate) fn age(&self) -> Duration {
        self.since
            .and_then(|since| Timestamp::now().duration_since(since).try_into().ok())
            .unwrap_or_default()
    }

    pub(crate) fn whole(&self) -> WholeProblemView<'_> {
        WholeProblemView { problem: self, transactions: &self.transactions }
    }
}

impl Severity {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ticket => "ticket",
            Self::Page => "page",
        }
    }
}

impl From<v1::Problem> for ProblemView {
    fn from(from: v1::Problem) -> Self {
        let affected = |one: v1::AffectedTransaction| AffectedView {
            gid: gid(one.id.as_ref()),
            name: text(one.name),
            branches_only: one.branches_only,
        };
        Self {
            // A newer coordinator may send a severity (`concern`) that this program does not know. Treat that as
            // critical.
            severity: if from.concern() == v1::Concern::Warning { Severity::Ticket } else { Severity::Page },
            id: from.id,
            kind: from.kind,
            part: from.part,
            host: text(from.host),
            since: moment(from.since),
            cause: from.cause,
            next: from.next,
            transactions_affected: from.transactions_affected,
            actions: from.actions,
            transactions: from.transactions.into_iter().map(affected).collect(),
        }
    }
}

impl From<v1::Node> for NodeView {
    fn from(from: v1::Node) -> Self {
        Self {
            name: from.name,
            host: text(from.host),
            role: from.role,
            version: text(from.version),
            address: text(from.address),
            since: moment(from.since),
            resources: from.resources,
            vanished: from.vanished,
            is_here: from.is_here,
        }
    }
}

impl From<v1::AbortGroup> for AbortGroupView {
    fn from(from: v1::AbortGroup) -> Self {
        Self {
            reason: from.reason,
            resource: text(from.resource),
            sqlstate: text(from.sqlstate),
            count: from.count,
            last_at: moment(from.last_at),
        }
    }
}
