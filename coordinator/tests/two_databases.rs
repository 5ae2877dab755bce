//! Two databases with one resource name: during a migration of a service, or by mistake.

use crate::common::{Node, Participant, acts, answer, until};
use pactum_proto::error::ErrorCode;
use pactum_proto::v1;
use pactum_proto::v1::coordinator_message::Message as Down;
use pactum_proto::v1::outages_service_client::OutagesServiceClient;
use pactum_proto::v1::participant_message::Message as Up;
use uuid::Uuid;

/// A participant with a different database, which has replaced these ones.
async fn on_another(node: &Node, resource: (&str, bool), replaces: &[&str]) -> Participant {
    let another = |hello: &mut v1::Hello| {
        let registration = &mut hello.resources[0];
        "another database".clone_into(&mut registration.identity);
        registration.replaces = replaces.iter().map(|&identity| identity.to_owned()).collect();
    };
    Participant::attach_saying(node, Uuid::now_v7(), &[resource], another).await.unwrap()
}

/// Waits until a decision was sent several times.
async fn attempts(node: &Node, id: &v1::TransactionId) {
    until("further attempts", async || node.inspect(id).await.branches[0].attempts > 4).await;
}

#[tokio::test]
async fn a_decision_goes_to_no_other_database_of_the_same_name() {
    let node = Node::start().await;
    let mut enlisted = node.participant("bank").await;
    let mut other = on_another(&node, ("bank", false), &[]).await;
    let (id, [branch], commit) = node.begin_voted([&mut enlisted], v1::Wait::Decision).await;
    assert_eq!(answer(commit).await.state(), v1::OutcomeState::Committed);
    // Its process ends before it has committed the branch. The decision is sent again and again.
    drop(enlisted);
    attempts(&node, &id).await;
    // The first message to the other database's participant is about a branch of its own.
    node.transaction([&mut other]).await;
    // Another process with the right database finishes the branch.
    let mut same = node.participant("bank").await;
    same.ack_commit(&id, &branch).await;
    node.end().await;
}

#[tokio::test]
async fn a_database_that_has_taken_the_place_of_another_gets_its_decisions_once_nobody_works_there() {
    let node = Node::start().await;
    let mut enlisted = node.participant("bank").await;
    let former = node.participant("bank").await;
    let mut next = on_another(&node, ("bank", false), &["bank-id"]).await;
    let (id, [branch], commit) = node.begin_voted([&mut enlisted], v1::Wait::Decision).await;
    answer(commit).await;
    drop(enlisted);
    attempts(&node, &id).await;
    // Its first message is about a branch of its own.
    let own = node.draw().await;
    next.enlist(&own, 1).await;
    drop(former);
    next.ack_commit(&id, &branch).await;
}

/// The wrong one would record an abort, and report it.
#[tokio::test]
async fn a_register_is_asked_of_neither_of_two_databases_while_it_is_not_known_whose_it_is() {
    let node = Node::start().await;
    let mut right = Participant::attach(&node, Uuid::now_v7(), &[("bank", true)]).await.unwrap();
    let wrong = on_another(&node, ("bank", true), &[]).await;
    // The process that enlisted it and its coordinator both died in a power cut.
    let id = v1::TransactionId { incarnation: vec![7; 16], ..node.draw().await };
    let branch = v1::Branch { instance: vec![8; 16], ..right.branch(1) };
    assert_eq!(node.outcome(&id, &[&branch]).await, v1::OutcomeState::Unknown);
    // Its first message is the answer to this.
    let own = node.draw().await;
    right.enlist(&own, 2).await;
    drop(wrong);
    let asked = async {
        until("a definite outcome", async || {
            node.outcome(&id, &[&branch]).await == v1::OutcomeState::Committed
        })
        .await;
    };
    let answers = async {
        loop {
            if let Down::Settle(settle) = right.next().await {
                let register = Some(v1::register_answer::Register::Committed(true));
                let answer = v1::RegisterAnswer { id: settle.id, branch: settle.branch, register };
                right.send(Up::RegisterAnswer(answer)).await;
            }
        }
    };
    tokio::select! {
        () = asked => {}
        () = answers => {}
    }
}

#[tokio::test]
async fn an_operator_gives_up_the_branch_of_a_lost_store_but_not_that_of_a_database() {
    for (execution, is_store) in [("store", true), ("1", false)] {
        let node = Node::start().await;
        let (mut bank, mut site) = (node.participant("bank").await, node.participant("site").await);
        let (id, [outer, _], commit) = node.begin_commit([&mut bank, &mut site], v1::Wait::Decision).await;
        bank.vote_commit().await;
        let evidence = v1::Evidence { execution: execution.to_owned(), anchor: "site-identity".to_owned() };
        site.answer_prepare(v1::vote::Vote::Commit(evidence)).await;
        answer(commit).await;
        drop(bank);

        let give_up = || acts::overrule(&id.gid, "site", false);
        if is_store {
            assert_eq!(
                node.refusal_of(give_up()).await,
                Some(ErrorCode::ParticipantSilent),
                "it may be slow"
            );
            let report = v1::ReportOutageRequest {
                instance: site.instance.as_bytes().to_vec(),
                resource: site.resource.clone(),
                problem: String::from("no such folder"),
            };
            OutagesServiceClient::new(node.channel.clone()).report_outage(report).await.unwrap();
            assert_eq!(node.refusal_of(give_up()).await, None, "a store can be lost while its service runs");
        }
        drop(site);
        let _empty = on_another(&node, ("site", false), &[]).await;
        if !is_store {
            assert_eq!(node.refusal_of(give_up()).await, Some(ErrorCode::ParticipantSilent));
            continue;
        }

        until("the offer", async || node.refusal_of(give_up()).await.is_none()).await;
        let done = node.act(give_up(), "its disk is lost").await.unwrap();
        assert_eq!(done.transaction.unwrap().heuristic(), v1::BranchOutcome::HeuristicHazard);
        assert!(node.audit().await[0].plan.starts_with("Give up"));
        assert!(node.refusal_of(give_up()).await.is_some(), "it has ended");
        node.participant("bank").await.ack_commit(&id, &outer).await;
    }
}
