//! Transactions with one branch whose resource has a marker table. They are decided in the branch's own database,
//! without the log. Application and participant are one process here, as in a service that commits its own work through
//! Pactum.

use pactum::resource::PostgresResource;
use pactum::{Outcome, Pactum, Participant};
use pactum_terminal::{Context as _, Failure};

use super::submit::connect;
use super::worker::Worker;
use crate::harness::wire::OneBranchWork;
use crate::participant::NOT_STARTED;
use crate::participant::bank::{Transfers, UPDATE, pool};

/// The resource.
const RESOURCE: &str = "bank-1";

/// Installs the marker table, attaches the participant, and creates the application's tasks. The participant must not
/// be dropped before them.
pub(crate) async fn start(
    work: &OneBranchWork,
    in_flight: usize,
) -> Result<(Participant, Vec<OneBranch>), Failure> {
    let pool = pool(&work.bank, work.connections).await?;
    PostgresResource::install(&pool).await.context(NOT_STARTED)?;
    let resource = PostgresResource::new(RESOURCE, pool).context(NOT_STARTED)?;
    #[expect(deprecated, reason = "the published figures were measured without strict mode")]
    let builder = Participant::builder([work.coordinator.clone()]).resource(resource.clone());
    let participant = builder.start().await.context(NOT_STARTED)?;
    participant.attached().await;
    let pactum = connect(&work.coordinator).await?;
    let worker = |place| OneBranch {
        pactum: pactum.clone(),
        resource: resource.clone(),
        transfers: Transfers::new(place, in_flight),
    };
    Ok((participant, (0..in_flight).map(worker).collect()))
}

/// One task of the application.
pub(crate) struct OneBranch {
    pactum: Pactum,
    resource: PostgresResource,
    transfers: Transfers,
}

impl OneBranch {
    async fn deposit(&mut self) -> Result<Outcome, Box<dyn std::error::Error + Send + Sync>> {
        let transaction = self.pactum.begin().await?;
        let mut branch = self.resource.begin(transaction.context()).await?;
        let [change, _] = self.transfers.draw();
        sqlx::query(UPDATE).bind(change.amount).bind(change.account).execute(&mut *branch).await?;
        branch.enlist().await?;
        Ok(transaction.commit().await?)
    }
}

impl Worker for OneBranch {
    async fn once(&mut self) -> Result<u64, String> {
        match self.deposit().await {
            Ok(Outcome::Committed { read_only: false, .. }) => Ok(1),
            Ok(other) => Err(format!("{other:?}")),
            Err(error) => Err(error.to_string()),
        }
    }
}
