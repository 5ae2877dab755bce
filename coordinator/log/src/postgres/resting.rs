//! A writer that holds a connection only while it has decisions to write.
//!
//! A writer that was idle for a while *rests*: it leaves its connection to the forced ones of `connections/control.rs`, and makes its
//! checks on those. For its next decision it takes one of them, or opens another. It never waits for one that is in use.
//!
//! While the server accepts no new connection, a writer rests after each batch. Recovery could otherwise never end the
//! branches whose locks keep the server full.

use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use pactum_core::id::Incarnation;
use pactum_core::outcome::ProposalResult;
use pactum_timers::log::UNUSED_MAX;

use super::connections::control::Control;
use super::writer::{PostgresWriter, Rested};
use crate::causes::chain;
use crate::{DecisionLogError, DecisionWriter, Proposal, WriterProblem};

/// The writer of one lane, on a log on one server.
#[derive(Debug)]
pub(super) struct RestingWriter {
    forced: Arc<Control>,
    state: State,
    /// When it last had a decision to write.
    used: Option<Instant>,
}

#[derive(Debug)]
enum State {
    Connected(Box<PostgresWriter>),
    Resting(Rested),
    /// It got no connection, for this reason if that is known.
    Spent(Option<WriterProblem>),
}

impl RestingWriter {
    pub(super) fn new(writer: PostgresWriter, forced: &Arc<Control>) -> Self {
        Self { forced: Arc::clone(forced), state: State::Connected(Box::new(writer)), used: None }
    }

    /// The writer with a connection.
    async fn connected(&mut self) -> Result<&mut PostgresWriter, DecisionLogError> {
        self.state = match std::mem::replace(&mut self.state, State::Spent(None)) {
            State::Resting(rested) => {
                match self.forced.take().await.and_then(|session| rested.resume(session)) {
                    Ok(writer) => State::Connected(Box::new(writer)),
                    Err(error) => {
                        self.state =
                            State::Spent(Some(WriterProblem { text: chain(&error), refuses_writes: false }));
                        return Err(error);
                    }
                }
            }
            other @ (State::Connected(_) | State::Spent(_)) => other,
        };
        match &mut self.state {
            State::Connected(writer) => Ok(writer),
            State::Resting(_) | State::Spent(_) => {
                Err(DecisionLogError::Database("the writer has no connection".into()))
            }
        }
    }

    fn rest(&mut self) {
        self.state = match std::mem::replace(&mut self.state, State::Spent(None)) {
            State::Connected(writer) if !writer.is_spent() => {
                let (rested, session) = writer.rest();
                self.forced.keep(session);
                State::Resting(rested)
            }
            other @ (State::Connected(_) | State::Resting(_) | State::Spent(_)) => other,
        };
    }
}

#[async_trait]
impl DecisionWriter for RestingWriter {
    async fn write(&mut self, incarnation: Incarnation, proposals: &[Proposal]) -> Vec<ProposalResult> {
        self.used = Some(Instant::now());
        match self.connected().await {
            Ok(writer) => {
                let results = writer.write(incarnation, proposals).await;
                if self.forced.is_starved() && self.problem().is_none() {
                    self.rest();
                }
                results
            }
            Err(error) => {
                tracing::warn!(error = chain(&error), "the decision log cannot be reached");
                vec![ProposalResult::Unknown; proposals.len()]
            }
        }
    }

    async fn check(&mut self) -> Result<(), DecisionLogError> {
        let forced = Arc::clone(&self.forced);
        let _turn = if matches!(self.state, State::Resting(_)) { forced.turn().await } else { None };
        self.connected().await?.check().await?;
        if forced.is_starved() || self.used.is_none_or(|used| used.elapsed() >= UNUSED_MAX.get()) {
            self.rest();
        }
        Ok(())
    }

    fn problem(&self) -> Option<WriterProblem> {
        match &self.state {
            State::Connected(writer) => writer.problem(),
            State::Resting(_) => None,
            State::Spent(problem) => problem.clone(),
        }
    }
}
