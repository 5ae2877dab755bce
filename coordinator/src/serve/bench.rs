//! For this package's own benchmarks, behind the feature `bench`. Not part of the public interface.
//!
//! The coordinator runs as in service, with the same shards, log writer and send queues. Only HTTP/2 is left out
//! ([`services`]), or all of gRPC ([`ShardLoop`]).

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use pactum_core::coordinator::{Event, Operation, SubmittedBranch, Wait};
use pactum_core::id::{Branch, BranchId, Gid, Incarnation, InstanceId, ResourceName, TransactionId};
use pactum_core::outcome::{BranchOutcome, Details};
use pactum_core::vote::{Evidence, Vote};
use pactum_proto::batches::participants_service_server::{ParticipantsService, ParticipantsServiceServer};
use pactum_proto::batches::transactions_service_server::{TransactionsService, TransactionsServiceServer};
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::Coordinator;
pub use crate::decision_log::columns::Columns;
use crate::registry::session::Session;
use crate::send_queue::{Drain, SendQueue, SendQueueLimits};
use crate::shard::reply::ReplyTo;
use crate::shard::{Input, Request};
use crate::wire::{ToApplication, ToParticipant};

/// The services for applications and participants, to be called within this process. Requests and answers are encoded
/// as on the wire, but no network is used.
pub fn services(
    coordinator: &Coordinator,
) -> (
    TransactionsServiceServer<impl TransactionsService + use<>>,
    ParticipantsServiceServer<impl ParticipantsService + use<>>,
) {
    coordinator.parts.calls(&coordinator.config)
}

/// The incarnation in which the coordinator starts transactions; `None` until it is ready.
pub fn incarnation(coordinator: &Coordinator) -> Option<Incarnation> {
    coordinator.parts.lifecycle.own()
}

/// A coordinator's shards with an application and two participants, without a network.
#[derive(Debug)]
pub struct ShardLoop<'a> {
    coordinator: &'a Coordinator,
    incarnation: Incarnation,
    in_flight: Arc<Semaphore>,
    application: SendQueue<ToApplication>,
    answers: Messages<ToApplication>,
    participants: [(Branch, Messages<ToParticipant>); 2],
    drawn: u64,
}

/// The messages for one peer.
struct Messages<M>(Drain<M>);

impl<M> std::fmt::Debug for Messages<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Messages(..)")
    }
}

/// The inputs of several transactions, made in advance: requests, and each participant's votes and ends.
#[derive(Debug)]
pub struct Batch {
    count: usize,
    requests: Vec<(Gid, Input)>,
    votes: Vec<(Gid, Input)>,
    ends: Vec<(Gid, Input)>,
}

/// A peer did not receive an expected message, so the measurement is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a peer's stream ended before its last message")]
pub struct PeerUnheard;

impl<'a> ShardLoop<'a> {
    /// Attaches both participants to a coordinator that is ready.
    ///
    /// # Errors
    /// [`PeerUnheard`]: the coordinator was not ready, or refused a participant.
    ///
    /// # Panics
    /// Never: the names of the resources are valid.
    pub async fn attach(coordinator: &'a Coordinator) -> Result<Self, PeerUnheard> {
        let incarnation = incarnation(coordinator).ok_or(PeerUnheard)?;
        let limits = SendQueueLimits { messages_max: usize::MAX, bytes_max: usize::MAX };
        let (application, answers) = SendQueue::new(limits);
        let mut participants = Vec::with_capacity(2);
        for number in 1..=2 {
            let (send_queue, messages) = SendQueue::new(limits);
            let resource = ResourceName::new(&format!("bank-{number}")).expect("it is a plain name");
            let instance = InstanceId::from_uuid(Uuid::from_u128(u128::from(number)));
            let session = Session::scripted(instance, &[&resource], send_queue);
            coordinator.parts.registry.attach(&session).await.or(Err(PeerUnheard))?;
            let branch = Branch { id: BranchId::new(number), resource, instance, marker: false };
            participants.push((branch, Messages(messages)));
        }
        Ok(Self {
            coordinator,
            incarnation,
            in_flight: Arc::new(Semaphore::new(Semaphore::MAX_PERMITS)),
            application,
            answers: Messages(answers),
            participants: participants.try_into().or(Err(PeerUnheard))?,
            drawn: 0,
        })
    }

    /// Makes all inputs of `count` one-shot transactions with two branches, a name, a label and 32 bytes
    /// of payload each.
    ///
    /// # Errors
    /// [`PeerUnheard`]: the coordinator has stopped.
    pub fn batch(&mut self, count: usize) -> Result<Batch, PeerUnheard> {
        let mut batch = Batch {
            count,
            requests: Vec::with_capacity(count),
            votes: Vec::with_capacity(2 * count),
            ends: Vec::with_capacity(2 * count),
        };
        for _ in 0..count {
            self.drawn += 1;
            let gid = Gid::from_uuid(Uuid::now_v7());
            let id = TransactionId { incarnation: self.incarnation, gid };
            let permit = Arc::clone(&self.in_flight).try_acquire_owned().or(Err(PeerUnheard))?;
            batch.requests.push((gid, self.request(id, permit)));
            for (branch, _) in &self.participants {
                let vote = Vote::Commit(Evidence::new("4711", "7312345678901234567/1/16B3748"));
                let event = Event::VoteReceived { id, branch: branch.clone(), vote };
                batch.votes.push((gid, Input::Event(event, InstanceId::NIL)));
                let outcome = BranchOutcome::Committed;
                let event = Event::BranchFinished { id, branch: branch.clone(), outcome };
                batch.ends.push((gid, Input::Event(event, InstanceId::NIL)));
            }
        }
        Ok(batch)
    }

    fn request(&self, id: TransactionId, permit: tokio::sync::OwnedSemaphorePermit) -> Input {
        let submitted = |branch: &Branch| SubmittedBranch {
            // The shard chooses the instance.
            branch: Branch { instance: InstanceId::NIL, ..branch.clone() },
            operation: Operation { name: "add".into(), payload: [7; 32].into() },
        };
        let name = self.coordinator.parts.shards.draw_request();
        let event = Event::SubmitRequested {
            id,
            branches: self.participants.iter().map(|(branch, _)| submitted(branch)).collect(),
            details: Arc::new(Details {
                name: "transfer".into(),
                labels: [("order".into(), "4711".into())].into(),
                digest: Some([7; 16]),
                ..Details::default()
            }),
            timeout: Duration::from_secs(30),
            wait: Wait::Finished,
            request: name,
        };
        let to = ReplyTo::Pipeline { call_id: self.drawn, permit, send_queue: self.application.clone() };
        Input::Request(Request { gid: id.gid, starts: true, by: None, event, name, to })
    }

    /// Runs a batch from its requests to its answers. All messages of a phase are received before the next phase
    /// begins.
    ///
    /// # Errors
    /// [`PeerUnheard`].
    pub async fn run(&mut self, batch: Batch) -> Result<(), PeerUnheard> {
        let Batch { count, requests, votes, ends } = batch;
        let shards = &self.coordinator.parts.shards;
        shards.send_calls(requests).await;
        for (_, messages) in &mut self.participants {
            messages.hear(count).await?;
        }
        shards.send_all(votes).await;
        for (_, messages) in &mut self.participants {
            messages.hear(count).await?;
        }
        shards.send_all(ends).await;
        self.answers.hear(count).await
    }
}

impl<M> Messages<M>
where
    Drain<M>: futures::Stream<Item = Result<Vec<M>, crate::error::ServiceError>>,
{
    /// Reads this many messages. All belong to the current phase, since these peers are sent no Welcome.
    async fn hear(&mut self, count: usize) -> Result<(), PeerUnheard> {
        let mut heard = 0;
        while heard < count {
            heard += self.0.next().await.and_then(Result::ok).ok_or(PeerUnheard)?.len();
        }
        Ok(())
    }
}
