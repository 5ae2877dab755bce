//! The participant against a scripted coordinator, over a real stream and with a resource in memory. Ids such
//! as C2 are rows of the failure matrix.
//!
//! Tests that depend on delays use a network in memory and simulated time.

#![allow(clippy::wildcard_enum_match_arm, reason = "whatever else came is shown")]

mod attach;
mod branches;
pub(crate) mod coordinator;
mod enlist;
mod independence;
mod inquiry;
mod members;
mod memory;
mod operators;
mod quarantine;
mod reports;
mod stop;

use std::time::Duration;

use pactum::participant::Participant;
use pactum::{BranchId, Context, Gid, Incarnation, TransactionId};
use pactum_proto::v1;
use uuid::Uuid;

use crate::network::Network;
use crate::participant::coordinator::{Coordinator, Stream};
use crate::participant::memory::Memory;

/// The incarnation of the coordinator, if there is only one.
pub(crate) const OWNER: u128 = 7;

pub(crate) fn id(incarnation: u128) -> TransactionId {
    TransactionId {
        incarnation: Incarnation::from_uuid(Uuid::from_u128(incarnation)),
        gid: Gid::from_uuid(Uuid::now_v7()),
    }
}

pub(crate) fn context(incarnation: u128) -> Context {
    Context::new(id(incarnation), Duration::from_secs(30))
}

pub(crate) async fn participant(coordinator: &Coordinator, resource: &Memory) -> Participant {
    Participant::builder([coordinator.address.clone()])
        .resource(resource.clone())
        .scan_interval(Duration::from_millis(50))
        .start()
        .await
        .unwrap()
}

/// A coordinator, a participant that is attached to it, and a resource.
pub(crate) struct World {
    pub(crate) coordinator: Coordinator,
    pub(crate) stream: Stream,
    pub(crate) participant: Participant,
    pub(crate) bank: Memory,
}

impl World {
    pub(crate) async fn start() -> Self {
        Self::with(Memory::new("bank-a")).await
    }

    pub(crate) async fn with(bank: Memory) -> Self {
        let mut coordinator = Coordinator::start().await;
        let participant = participant(&coordinator, &bank).await;
        let stream = coordinator.welcome(OWNER).await;
        Self { coordinator, stream, participant, bank }
    }

    /// For simulated time, where a short deadline passes only when nothing else can happen.
    pub(crate) async fn simulated() -> Self {
        let (network, bank) = (Network::default(), Memory::new("bank-a"));
        let mut coordinator = Coordinator::listen(&network, &["one:1"]);
        let builder = Participant::builder([coordinator.address.clone()]).connector(network.connector());
        let participant = builder.resource(bank.clone()).start().await.unwrap();
        let stream = coordinator.welcome(OWNER).await;
        Self { coordinator, stream, participant, bank }
    }

    /// Does local work and enlists it.
    pub(crate) async fn enlisted(&mut self) -> (v1::TransactionId, v1::Branch) {
        let context = context(OWNER);
        let branch = BranchId::new(rand::random());
        self.bank.open(branch);
        let enlister = self.bank.enlister();
        let (added, seen) = tokio::join!(
            enlister.enlist(&context, self.bank.resource_name(), branch),
            self.stream.accept_enlist()
        );
        assert_eq!(context.enlisted(), [added.unwrap()]);
        (seen.id.unwrap(), seen.branch.unwrap())
    }
}

/// Waits until the condition is true.
pub(crate) async fn until(test: impl Fn() -> bool) {
    pactum_process::wait::eventually("the condition", || std::future::ready(test().then_some(()))).await;
}
