//! When a participant asks about a branch in doubt, and which coordinator: at start, at each attach, regularly,
//! and after its owner's stream was lost for the grace period (A2, A3, C2, C3, C10). In simulated time.

use std::time::Duration;

use pactum::participant::ParticipantBuilder;
use pactum::{BranchId, Participant};
use pactum_proto::v1;
use pactum_proto::v1::inquiry_answer::Answer;
use tokio::time::{Instant, sleep};

use crate::network::Network;
use crate::participant::coordinator::{Coordinator, Stream, prepare};
use crate::participant::memory::{Held, Memory};
use crate::participant::{context, name, until};

/// Longer than any test.
const NEVER: Duration = Duration::from_hours(1);

const BOTH: [(u128, &str); 2] = [(1, "one:1"), (2, "two:1")];

/// A participant with two coordinators. It was given one address, and the first coordinator owns the work.
struct TwoCoordinators {
    network: Network,
    one: Coordinator,
    two: Coordinator,
    owner: Stream,
    other: Stream,
    participant: Participant,
    bank: Memory,
}

impl TwoCoordinators {
    async fn start(settings: impl FnOnce(ParticipantBuilder) -> ParticipantBuilder) -> Self {
        let (network, [mut one, mut two]) = Coordinator::pair(["one:1", "two:1"]);
        let bank = Memory::new("bank-a");
        let builder = Participant::builder_strict(["http://one:1"]).connector(network.connector());
        let participant = settings(builder.resource(bank.clone())).start().await.unwrap();
        let owner = one.welcome_naming(1, &BOTH).await;
        let other = two.welcome_naming(2, &BOTH).await;
        until(|| participant.sessions().iter().filter(|session| session.is_attached()).count() == 2).await;
        Self { network, one, two, owner, other, participant, bank }
    }

    /// Prepares work of a transaction that the first coordinator owns.
    async fn prepared(&mut self) -> BranchId {
        let branch = BranchId::new(7);
        let (added, seen) = tokio::join!(self.bank.work(&context(1), branch), self.owner.accept_enlist());
        added.unwrap();
        self.owner.ask(prepare(&seen.id.unwrap(), &seen.branch.unwrap())).vote().await;
        branch
    }

    /// Adds a branch that another process has prepared. The next scan finds it.
    fn found(&self, number: u64) -> BranchId {
        self.bank.put_prepared(name(1, number), &format!("x{number}"));
        BranchId::new(number)
    }
}

/// A2: the owner dies after the vote. The participant asks others as soon as the grace period is over, and
/// repeats the question after *wait* until the answer is definite.
#[tokio::test(start_paused = true)]
async fn a_lost_owner_is_asked_about_elsewhere_after_the_grace() {
    let mut world = TwoCoordinators::start(|builder| builder.scan_interval(NEVER)).await;
    let branch = world.prepared().await;
    let lost_at = Instant::now();
    world.network.close("one:1");
    drop((world.owner, world.one));
    let inquiry = world.other.inquiry().await;
    let waited = lost_at.elapsed();
    assert!(waited >= Duration::from_secs(2), "an owner gets its grace to come back: {waited:?}");
    assert!(waited < Duration::from_secs(5), "nothing but the grace is waited for: {waited:?}");
    assert_eq!(inquiry.branch.as_ref().unwrap().id, branch.number());
    world.other.answer(inquiry, Answer::Wait(true)).await;
    let inquiry = world.other.inquiry().await;
    world.other.answer(inquiry, Answer::Abort(true)).await;
    world.bank.until(|calls| calls == ["prepare", "abort"]).await;
    assert_eq!(world.bank.held(branch), Some(Held::Aborted));
    assert_eq!(world.participant.violations(), 0);
}

/// A6: the same, but the transaction was committed.
#[tokio::test(start_paused = true)]
async fn what_a_dead_owner_had_committed_is_committed() {
    let mut world = TwoCoordinators::start(|builder| builder.scan_interval(NEVER)).await;
    let branch = world.prepared().await;
    world.network.close("one:1");
    drop((world.owner, world.one));
    let inquiry = world.other.inquiry().await;
    let evidence = inquiry.evidence.clone().unwrap();
    world.other.answer(inquiry, Answer::Commit(evidence)).await;
    world.bank.until(|calls| calls == ["prepare", "commit"]).await;
    world.participant.shutdown().await;
    assert_eq!(world.bank.held(branch), Some(Held::Committed("x1".into())));
}

/// E9: a branch that another process prepared between two scans is asked about at the next attach.
#[tokio::test(start_paused = true)]
async fn every_attach_is_a_reason_to_ask() {
    let mut world = TwoCoordinators::start(|builder| builder.scan_interval(NEVER)).await;
    let branch = world.found(3);
    drop(world.owner);
    let mut owner = world.one.welcome_naming(1, &BOTH).await;
    let inquiry = owner.inquiry().await;
    assert_eq!(inquiry.branch.as_ref().unwrap().id, branch.number());
    owner.answer(inquiry, Answer::Abort(true)).await;
    until(|| world.bank.held(branch) == Some(Held::Aborted)).await;
}

/// C2, C10: it is also asked about regularly if no stream is lost.
#[tokio::test(start_paused = true)]
async fn what_is_prepared_is_asked_about_on_a_period() {
    let mut world = TwoCoordinators::start(|builder| builder).await;
    sleep(Duration::from_mins(1)).await;
    for number in 3..6 {
        let branch = world.found(number);
        let inquiry = world.owner.inquiry().await;
        assert_eq!(inquiry.branch.as_ref().unwrap().id, branch.number());
        world.owner.answer(inquiry, Answer::Abort(true)).await;
        until(|| world.bank.held(branch) == Some(Held::Aborted)).await;
    }
}

/// An answer about a branch that a neighbour has ended meanwhile would run its hook again.
#[tokio::test(start_paused = true)]
async fn a_found_branch_that_is_gone_is_not_asked_about_again() {
    let mut world = TwoCoordinators::start(|builder| builder).await;
    let gone = world.found(3);
    let inquiry = world.owner.inquiry().await;
    world.owner.answer(inquiry, Answer::Wait(true)).await;
    // The resource lists it no longer.
    world.bank.open(gone);
    sleep(Duration::from_secs(10)).await;

    let next = world.found(4);
    assert_eq!(world.owner.inquiry().await.branch.unwrap().id, next.number());
}

/// A10: if the owner hangs with its stream open, others are asked as well.
#[tokio::test(start_paused = true)]
async fn an_owner_that_hangs_is_passed_over() {
    let mut world = TwoCoordinators::start(|builder| builder).await;
    let branch = world.found(3);
    let asked = world.owner.inquiry().await;
    assert_eq!(asked.branch.unwrap().id, branch.number());
    // It never answers.
    let inquiry = world.other.inquiry().await;
    world.other.answer(inquiry, Answer::Abort(true)).await;
    until(|| world.bank.held(branch) == Some(Held::Aborted)).await;
}

/// A11: the owner returns as another incarnation, and is asked like any other coordinator.
#[tokio::test(start_paused = true)]
async fn an_owner_that_comes_back_as_another_incarnation_is_asked_like_anybody() {
    let mut world = TwoCoordinators::start(|builder| builder.scan_interval(NEVER)).await;
    let branch = world.prepared().await;
    drop(world.owner);
    world.network.close("two:1");
    drop((world.other, world.two));
    let mut restarted = world.one.welcome_naming(3, &[(3, "one:1")]).await;
    let inquiry = restarted.inquiry().await;
    let owner: v1::TransactionId = inquiry.id.clone().unwrap();
    assert_eq!(owner.incarnation, 1_u128.to_be_bytes());
    restarted.answer(inquiry, Answer::Abort(true)).await;
    until(|| world.bank.held(branch) == Some(Held::Aborted)).await;
    assert_eq!(world.participant.violations(), 0);
}
