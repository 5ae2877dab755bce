//! The documents that `-o json` prints, made from the messages of the admin service. [`pactum_documents`] has the rules
//! for them, and those that the console gives out too.

mod act;
mod heuristic;
mod log_server;
mod overview;
mod participant;
mod prepared;
mod status;
mod waiting;

#[cfg(test)]
pub(crate) use pactum_documents::ReportView;
pub(crate) use pactum_documents::{
    AuditEntryView, BranchView, FindingView, NextView, PageView, TransactionView,
};

pub(crate) use act::{ActView, PlanView};
pub(crate) use heuristic::HeuristicView;
pub(crate) use log_server::LogServerView;
pub(crate) use overview::{AbortGroupView, AffectedView, NodeView, ProblemView, Severity};
pub(crate) use participant::ParticipantView;
pub(crate) use prepared::{PreparedBranchView, PreparedView};
#[cfg(test)]
pub(crate) use status::{CoordinatorView, ReplicationView};
pub(crate) use status::{LogStatusView, StatusView};
pub(crate) use waiting::WaitingView;
