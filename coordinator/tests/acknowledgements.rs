//! Participants' reports that branches have ended: accepted only for their registered resources, and stored even if the
//! transaction is no longer open.

use crate::common::{Node, Participant, answer, finished, until};
use pactum_coordinator::decision_log::DecisionLog as _;
use pactum_core::id::Gid;
use pactum_core::outcome::HeuristicOutcome;
use pactum_proto::v1;
use pactum_proto::v1::coordinator_message::Message as Down;
use pactum_proto::v1::participant_message::Message as Up;

/// Why a message was refused.
async fn refusal(participant: &mut Participant) -> v1::CallError {
    loop {
        if let Down::Refused(refused) = participant.next().await {
            return refused.error.unwrap();
        }
    }
}

#[tokio::test]
async fn g6_a_participant_acknowledges_only_for_resources_that_it_registered() {
    let node = Node::start().await;
    let id = node.draw().await;
    let committed = v1::register_answer::Register::Committed(true);
    for kind in 0..3 {
        let mut a = node.participant("bank-a").await;
        let foreign = v1::Branch { resource: "bank-b".to_owned(), ..a.branch(1) };
        let (name, branch) = (Some(id.clone()), Some(foreign.clone()));
        let message = match kind {
            0 => finished(&id, &foreign, v1::BranchOutcome::Aborted),
            1 => Up::Failed(v1::Failed { id: name, branch, message: "disk full".to_owned() }),
            _ => {
                Up::RegisterAnswer(v1::RegisterAnswer { id: name, branch, register: Some(committed.clone()) })
            }
        };
        a.send(message).await;
        let error = refusal(&mut a).await;
        assert!(error.message.contains("not registered"), "{error:?}");
    }
    // The branch must be named completely.
    let mut a = node.participant("bank-a").await;
    let nameless = v1::Branch { id: 1, ..v1::Branch::default() };
    a.send(finished(&id, &nameless, v1::BranchOutcome::Aborted)).await;
    assert_eq!(refusal(&mut a).await.reason, "INVALID_ARGUMENT");
    node.end().await;
}

/// Any instance of the resource may carry out the decision.
#[tokio::test]
async fn another_instance_of_the_resource_may_acknowledge() {
    let (node, mut a, mut b) = Node::with_banks().await;
    let (id, [in_a, in_b], commit) = node.begin_voted([&mut a, &mut b], v1::Wait::Finished).await;
    a.ack_commit(&id, &in_a).await;
    let other = node.participant("bank-b").await;
    assert_ne!(other.instance, b.instance);
    other.finished(&id, &in_b, v1::BranchOutcome::Committed).await;
    let outcome = answer(commit).await;
    assert_eq!((outcome.state(), outcome.unfinished.len()), (v1::OutcomeState::Committed, 0));
    node.end().await;
}

/// D8: for a transaction that is not open and has no record.
#[tokio::test]
async fn an_end_by_hand_that_is_heard_late_is_kept_once() {
    let (node, a) = Node::with_bank().await;
    let id = node.draw().await;
    let gid = Gid::from_slice(&id.gid).unwrap();
    let branch = a.branch(1);
    for _ in 0..3 {
        a.send(finished(&id, &branch, v1::BranchOutcome::HeuristicCommitted)).await;
    }
    until("the heuristic outcome", async || !node.log.heuristics(&[gid]).await.unwrap().is_empty()).await;
    let kept = node.log.heuristics(&[gid]).await.unwrap();
    assert_eq!(kept.len(), 1, "{kept:?}");
    assert_eq!((kept[0].outcome, kept[0].branch.id.number()), (HeuristicOutcome::Committed, 1));
    assert_eq!(kept[0].branch.resource.as_str(), "bank-a");
    // It is not a transaction that must be finished.
    assert_eq!(node.coordinator.transactions_open(), 0);
    assert_eq!(node.log.unrecovered_incarnations().await.unwrap(), []);
    assert_eq!(node.outcome(&id, &[]).await, v1::OutcomeState::NoRecord);
    node.end().await;
}
