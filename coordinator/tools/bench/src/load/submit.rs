//! Load generators that submit transactions, either with the SDK or with plain unary gRPC calls, as a client in any
//! language could. For comparison, there is also a generator of unary calls that do nothing.

use pactum::{BoxError, CommitError, Outcome, Pactum};
use pactum_proto::v1;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use pactum_terminal::{Context as _, Failure};
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use uuid::Uuid;

use super::worker::Worker;
use crate::harness::identity::Identity;
use crate::harness::wire::{SubmitWork, TransferWork};
use crate::participant::bank::{MOVE, Transfers};
use crate::participant::{READ, REFUSE};

const NO_CONNECTION: &str = "cannot connect to the coordinator";
/// How many connections the unary calls are spread over. A single connection would be served by only one core.
const CONNECTIONS: usize = 2;

/// An application that submits transactions whose branches do nothing. Its clones share one connection.
#[derive(Clone)]
pub struct Submitter {
    pactum: Pactum,
    work: SubmitWork,
}

impl Submitter {
    pub async fn open(work: SubmitWork) -> Result<Self, Failure> {
        Ok(Self { pactum: connect(&work.coordinator).await?, work })
    }

    /// Submits one transaction with a branch at each resource.
    pub async fn submit(&self) -> Result<Outcome, CommitError> {
        let mut submit = self.pactum.submit();
        for resource in &self.work.resources {
            submit = submit.operation(resource, &self.work.operation, Vec::new());
        }
        submit.outcome().await
    }
}

impl Worker for Submitter {
    async fn once(&mut self, _: Transfers) -> Result<u64, BoxError> {
        match (self.submit().await?, self.work.operation.as_str()) {
            (Outcome::Aborted { .. }, REFUSE) | (Outcome::Committed { read_only: true, .. }, READ) => Ok(1),
            (other, READ) => Err(format!("{other:?}").into()),
            (outcome, _) => written(&outcome),
        }
    }
}

/// An application that submits transfers. Its clones share one connection.
#[derive(Clone)]
pub struct Transferring {
    pactum: Pactum,
    banks: [String; 2],
}

impl Transferring {
    pub async fn open(work: TransferWork) -> Result<Self, Failure> {
        Ok(Self { pactum: connect(&work.coordinator).await?, banks: work.banks })
    }
}

impl Worker for Transferring {
    async fn once(&mut self, transfers: Transfers) -> Result<u64, BoxError> {
        let mut submit = self.pactum.submit();
        for (bank, change) in self.banks.iter().zip(transfers.draw()) {
            submit = submit.operation(bank, MOVE, change.payload());
        }
        written(&submit.outcome().await?)
    }
}

/// Counts a transaction that has committed a write as one unit of work. Any other outcome is an error.
pub fn written(outcome: &Outcome) -> Result<u64, BoxError> {
    if let Outcome::Committed { read_only: false, .. } = outcome {
        Ok(1)
    } else {
        Err(format!("{outcome:?}").into())
    }
}

pub async fn connect(coordinator: &str) -> Result<Pactum, Failure> {
    Pactum::connect_strict(coordinator.to_owned()).await.context(NO_CONNECTION)
}

/// Makes the requests of an application that does not use the SDK.
#[derive(Clone, Debug)]
pub struct Requests {
    /// The coordinator's incarnation, which is part of each transaction's id.
    incarnation: Vec<u8>,
    operations: Vec<v1::Operation>,
}

impl Requests {
    pub fn new(work: &SubmitWork, incarnation: Vec<u8>) -> Self {
        let operations = work.resources.iter().zip(1..).map(|(resource, branch)| v1::Operation {
            branch,
            resource: resource.clone(),
            name: work.operation.clone(),
            payload: Vec::new(),
        });
        Self { incarnation, operations: operations.collect() }
    }

    /// The request to submit a new transaction.
    pub fn submit(&self) -> v1::SubmitRequest {
        let gid = Uuid::now_v7().as_bytes().to_vec();
        let id = Some(v1::TransactionId { incarnation: self.incarnation.clone(), gid });
        v1::SubmitRequest { id, operations: self.operations.clone(), ..v1::SubmitRequest::default() }
    }
}

/// Begins a transaction without the SDK, and returns its id.
pub async fn begin(
    client: &mut TransactionsServiceClient<Channel>,
    request: v1::BeginRequest,
) -> Result<v1::TransactionId, Failure> {
    let begun = client.begin(request).await.context("cannot begin a transaction")?;
    begun.into_inner().id.ok_or_else(|| Failure::failed("the answer to Begin has no transaction id"))
}

/// Callers that submit transactions with unary calls.
pub async fn unary(work: &SubmitWork, in_flight: usize) -> Result<Vec<UnarySubmitter>, Failure> {
    let channels = channels(&work.coordinator).await?;
    let client = |place: usize| TransactionsServiceClient::new(channels[place % CONNECTIONS].clone());
    let requests = Requests::new(work, begin(&mut client(0), v1::BeginRequest::default()).await?.incarnation);
    Ok((0..in_flight)
        .map(|place| UnarySubmitter { client: client(place), requests: requests.clone() })
        .collect())
}

/// One caller that submits transactions with unary calls.
pub struct UnarySubmitter {
    client: TransactionsServiceClient<Channel>,
    requests: Requests,
}

impl Worker for UnarySubmitter {
    async fn once(&mut self, _: Transfers) -> Result<u64, BoxError> {
        let answer = self.client.submit(self.requests.submit()).await?.into_inner();
        let outcome = answer.outcome.map(|outcome| outcome.state());
        if outcome == Some(v1::OutcomeState::Committed) { Ok(1) } else { Err(format!("{outcome:?}").into()) }
    }
}

/// Creates callers of the coordinator's health check. The check does no work, so they measure the bare cost of a unary
/// call.
pub async fn nothing(coordinator: &str, in_flight: usize) -> Result<Vec<HealthClient<Channel>>, Failure> {
    Ok(channels(coordinator).await?.into_iter().map(HealthClient::new).cycle().take(in_flight).collect())
}

impl Worker for HealthClient<Channel> {
    async fn once(&mut self, _: Transfers) -> Result<u64, BoxError> {
        Ok(self.check(HealthCheckRequest::default()).await.map(|_healthy| 1)?)
    }
}

async fn channels(coordinator: &str) -> Result<Vec<Channel>, Failure> {
    let mut channels = Vec::with_capacity(CONNECTIONS);
    for _ in 0..CONNECTIONS {
        channels.push(channel(coordinator).await?);
    }
    Ok(channels)
}

/// A connection to a coordinator, for calls without the SDK.
pub async fn channel(coordinator: &str) -> Result<Channel, Failure> {
    channel_as(None, coordinator).await
}

/// Connects like [`channel`], and presents a TLS client certificate if `identity` is given.
pub async fn channel_as(identity: Option<&Identity>, coordinator: &str) -> Result<Channel, Failure> {
    let mut endpoint = Endpoint::from_shared(coordinator.to_owned()).context(NO_CONNECTION)?;
    if let Some(identity) = identity {
        endpoint = endpoint.tls_config(identity.client_tls()?).context(NO_CONNECTION)?;
    }
    endpoint.tcp_nodelay(true).connect().await.context(NO_CONNECTION)
}
