//! Two coordinators handle the same transaction. The log makes them agree.

use std::sync::{Arc, Barrier};

use crate::common::{Node, answer, hex, no, owner_of, soon, until};
use pactum_coordinator::Config;
use pactum_coordinator::decision_log::DecisionLog as _;
use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_coordinator::observe::{Observer, Step};
use pactum_core::outcome::{Decision, LookUpResult};
use pactum_core::vote::AbortKind;
use pactum_proto::error::ErrorCode;
use pactum_proto::v1;
use v1::OutcomeState;

/// Aborts do not wait for branches, because no participant is attached.
fn config() -> Config {
    Config { finished_bound: std::time::Duration::from_millis(200), ..crate::common::config() }
}

/// A10, H10: the owner stops between the last vote and the log. Another coordinator closes the transaction with abort.
/// The owner continues, loses, and tells its application so.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a10_an_owner_that_slept_through_its_end_loses_and_says_aborted() {
    // Only the test ends the owner, even if its thread is not run for a while.
    let patient = || Config { lease: pactum_timers::NEVER, ..config() };
    let (asleep, awake) = (tokio::sync::watch::Sender::new(false), Arc::new(Barrier::new(2)));
    let (mut sleeps, waking) = (asleep.subscribe(), Arc::clone(&awake));
    let observer = Observer::new(move |step: &Step| {
        if step.name() == "decision-handed-over" && !asleep.send_replace(true) {
            tokio::task::block_in_place(|| waking.wait());
        }
    });
    let log = MemoryLog::new();
    let owner = Node::with(Config { observer, shards: 1, ..patient() }, log.clone()).await;
    let other = Node::with(patient(), log.clone()).await;
    let (mut a, mut b) = owner.banks().await;
    let (id, [in_a, in_b], commit) = owner.begin_voted([&mut a, &mut b], v1::Wait::Finished).await;
    soon("the pause", sleeps.wait_for(|asleep| *asleep)).await.unwrap();
    assert_eq!(other.outcome(&id, &[&in_a, &in_b]).await, OutcomeState::Pending, "its owner lives");
    log.end_incarnation(owner_of(&id)).await.unwrap();
    until("the closing", async || other.outcome(&id, &[&in_a, &in_b]).await == OutcomeState::Aborted).await;
    tokio::task::block_in_place(|| awake.wait());
    a.ack_abort(&id, &in_a).await;
    b.ack_abort(&id, &in_b).await;
    let outcome = answer(commit).await;
    assert_eq!(outcome.state(), OutcomeState::Aborted);
    // It has a new incarnation, and works again.
    until("a new incarnation", async || {
        let drawn = owner.draw().await.incarnation;
        !drawn.is_empty() && drawn != id.incarnation
    })
    .await;
    drop((a, b));
    owner.end().await;
    other.end().await;
}

/// A2, A4: another coordinator answers *pending* during the owner's lease, and then the definite outcome.
#[tokio::test]
async fn a2_an_outcome_asked_elsewhere_becomes_definite_once_the_owner_has_lapsed() {
    let (owner, other) = Node::pair(config()).await;
    let mut a = owner.participant("bank-a").await;
    let (id, [in_a], commit) = owner.begin_commit([&mut a], v1::Wait::Finished).await;
    a.prepare().await;
    // A repeated Commit at another coordinator is only a look-up: it never prepares (H4).
    let retried = async || {
        let outcome = soon("an answer", other.commit(&id, &[&in_a], v1::Wait::Finished)).await.unwrap();
        outcome.unwrap().state()
    };
    assert_eq!(retried().await, OutcomeState::Pending);
    assert_eq!(other.outcome(&id, &[&in_a]).await, OutcomeState::Pending);
    owner.coordinator.kill();
    assert!(soon("the end of the call", commit).await.unwrap().is_err());
    until("the outcome", async || other.outcome(&id, &[&in_a]).await == OutcomeState::Aborted).await;
    assert_eq!(retried().await, OutcomeState::Aborted);
    drop(a);
    other.end().await;
}

/// The first coordinator has read the log before the owner started, and its next heartbeat is far away.
#[tokio::test]
async fn a_transaction_of_a_coordinator_that_has_just_started_is_not_closed() {
    use v1::coordinator_message::Message as Down;
    let (heartbeat, lease) = (std::time::Duration::from_secs(20), std::time::Duration::from_mins(1));
    let log = MemoryLog::new();
    let first = Node::with(Config { heartbeat, lease, ..config() }, log.clone()).await;
    let mut scanning = first.participant("bank-a").await;
    let owner = Node::with(Config { heartbeat, lease, ..config() }, log).await;
    let (mut working, id) = (owner.participant("bank-a").await, owner.draw().await);
    let branch = working.enlist(&id, 1).await;
    scanning.inquire(&id, &branch).await;
    let answer = scanning.next().await;
    let Down::InquiryAnswer(answer) = answer else { panic!("an answer was expected, not {answer:?}") };
    assert!(matches!(answer.answer, Some(v1::inquiry_answer::Answer::Wait(_))), "{answer:?}");
    first.coordinator.kill();
    owner.coordinator.kill();
}

/// A9: an abort was not recorded before its coordinator died. An inquiry to another one closes it.
#[tokio::test]
async fn a9_a_branch_left_in_an_abort_is_let_go_by_another_coordinator() {
    use v1::coordinator_message::Message as Down;
    let (owner, other) = Node::pair(config()).await;
    let (mut a, mut b) = owner.banks().await;
    let (id, [in_a, _], commit) = owner.begin_commit([&mut a, &mut b], v1::Wait::Decision).await;
    a.vote_commit().await;
    b.answer_prepare(no("no")).await;
    assert_eq!(answer(commit).await.state(), OutcomeState::Aborted);
    owner.coordinator.kill();
    // The participant never received the abort, and asks the other coordinator.
    let mut a = other.reattach(a.instance, "bank-a").await;
    soon("the answer", async {
        loop {
            a.inquire(&id, &in_a).await;
            match a.next().await {
                Down::InquiryAnswer(answer) => match answer.answer.unwrap() {
                    v1::inquiry_answer::Answer::Wait(_) => {}
                    v1::inquiry_answer::Answer::Abort(_) => return,
                    other => panic!("abort was expected, not {other:?}"),
                },
                Down::Abort(_) => return,
                other => panic!("an answer was expected, not {other:?}"),
            }
            // The owner's lease has not ended yet. Participants repeat their inquiry.
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    })
    .await;
    a.finished(&id, &in_a, v1::BranchOutcome::Aborted).await;
    drop((a, b));
    other.end().await;
}

/// G5: two operators resolve at two coordinators at once. There is one decision.
#[tokio::test]
async fn g5_two_concurrent_resolves_agree() {
    let log = MemoryLog::new();
    let recorded = Config { prepare_record_after: std::time::Duration::ZERO, ..config() };
    let owner = Node::with(recorded, log.clone()).await;
    let (first, second) = (Node::with(config(), log.clone()).await, Node::with(config(), log.clone()).await);
    let mut a = owner.participant("bank-a").await;
    let (id, [in_a], commit) = owner.begin_commit([&mut a], v1::Wait::Finished).await;
    a.prepare().await;
    let gid = hex(&id.gid);
    until("the prepare record", async || {
        let page = pactum_coordinator::decision_log::ListPage {
            limit: 1,
            part: Some(gid.clone()),
            ..Default::default()
        };
        !log.list(&page).await.unwrap().is_empty()
    })
    .await;
    owner.coordinator.kill();
    assert!(soon("the end of the call", commit).await.unwrap().is_err());
    log.end_incarnation(owner_of(&id)).await.unwrap();
    // The first one causes the decision, and everyone is told that operator's reason.
    let resolve = async |node: &Node, reason: &'static str| {
        node.act(crate::common::acts::resolve(&id.gid), reason).await
    };
    let (one, other) =
        soon("the answers", async { tokio::join!(resolve(&first, "one"), resolve(&second, "other")) }).await;
    assert!(one.is_ok() || other.is_ok(), "{one:?} {other:?}");
    for refused in [one, other].iter().filter_map(|answer| answer.as_ref().err()) {
        let code = crate::common::acts::code(refused);
        assert!(matches!(code, ErrorCode::PlanChanged | ErrorCode::NothingToDo), "{refused:?}");
    }
    let stands = log.look_up(&[pactum_core::id::Gid::from_slice(&id.gid).unwrap()]).await.unwrap();
    let [LookUpResult::Stands(record)] = stands.as_slice() else { panic!("an abort stands: {stands:?}") };
    let reason = record.reason.as_ref().unwrap();
    assert_eq!((record.decision, reason.kind), (Decision::Abort, AbortKind::Resolved));
    assert!(["one", "other"].contains(&&*reason.message), "{reason:?}");
    for node in [&first, &second] {
        // Otherwise the abort may end between the plan and the act, which changes the plan.
        node.until_idle().await;
        let again = resolve(node, "again").await.unwrap_err();
        assert_eq!(crate::common::acts::code(&again), ErrorCode::NothingToDo);
        assert_eq!(node.outcome(&id, &[&in_a]).await, OutcomeState::Aborted);
    }
    drop(a);
    first.end().await;
    second.end().await;
}
