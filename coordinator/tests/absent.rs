//! A participant or the log is unavailable: callers learn it soon, and what is known is still answered.

use std::time::Duration;

use crate::common::{Node, answer, config, soon, until, yes};
use pactum_coordinator::Config;
use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_proto::error::{ErrorCode, ErrorFacts};
use pactum_proto::v1;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use v1::OutcomeState;

async fn node(grace: Duration) -> Node {
    Node::with_config(Config { participant_grace: grace, ..config() }).await
}

const SHORT: Duration = Duration::from_millis(200);

/// C1: the participant leaves before its vote. The transaction aborts long before its deadline of thirty seconds.
#[tokio::test]
async fn c1_a_participant_that_goes_before_its_vote_aborts_soon() {
    let node = node(SHORT).await;
    let (mut a, mut b) = node.banks().await;
    let (id, [in_a, _], commit) = node.begin_commit([&mut a, &mut b], v1::Wait::Decision).await;
    a.vote_commit().await;
    b.prepare().await;
    drop(b);
    a.ack_abort(&id, &in_a).await;
    let outcome = answer(commit).await;
    assert_eq!(outcome.state(), OutcomeState::Aborted);
    assert_eq!(outcome.reason.unwrap().kind(), v1::AbortKind::NotAttached);
    node.end().await;
}

/// C3: the participant leaves after its vote. The vote remains valid, and the commit waits for it.
#[tokio::test]
async fn c3_a_participant_that_goes_after_its_vote_is_waited_for() {
    let node = node(SHORT).await;
    let (mut a, mut b) = node.banks().await;
    let (id, [in_a, in_b], commit) = node.begin_commit([&mut a, &mut b], v1::Wait::Finished).await;
    let prepare = a.prepare().await;
    b.vote_commit().await;
    until("its vote", async || node.inspect(&id).await.waits_for.starts_with("votes of bank-a;")).await;
    let instance = b.instance;
    b.leave(&node).await;
    // Longer than the grace, with the other vote still missing.
    tokio::time::sleep(SHORT * 3).await;
    a.vote(&prepare, yes()).await;
    a.ack_commit(&id, &in_a).await;
    let mut b = node.reattach(instance, "bank-b").await;
    b.ack_commit(&id, &in_b).await;
    assert_eq!(answer(commit).await.state(), OutcomeState::Committed);
    node.end().await;
}

/// Only the stream broke. The participant reconnects within the grace, and votes.
#[tokio::test]
async fn a_participant_that_is_back_within_the_grace_has_missed_nothing() {
    let node = node(Duration::from_secs(2)).await;
    let (mut a, mut b) = node.banks().await;
    let (id, [in_a, in_b], commit) = node.begin_commit([&mut a, &mut b], v1::Wait::Finished).await;
    a.vote_commit().await;
    b.prepare().await;
    let instance = b.instance;
    b.leave(&node).await;
    let mut b = node.reattach(instance, "bank-b").await;
    // Longer than the grace, which must have no effect any more.
    tokio::time::sleep(Duration::from_millis(2500)).await;
    b.vote_commit().await;
    a.ack_commit(&id, &in_a).await;
    b.ack_commit(&id, &in_b).await;
    assert_eq!(answer(commit).await.state(), OutcomeState::Committed);
    node.end().await;
}

async fn is_healthy(node: &Node, service: &str) -> bool {
    let request = HealthCheckRequest { service: service.to_owned() };
    let answer = HealthClient::new(node.channel.clone()).check(request).await.unwrap().into_inner();
    answer.status() == tonic_health::ServingStatus::Serving.into()
}

/// B3: new commits are refused at once with the log's error. Outcomes in memory are still answered, pending decisions
/// are delivered, and service resumes by itself.
#[tokio::test]
async fn b3_while_the_log_cannot_be_written_all_else_is_served() {
    let log = MemoryLog::new();
    let node = Node::with(config(), log.clone()).await;
    let (mut a, mut b) = node.banks().await;
    let mut slow = node.participant("bank-c").await;
    let mut committed = Vec::new();
    for other in [&mut b, &mut slow] {
        let (id, [in_a, in_other], commit) = node.begin_voted([&mut a, other], v1::Wait::Decision).await;
        a.ack_commit(&id, &in_a).await;
        assert_eq!(answer(commit).await.state(), OutcomeState::Committed);
        committed.push((id, in_a, in_other));
    }
    let (ended, _, in_b) = &committed[0];
    b.ack_commit(ended, in_b).await;
    until("its end", async || node.coordinator.transactions_open() == 1).await;

    let (id, [in_a, in_b]) = node.begin([&mut a, &mut b]).await;
    log.faults().refuse_connections(true);
    until("the news", async || !is_healthy(&node, "pactum.ready").await).await;
    assert!(is_healthy(&node, "pactum.v1.TransactionsService").await, "outcomes are still told");
    let refused =
        soon("a refusal", node.commit(&id, &[&in_a, &in_b], v1::Wait::Finished)).await.unwrap().unwrap_err();
    let facts = ErrorFacts::from_status(&refused);
    assert_eq!(facts.known(), Some(ErrorCode::LogUnavailable));
    assert!(facts.retry_after.is_some(), "{facts:?}");
    assert!(facts.message.contains("as ordered"), "the log's own words: {facts:?}");
    let info = node.info().await;
    assert!(!info.log_available && info.log_problem.contains("as ordered"), "{info:?}");

    // One that has ended, one that has not, and a repeated Commit of the first (A5).
    for (id, in_a, in_other) in &committed {
        assert_eq!(node.outcome(id, &[in_a, in_other]).await, OutcomeState::Committed);
    }
    let (ended, in_a, in_b) = &committed[0];
    let repeated = soon("the answer", node.commit(ended, &[in_a, in_b], v1::Wait::Finished)).await.unwrap();
    assert_eq!(repeated.unwrap().state(), OutcomeState::Committed);
    let (undelivered, _, in_slow) = &committed[1];
    slow.ack_commit(undelivered, in_slow).await;

    log.faults().refuse_connections(false);
    until("the good news", async || is_healthy(&node, "pactum.ready").await).await;
    let in_a = a.branch(1);
    let in_b = b.branch(2);
    node.commits(&id, [(&mut a, &in_a), (&mut b, &in_b)]).await;
    node.end().await;
}

/// A5, A13: a coordinator that stops or is overloaded still answers from memory.
#[tokio::test]
async fn a5_a_repeated_commit_is_answered_from_memory_while_draining_and_when_full() {
    let node = Node::with_config(Config { transactions_open_max: 1, shards: 1, ..config() }).await;
    let mut a = node.participant("bank-a").await;
    let (id, [in_a]) = node.transaction([&mut a]).await;
    // The only open transaction that is allowed. It also keeps the drain from finishing.
    let (open, [in_open]) = node.begin([&mut a]).await;
    let ask = |id: &v1::TransactionId| {
        let (id, branches) = (Some(id.clone()), vec![in_a.clone()]);
        let request = v1::CommitRequest { id, branches, ..v1::CommitRequest::default() };
        let mut application = node.application();
        async move { application.commit(request).await.map(|answer| answer.into_inner().outcome.unwrap()) }
    };
    let fresh = node.draw().await;
    assert_eq!(ask(&fresh).await.unwrap_err().code(), tonic::Code::ResourceExhausted);
    assert_eq!(ask(&id).await.unwrap().state(), OutcomeState::Committed);
    let (again, new) = (ask(&id), ask(&fresh));
    let begin = node.application();
    let stop = tokio::spawn(node.coordinator.stop());
    until("the drain", async || {
        let refused = begin.clone().begin(v1::BeginRequest::default()).await;
        ErrorFacts::from_status(&refused.unwrap_err()).known() == Some(ErrorCode::Draining)
    })
    .await;
    assert_eq!(again.await.unwrap().state(), OutcomeState::Committed);
    assert_eq!(ErrorFacts::from_status(&new.await.unwrap_err()).known(), Some(ErrorCode::Draining));
    let request = v1::AbortRequest { id: Some(open.clone()), ..v1::AbortRequest::default() };
    let abort = tokio::spawn(async move { begin.clone().abort(request).await });
    a.ack_abort(&open, &in_open).await;
    answer(abort).await;
    soon("the stop", stop).await.unwrap().unwrap();
}
