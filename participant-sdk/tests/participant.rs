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

use pactum::participant::{ParticipantBuilder, SessionStatus};
use pactum::{BranchId, Context, Gid, Incarnation, Participant, TransactionId};
use pactum_core::id::{Cluster, PreparedName};
use pactum_proto::v1;
use pactum_proto::v1::vote::Vote;
use uuid::Uuid;

use crate::participant::coordinator::{Coordinator, Stream, prepare};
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
    let builder = coordinator.participant().scan_interval(Duration::from_millis(50));
    builder.resource(resource.clone()).start().await.unwrap()
}

/// The name of a branch in a new transaction of this incarnation.
pub(crate) fn name(incarnation: u128, branch: u64) -> PreparedName {
    PreparedName { cluster: Cluster::new("c1").unwrap(), id: id(incarnation), branch: BranchId::new(branch) }
}

/// Starts a participant that is given both coordinators.
pub(crate) async fn participant_of_both(both: [&Coordinator; 2], resource: &Memory) -> Participant {
    let builder = Participant::builder_strict(both.map(|coordinator| coordinator.address.clone()));
    builder.resource(resource.clone()).start().await.unwrap()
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
        Self::over(Coordinator::start().await, bank, |builder| {
            builder.scan_interval(Duration::from_millis(50))
        })
        .await
    }

    /// `settings` configures the participant, which already has the bank as its first resource.
    pub(crate) async fn over(
        mut coordinator: Coordinator,
        bank: Memory,
        settings: impl FnOnce(ParticipantBuilder) -> ParticipantBuilder,
    ) -> Self {
        let participant = settings(coordinator.participant().resource(bank.clone())).start().await.unwrap();
        let stream = coordinator.welcome(OWNER).await;
        Self { coordinator, stream, participant, bank }
    }

    /// For simulated time, where a short deadline passes only when nothing else can happen.
    pub(crate) async fn simulated() -> Self {
        Self::over(Coordinator::simulated(), Memory::new("bank-a"), |builder| builder).await
    }

    /// Like [`simulated`](Self::simulated), with a second resource named `well`. Returns once the participant is attached.
    pub(crate) async fn with_two_resources(first: &str) -> (Self, Memory) {
        let well = Memory::new("well");
        let add_well = |builder: ParticipantBuilder| builder.resource(well.clone());
        let world = Self::over(Coordinator::simulated(), Memory::new(first), add_well).await;
        world.participant.attached().await;
        (world, well)
    }

    /// A branch for this instance of the participant.
    pub(crate) fn branch(&self, resource: &str, id: u64) -> v1::Branch {
        let instance = self.participant.instance().as_uuid().as_bytes().to_vec();
        v1::Branch { id, resource: resource.into(), instance, marker: false }
    }

    /// Does local work and enlists it.
    pub(crate) async fn enlisted(&mut self) -> (v1::TransactionId, v1::Branch) {
        let context = context(OWNER);
        let branch = BranchId::new(rand::random());
        let (added, seen) = tokio::join!(self.bank.work(&context, branch), self.stream.accept_enlist());
        assert_eq!(context.enlisted(), [added.unwrap()]);
        (seen.id.unwrap(), seen.branch.unwrap())
    }

    /// Enlists a branch and prepares it.
    pub(crate) async fn prepared(&mut self) -> (v1::TransactionId, v1::Branch) {
        let (id, branch) = self.enlisted().await;
        assert!(matches!(self.stream.ask(prepare(&id, &branch)).vote().await, Vote::Commit(_)));
        (id, branch)
    }
}

/// Waits until the condition is true.
pub(crate) async fn until(test: impl Fn() -> bool) {
    pactum_test_kit::wait::until("the condition", async || test()).await;
}

/// Waits until the participant is attached to all its coordinators.
pub(crate) async fn until_attached(participant: &Participant) {
    until(|| participant.sessions().iter().all(SessionStatus::is_attached)).await;
}
