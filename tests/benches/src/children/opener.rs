//! Opens transactions without the SDK and leaves them open: each is begun with a label, and each participant enlists a
//! branch. No commit is requested.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use pactum_bench::harness::wire::{Report, UNCLEAR};
use pactum_bench::load::submit::{self, channel};
use pactum_process::{Parent, report};
use pactum_proto::v1;
use pactum_proto::v1::coordinator_message::Message as FromCoordinator;
use pactum_proto::v1::participant_message::Message as ToCoordinator;
use pactum_proto::v1::participants_service_client::ParticipantsServiceClient;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use pactum_terminal::{Context as _, Failure};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;
use uuid::Uuid;

use crate::children::orders::{Open, OpenerOrders};

const BROKE_OFF: &str = "a task that opens transactions failed";
const GONE: &str = "the connection to the coordinator was lost";
const REFUSED: &str = "the coordinator refused the participant";
/// The protocol's limit for messages in a batch.
const BATCH_MAX: usize = 1024;
/// Batches that wait for the connection. A longer queue would only move the waiting here from the callers.
const BATCHES_WAITING: usize = 4;
/// Concurrent callers of Begin, and their connections.
const CALLERS: usize = 512;
const CONNECTIONS: usize = 4;
/// The longest timeout that a transaction may have.
const TIMEOUT: prost_types::Duration = prost_types::Duration { seconds: 3600, nanos: 0 };

/// Attaches, opens transactions as ordered, and keeps them open until stdin ends.
pub(crate) async fn run(orders: OpenerOrders, parent: &mut Parent) -> Result<(), Failure> {
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        clients.push(TransactionsServiceClient::new(channel(&orders.coordinator).await?));
    }
    let mut participants = Vec::new();
    for (resource, branch) in orders.resources.iter().zip(1..) {
        participants.push(Participant::attach(&orders.coordinator, resource, branch).await?);
    }
    report(&Report::READY);
    while let Some(Open { transactions }) = parent.order::<Open>().await.context(UNCLEAR)? {
        let began = Instant::now();
        participants = open(&clients, participants, transactions).await?;
        super::report_results(&began.elapsed().as_secs_f64());
    }
    Ok(())
}

/// Opens this many transactions, and returns when every branch is enlisted.
async fn open(
    clients: &[TransactionsServiceClient<Channel>],
    participants: Vec<Participant>,
    transactions: u32,
) -> Result<Vec<Participant>, Failure> {
    let mut begun = Vec::new();
    let mut enlisting = Vec::new();
    for participant in participants {
        let (queue, ids) = mpsc::channel(BATCH_MAX);
        begun.push(queue);
        enlisting.push(tokio::spawn(participant.enlist_all(ids)));
    }
    let begun_so_far = Arc::new(AtomicU32::new(0));
    let mut callers = JoinSet::new();
    for caller in 0..CALLERS {
        let client = clients[caller % clients.len()].clone();
        callers.spawn(begin(client, begun.clone(), Arc::clone(&begun_so_far), transactions));
    }
    drop(begun);
    while let Some(ended) = callers.join_next().await {
        ended.context(BROKE_OFF)??;
    }
    let mut participants = Vec::new();
    for one in enlisting {
        participants.push(one.await.context(BROKE_OFF)??);
    }
    Ok(participants)
}

/// Begins transactions until all callers together have begun this many.
async fn begin(
    mut client: TransactionsServiceClient<Channel>,
    queues: Vec<mpsc::Sender<v1::TransactionId>>,
    begun: Arc<AtomicU32>,
    transactions: u32,
) -> Result<(), Failure> {
    while begun.fetch_add(1, Ordering::Relaxed) < transactions {
        let labels = HashMap::from([("order".to_owned(), "4711".to_owned())]);
        let details = v1::Details { labels, ..v1::Details::default() };
        let request = v1::BeginRequest {
            details: Some(details),
            timeout: Some(TIMEOUT),
            ..v1::BeginRequest::default()
        };
        let id = submit::begin(&mut client, request).await?;
        for queue in &queues {
            let sent = queue.send(id.clone()).await;
            sent.context("a participant has stopped")?;
        }
    }
    Ok(())
}

/// A participant with a branch in each transaction.
struct Participant {
    requests: mpsc::Sender<v1::AttachRequest>,
    answers: Streaming<v1::AttachResponse>,
    branch: v1::Branch,
    next_call: u64,
}

impl Participant {
    /// Attaches, and waits for the coordinator's welcome.
    async fn attach(coordinator: &str, resource: &str, branch: u64) -> Result<Self, Failure> {
        let instance = Uuid::new_v4().as_bytes().to_vec();
        let registration = v1::Registration {
            resource: resource.to_owned(),
            identity: format!("opener:{resource}"),
            ..v1::Registration::default()
        };
        let hello = v1::Hello {
            instance: instance.clone(),
            resources: vec![registration],
            version: "pactum bench".to_owned(),
            ..v1::Hello::default()
        };
        let (requests, outgoing) = mpsc::channel(BATCHES_WAITING);
        requests.send(batch([ToCoordinator::Hello(hello)])).await.context(GONE)?;
        let mut client = ParticipantsServiceClient::new(channel(coordinator).await?);
        let answers = client.attach(ReceiverStream::new(outgoing)).await.context(REFUSED)?;
        let mut answers = answers.into_inner();
        answers
            .message()
            .await
            .context(REFUSED)?
            .ok_or_else(|| Failure::failed("the coordinator rejected the participant"))?;
        let branch = v1::Branch { id: branch, resource: resource.to_owned(), instance, marker: false };
        Ok(Self { requests, answers, branch, next_call: 0 })
    }

    /// Enlists a branch in each transaction that it receives, and returns when all are answered.
    async fn enlist_all(mut self, mut ids: mpsc::Receiver<v1::TransactionId>) -> Result<Self, Failure> {
        let (mut batch_of_ids, mut waiting, mut more) = (Vec::new(), 0_usize, true);
        while more || waiting > 0 {
            tokio::select! {
                count = ids.recv_many(&mut batch_of_ids, BATCH_MAX), if more => {
                    more = count > 0;
                    if more {
                        waiting += count;
                        let request = batch(batch_of_ids.drain(..).map(|id| self.enlist(id)).collect::<Vec<_>>());
                        self.requests.send(request).await.context(GONE)?;
                    }
                }
                answers = self.answers.message() => {
                    let answers = answers.context(GONE)?.ok_or_else(|| Failure::failed(GONE))?;
                    waiting = waiting.saturating_sub(enlisted(answers)?);
                }
            }
        }
        Ok(self)
    }

    fn enlist(&mut self, id: v1::TransactionId) -> ToCoordinator {
        self.next_call += 1;
        ToCoordinator::Enlist(v1::Enlist {
            call_id: self.next_call,
            id: Some(id),
            branch: Some(self.branch.clone()),
            time_left: Some(TIMEOUT),
        })
    }
}

fn batch(messages: impl IntoIterator<Item = ToCoordinator>) -> v1::AttachRequest {
    let message = |message| v1::ParticipantMessage { message: Some(message) };
    v1::AttachRequest { messages: messages.into_iter().map(message).collect() }
}

/// The number of branches that these answers confirm.
fn enlisted(answers: v1::AttachResponse) -> Result<usize, Failure> {
    let mut count = 0;
    for message in answers.messages {
        if let Some(FromCoordinator::EnlistAnswer(answer)) = message.message {
            if let Some(error) = answer.error {
                return Err(Failure::failed("a branch was not enlisted").cause(error.message));
            }
            count += 1;
        }
    }
    Ok(count)
}
