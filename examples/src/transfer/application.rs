//! The shop. For each order it calls both services in one transaction. It has no database.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use pactum::context::ClientService;
use pactum::{
    Branch, Certainty, CommitError, ContextLayer, Outcome, Pactum, Standing, TransactionError, TransactionId,
};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::{Channel, Endpoint};
use tower::Layer as _;

use crate::PATIENCE;
use crate::wire::inventory::ReserveRequest;
use crate::wire::inventory::inventory_service_client::InventoryServiceClient;
use crate::wire::ledger::ChargeRequest;
use crate::wire::ledger::ledger_service_client::LedgerServiceClient;

/// The price of a lamp, in cents.
pub(crate) const PRICE: i64 = 4_000;

/// A customer's order.
pub(crate) struct Order {
    pub(crate) id: String,
    pub(crate) customer: &'static str,
    pub(crate) lamps: i64,
}

/// What the customer is told.
pub(crate) enum Answer {
    /// The lamps get reserved, the account charged, and the invoice published.
    Accepted,
    /// Nothing has changed, for this reason.
    Refused(String),
}

pub(crate) struct Shop {
    pactum: Pactum,
    inventory: InventoryServiceClient<ClientService<Channel>>,
    ledger: LedgerServiceClient<ClientService<Channel>>,
}

impl Shop {
    pub(crate) async fn connect(
        coordinator: SocketAddr,
        inventory: SocketAddr,
        ledger: SocketAddr,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            pactum: Pactum::connect_strict(format!("http://{coordinator}")).await?,
            inventory: InventoryServiceClient::new(channel(inventory)?),
            ledger: LedgerServiceClient::new(channel(ledger)?),
        })
    }

    /// Places an order. After an error, the order may or may not have happened.
    pub(crate) async fn place(&self, order: &Order) -> anyhow::Result<Answer> {
        let placed = self.pactum.atomic(async |_tx| -> anyhow::Result<()> {
            self.inventory.clone().reserve(order.reservation()).await?;
            self.ledger.clone().charge(order.charge()).await?;
            Ok(())
        });
        match placed.await {
            Ok(()) => Ok(Answer::Accepted),
            Err(error) => self.answer_after(error).await,
        }
    }

    async fn answer_after(&self, error: anyhow::Error) -> anyhow::Result<Answer> {
        // After an error of the closure, nothing has happened.
        if let Some(status) = error.downcast_ref::<Status>() {
            return Ok(Answer::Refused(status.message().to_owned()));
        }
        match error.downcast_ref::<TransactionError>() {
            Some(error) if error.certainty() == Certainty::DidNotHappen => {
                Ok(Answer::Refused(error.to_string()))
            }
            // No coordinator has told the outcome in time. The order may have committed, so it must not be placed again.
            Some(TransactionError::Commit(CommitError::Unknown { id, branches, .. })) => {
                let asked = timeout(PATIENCE, self.ask(*id, branches)).await;
                asked.with_context(|| format!("the outcome of transaction {id} is still unknown"))
            }
            _ => Err(error),
        }
    }

    /// Asks until a coordinator tells the outcome.
    async fn ask(&self, id: TransactionId, branches: &[Branch]) -> Answer {
        loop {
            if let Ok(Standing::Decided(outcome)) = self.pactum.outcome(id, branches.to_vec()).await {
                return match outcome {
                    Outcome::Committed { .. } => Answer::Accepted,
                    Outcome::Aborted { reason, .. } => Answer::Refused(reason.to_string()),
                };
            }
            sleep(Duration::from_millis(500)).await;
        }
    }
}

impl Order {
    fn reservation(&self) -> ReserveRequest {
        ReserveRequest { order: self.id.clone(), item: "lamp".into(), quantity: self.lamps }
    }

    fn charge(&self) -> ChargeRequest {
        ChargeRequest { order: self.id.clone(), account: self.customer.into(), amount: self.lamps * PRICE }
    }
}

/// A channel that passes the current transaction along with each call.
fn channel(service: SocketAddr) -> anyhow::Result<ClientService<Channel>> {
    let channel = Endpoint::from_shared(format!("http://{service}"))?.connect_lazy();
    Ok(ContextLayer::client().layer(channel))
}
