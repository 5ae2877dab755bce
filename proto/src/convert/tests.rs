use std::fmt::Debug;

use uuid::Uuid;

use super::*;

#[expect(clippy::needless_pass_by_value, reason = "the calls read as a list of values")]
fn returns<Core, Wire>(value: Core)
where
    Core: Clone + PartialEq + Debug + TryFrom<Wire, Error = ConvertError>,
    Wire: From<Core>,
{
    assert_eq!(Core::try_from(Wire::from(value.clone())).unwrap(), value);
}

fn id() -> TransactionId {
    TransactionId {
        incarnation: Incarnation::from_uuid(Uuid::from_u128(1)),
        gid: Gid::from_uuid(Uuid::from_u128(2)),
    }
}

fn branch() -> Branch {
    Branch {
        id: BranchId::new(u64::MAX),
        resource: ResourceName::new("bank-a").unwrap(),
        instance: InstanceId::from_uuid(Uuid::from_u128(3)),
        marker: true,
    }
}

const KINDS: [AbortKind; 10] = [
    AbortKind::Requested,
    AbortKind::VotedNo,
    AbortKind::LocalFailure,
    AbortKind::LockTimeout,
    AbortKind::Deadline,
    AbortKind::NotAttached,
    AbortKind::BranchSetDiffers,
    AbortKind::Resolved,
    AbortKind::OwnerEnded,
    AbortKind::LogRefused,
];

const HEURISTICS: [HeuristicOutcome; 4] = [
    HeuristicOutcome::Committed,
    HeuristicOutcome::Aborted,
    HeuristicOutcome::Mixed,
    HeuristicOutcome::Hazard,
];

/// A program of the first release refuses a kind that it does not know, and repeats a transaction after a lock timeout.
#[test]
fn a_deadlock_is_sent_as_a_kind_that_everybody_knows() {
    let reason = AbortReason::deadlock("it waited");
    let sent = v1::AbortReason::from(reason.clone());
    assert_eq!((sent.kind(), sent.exact_kind()), (v1::AbortKind::LockTimeout, v1::AbortKind::Deadlock));
    let old = v1::AbortReason { exact_kind: 0, cause: 0, ..sent };
    assert!(AbortReason::try_from(old).unwrap().is_deadlock());
    let other = v1::AbortReason::from(AbortReason::new(AbortKind::LockTimeout, "bank-a: deadlock detected"));
    assert_eq!(other.exact_kind(), v1::AbortKind::Unspecified);
}

#[test]
fn every_value_comes_back_as_it_went() {
    returns::<_, v1::TransactionId>(id());
    returns::<_, v1::Branch>(branch());
    returns::<_, v1::Branch>(Branch { instance: InstanceId::NIL, marker: false, ..branch() });
    returns::<_, v1::Evidence>(Evidence::new("753", "7/1/16B3748"));
    for kind in KINDS {
        let reason = AbortReason::new(kind, "because");
        returns::<_, v1::AbortReason>(reason.clone());
        returns::<_, v1::vote::Vote>(Vote::Abort(reason.clone()));
        returns::<_, v1::register_answer::Register>(RegisterAnswer::Aborted(reason.clone()));
        let heuristic = Some(HeuristicOutcome::Mixed);
        returns::<_, v1::Outcome>(TransactionOutcome::Aborted {
            reason,
            unfinished: vec![branch()],
            heuristic,
        });
    }
    returns::<_, v1::vote::Vote>(Vote::Commit(Evidence::new("x", "")));
    returns::<_, v1::vote::Vote>(Vote::ReadOnly);
    for answer in [RegisterAnswer::Committed, RegisterAnswer::Unknown, RegisterAnswer::Forgotten] {
        returns::<_, v1::register_answer::Register>(answer);
    }
    for outcome in [BranchOutcome::Committed, BranchOutcome::Aborted] {
        returns::<_, v1::BranchOutcome>(outcome);
    }
    for heuristic in HEURISTICS {
        returns::<_, v1::BranchOutcome>(BranchOutcome::Heuristic(heuristic));
        let (read_only, unfinished) = (true, vec![branch()]);
        returns::<_, v1::Outcome>(TransactionOutcome::Committed {
            read_only,
            unfinished,
            heuristic: Some(heuristic),
        });
    }
    for outcome in [
        TransactionOutcome::Pending,
        TransactionOutcome::Unknown,
        TransactionOutcome::NoRecord,
        TransactionOutcome::Forgotten,
    ] {
        returns::<_, v1::Outcome>(outcome);
    }
    returns::<_, v1::Details>(Details {
        name: "transfer".into(),
        labels: [("order".into(), "4711".into())].into(),
        traceparent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".into(),
        digest: None,
    });
    for wait in [Wait::Finished, Wait::Decision] {
        assert_eq!(Wait::from(v1::Wait::from(wait)), wait);
    }
}

fn field<T: Debug>(result: Result<T, ConvertError>) -> String {
    result.unwrap_err().field
}

#[test]
fn malformed_and_oversized_values_are_refused_with_their_field() {
    let short = v1::TransactionId { incarnation: vec![0; 15], gid: vec![1; 16] };
    assert_eq!(field(TransactionId::try_from(short)), "id.incarnation");
    let nil = v1::TransactionId { incarnation: vec![1; 16], gid: vec![0; 16] };
    assert_eq!(field(TransactionId::try_from(nil)), "id.gid");
    let wire = || v1::Branch::from(branch());
    assert_eq!(
        field(Branch::try_from(v1::Branch { resource: "Bank A".into(), ..wire() })),
        "branch.resource"
    );
    assert_eq!(field(Branch::try_from(v1::Branch { instance: vec![1; 17], ..wire() })), "branch.instance");
    let long = "x".repeat(Evidence::BYTES_MAX + 1);
    let evidence =
        |execution: &str, anchor: &str| v1::Evidence { execution: execution.into(), anchor: anchor.into() };
    assert_eq!(field(Evidence::try_from(evidence(&long, ""))), "evidence.execution");
    assert_eq!(field(Evidence::try_from(evidence("x", &long))), "evidence.anchor");
    assert_eq!(field(Evidence::try_from(evidence("", ""))), "evidence.execution");
    let details = |name: &str, labels: usize, value: &str| v1::Details {
        name: name.into(),
        labels: (0..labels).map(|n| (format!("k{n}"), value.to_owned())).collect(),
        traceparent: String::new(),
    };
    assert_eq!(field(Details::try_from(details(&"n".repeat(65), 0, ""))), "details.name");
    assert_eq!(field(Details::try_from(details("n", 17, ""))), "details.labels");
    assert_eq!(field(Details::try_from(details("n", 1, &"v".repeat(257)))), "details.labels");
    assert_eq!(field(Details::try_from(details("n\0", 0, ""))), "details.name");
    assert!(Details::try_from(details(&"n".repeat(64), 16, &"v".repeat(256))).is_ok());
}

#[test]
fn unspecified_and_unknown_enums_are_refused() {
    let reason = |kind| v1::AbortReason { kind, ..v1::AbortReason::default() };
    assert_eq!(field(AbortReason::try_from(reason(0))), "reason.kind");
    assert_eq!(field(AbortReason::try_from(reason(99))), "reason.kind");
    assert_eq!(field(BranchOutcome::try_from(v1::BranchOutcome::Unspecified)), "outcome");
    assert_eq!(field(TransactionOutcome::try_from(v1::Outcome::default())), "outcome.state");
    let aborted = v1::Outcome { state: v1::OutcomeState::Aborted.into(), ..v1::Outcome::default() };
    assert_eq!(field(TransactionOutcome::try_from(aborted)), "outcome.reason");
    assert_eq!(field(Vote::try_from(v1::vote::Vote::ReadOnly(false))), "vote.read_only");
    let never = v1::register_answer::Register::Committed(false);
    assert_eq!(field(RegisterAnswer::try_from(never)), "register");
}

#[test]
fn a_reason_that_is_too_long_is_cut_at_a_character() {
    let long = v1::AbortReason {
        kind: v1::AbortKind::VotedNo.into(),
        message: "é".repeat(400),
        ..v1::AbortReason::default()
    };
    let reason = AbortReason::try_from(long).unwrap();
    assert!(reason.message.len() <= limits::MESSAGE_BYTES_MAX);
    assert!(reason.message.chars().all(|character| character == 'é'));
}

#[test]
fn a_cause_arrives_also_through_a_peer_that_does_not_know_its_field() {
    for (cause, _, value) in CAUSES {
        let reason = AbortReason::caused_by(cause, "bank-a");
        let sent = v1::AbortReason::from(reason.clone());
        assert_eq!(sent.exact_kind, value);
        for exact_kind in [value, 0, 999] {
            let received = v1::AbortReason { exact_kind, cause: 0, ..sent.clone() };
            assert_eq!(AbortReason::try_from(received).unwrap(), reason);
        }
    }
}

#[test]
fn the_field_wins_over_the_words() {
    let stated = [
        (100, None),
        (101, Some(AbortCause::Withdrawn)),
        (102, Some(AbortCause::LoneCommit)),
        (103, Some(AbortCause::SuspectedLoneCommit)),
    ];
    for (spelled, ..) in CAUSES {
        for (exact_kind, cause) in stated {
            let sent =
                v1::AbortReason { exact_kind, cause: 0, ..AbortReason::caused_by(spelled, "bank-a").into() };
            assert_eq!(AbortReason::try_from(sent).unwrap().cause(), cause);
        }
    }
}

#[test]
fn a_stated_cause_needs_no_words_and_survives_a_record() {
    let statement = AbortCause::Statement { sqlstate: "23505", constraint: Some("orders_pkey") };
    for cause in CAUSES.map(|(cause, ..)| cause).into_iter().chain([statement]) {
        let reason = AbortReason::caused_by(cause, "bank-a");
        let sent = v1::AbortReason::from(reason.clone());
        assert_eq!(AbortReason::try_from(sent.clone()).unwrap(), reason);

        let message = "it failed (SQLSTATE 40001)".to_owned();
        let received = AbortReason::try_from(v1::AbortReason { message, exact_kind: 0, ..sent }).unwrap();
        assert_eq!(received.cause(), Some(cause));
        assert_eq!(spelling::read_reason(received.kind, &received.message), received);
    }
}

#[test]
fn a_statement_without_a_valid_sqlstate_is_no_cause() {
    let mut sent = v1::AbortReason::from(AbortReason::of_statement(AbortKind::VotedNo, "23505", None, "no"));
    sent.sqlstate = "x".repeat(600);
    assert_eq!(AbortReason::try_from(sent).unwrap().cause(), None);
}
