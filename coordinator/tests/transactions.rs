//! The course of one transaction over real gRPC: which messages each peer gets, and in which order.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::common::{Node, Participant, answer, config, evidence, no, one_shot, operation, soon, until, yes};
use pactum_coordinator::Config;
use pactum_coordinator::decision_log::DecisionLog as _;
use pactum_coordinator::decision_log::memory::MemoryLog;
use pactum_core::id::{BranchId, Gid};
use pactum_core::outcome::LookUpResult;
use pactum_proto::v1;
use pactum_proto::v1::coordinator_message::Message as Down;
use pactum_proto::v1::participant_message::Message as Up;
use uuid::Uuid;
use v1::OutcomeState;

#[tokio::test]
async fn two_branches_commit_after_the_decision_is_in_the_log() {
    let (node, mut a, mut b) = Node::with_banks().await;
    let (id, [in_a, in_b], commit) = node.begin_voted([&mut a, &mut b], v1::Wait::Finished).await;
    let decided = a.ack_commit(&id, &in_a).await;
    assert_eq!(node.log.faults().writes(), 1, "one force for one committed transaction (law 3)");
    assert_eq!(decided.evidence, Some(evidence("1")));
    b.ack_commit(&id, &in_b).await;
    let outcome = answer(commit).await;
    assert_eq!(outcome.state(), OutcomeState::Committed);
    assert_eq!((outcome.read_only, outcome.unfinished), (false, vec![]));
    // A5: a repeated Commit gets the same answer.
    let again = answer(node.commit(&id, &[&in_a, &in_b], v1::Wait::Finished)).await;
    assert_eq!(again.state(), OutcomeState::Committed);
    assert_eq!(node.log.faults().writes(), 1);
    node.end().await;
}

#[tokio::test]
async fn with_wait_decision_the_answer_comes_before_any_branch_has_finished() {
    let (node, mut a, mut b) = Node::with_banks().await;
    let (id, [in_a, in_b], commit) = node.begin_voted([&mut a, &mut b], v1::Wait::Decision).await;
    let outcome = answer(commit).await;
    assert_eq!(outcome.state(), OutcomeState::Committed);
    assert_eq!(outcome.unfinished.len(), 2);
    a.ack_commit(&id, &in_a).await;
    b.ack_commit(&id, &in_b).await;
    node.end().await;
}

#[tokio::test]
async fn read_only_branches_write_no_log_and_hear_nothing_more() {
    let (node, mut a, mut b) = Node::with_banks().await;
    let (_, _, commit) = node.begin_commit([&mut a, &mut b], v1::Wait::Finished).await;
    for participant in [&mut a, &mut b] {
        participant.answer_prepare(v1::vote::Vote::ReadOnly(true)).await;
    }
    let outcome = answer(commit).await;
    assert_eq!((outcome.state(), outcome.read_only), (OutcomeState::Committed, true));
    assert_eq!(node.log.faults().writes(), 0);
    node.end().await;
}

#[tokio::test]
async fn one_no_aborts_the_other_branch_with_its_reason_and_without_a_write() {
    let (node, mut a, mut b) = Node::with_banks().await;
    let (id, [in_a, _], commit) = node.begin_commit([&mut a, &mut b], v1::Wait::Finished).await;
    a.vote_commit().await;
    b.answer_prepare(no("no funds")).await;
    a.ack_abort(&id, &in_a).await;
    let outcome = answer(commit).await;
    assert_eq!(outcome.state(), OutcomeState::Aborted);
    let reason = outcome.reason.unwrap();
    assert_eq!(reason.kind(), v1::AbortKind::VotedNo);
    assert!(reason.message.contains("no funds"), "{reason:?}");
    assert_eq!(node.log.faults().writes(), 0, "presumed abort forces nothing (law 3)");
    node.end().await;
}

#[tokio::test]
async fn an_application_aborts_and_a_later_commit_hears_so() {
    let (node, mut a) = Node::with_bank().await;
    let (id, [in_a]) = node.begin([&mut a]).await;
    let request =
        v1::AbortRequest { id: Some(id.clone()), branches: vec![], message: "changed my mind".to_owned() };
    let mut application = node.application();
    let abort = tokio::spawn(async move { application.abort(request).await });
    a.ack_abort(&id, &in_a).await;
    let outcome = answer(abort).await.into_inner().outcome.unwrap();
    assert_eq!(outcome.state(), OutcomeState::Aborted);
    let outcome = answer(node.commit(&id, &[&in_a], v1::Wait::Finished)).await;
    assert_eq!(outcome.state(), OutcomeState::Aborted);
    node.end().await;
}

#[tokio::test]
async fn e10_enlisting_after_commit_was_asked_is_refused() {
    let (node, mut a, mut b) = Node::with_banks().await;
    let (id, [in_a], commit) = node.begin_commit([&mut a], v1::Wait::Finished).await;
    let prepare = a.prepare().await;
    let (_, error) = b.try_enlist(&id, 2).await;
    assert_eq!(error.unwrap().code, tonic::Code::FailedPrecondition as i32);
    a.vote(&prepare, yes()).await;
    a.ack_commit(&id, &in_a).await;
    assert_eq!(answer(commit).await.state(), OutcomeState::Committed);
    node.end().await;
}

#[tokio::test]
async fn law_9_a_branch_that_is_not_named_aborts_the_transaction() {
    let (node, mut a, mut b) = Node::with_banks().await;
    let (id, [in_a, in_b]) = node.begin([&mut a, &mut b]).await;
    let commit = node.commit(&id, &[&in_a], v1::Wait::Finished);
    a.ack_abort(&id, &in_a).await;
    b.ack_abort(&id, &in_b).await;
    let outcome = answer(commit).await;
    assert_eq!(outcome.reason.unwrap().kind(), v1::AbortKind::BranchSetDiffers);
    node.end().await;
}

#[tokio::test]
async fn one_branch_with_a_marker_commits_in_one_phase_and_writes_no_log() {
    let node = Node::start().await;
    let instance = Uuid::now_v7();
    let mut a = Participant::attach(&node, instance, &[("bank-a", true)]).await.unwrap();
    let (id, [in_a], commit) = node.begin_commit([&mut a], v1::Wait::Finished).await;
    assert!(a.prepare().await.one_phase);
    let register = Some(v1::register_answer::Register::Committed(true));
    let told = v1::RegisterAnswer { id: Some(id.clone()), branch: Some(in_a.clone()), register };
    a.send(Up::RegisterAnswer(told)).await;
    assert_eq!(answer(commit).await.state(), OutcomeState::Committed);
    assert_eq!(node.log.faults().writes(), 0);
    node.end().await;
}

#[tokio::test]
async fn a_one_shot_transaction_carries_its_operations_and_may_be_repeated() {
    let (node, mut a, mut b) = Node::with_banks().await;
    let operation =
        |branch, resource: &str| v1::Operation { payload: b"12".to_vec(), ..operation(branch, resource) };
    let id = node.draw().await;
    let request = one_shot(&id, vec![operation(1, "bank-a"), operation(2, "bank-b")]);

    let first = node.submit(request.clone());
    for participant in [&mut a, &mut b] {
        let prepare = participant.vote_commit().await;
        assert_eq!(prepare.operation.unwrap().payload, b"12");
        let branch = prepare.branch.unwrap();
        assert_eq!(branch.instance, participant.instance.as_bytes());
    }
    let (in_a, in_b) = (a.branch(1), b.branch(2));
    a.ack_commit(&id, &in_a).await;
    b.ack_commit(&id, &in_b).await;
    for call in [first, node.submit(request.clone())] {
        assert_eq!(answer(call).await.state(), OutcomeState::Committed);
    }
    let other = v1::SubmitRequest { operations: vec![operation(1, "bank-a")], ..request };
    let refused = soon("the refusal", node.submit(other)).await.unwrap().unwrap_err();
    assert_eq!(refused.code(), tonic::Code::AlreadyExists);
    node.end().await;
}

#[tokio::test]
async fn an_inquiry_waits_while_the_owner_works_and_is_answered_by_what_stands() {
    let (node, mut a, mut b) = Node::with_banks().await;
    let (id, [in_a, in_b], commit) = node.begin_commit([&mut a, &mut b], v1::Wait::Decision).await;
    a.vote_commit().await;
    a.inquire(&id, &in_a).await;
    let told = loop {
        match a.next().await {
            Down::InquiryAnswer(answer) => break answer.answer,
            Down::Prepare(_) => {}
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(told, Some(v1::inquiry_answer::Answer::Wait(true)));
    b.vote_commit().await;
    answer(commit).await;
    a.inquire(&id, &in_a).await;
    let told = loop {
        match a.next().await {
            Down::InquiryAnswer(answer) => break answer.answer,
            Down::Commit(_) | Down::Prepare(_) => {}
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(told, Some(v1::inquiry_answer::Answer::Commit(evidence("1"))));
    a.finished(&id, &in_a, v1::BranchOutcome::Committed).await;
    b.ack_commit(&id, &in_b).await;
    node.end().await;
}

#[tokio::test]
async fn begin_is_idempotent_by_its_request_id_and_hands_out_a_context() {
    let node = Node::start().await;
    let begin = async |request_id: &str| {
        let request = v1::BeginRequest { request_id: request_id.to_owned(), ..v1::BeginRequest::default() };
        node.application().begin(request).await.unwrap().into_inner()
    };
    let (first, again, other) = (begin("x").await, begin("x").await, begin("y").await);
    assert_eq!(first.id, again.id);
    assert_ne!(first.id, other.id);
    assert!(first.context.ends_with("-30000"), "{}", first.context);
    for id in [first.id.unwrap(), other.id.unwrap()] {
        let request = v1::AbortRequest { id: Some(id), ..v1::AbortRequest::default() };
        node.application().abort(request).await.unwrap();
    }
    node.end().await;
}

#[tokio::test]
async fn a_pipeline_welcomes_first_and_answers_many_calls_in_flight() {
    let (node, mut a, mut b) = Node::with_banks().await;
    let (calls, requests) = tokio::sync::mpsc::channel(8);
    let requests = tokio_stream::wrappers::ReceiverStream::new(requests);
    let mut answers = node.application().pipeline(requests).await.unwrap().into_inner();
    let welcome = soon("a welcome", answers.message()).await.unwrap().unwrap().welcome.unwrap();
    assert_eq!(welcome.incarnation, a.welcome.incarnation);
    let mut batch = v1::PipelineRequest::default();
    let mut ids = Vec::new();
    for number in 0..100 {
        let id = v1::TransactionId {
            incarnation: welcome.incarnation.clone(),
            gid: Uuid::now_v7().as_bytes().to_vec(),
        };
        let branches = vec![a.branch(1), b.branch(2)];
        let commit = v1::CommitRequest { id: Some(id.clone()), branches, ..v1::CommitRequest::default() };
        let call = Some(v1::pipeline_call::Call::Commit(commit));
        batch.calls.push(v1::PipelineCall { call_id: number, call });
        ids.push(id);
    }
    let malformed = v1::CommitRequest::default();
    batch
        .calls
        .push(v1::PipelineCall { call_id: 100, call: Some(v1::pipeline_call::Call::Commit(malformed)) });
    calls.send(batch).await.unwrap();
    let serve = async |participant: &mut Participant, number| {
        let branch = participant.branch(number);
        // A set, because a Commit may come twice.
        let mut finished = std::collections::BTreeSet::new();
        while finished.len() < 100 {
            match participant.next().await {
                Down::Prepare(prepare) => {
                    participant.vote(&prepare, yes()).await;
                }
                Down::Commit(commit) => {
                    let id = commit.id.unwrap();
                    participant.finished(&id, &branch, v1::BranchOutcome::Committed).await;
                    finished.insert(id.gid);
                }
                other => panic!("{other:?}"),
            }
        }
    };
    tokio::join!(serve(&mut a, 1), serve(&mut b, 2));
    let mut committed = 0;
    while committed < 100 {
        for answer in soon("answers", answers.message()).await.unwrap().unwrap().answers {
            match answer.answer.unwrap() {
                v1::pipeline_answer::Answer::Outcome(outcome) => {
                    assert_eq!(outcome.state(), OutcomeState::Committed);
                    committed += 1;
                }
                v1::pipeline_answer::Answer::Error(error) => {
                    assert_eq!((answer.call_id, error.code), (100, tonic::Code::InvalidArgument as i32));
                }
            }
        }
    }
    node.end().await;
}

/// As `transactions.proto` specifies.
#[tokio::test]
async fn a_timeout_above_an_hour_is_taken_as_an_hour() {
    let node = Node::start().await;
    let timeout = Some(prost_types::Duration { seconds: 7200, nanos: 0 });
    let request = v1::BeginRequest { timeout, ..v1::BeginRequest::default() };
    let interactive = node.application().begin(request).await.unwrap().into_inner().id.unwrap();
    let mut bank = node.participant("bank-a").await;
    let submitted = node.draw().await;
    let request = v1::SubmitRequest { timeout, ..one_shot(&submitted, vec![operation(1, "bank-a")]) };
    let submitting = node.submit(request);
    let prepare = bank.prepare().await;
    for id in [interactive, submitted] {
        let left = node.inspect(&id).await.time_left.unwrap();
        assert!((3000..=3600).contains(&left.seconds), "{left:?}");
    }
    bank.vote(&prepare, v1::vote::Vote::ReadOnly(true)).await;
    submitting.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_submit_under_the_floor_runs_nothing_and_is_forgotten_law_7() {
    let log = MemoryLog::new();
    let old = Uuid::now_v7();
    log.raise_floor(Gid::from_uuid(Uuid::now_v7())).await.unwrap();
    let node = Node::with(config(), log).await;
    let bank = node.participant("bank-a").await;
    let id = v1::TransactionId { gid: old.as_bytes().to_vec(), ..node.draw().await };
    let outcome = answer(node.submit(one_shot(&id, vec![operation(1, "bank-a")]))).await;
    assert_eq!(outcome.state(), OutcomeState::Forgotten);
    drop(bank);
    node.end().await;
}

/// An application of the first release makes gids from its own clock, or from the floor in the Welcome if that is
/// later.
#[tokio::test]
async fn transactions_of_a_clock_that_is_a_year_behind_commit_and_are_forgotten_in_time() {
    let config = Config { retention: Duration::from_millis(100), ..config() };
    let node = Node::with_config(config).await;
    let (mut a, mut b) = node.banks().await;
    let floor = Gid::from_slice(&a.welcome.floor).unwrap();
    let clock = SystemTime::now() - Duration::from_hours(24 * 365);
    let clock = clock.duration_since(UNIX_EPOCH).unwrap();
    let millis = u64::try_from(clock.as_millis()).unwrap().max(floor.millis() + 1);
    let gid = uuid::Builder::from_unix_timestamp_millis(millis, &rand::random()).into_uuid();
    let id = v1::TransactionId { gid: gid.as_bytes().to_vec(), ..node.draw().await };
    let (in_a, in_b) = (a.enlist(&id, 1).await, b.enlist(&id, 2).await);
    node.commits(&id, [(&mut a, &in_a), (&mut b, &in_b)]).await;
    until("the log forgetting it", async || {
        node.log.look_up(&[Gid::from_uuid(gid)]).await.unwrap() == [LookUpResult::Forgotten]
    })
    .await;
    node.end().await;
}

#[tokio::test]
async fn the_cause_of_a_no_does_not_depend_on_its_resource_or_its_length() {
    let node = Node::start().await;
    let mut participant = node.participant("deadlock").await;
    let lone_commit = v1::AbortCause::LoneCommit.into();
    for (kind, exact_kind) in [(v1::AbortKind::LockTimeout, 0), (v1::AbortKind::LocalFailure, lone_commit)] {
        let (_, _, commit) = node.begin_commit([&mut participant], v1::Wait::Finished).await;
        let prepare = participant.prepare().await;
        let reason = v1::AbortReason {
            kind: kind.into(),
            message: "x".repeat(512),
            exact_kind,
            ..v1::AbortReason::default()
        };
        participant.vote(&prepare, v1::vote::Vote::Abort(reason)).await;
        let told = answer(commit).await.reason.unwrap();
        assert_eq!((told.kind(), told.exact_kind), (kind, exact_kind), "{told:?}");
    }
    node.end().await;
}

#[tokio::test]
async fn branches_for_calls_do_not_count_against_the_limit() {
    let (node, mut bank) = Node::with_bank().await;
    let id = node.draw().await;
    let mut branches = vec![bank.enlist(&id, 1).await];
    for number in 0..300 {
        branches.push(bank.enlist(&id, BranchId::for_call(number).number()).await);
    }
    let named: Vec<_> = branches.iter().collect();
    let commit = node.commit(&id, &named, v1::Wait::Finished);
    assert_eq!(bank.vote_commit().await.branch.unwrap().id, 1);
    for _ in 1..branches.len() {
        bank.answer_prepare(v1::vote::Vote::ReadOnly(true)).await;
    }
    bank.ack_commit(&id, &branches[0]).await;
    assert_eq!(answer(commit).await.state(), OutcomeState::Committed);
    assert_eq!(node.outcome(&id, &named).await, OutcomeState::Committed);
    node.end().await;
}
