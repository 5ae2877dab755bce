//! One of several servers that keep the log.

use std::time::Duration;

use pactum_coordinator::decision_log::ServerState;
use pactum_documents::fields::{millis, text};
use pactum_proto::v1;
use serde::Serialize;

use crate::output::table::age;

/// One of several servers that keep the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct LogServerView {
    /// Host, port and database.
    pub(crate) address: String,
    pub(crate) answers: bool,
    /// How long it has not answered the coordinator. Null if it answers, or if no coordinator was asked.
    pub(crate) down_for_ms: Option<u64>,
    /// Null if it answers.
    pub(crate) problem: Option<String>,
    /// The number of coordinators, present and past, on whose transactions it has no vote yet.
    pub(crate) without_vote: u64,
}

impl LogServerView {
    /// What it does, in a few words.
    pub(crate) fn state(&self) -> String {
        let problem = self.problem.as_deref().unwrap_or_default();
        match (self.answers, self.down_for_ms, self.without_vote) {
            (false, Some(down_for), _) => {
                format!("down for {}: {problem}", age(Duration::from_millis(down_for)))
            }
            (false, None, _) => format!("does not answer: {problem}"),
            (true, _, 0) => "votes".to_owned(),
            (true, _, 1) => "has no vote on transactions of 1 coordinator".to_owned(),
            (true, _, several) => format!("has no vote on transactions of {several} coordinators"),
        }
    }
}

impl From<v1::LogServer> for LogServerView {
    fn from(from: v1::LogServer) -> Self {
        Self {
            address: from.address,
            answers: from.down_for.is_none(),
            down_for_ms: millis(from.down_for),
            problem: text(from.problem),
            without_vote: from.without_vote,
        }
    }
}

impl From<ServerState> for LogServerView {
    /// For a log that this command has just opened.
    fn from(from: ServerState) -> Self {
        Self {
            address: from.address,
            answers: from.down_since.is_none(),
            down_for_ms: None,
            problem: text(from.problem),
            without_vote: from.without_vote,
        }
    }
}
