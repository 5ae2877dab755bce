//! One-shot transactions against a real gRPC server whose answers are scripted.
//!
//! The same work may get a second gid only if nothing can happen under the first.

use std::time::Duration;

use crate::script::{
    Coordinator, Greeting, Reply, SHORT, aborted, committed, connected, gid, gids, id, in_turn, incarnation,
    pending, refused, refused_for_now, simulated, welcome, with_failing_owner,
};
use pactum::{AbortKind, Certainty, CommitError, Gid};
use pactum_core::coordinator::TransactionOutcome;
use pactum_proto::error::ErrorCode;
use pactum_proto::v1::pipeline_call::Call;

#[tokio::test]
async fn every_operation_travels_in_one_request() {
    let (coordinator, pactum) = connected(|_, _| committed()).await;
    let submit = pactum.submit().name("transfer").operation("bank-a", "debit", b"1".as_slice());
    let outcome = submit.operation("bank-b", "credit", "2").outcome().await.unwrap();
    assert!(outcome.is_committed());
    let calls = coordinator.calls();
    let [Call::Submit(submit)] = &calls[..] else { panic!("{calls:?}") };
    let operations: Vec<_> = submit
        .operations
        .iter()
        .map(|it| (it.branch, it.resource.as_str(), it.name.as_str(), &it.payload[..]))
        .collect();
    assert_eq!(operations, [(1, "bank-a", "debit", &b"1"[..]), (2, "bank-b", "credit", b"2")]);
    assert_eq!(submit.details.as_ref().unwrap().name, "transfer");
}

#[tokio::test]
async fn a_lost_answer_is_asked_for_with_the_same_gid_and_body() {
    let (coordinator, pactum) = connected(in_turn([Reply::Cut, Reply::Cut, pending(), committed()])).await;
    pactum.submit().operation("bank-a", "debit", "1").await.unwrap();
    let calls = coordinator.calls();
    assert_eq!((calls.len(), gids(&calls).len()), (4, 1));
    for call in &calls {
        let Call::Submit(submit) = call else { panic!("{call:?}") };
        assert_eq!(submit.operations[0].payload[..], b"1"[..]);
    }
}

#[tokio::test]
async fn a_gid_that_certainly_never_started_is_replaced() {
    let (coordinator, pactum) = connected(in_turn([refused(ErrorCode::TooOldToStart), committed()])).await;
    pactum.submit().operation("bank-a", "debit", "1").await.unwrap();
    let calls = coordinator.calls();
    assert_eq!((calls.len(), gids(&calls).len()), (2, 2));
}

#[tokio::test]
async fn a_gid_that_may_have_arrived_is_never_replaced() {
    // The first delivery may be running, whatever the refusal of the second says.
    for found in [true, false] {
        let (coordinator, pactum) = connected(move |number, _| match number {
            0 => Reply::Cut,
            1 => refused(ErrorCode::TooOldToStart),
            _ if found => committed(),
            _ => Reply::Outcome(TransactionOutcome::NoRecord),
        })
        .await;
        let result = pactum.submit().operation("bank-a", "debit", "1").outcome().await;
        let calls = coordinator.calls();
        assert_eq!((calls.len(), gids(&calls).len()), (3, 1));
        assert!(matches!(calls[2], Call::GetTransaction(_)));
        match result {
            Ok(outcome) => assert!(found && outcome.is_committed()),
            Err(error) => assert!(!found && matches!(error, CommitError::NoRecord { .. }), "{error}"),
        }
    }
}

#[tokio::test]
async fn an_incarnation_that_ended_before_anything_was_sent_is_left_for_the_next() {
    // The coordinator refuses for now, and then returns as another incarnation.
    let (first, second) = (incarnation(1), incarnation(2));
    let greeting = welcome(Some(first), Gid::NIL);
    let coordinator = Coordinator::start_with(first, greeting, move |_, call| {
        assert!(matches!(call, Call::Submit(_)), "{call:?}");
        if id(call).incarnation == second { committed() } else { refused_for_now(ErrorCode::Starting) }
    })
    .await;
    let pactum = coordinator.connect().await;
    let submit = tokio::spawn(pactum.submit().operation("bank-a", "debit", "1").outcome());
    coordinator.wait_for_calls(2).await;
    coordinator.greet(welcome(Some(second), Gid::NIL));
    assert!(submit.await.unwrap().unwrap().is_committed());
}

#[tokio::test]
async fn a_submit_that_may_have_arrived_asks_the_others_for_the_same_gid() {
    let (owner, other, pactum) = with_failing_owner(|_, _| aborted(AbortKind::OwnerEnded)).await;
    let submit = tokio::spawn(pactum.submit().operation("bank-a", "debit", "1").outcome());
    let first = owner.wait_for_calls(1).await;
    owner.greet(Greeting::Refuse);
    let outcome = submit.await.unwrap().unwrap();
    assert_eq!(outcome.abort_reason().unwrap().kind, AbortKind::OwnerEnded);
    assert_eq!(gids(&other.calls()), gids(&first));
}

#[tokio::test(start_paused = true)]
async fn past_the_deadline_the_outcome_is_unknown() {
    let (coordinator, pactum) = simulated(|_, _| Reply::Silence).await;
    let submit = pactum.submit().operation("bank-a", "debit", "1").timeout(SHORT);
    let error = submit.outcome().await.unwrap_err();
    assert_eq!(error.certainty(), Certainty::MayHaveHappened);
    assert_eq!(error.id().unwrap().gid, gid(&coordinator.calls()[0]));
}

#[tokio::test]
async fn large_submits_are_spread_over_messages_under_the_limit() {
    let (coordinator, pactum) = connected(|_, _| committed()).await;
    let payload = vec![7_u8; 65_536];
    let submits = (0..12).map(|_| {
        let submit = pactum.submit().operation("bank-a", "debit", payload.clone());
        let submit = submit.operation("bank-b", "credit", payload.clone());
        submit.operation("bank-c", "credit", payload.clone()).outcome()
    });
    for outcome in futures::future::join_all(submits).await {
        assert!(outcome.unwrap().is_committed());
    }
    for message in coordinator.messages() {
        let operations = message.iter().flat_map(|call| match call {
            Call::Submit(submit) => &submit.operations,
            Call::Commit(_) | Call::Abort(_) | Call::GetTransaction(_) => panic!("{call:?}"),
        });
        assert!(operations.map(|it| it.payload.len()).sum::<usize>() <= 1 << 20);
    }
}

#[tokio::test]
async fn what_breaks_a_limit_is_refused_before_anything_is_sent() {
    let (coordinator, pactum) = connected(|_, _| Reply::Silence).await;
    let mut many = pactum.submit();
    let mut heavy = pactum.submit();
    for _ in 0..65 {
        many = many.operation("bank-a", "debit", "");
    }
    for _ in 0..5 {
        heavy = heavy.operation("bank-a", "debit", vec![0; 65_536]);
    }
    let submits = [
        pactum.submit(),
        many,
        heavy,
        pactum.submit().operation("", "debit", ""),
        pactum.submit().operation("Bank", "debit", ""),
        pactum.submit().operation("bank-a", "", ""),
        pactum.submit().operation("bank-a", "de bit", ""),
        pactum.submit().operation("bank-a", "debit", vec![0; 65_537]),
        pactum.submit().operation("bank-a", "debit", "").timeout(Duration::ZERO),
    ];
    for submit in submits {
        let error = submit.outcome().await.unwrap_err();
        assert!(matches!(error, CommitError::InvalidInput(_)), "{error}");
    }
    assert_eq!(coordinator.calls(), []);
}
