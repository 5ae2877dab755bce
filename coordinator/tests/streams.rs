//! Streams that misbehave: they are closed with a reason, and affect no others.

use crate::common::{Node, assert_status, config, one_shot, operation, soon, until, vote, yes};
use pactum_coordinator::Config;
use pactum_proto::v1;
use pactum_proto::v1::coordinator_message::Message as Down;
use tonic::Code;

#[tokio::test]
async fn a_newer_stream_of_the_same_instance_ends_the_older() {
    let (node, mut older) = Node::with_bank().await;
    let mut newer = node.reattach(older.instance, "bank-a").await;
    assert_eq!(older.end_of_stream().await.code(), Code::AlreadyExists);
    node.transaction([&mut newer]).await;
    node.end().await;
}

#[tokio::test]
async fn a_participant_that_does_not_read_is_cut_off_and_others_are_served() {
    let small = Config { outbox_messages_max: 4, ..config() };
    let node = Node::with_config(small).await;
    let mut deaf = node.participant("bank-a").await;
    let mut heard = node.participant("bank-b").await;
    // Operations of 64 KiB fill the flow-control window of a stream that is not read, and then the outbox. The answers
    // in between are not read.
    let payload = vec![7; 64 * 1024];
    let mut submits = Vec::new();
    for _ in 0..64 {
        let large = |branch| v1::Operation { payload: payload.clone(), ..operation(branch, "bank-a") };
        let timeout = Some(std::time::Duration::from_millis(1500).try_into().unwrap());
        let request =
            v1::SubmitRequest { timeout, ..one_shot(&node.draw().await, (1..=3).map(large).collect()) };
        let mut application = node.application().max_encoding_message_size(1 << 20);
        submits.push(tokio::spawn(async move { application.submit(request).await }));
    }
    until("the cut", async || node.participants().await.len() == 1).await;
    node.transaction([&mut heard]).await;
    assert_eq!(deaf.end_of_stream().await.code(), Code::ResourceExhausted);
    for submit in submits {
        let outcome = soon("an outcome", submit).await.unwrap().unwrap().into_inner().outcome.unwrap();
        assert_eq!(outcome.state(), v1::OutcomeState::Aborted);
    }
    node.end().await;
}

#[tokio::test]
async fn an_oversized_message_is_refused() {
    let node = Node::start().await;
    let details = v1::Details { name: "x".repeat(2 * 1024 * 1024), ..v1::Details::default() };
    let request = v1::BeginRequest { details: Some(details), ..v1::BeginRequest::default() };
    let refused = node.application().begin(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::OutOfRange);
    let details = v1::Details { name: "x".repeat(65), ..v1::Details::default() };
    let request = v1::BeginRequest { details: Some(details), ..v1::BeginRequest::default() };
    let refused = node.application().begin(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    node.end().await;
}

#[tokio::test]
async fn g6_a_participant_speaks_only_as_itself() {
    let node = Node::start().await;
    let stranger = uuid::Uuid::now_v7();
    for (instance, resource) in [(stranger, "bank-a"), (uuid::Uuid::nil(), "bank-b")] {
        let mut a = node.participant("bank-a").await;
        let instance = if instance.is_nil() { a.instance } else { instance };
        let (resource, instance) = (resource.to_owned(), instance.as_bytes().to_vec());
        let branch = v1::Branch { resource, instance, ..a.branch(1) };
        a.send(vote(&node.draw().await, &branch, yes())).await;
        match a.next().await {
            Down::Refused(refused) => assert_eq!(refused.error.unwrap().reason, "INVALID_ARGUMENT"),
            other => panic!("a refusal was expected, not {other:?}"),
        }
    }
    node.end().await;
}

#[tokio::test]
async fn malformed_names_are_answered_with_their_field() {
    let node = Node::start().await;
    let id = v1::TransactionId { incarnation: vec![1; 16], gid: vec![1; 15] };
    let request = v1::CommitRequest { id: Some(id), ..v1::CommitRequest::default() };
    let refused = node.application().commit(request).await.unwrap_err();
    assert_status(&refused, Code::InvalidArgument, "gid");
    let facts = pactum_proto::error::ErrorFacts::from_status(&refused);
    assert_eq!(facts.known(), Some(pactum_proto::error::ErrorCode::InvalidArgument));
    node.end().await;
}
