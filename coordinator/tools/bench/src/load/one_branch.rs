//! Transactions with one branch whose resource has a marker table. They are decided in the branch's own database,
//! without the log. Application and participant are one process here, as in a service that commits its own work through
//! Pactum.

use pactum::{BoxError, Pactum, Participant, PostgresResource};
use pactum_terminal::{Context as _, Failure};

use super::submit::{connect, written};
use super::worker::Worker;
use crate::harness::wire::OneBranchWork;
use crate::participant::NOT_STARTED;
use crate::participant::bank::{Transfers, UPDATE, pool};

/// The name of the only resource.
const RESOURCE: &str = "bank-1";

/// Installs the marker table, attaches the participant, and connects the application. The participant must not be
/// dropped while the application runs.
pub(crate) async fn start(work: &OneBranchWork) -> Result<(Participant, OneBranch), Failure> {
    let pool = pool(&work.bank, work.connections).await?;
    PostgresResource::install(&pool).await.context(NOT_STARTED)?;
    let resource = PostgresResource::new(RESOURCE, pool).context(NOT_STARTED)?;
    let builder = Participant::builder_strict([work.coordinator.clone()]).resource(resource.clone());
    let participant = builder.start().await.context(NOT_STARTED)?;
    participant.attached().await;
    Ok((participant, OneBranch { pactum: connect(&work.coordinator).await?, resource }))
}

/// The application, which deposits money.
#[derive(Clone)]
pub(crate) struct OneBranch {
    pactum: Pactum,
    resource: PostgresResource,
}

impl Worker for OneBranch {
    async fn once(&mut self, transfers: Transfers) -> Result<u64, BoxError> {
        let transaction = self.pactum.begin().await?;
        let mut branch = self.resource.begin(transaction.context()).await?;
        let [change, _] = transfers.draw();
        sqlx::query(UPDATE).bind(change.amount).bind(change.account).execute(&mut *branch).await?;
        branch.enlist().await?;
        written(&transaction.commit().outcome().await?)
    }
}
