use super::*;

const DUPLICATE: AbortCause<'_> = AbortCause::Statement { sqlstate: "23505", constraint: Some("a (b)") };

/// What version 0.2.0 writes around the text `x`.
const RELEASED: [(AbortCause<'_>, AbortKind, &str); 6] = [
    (AbortCause::Deadlock, AbortKind::LockTimeout, "deadlock: x"),
    (
        AbortCause::DeadlockWithItself,
        AbortKind::LockTimeout,
        "deadlock: the transaction waits for itself in x",
    ),
    (AbortCause::Withdrawn, AbortKind::LocalFailure, "x had not committed: its client has rolled it back"),
    (
        AbortCause::LoneCommit,
        AbortKind::LocalFailure,
        "x has committed alone: the local transaction was ended by its user, with COMMIT",
    ),
    (
        AbortCause::SuspectedLoneCommit,
        AbortKind::LocalFailure,
        "x may have committed alone: the local transaction was ended by its user, with COMMIT",
    ),
    (DUPLICATE, AbortKind::VotedNo, "x (SQLSTATE 23505) (constraint a (b))"),
];

/// Texts that spell a cause: as they are, or only when they are cut, continued or cleaned.
fn texts() -> Vec<String> {
    let mut texts = vec![String::new(), "é".repeat(600), "the transaction waits for itself in x".into()];
    for (_, _, words) in RELEASED {
        texts.push(words.into());
        texts.push(format!("\0{words}\0"));
        texts.extend((400..=520).map(|end| format!("{words:>end$} and more")));
    }
    texts
}

/// The reason has this cause, also when a coordinator has named its resource and a record has kept it.
fn assert_keeps(reason: &AbortReason, cause: Option<AbortCause<'_>>) {
    for reason in [reason, &reason.within("deadlock"), &reason.within(&"r".repeat(64))] {
        assert_eq!(reason.cause(), cause, "{reason}");
        assert!(reason.message.len() <= AbortReason::MESSAGE_BYTES_MAX, "{reason}");
        assert_eq!(&read_reason(reason.kind, &reason.message.replace('\0', "")), reason);
    }
}

#[test]
fn causes_are_spelled_as_they_were_released() {
    for (cause, kind, message) in RELEASED {
        assert_eq!(AbortReason::caused_by(cause, "x"), read_reason(kind, message));
        assert_eq!(read_reason(kind, message).cause(), Some(cause));
        assert_eq!(&*AbortReason::new(AbortKind::Requested, message).message, message);
    }
}

#[test]
fn no_text_becomes_a_cause_or_changes_one() {
    for text in texts() {
        for (cause, kind, _) in RELEASED {
            assert_keeps(&AbortReason::new(kind, &text), None);
            assert_keeps(&AbortReason::caused_by(cause, &text), Some(cause));
        }
    }
}

#[test]
fn a_cause_does_not_depend_on_the_message() {
    for (cause, ..) in RELEASED {
        let mut reason = AbortReason::caused_by(cause, "x");
        reason.message = "other words".into();
        assert_eq!(reason.cause(), Some(cause));
    }
}

#[test]
fn a_peers_long_message_keeps_its_cause() {
    for (cause, kind, message) in RELEASED {
        assert_keeps(&read_reason(kind, &message.replace('x', &"é".repeat(600))), Some(cause));
    }
}

#[test]
fn a_released_coordinator_has_room_for_the_resource() {
    let reason = AbortReason::caused_by(AbortCause::LoneCommit, &"x".repeat(600));
    assert!(format!("{}: {reason}", "r".repeat(64)).len() <= AbortReason::MESSAGE_BYTES_MAX);
}

#[test]
fn a_lock_timeout_in_a_resource_named_deadlock_is_none_for_any_version() {
    let vote = AbortReason::of_statement(AbortKind::LockTimeout, "55P03", None, "it waited");
    let passed_on = vote.within("deadlock");
    assert_eq!(passed_on.cause(), vote.cause());
    assert!(!passed_on.message.starts_with("deadlock: "), "{passed_on}");
    assert_eq!(read_reason(vote.kind, &format!("deadlock: {vote}")).cause(), vote.cause());
}

#[test]
fn the_name_of_a_constraint_does_not_change_the_sqlstate() {
    for name in ["(SQLSTATE 40001", "a (SQLSTATE (SQLSTATE 40001", &"é".repeat(600)] {
        let reason = AbortReason::of_statement(AbortKind::VotedNo, "23505", Some(name), "x");
        assert!(matches!(reason.cause(), Some(AbortCause::Statement { sqlstate: "23505", .. })), "{reason}");
    }
}

#[test]
fn ids_anchors_and_orders_are_spelled_as_they_were_released() {
    for (id, kind, digits) in [
        (BranchId::new(u64::MAX), BranchKind::Plain, "ffffffffffffffff"),
        (BranchId::working_at_vote(u64::MAX), BranchKind::WorksAtVote, "a7c017ffffffffff"),
        (BranchId::withdrawable(u64::MAX), BranchKind::Withdrawable, "6a7e3affffffffff"),
        (BranchId::LATE_ROOT, BranchKind::Withdrawable, "6a7e3a0000000000"),
        (BranchId::remote(u64::MAX), BranchKind::Remote, "7e407eca11ffffff"),
        (BranchId::of_store(u64::MAX), BranchKind::Store, "5704e5ffffffffff"),
        (BranchId::for_call(u64::MAX), BranchKind::Call, "ca11edffffffffff"),
    ] {
        assert_eq!((id.kind(), id.to_string().as_str()), (kind, digits));
    }
    assert_eq!(last_branch_anchor("7/1"), "7/1/+0/+0");
    assert_eq!(write_nesting(&read_nesting("bounded:9f3c,71a0").unwrap()), "bounded:9f3c,71a0");
}
