//! One-phase commit and questions to a branch's own register (H5).

use super::*;

#[test]
fn one_phase_commit_is_answered_with_the_outcome_in_the_register() {
    let mut core = Core::open();
    let run = Command::RunOnePhase { id: id(), branch: branch(), operation: None, deadline: deadline() };
    assert_eq!(core.feed(one_phase(A)), [run]);
    assert_eq!(core.feed(one_phase(B)), []);
    assert_eq!(
        core.feed(read(RegisterAnswer::Committed)),
        [send_register(A, RegisterAnswer::Committed), send_register(B, RegisterAnswer::Committed)]
    );
    assert_eq!(core.feed(one_phase(B)), [send_register(B, RegisterAnswer::Committed)]);
    assert_eq!(core.feed(settle(B)), [send_register(B, RegisterAnswer::Committed)]);
}

#[test]
fn one_phase_commit_of_an_unknown_branch_only_asks_the_register() {
    let mut core = Core::new();
    assert_eq!(core.feed(one_phase(A)), [run_settle()]);
    assert_eq!(core.feed(read(RegisterAnswer::Unknown)), [send_register(A, RegisterAnswer::Unknown)]);
    assert_eq!(core.feed(settle(A)), [run_settle()]);
}

#[test]
fn settle_waits_for_a_running_one_phase_commit() {
    let mut core = Core::open();
    core.feed(one_phase(A));
    assert_eq!(core.feed(settle(B)), [stop_waiting()]);
    assert_eq!(core.feed(read(RegisterAnswer::Unknown)), [run_settle()], "the hook could not tell");
    assert_eq!(
        core.feed(read(RegisterAnswer::Committed)),
        [send_register(A, RegisterAnswer::Committed), send_register(B, RegisterAnswer::Committed)]
    );
}

#[test]
fn open_work_cannot_commit_after_settle() {
    let mut core = Core::open();
    assert_eq!(core.feed(settle(A)), [run_settle()]);
    assert_eq!(core.feed(one_phase(B)), []);
    let closed = RegisterAnswer::Aborted(AbortReason::new(AbortKind::OwnerEnded, "closed"));
    assert_eq!(core.feed(read(closed.clone())), [send_register(A, closed.clone()), send_register(B, closed)]);
}

#[test]
fn a_register_is_not_asked_for_a_branch_in_two_phase_commit() {
    let mut core = Core::prepared();
    let orders = core.feed(settle(A));
    assert!(violates(&orders));
    assert_eq!(orders.last(), Some(&send_register(A, RegisterAnswer::Unknown)));
}

/// The coordinator may never ask again, so the local work would otherwise stay open for ever.
#[test]
fn open_work_is_rolled_back_even_if_its_register_cannot_be_read() {
    let mut core = Core::open();
    assert_eq!(core.feed(settle(A)), [run_settle()]);
    assert_eq!(core.feed(read(RegisterAnswer::Unknown)), [send_register(A, RegisterAnswer::Unknown)]);
    let retry = core.0.poll_timeout().expect("there is a time to roll it back");
    core.0.handle_timeout(retry);
    assert_eq!(core.0.poll_command(), Some(run_abort(None)));
    core.feed(ended(BranchOutcome::Aborted));
    // The outcome is still read from the register.
    assert_eq!(core.feed(settle(A)), [run_settle()]);
    assert_eq!(core.feed(one_phase(A)), [], "it is not executed any more");
}
