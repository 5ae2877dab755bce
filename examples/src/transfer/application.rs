//! The application. For each order it calls two services, which reserve the goods and charge the account.
//! Either both changes commit or neither. It has no database.

use std::time::Duration;

use anyhow::bail;
use pactum::context::{Client, ClientService};
use pactum::{
    AbortReason, Branch, CommitError, ContextLayer, Outcome, Pactum, Standing, Transaction, TransactionId,
    WithTransaction as _,
};
use prost::Message as _;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};
use tower::Layer as _;

use crate::wire::inventory::ReserveRequest;
use crate::wire::inventory::inventory_service_client::InventoryServiceClient;
use crate::wire::ledger::ChargeRequest;
use crate::wire::ledger::ledger_service_client::LedgerServiceClient;
use crate::{inventory, ledger};

/// Pause before asking again for an outcome, and the longest time to do so.
const ASK_AGAIN: Duration = Duration::from_millis(500);
const ASK_TIMES: u32 = 20;

/// A customer's order.
#[derive(Clone, Debug)]
pub(crate) struct Order {
    pub(crate) id: String,
    pub(crate) item: &'static str,
    pub(crate) quantity: i64,
    pub(crate) account: &'static str,
    /// In cents.
    pub(crate) amount: i64,
}

impl Order {
    fn reservation(&self) -> ReserveRequest {
        ReserveRequest { order: self.id.clone(), item: self.item.into(), quantity: self.quantity }
    }

    fn charge(&self) -> ChargeRequest {
        ChargeRequest { order: self.id.clone(), account: self.account.into(), amount: self.amount }
    }
}

/// The result of an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Placed {
    /// Reserved and charged.
    Accepted,
    /// Nothing was changed, because a service refused with this message.
    Refused(String),
    /// Nothing was changed, because the transaction aborted.
    Aborted(AbortReason),
}

/// The application's connections. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Shop {
    pactum: Pactum,
    // Clients that tonic generated. The layer adds the current transaction to each call, and reads from the
    // response which branches enlisted.
    inventory: InventoryServiceClient<ClientService<Channel>>,
    ledger: LedgerServiceClient<ClientService<Channel>>,
}

impl Shop {
    /// Connects to the coordinator and to the services.
    pub(crate) async fn connect(coordinator: &str, inventory: &str, ledger: &str) -> anyhow::Result<Self> {
        let layer: ContextLayer<Client> = ContextLayer::client();
        let channel =
            async |address: &str| Endpoint::from_shared(format!("http://{address}"))?.connect().await;
        Ok(Self {
            pactum: Pactum::connect_strict(coordinator).await?,
            inventory: InventoryServiceClient::new(layer.layer(channel(inventory).await?)),
            ledger: LedgerServiceClient::new(layer.layer(channel(ledger).await?)),
        })
    }

    /// Places an order in the usual way, with one call to each service.
    pub(crate) async fn order(&self, order: &Order) -> anyhow::Result<Placed> {
        let tx = self.begin(order, Duration::from_secs(10)).await?;
        // The databases lock rows in the order of these calls. All orders use the same sequence, so that no
        // two of them can wait for each other.
        let calls = async {
            self.reserve(&tx, order).await?;
            self.charge(&tx, order).await
        };
        if let Err(status) = calls.await {
            // Dropping `tx` would abort it, too. This also tells operators the reason, and waits until the
            // goods are free again.
            let _aborted = tx.abort().message(status.message()).await?;
            return Ok(Placed::Refused(status.message().to_owned()));
        }
        self.commit(tx).await
    }

    /// Places an order in one request, in which the coordinator sends both operations to the services. This
    /// saves a round trip and holds locks for a shorter time, but no operation can use the other's result.
    pub(crate) async fn order_at_once(&self, order: &Order, time: Duration) -> anyhow::Result<Placed> {
        let submit = self.pactum.submit().name("order at once").label("order", &order.id).timeout(time);
        let submit = submit
            .operation(inventory::NAME, inventory::RESERVE, order.reservation().encode_to_vec())
            .operation(ledger::NAME, ledger::CHARGE, order.charge().encode_to_vec());
        self.settle(submit.await).await
    }

    /// Begins an order's transaction. Sends no request.
    pub(crate) async fn begin(&self, order: &Order, time: Duration) -> anyhow::Result<Transaction> {
        Ok(self.pactum.begin().name("order").label("order", &order.id).timeout(time).await?)
    }

    /// Reserves the goods within the transaction.
    pub(crate) async fn reserve(&self, tx: &Transaction, order: &Order) -> Result<(), Status> {
        self.inventory.clone().reserve(order.reservation()).with(tx).await.map(drop)
    }

    /// Charges the account within the transaction.
    pub(crate) async fn charge(&self, tx: &Transaction, order: &Order) -> Result<(), Status> {
        self.ledger.clone().charge(order.charge()).with(tx).await.map(drop)
    }

    /// Commits the work of the calls.
    pub(crate) async fn commit(&self, tx: Transaction) -> anyhow::Result<Placed> {
        self.settle(tx.commit().await).await
    }

    async fn settle(&self, result: Result<Outcome, CommitError>) -> anyhow::Result<Placed> {
        match result {
            Ok(outcome) => Ok(outcome.into()),
            // The SDK has already repeated the request. The order may or may not have committed. Placing it
            // again now could charge it twice.
            Err(CommitError::Unknown { id, branches, .. }) => self.ask(id, branches).await,
            Err(error) => Err(error.into()),
        }
    }

    async fn ask(&self, id: TransactionId, branches: Vec<Branch>) -> anyhow::Result<Placed> {
        for _ in 0..ASK_TIMES {
            if let Standing::Decided(outcome) = self.pactum.outcome(id, branches.clone()).await? {
                return Ok(outcome.into());
            }
            tokio::time::sleep(ASK_AGAIN).await;
        }
        bail!("the outcome of transaction {id} is still unknown: keep its id, and ask again later")
    }
}

impl From<Outcome> for Placed {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Committed { .. } => Self::Accepted,
            Outcome::Aborted { reason, .. } => Self::Aborted(reason),
        }
    }
}
