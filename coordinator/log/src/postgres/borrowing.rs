//! Writes decisions to a log that is on a single PostgreSQL server. The writer owns no connection: for each batch and
//! each health check, it borrows one from the pool whose commits are durable (`connections/control.rs`).
//!
//! So an idle coordinator needs only one such connection. If the server accepts no more connections, the writers and
//! the recovery task take turns on those that are open.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use pactum_core::id::Incarnation;
use pactum_core::outcome::ProposalResult;

use super::connections::control::Control;
use super::connections::session::SharedState;
use super::member::has_code;
use super::writer::{Detached, PostgresWriter};
use crate::causes::chain;
use crate::{DecisionLogError, DecisionWriter, Proposal, WriterProblem};

const TOO_MANY_CONNECTIONS: &str = "53300";

/// Writes one batch of decisions at a time, each on a borrowed connection.
#[derive(Debug)]
pub(super) struct BorrowingWriter {
    forced: Arc<Control>,
    /// The writer's state between two batches. `None` after a failure, when the writer must be replaced.
    detached: Option<Detached>,
    problem: Option<WriterProblem>,
}

impl BorrowingWriter {
    /// Opens a writer, and tests that the log accepts writes. The test uses a new connection if the server has room for one,
    /// because the server's settings are checked only when a connection is opened.
    pub(super) async fn open(
        server: &Arc<SharedState>,
        forced: &Arc<Control>,
    ) -> Result<Self, DecisionLogError> {
        let needs_check =
            || server.is_short.load(Ordering::Relaxed) || server.is_pooled.load(Ordering::Relaxed);
        let session = match forced.connect().await {
            Err(error) if has_code(&error, TOO_MANY_CONNECTIONS) && !needs_check() => forced.take().await?,
            made => made?,
        };

        let mut writer = Self { forced: Arc::clone(forced), detached: None, problem: None };
        writer.give_back(PostgresWriter::on(Arc::clone(server), session).await?);
        Ok(writer)
    }

    async fn borrow(&mut self) -> Result<PostgresWriter, DecisionLogError> {
        let spent = || DecisionLogError::Database("the writer has lost its connection".into());
        let detached = self.detached.take().ok_or_else(spent)?;

        let attached = self.forced.take().await.and_then(|session| detached.attach(session));
        attached.inspect_err(|error| {
            self.problem = Some(WriterProblem { text: chain(error), refuses_writes: false });
        })
    }

    fn give_back(&mut self, writer: PostgresWriter) {
        self.problem = writer.problem();
        if writer.is_spent() {
            return self.forced.close_idle();
        }

        let (detached, session) = writer.detach();
        self.forced.keep(session);
        self.detached = Some(detached);
    }
}

#[async_trait]
impl DecisionWriter for BorrowingWriter {
    async fn write(&mut self, incarnation: Incarnation, proposals: &[Proposal]) -> Vec<ProposalResult> {
        match self.borrow().await {
            Ok(mut writer) => {
                let results = writer.write(incarnation, proposals).await;
                self.give_back(writer);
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
        let _turn = forced.turn().await;

        let mut writer = self.borrow().await?;
        let checked = writer.check().await;
        self.give_back(writer);
        checked
    }

    fn problem(&self) -> Option<WriterProblem> {
        self.problem.clone()
    }
}
