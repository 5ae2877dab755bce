//! Transactions whose branches do nothing, with the SDK and with unary calls as any language can make them. Also unary
//! calls that do nothing.

use pactum::{Outcome, Pactum};
use pactum_core::id::Gid;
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
/// Connections for unary calls. A single one would be served by one core.
const CONNECTIONS: usize = 2;

/// An application with one handle of the SDK, and many tasks.
pub(crate) async fn workers(work: &SubmitWork, in_flight: usize) -> Result<Vec<Submitter>, Failure> {
    let pactum = connect(&work.coordinator).await?;
    let worker = || Submitter {
        pactum: pactum.clone(),
        resources: work.resources.clone(),
        operation: work.operation.clone(),
    };
    Ok((0..in_flight).map(|_| worker()).collect())
}

/// One task of the application.
pub(crate) struct Submitter {
    pactum: Pactum,
    resources: Vec<String>,
    operation: String,
}

impl Worker for Submitter {
    async fn once(&mut self) -> Result<u64, String> {
        let mut submit = self.pactum.submit();
        for resource in &self.resources {
            submit = submit.operation(resource, &self.operation, Vec::new());
        }
        match (submit.await, self.operation.as_str()) {
            (Ok(Outcome::Aborted { .. }), REFUSE)
            | (Ok(Outcome::Committed { read_only: true, .. }), READ) => Ok(1),
            (Ok(Outcome::Committed { read_only: false, .. }), operation) if operation != READ => Ok(1),
            (Ok(other), _) => Err(format!("{other:?}")),
            (Err(error), _) => Err(error.to_string()),
        }
    }
}

/// An application that makes transfers.
pub(crate) async fn transfers(work: &TransferWork, in_flight: usize) -> Result<Vec<Transferring>, Failure> {
    let pactum = connect(&work.coordinator).await?;
    let worker = |place| Transferring {
        pactum: pactum.clone(),
        banks: work.banks.clone(),
        transfers: Transfers::new(place, in_flight),
    };
    Ok((0..in_flight).map(worker).collect())
}

/// One task of that application.
pub(crate) struct Transferring {
    pactum: Pactum,
    banks: [String; 2],
    transfers: Transfers,
}

impl Worker for Transferring {
    async fn once(&mut self) -> Result<u64, String> {
        let mut submit = self.pactum.submit();
        for (bank, change) in self.banks.iter().zip(self.transfers.draw()) {
            submit = submit.operation(bank, MOVE, change.payload());
        }
        match submit.await {
            Ok(Outcome::Committed { read_only: false, .. }) => Ok(1),
            Ok(other) => Err(format!("{other:?}")),
            Err(error) => Err(error.to_string()),
        }
    }
}

#[expect(deprecated, reason = "the published figures were measured without strict mode")]
pub(crate) async fn connect(coordinator: &str) -> Result<Pactum, Failure> {
    Pactum::connect(coordinator.to_owned()).await.context(NO_CONNECTION)
}

/// Callers without the SDK.
pub(crate) async fn unary(work: &SubmitWork, in_flight: usize) -> Result<Vec<UnarySubmitter>, Failure> {
    let channels = channels(&work.coordinator).await?;
    let mut workers = Vec::with_capacity(in_flight);
    let begun = TransactionsServiceClient::new(channels[0].clone()).begin(v1::BeginRequest::default()).await;
    let begun = begun.context("the coordinator did not begin a transaction")?;
    let id =
        begun.into_inner().id.ok_or_else(|| Failure::failed("the answer to Begin has no transaction id"))?;
    for place in 0..in_flight {
        let operations = work.resources.iter().zip(1..).map(|(resource, branch)| v1::Operation {
            branch,
            resource: resource.clone(),
            name: work.operation.clone(),
            payload: Vec::new(),
        });
        workers.push(UnarySubmitter {
            client: TransactionsServiceClient::new(channels[place % CONNECTIONS].clone()),
            incarnation: id.incarnation.clone(),
            operations: operations.collect(),
        });
    }
    Ok(workers)
}

/// One caller without the SDK.
pub(crate) struct UnarySubmitter {
    client: TransactionsServiceClient<Channel>,
    incarnation: Vec<u8>,
    operations: Vec<v1::Operation>,
}

impl Worker for UnarySubmitter {
    async fn once(&mut self) -> Result<u64, String> {
        let gid = Gid::from_uuid(Uuid::now_v7());
        let request = v1::SubmitRequest {
            id: Some(v1::TransactionId {
                incarnation: self.incarnation.clone(),
                gid: gid.as_uuid().as_bytes().to_vec(),
            }),
            operations: self.operations.clone(),
            ..v1::SubmitRequest::default()
        };
        let answer = self.client.submit(request).await.map_err(|status| status.to_string())?.into_inner();
        let outcome = answer.outcome.map(|outcome| outcome.state());
        if outcome == Some(v1::OutcomeState::Committed) { Ok(1) } else { Err(format!("{outcome:?}")) }
    }
}

/// Callers whose calls do nothing, with the same server and the same library.
pub(crate) async fn nothing(coordinator: &str, in_flight: usize) -> Result<Vec<Asker>, Failure> {
    let channels = channels(coordinator).await?;
    let asker = |place: usize| Asker { client: HealthClient::new(channels[place % CONNECTIONS].clone()) };
    Ok((0..in_flight).map(asker).collect())
}

/// One of these callers.
pub(crate) struct Asker {
    client: HealthClient<Channel>,
}

impl Worker for Asker {
    async fn once(&mut self) -> Result<u64, String> {
        let request = HealthCheckRequest::default();
        self.client.check(request).await.map(|_healthy| 1).map_err(|status| status.to_string())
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
pub(crate) async fn channel(coordinator: &str) -> Result<Channel, Failure> {
    channel_as(None, coordinator).await
}

/// The same with a certificate.
pub(crate) async fn channel_as(identity: Option<&Identity>, coordinator: &str) -> Result<Channel, Failure> {
    let mut endpoint = Endpoint::from_shared(coordinator.to_owned()).context(NO_CONNECTION)?;
    if let Some(identity) = identity {
        endpoint = endpoint.tls_config(identity.client_tls()?).context(NO_CONNECTION)?;
    }
    endpoint.tcp_nodelay(true).connect().await.context(NO_CONNECTION)
}
