//! The rule of `pactum/v1/types.proto` for messages that a coordinator cannot accept: only that message is refused, its
//! sender is told why, and no other peer is affected.

mod any_sequence;
mod calls;
mod of_participants;

use crate::common::{Node, Participant, answer, vote, yes};
use pactum_proto::v1;
use pactum_proto::v1::coordinator_message::Message as Down;
use pactum_proto::v1::participant_message::Message as Up;
use prost::Message as _;
use uuid::Uuid;

/// The fields of a oneof, from the descriptors. The tables here must have a row for each.
fn kinds(message: &str) -> Vec<String> {
    let set = prost_types::FileDescriptorSet::decode(pactum_proto::FILE_DESCRIPTOR_SET).unwrap();
    let mut messages = set.file.into_iter().flat_map(|file| file.message_type);
    let found = messages.find(|found| found.name() == message).unwrap();
    let of_oneof = found.field.iter().filter(|field| field.oneof_index.is_some());
    let mut kinds: Vec<String> = of_oneof.map(|field| field.name().to_owned()).collect();
    kinds.sort_unstable();
    kinds
}

/// A message of an unknown kind, as from a later version.
fn of_a_later_version() -> Vec<u8> {
    let mut message = vec![0xfa, 0x3e];
    message.extend([3, 1, 2, 3]);
    message
}

/// Checks that this participant can still commit a transaction on the same stream.
async fn commits(node: &Node, participant: &mut Participant) {
    let id = node.draw().await;
    let branch = participant.enlist(&id, rand::random()).await;
    node.commits(&id, [(participant, &branch)]).await;
}

async fn refused(participant: &mut Participant) -> v1::Refused {
    loop {
        match participant.next().await {
            Down::Refused(refused) => return refused,
            // A Prepare may be repeated before its vote arrives.
            Down::Abort(_) | Down::Prepare(_) => {}
            other => panic!("a refusal was expected, not {other:?}"),
        }
    }
}

#[tokio::test]
async fn a_message_of_a_newer_participant_is_refused_and_its_stream_lives() {
    let (node, mut newer) = Node::with_bank().await;
    newer.send_encoded(&[of_a_later_version()]).await;
    let told = refused(&mut newer).await;
    let error = told.error.unwrap();
    assert_eq!((told.kind.as_str(), error.reason.as_str()), ("", "INVALID_ARGUMENT"));
    assert!(error.message.contains("kind 1007"), "{error:?}");
    commits(&node, &mut newer).await;
    node.end().await;
}

#[tokio::test]
async fn a_participant_of_the_first_release_is_sent_no_kind_that_it_does_not_know() {
    let node = Node::start().await;
    let first_release = |hello: &mut v1::Hello| hello.features.clear();
    let mut older =
        Participant::attach_saying(&node, Uuid::now_v7(), &[("bank-a", false)], first_release).await.unwrap();
    older.send_encoded(&[of_a_later_version(), Vec::new()]).await;
    // This fails if any unexpected message arrives.
    commits(&node, &mut older).await;
    node.end().await;
}

#[tokio::test]
async fn a_malformed_vote_aborts_its_transaction_with_the_cause_and_no_other() {
    let (node, mut bank) = Node::with_bank().await;
    let (bad, good) = (node.draw().await, node.draw().await);
    let (bad_branch, good_branch) = (bank.enlist(&bad, 1).await, bank.enlist(&good, 2).await);
    let bad_commit = node.commit(&bad, &[&bad_branch], v1::Wait::Decision);
    let asked = bank.prepare().await;
    let evidence = v1::Evidence { execution: "x".repeat(129), anchor: String::new() };
    bank.vote(&asked, v1::vote::Vote::Commit(evidence)).await;
    let told = refused(&mut bank).await;
    assert_eq!((told.kind.as_str(), &told.id, &told.branch), ("vote", &Some(bad.clone()), &Some(bad_branch)));
    let outcome = answer(bad_commit).await;
    assert_eq!(outcome.state(), v1::OutcomeState::Aborted);
    let reason = outcome.reason.unwrap().message;
    assert!(reason.contains("bank-a") && reason.contains("evidence.execution"), "{reason}");
    bank.finished(&bad, &asked.branch.unwrap(), v1::BranchOutcome::Aborted).await;
    // The stream's open transaction continues.
    node.commits(&good, [(&mut bank, &good_branch)]).await;
    node.end().await;
}

#[tokio::test]
async fn who_votes_for_a_branch_that_is_not_part_of_its_transaction_hears_why_not() {
    let (node, mut bank) = Node::with_bank().await;
    let (id, [branch]) = node.begin([&mut bank]).await;
    bank.send(vote(&id, &bank.branch(2), yes())).await;
    let told = refused(&mut bank).await;
    assert_eq!((told.kind.as_str(), told.id.as_ref()), ("vote", Some(&id)));
    assert_eq!(told.branch, Some(bank.branch(2)));
    assert_eq!(told.error.unwrap().reason, "UNEXPECTED_MESSAGE");
    assert_eq!(node.coordinator.violations(), 1);
    // An unreadable message does not abort the transaction either.
    bank.send(Up::Vote(v1::Vote { id: Some(id.clone()), branch: Some(bank.branch(2)), vote: None })).await;
    assert_eq!(refused(&mut bank).await.error.unwrap().reason, "INVALID_ARGUMENT");
    node.commits(&id, [(&mut bank, &branch)]).await;
}

#[tokio::test]
async fn a_call_without_a_readable_id_ends_its_stream_and_no_other_call_gets_its_answer() {
    let node = Node::start().await;
    for broken in [vec![1 << 3 | 2, 0], vec![1 << 3, 0x80]] {
        let mut pipeline = calls::Pipeline::open(&node).await;
        pipeline.send([broken]).await;
        assert_eq!(pipeline.end().await.code(), tonic::Code::InvalidArgument);
    }
    node.end().await;
}

#[tokio::test]
async fn a_batch_that_cannot_be_split_is_refused_as_invalid() {
    let node = Node::start().await;
    // Field 1 is a number instead of a list of calls.
    let batch = tokio_stream::once(pactum_proto::batches::CallId { call_id: 1 });
    let mut client = tonic::client::Grpc::new(node.channel.clone());
    client.ready().await.unwrap();
    let path = http::uri::PathAndQuery::from_static("/pactum.v1.TransactionsService/Pipeline");
    let codec = tonic_prost::ProstCodec::<_, v1::PipelineResponse>::default();
    let mut down = client.streaming(tonic::Request::new(batch), path, codec).await.unwrap().into_inner();
    let status = loop {
        match down.message().await {
            Ok(batch) => assert!(batch.is_some(), "the stream has ended without an error"),
            Err(status) => break status,
        }
    };
    assert_eq!(status.code(), tonic::Code::InvalidArgument);
    node.end().await;
}

#[tokio::test]
async fn a_call_that_cannot_be_decoded_is_answered_and_those_beside_it_too() {
    let node = Node::start().await;
    let mut pipeline = calls::Pipeline::open(&node).await;
    let id = node.draw().await;
    let get = v1::GetTransactionRequest { id: Some(id), branches: Vec::new() };
    let get = v1::PipelineCall { call_id: 8, call: Some(v1::pipeline_call::Call::GetTransaction(get)) };
    // Field 2, the commit, is a number instead of a message.
    let broken = vec![1 << 3, 7, 2 << 3, 1];
    pipeline.send([broken, get.encode_to_vec()]).await;
    for _ in 0..2 {
        let answer = pipeline.next().await;
        match (answer.call_id, answer.answer.unwrap()) {
            (7, v1::pipeline_answer::Answer::Error(error)) => assert_eq!(error.reason, "INVALID_ARGUMENT"),
            (8, v1::pipeline_answer::Answer::Outcome(_)) => {}
            other => panic!("{other:?}"),
        }
    }
    drop(pipeline);
    node.end().await;
}
