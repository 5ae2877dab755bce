//! Interactive transactions against a real gRPC server whose answers are scripted.
//!
//! The tests compare exactly what the server received. A repeated commit has the same gid and the same
//! branches, and no work is sent under two gids.

use std::time::Duration;

use crate::network::Network;
use crate::script::{
    Coordinator, Greeting, LONG, Reply, SHORT, aborted, branch, branches, committed, connected, gid, gids,
    in_turn, incarnation, pending, refused, refused_for_now, simulated, welcome, with_failing_owner,
};
use pactum::{
    AbortKind, Certainty, CommitError, ConnectError, Gid, Incarnation, Outcome, Pactum, Standing, Transaction,
};
use pactum_core::coordinator::TransactionOutcome;
use pactum_proto::error::{ErrorCode, call_error};
use pactum_proto::v1;
use pactum_proto::v1::pipeline_call::Call;
use pactum_test_kit::assert_fails;
use pactum_test_kit::wait::within;
use uuid::Uuid;

async fn with_two_branches(pactum: &Pactum) -> Transaction {
    let transaction = pactum.begin().name("transfer").label("order", 7).await.unwrap();
    transaction.context().record_enlisted(branch(2));
    transaction.context().record_enlisted(branch(1));
    transaction
}

async fn with_one_branch(pactum: &Pactum, timeout: Duration) -> Transaction {
    let transaction = pactum.begin().timeout(timeout).await.unwrap();
    transaction.context().record_enlisted(branch(1));
    transaction
}

/// All calls have the same gid and the same two branches.
fn assert_same(calls: &[Call]) {
    assert_eq!(gids(calls).len(), 1, "{calls:?}");
    for call in calls {
        assert_eq!(branches(call), [branch(1), branch(2)]);
    }
}

/// Waits until new transactions belong to this incarnation.
async fn until_owned_by(pactum: &Pactum, owner: Incarnation) {
    within(LONG, "the new owner", async || pactum.begin().await.unwrap().id().incarnation == owner).await;
}

#[tokio::test]
async fn begin_makes_no_call_and_commit_names_what_enlisted() {
    let (coordinator, pactum) = connected(|_, _| committed()).await;
    assert_eq!(pactum.cluster().unwrap().as_str(), "c0ffee");
    let transaction = with_two_branches(&pactum).await;
    assert_eq!(transaction.id().incarnation, coordinator.incarnation);
    assert_eq!(coordinator.calls(), []);

    let id = transaction.id();
    let outcome = transaction.commit().wait_decision().outcome().await.unwrap();
    assert!(outcome.is_committed());
    let calls = coordinator.calls();
    assert_same(&calls);
    let [Call::Commit(commit)] = &calls[..] else { panic!("{calls:?}") };
    assert_eq!(commit.id, Some(id.into()));
    assert_eq!(commit.wait(), v1::Wait::Decision);
    let details = commit.details.as_ref().unwrap();
    assert_eq!(details.name, "transfer");
    assert_eq!(details.labels.get("order").map(String::as_str), Some("7"));
    let timeout: Duration = commit.timeout.unwrap().try_into().unwrap();
    assert!(timeout <= LONG && timeout > LONG / 2, "{timeout:?}");
}

#[tokio::test]
async fn only_a_transaction_that_stays_open_is_described_and_that_is_repeated() {
    let (coordinator, pactum) = connected(|_, _| committed()).await;
    drop(pactum.begin().name("dropped").await.unwrap());
    let _open = pactum.begin().name("open").await.unwrap();
    assert_eq!(coordinator.wait_for_descriptions(2).await, ["open", "open"]);
}

#[tokio::test]
async fn an_open_transaction_has_no_task_of_its_own() {
    let (_coordinator, pactum) = connected(|_, _| committed()).await;
    let mut open = Vec::new();
    for _ in 0..100 {
        open.push(pactum.begin().await.unwrap());
    }
    assert!(tokio::runtime::Handle::current().metrics().num_alive_tasks() < open.len());
}

#[tokio::test]
async fn an_abort_is_an_outcome_with_its_reason() {
    let (_coordinator, pactum) = connected(|_, _| aborted(AbortKind::VotedNo)).await;
    let outcome = with_two_branches(&pactum).await.commit().outcome().await.unwrap();
    assert_eq!(outcome.abort_reason().unwrap().kind, AbortKind::VotedNo);
}

#[tokio::test]
async fn a_commit_whose_answer_was_lost_is_asked_for_again_with_the_same_gid_and_branches() {
    let (coordinator, pactum) = connected(in_turn([Reply::Cut, Reply::Cut, committed()])).await;
    let outcome = with_two_branches(&pactum).await.commit().outcome().await.unwrap();
    assert!(outcome.is_committed());
    let calls = coordinator.calls();
    assert_eq!(calls.len(), 3);
    assert_same(&calls);
    assert!(calls.iter().all(|call| matches!(call, Call::Commit(_))));
}

#[tokio::test]
async fn unknown_and_pending_are_asked_for_until_they_are_known() {
    let (coordinator, pactum) = connected(in_turn([
        Reply::Outcome(TransactionOutcome::Unknown),
        pending(),
        refused(ErrorCode::OutcomeUnknown),
        aborted(AbortKind::LogRefused),
    ]))
    .await;
    let outcome = with_two_branches(&pactum).await.commit().outcome().await.unwrap();
    assert_eq!(outcome.abort_reason().unwrap().kind, AbortKind::LogRefused);
    assert_eq!(coordinator.calls().len(), 4);
    assert_same(&coordinator.calls());
}

#[tokio::test]
async fn a_commit_refused_for_now_is_repeated() {
    let (coordinator, pactum) = connected(in_turn([
        refused_for_now(ErrorCode::LogUnavailable),
        refused_for_now(ErrorCode::Overloaded),
        committed(),
    ]))
    .await;
    assert!(with_two_branches(&pactum).await.commit().outcome().await.unwrap().is_committed());
    assert_same(&coordinator.calls());
}

#[tokio::test(start_paused = true)]
async fn what_was_always_refused_for_now_did_not_happen() {
    let (_coordinator, pactum) = simulated(|_, _| refused_for_now(ErrorCode::LogUnavailable)).await;
    let transaction = with_one_branch(&pactum, SHORT).await;
    let error = transaction.commit().outcome().await.unwrap_err();
    assert!(matches!(error, CommitError::NotReached { .. }), "{error}");
    assert_eq!(error.certainty(), Certainty::DidNotHappen);
    assert!(error.to_string().contains("(PACTUM-0004 LOG_UNAVAILABLE)"), "{error}");
}

#[tokio::test]
async fn a_commit_after_the_deadline_says_that_the_deadline_has_passed() {
    let (coordinator, pactum) = connected(|_, _| committed()).await;
    let transaction = with_one_branch(&pactum, Duration::from_millis(1)).await;
    tokio::time::sleep_until(transaction.deadline().into()).await;
    let error = transaction.commit().outcome().await.unwrap_err();
    assert_eq!(error.certainty(), Certainty::DidNotHappen);
    assert!(error.to_string().ends_with("its deadline has passed"), "{error}");
    assert_eq!(coordinator.calls(), []);
}

#[tokio::test(start_paused = true)]
async fn one_lost_answer_among_refusals_leaves_the_outcome_unknown() {
    // Law 5: a later "nothing happened" refers only to its own delivery.
    let (_coordinator, pactum) =
        simulated(in_turn([Reply::Cut, refused_for_now(ErrorCode::LogUnavailable)])).await;
    let transaction = with_one_branch(&pactum, SHORT).await;
    let error = transaction.commit().outcome().await.unwrap_err();
    assert!(matches!(error, CommitError::Unknown { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn past_the_deadline_the_outcome_is_unknown_and_says_what_to_ask() {
    let (_coordinator, pactum) = simulated(|_, _| Reply::Silence).await;
    let transaction = with_one_branch(&pactum, SHORT).await;
    let name = transaction.id();
    let error = transaction.commit().outcome().await.unwrap_err();
    assert_eq!(error.certainty(), Certainty::MayHaveHappened);
    let CommitError::Unknown { id, branches, .. } = error else { panic!("{error}") };
    assert_eq!((id, branches), (name, vec![branch(1)]));
}

#[tokio::test]
async fn no_record_and_forgotten_are_neither_commit_nor_abort() {
    let replies: [(fn() -> Reply, bool); 4] = [
        (|| Reply::Outcome(TransactionOutcome::NoRecord), false),
        (|| refused(ErrorCode::NoRecord), false),
        (|| Reply::Outcome(TransactionOutcome::Forgotten), true),
        (|| refused(ErrorCode::Forgotten), true),
    ];
    for (reply, is_forgotten) in replies {
        let (_coordinator, pactum) = connected(move |_, _| reply()).await;
        let error = with_two_branches(&pactum).await.commit().outcome().await.unwrap_err();
        assert_eq!(matches!(error, CommitError::Forgotten { .. }), is_forgotten, "{error}");
        assert_eq!(matches!(error, CommitError::NoRecord { .. }), !is_forgotten, "{error}");
        assert_eq!(error.certainty(), Certainty::MayHaveHappened);
    }
}

#[tokio::test]
async fn a_refusal_for_good_carries_its_code() {
    let refuse = |_: usize, _: &Call| Reply::Error(call_error(ErrorCode::InvalidArgument, "no", None));
    let (coordinator, pactum) = connected(refuse).await;
    let error = with_two_branches(&pactum).await.commit().outcome().await.unwrap_err();
    let refusal = error.refusal().unwrap();
    assert_eq!((refusal.code(), refusal.reason()), ("PACTUM-0001", "INVALID_ARGUMENT"));
    assert_eq!(error.certainty(), Certainty::DidNotHappen);
    assert_eq!(coordinator.calls().len(), 1);
}

#[tokio::test]
async fn a_refusal_after_a_lost_answer_is_looked_up_with_the_branches() {
    let (coordinator, pactum) =
        connected(in_turn([Reply::Cut, refused(ErrorCode::TooOldToStart), committed()])).await;
    assert!(with_two_branches(&pactum).await.commit().outcome().await.unwrap().is_committed());
    let calls = coordinator.calls();
    assert_same(&calls);
    assert!(matches!(calls[2], Call::GetTransaction(_)));
}

#[tokio::test]
async fn nonsense_is_a_broken_contract_and_no_outcome() {
    let (_coordinator, pactum) = connected(|_, _| Reply::Nonsense).await;
    let error = with_two_branches(&pactum).await.commit().outcome().await.unwrap_err();
    assert_eq!(error.certainty(), Certainty::ContractBroken);
}

#[tokio::test]
async fn without_any_branch_commit_makes_no_call() {
    let (coordinator, pactum) = connected(|_, _| Reply::Silence).await;
    let outcome = pactum.begin().await.unwrap().commit().outcome().await.unwrap();
    assert!(matches!(outcome, Outcome::Committed { read_only: true, .. }));
    assert_eq!(coordinator.calls(), []);
}

#[tokio::test]
async fn without_any_known_branch_but_with_a_lost_call_the_coordinator_compares_the_sets() {
    // Law 9: a branch that is not known here must not be left out silently.
    let (coordinator, pactum) = connected(|_, _| aborted(AbortKind::BranchSetDiffers)).await;
    let transaction = pactum.begin().await.unwrap();
    transaction.context().header_value();
    let outcome = transaction.commit().outcome().await.unwrap();
    assert_eq!(outcome.abort_reason().unwrap().kind, AbortKind::BranchSetDiffers);
    let calls = coordinator.calls();
    assert!(matches!(&calls[..], [Call::Commit(commit)] if commit.branches.is_empty()));
}

#[tokio::test]
async fn only_the_owner_can_say_that_a_lost_call_enlisted_nothing() {
    // Another coordinator, or the next incarnation, would call an empty set committed.
    let read_only =
        TransactionOutcome::Committed { read_only: true, unfinished: Vec::new(), heuristic: None };
    let (coordinator, pactum) = connected(move |_, _| Reply::Outcome(read_only.clone())).await;
    let transaction = pactum.begin().await.unwrap();
    transaction.context().header_value();
    transaction.commit().await.unwrap();

    let transaction = pactum.begin().await.unwrap();
    transaction.context().header_value();
    let restarted = incarnation(3);
    coordinator.greet(welcome(Some(restarted), Gid::NIL));
    until_owned_by(&pactum, restarted).await;
    let outcome = transaction.commit().outcome().await.unwrap();
    assert_eq!(outcome.abort_reason().unwrap().kind, AbortKind::BranchSetDiffers);
    let calls = coordinator.wait_for_calls(2).await;
    assert!(matches!(calls[..], [Call::Commit(_), Call::Abort(_)]));
}

#[tokio::test]
async fn a_set_that_cannot_be_named_whole_is_aborted_and_never_committed() {
    let (coordinator, pactum) = connected(|_, _| aborted(AbortKind::Requested)).await;
    let transaction = pactum.begin().await.unwrap();
    for number in 0..65 {
        transaction.context().record_enlisted(branch(number));
    }
    let outcome = transaction.commit().outcome().await.unwrap();
    assert_eq!(outcome.abort_reason().unwrap().kind, AbortKind::BranchSetDiffers);
    let calls = coordinator.wait_for_calls(1).await;
    assert!(matches!(calls[..], [Call::Abort(_)]));
}

#[tokio::test]
async fn abort_is_told_with_its_message() {
    let (coordinator, pactum) = connected(|_, _| aborted(AbortKind::Requested)).await;
    let outcome = with_two_branches(&pactum).await.abort().message("no funds").await.unwrap();
    assert!(!outcome.is_committed());
    let calls = coordinator.calls();
    assert_same(&calls);
    assert!(matches!(&calls[..], [Call::Abort(abort)] if abort.message == "no funds"));
    // A transaction that no coordinator knows needs no call.
    let outcome = pactum.begin().await.unwrap().abort().await.unwrap();
    assert!(!outcome.is_committed());
    assert_eq!(coordinator.calls().len(), 1);
}

#[tokio::test]
async fn dropping_an_undecided_transaction_aborts_it() {
    let (coordinator, pactum) = connected(|_, _| aborted(AbortKind::Requested)).await;
    drop(pactum.begin().await.unwrap());
    let transaction = with_two_branches(&pactum).await;
    let dropped = transaction.id().gid;
    drop(transaction);
    // Calls in the queue are sent even if the last handle is dropped.
    drop(pactum);
    let calls = coordinator.wait_for_calls(1).await;
    assert_same(&calls);
    assert!(matches!(&calls[..], [call @ Call::Abort(_)] if gid(call) == dropped));
}

#[tokio::test]
async fn gids_lie_above_the_floor_also_if_the_clock_does_not() {
    let year_3000: u128 = 32_503_680_000_000;
    let floor = Gid::from_uuid(Uuid::from_u128((year_3000 << 80) | (u128::MAX >> 48)));
    let greeting = welcome(Some(incarnation(1)), floor);
    let coordinator = Coordinator::start_with(incarnation(1), greeting, |_, _| committed()).await;
    let pactum = coordinator.connect().await;
    let mut before = floor;
    for _ in 0..100 {
        let transaction = pactum.begin().await.unwrap();
        assert!(transaction.id().gid > before);
        before = transaction.id().gid;
    }
}

#[tokio::test(start_paused = true)]
async fn begin_waits_for_an_incarnation_and_follows_changes() {
    let (first, second) = (incarnation(1), incarnation(2));
    let none = welcome(None, Gid::NIL);
    let coordinator = Coordinator::listen(&Network::default(), &["one:1"], first, none, |_, _| committed());
    let hasty = coordinator.application().connect_timeout(SHORT).connect().await.unwrap();
    assert_fails(hasty.begin().await, "takes no new transactions");

    let pactum = coordinator.connect().await;
    let begin = tokio::spawn(pactum.begin().into_future());
    coordinator.greet(welcome(Some(first), Gid::NIL));
    assert_eq!(begin.await.unwrap().unwrap().id().incarnation, first);
    coordinator.greet(welcome(Some(second), Gid::NIL));
    until_owned_by(&pactum, second).await;
}

#[tokio::test]
async fn many_commits_at_once_travel_in_few_messages() {
    let (coordinator, pactum) = connected(|_, _| committed()).await;
    let mut commits = Vec::new();
    for _ in 0..1500 {
        commits.push(with_two_branches(&pactum).await.commit().outcome());
    }
    for outcome in futures::future::join_all(commits).await {
        assert!(outcome.unwrap().is_committed());
    }
    let messages = coordinator.messages();
    assert_eq!((gids(&coordinator.calls()).len(), coordinator.calls().len()), (1500, 1500));
    assert!(messages.len() < 50, "{} messages", messages.len());
    assert!(messages.iter().all(|message| message.len() <= 1024));
}

#[tokio::test]
async fn another_coordinator_is_asked_when_the_owner_is_gone() {
    let (owner, other, pactum) =
        with_failing_owner(in_turn([pending(), aborted(AbortKind::OwnerEnded)])).await;
    let transaction = with_two_branches(&pactum).await;
    assert_eq!(transaction.id().incarnation, owner.incarnation);
    owner.greet(Greeting::Refuse);
    let outcome = transaction.commit().outcome().await.unwrap();
    assert_eq!(outcome.abort_reason().unwrap().kind, AbortKind::OwnerEnded);
    assert_same(&other.calls());
}

#[tokio::test]
async fn an_outcome_is_asked_for_and_told_as_it_stands() {
    let standings: [(fn() -> Reply, Standing); 4] = [
        (pending, Standing::Pending),
        (|| Reply::Outcome(TransactionOutcome::Unknown), Standing::Unknown),
        (|| Reply::Outcome(TransactionOutcome::NoRecord), Standing::NoRecord),
        (|| refused(ErrorCode::Forgotten), Standing::Forgotten),
    ];
    for (reply, expected) in standings {
        let (coordinator, pactum) = connected(move |_, _| reply()).await;
        let id = pactum.begin().await.unwrap().id();
        assert_eq!(pactum.outcome(id, [branch(1), branch(2)]).await.unwrap(), expected);
        assert_same(&coordinator.calls());
    }
    let (_coordinator, pactum) = connected(|_, _| committed()).await;
    let id = pactum.begin().await.unwrap().id();
    let standing = pactum.outcome(id, []).await.unwrap();
    assert!(matches!(standing, Standing::Decided(outcome) if outcome.is_committed()));
}

#[tokio::test]
async fn what_breaks_a_limit_is_refused_before_anything_is_sent() {
    let (_coordinator, pactum) = connected(|_, _| Reply::Silence).await;
    let long = |bytes: usize| "x".repeat(bytes);
    let mut many = pactum.begin();
    for number in 0..17 {
        many = many.label(number.to_string(), "");
    }
    let begins = [
        pactum.begin().name(long(65)),
        many,
        pactum.begin().label("", "x"),
        pactum.begin().label(long(65), "x"),
        pactum.begin().label("x", long(257)),
        pactum.begin().timeout(Duration::ZERO),
        pactum.begin().timeout(Duration::from_secs(3601)),
    ];
    for begin in begins {
        let error = begin.await.unwrap_err();
        assert!(matches!(error, pactum::BeginError::InvalidInput(_)), "{error}");
    }
    let edge = pactum.begin().name(long(64)).label(long(64), long(256));
    assert!(edge.timeout(Duration::from_hours(1)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn connecting_fails_with_the_reason() {
    let network = Network::default();
    let listen =
        |at, greeting| Coordinator::listen(&network, &[at], incarnation(1), greeting, |_, _| Reply::Silence);
    let refusing = listen("refusing:1", Greeting::Refuse);
    let malformed = Greeting::Welcome(v1::Welcome { cluster: "NOT ONE".into(), ..Default::default() });
    let odd = listen("odd:1", malformed);
    let _never_accepted = network.listen(&["silent:1"]);
    let silent = String::from("http://silent:1");
    for (address, text) in [
        (&refusing.address, "refused by the script"),
        (&odd.address, "Welcome is malformed"),
        (&silent, silent.as_str()),
    ] {
        let builder =
            Pactum::builder_strict([address.as_str()]).connector(network.connector()).connect_timeout(SHORT);
        let error = builder.connect().await.unwrap_err();
        assert!(matches!(error, ConnectError::Unreachable(_)), "{error}");
        assert!(error.to_string().contains(text), "{error}");
    }
    let none: [String; 0] = [];
    assert!(matches!(Pactum::builder_strict(none).connect().await, Err(ConnectError::InvalidInput(_))));
    let wrong = Pactum::connect_strict("127.0.0.1:7600").await;
    assert!(matches!(wrong, Err(ConnectError::InvalidAddress { .. })));
}
