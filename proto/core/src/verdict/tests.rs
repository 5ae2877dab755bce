use super::*;
use Decision::{Abort, Commit};
use HeuristicOutcome as H;

const FINISH: Wish = Wish::Finish { close_owned: false };

fn overrule(end: Decision) -> Wish {
    Wish::Overrule { end, without_log: false, close_owned: false }
}

fn by_hand(end: Decision, outcome: Option<HeuristicOutcome>) -> Act {
    Act::ByHand { end, outcome }
}

/// Each situation with what happens by itself, what `finish` does, and what overruling with commit and with
/// rollback does.
#[test]
fn each_situation_has_one_verdict_and_the_acts_that_fit_it() {
    let other = |execution_outcome| Known::Commit(Execution::Other(Some(execution_outcome)));
    let refused = Act::Refused;
    let table = [
        (
            Known::Commit(Execution::Decided),
            Verdict::Commit,
            [Act::AsDecided(Commit), Act::AsDecided(Commit), by_hand(Abort, Some(H::Aborted))],
        ),
        (
            Known::Commit(Execution::NotNamed),
            Verdict::Abort,
            [Act::AsDecided(Abort), refused(Refusal::NotDecided), Act::AsDecided(Abort)],
        ),
        (
            other(ExecutionOutcome::Committed),
            Verdict::Abort,
            [Act::AsDecided(Abort), refused(Refusal::NotDecided), Act::AsDecided(Abort)],
        ),
        (
            other(ExecutionOutcome::Aborted),
            Verdict::Quarantined,
            [
                refused(Refusal::OtherExecution(Some(ExecutionOutcome::Aborted))),
                by_hand(Commit, Some(H::Hazard)),
                by_hand(Abort, Some(H::Aborted)),
            ],
        ),
        (
            other(ExecutionOutcome::Unprovable),
            Verdict::Quarantined,
            [
                refused(Refusal::OtherExecution(Some(ExecutionOutcome::Unprovable))),
                by_hand(Commit, Some(H::Hazard)),
                by_hand(Abort, Some(H::Hazard)),
            ],
        ),
        (Known::Commit(Execution::Other(None)), Verdict::Abort, [refused(Refusal::OtherExecution(None)); 3]),
        (
            Known::Commit(Execution::Unclear),
            Verdict::Unknown,
            [
                refused(Refusal::ExecutionUnclear),
                by_hand(Commit, Some(H::Hazard)),
                by_hand(Abort, Some(H::Hazard)),
            ],
        ),
        (
            Known::Abort,
            Verdict::Abort,
            [Act::AsDecided(Abort), by_hand(Commit, Some(H::Committed)), Act::AsDecided(Abort)],
        ),
        (
            Known::Undecided(Owner::Alive),
            Verdict::Owned,
            [refused(Refusal::Owned), refused(Refusal::CommitAheadOfDecision), refused(Refusal::Owned)],
        ),
        (
            Known::Undecided(Owner::Ended),
            Verdict::Orphan,
            [Act::Close, refused(Refusal::CommitAheadOfDecision), Act::Close],
        ),
        (
            Known::Undecided(Owner::Silent),
            Verdict::Orphan,
            [Act::Close, refused(Refusal::CommitAheadOfDecision), Act::Close],
        ),
        (
            Known::InDoubt,
            Verdict::Quarantined,
            [
                refused(Refusal::InDoubt),
                by_hand(Commit, Some(H::Committed)),
                by_hand(Abort, Some(H::Aborted)),
            ],
        ),
        (
            Known::Forgotten,
            Verdict::Quarantined,
            [
                refused(Refusal::Forgotten),
                by_hand(Commit, Some(H::Committed)),
                by_hand(Abort, Some(H::Aborted)),
            ],
        ),
        (Known::Unreadable, Verdict::Unknown, [refused(Refusal::Unreadable); 3]),
        (Known::NoAnswer, Verdict::Unknown, [refused(Refusal::NoAnswer); 3]),
        (Known::OtherCluster, Verdict::Unknown, [refused(Refusal::OtherCluster); 3]),
    ];
    for (known, verdict, acts) in table {
        assert_eq!(known.verdict(), verdict, "{known:?}");
        for (wish, act) in [FINISH, overrule(Commit), overrule(Abort)].into_iter().zip(acts) {
            assert_eq!(known.act(wish, false), act, "{known:?} {wish:?}");
        }
    }
}

/// Law 11: without the log a branch is ended by hand only on explicit request.
#[test]
fn the_log_is_asked_before_a_branch_is_ended_by_hand() {
    for end in [Commit, Abort] {
        let without_log = Wish::Overrule { end, without_log: true, close_owned: false };
        assert_eq!(Known::NoAnswer.act(without_log, false), by_hand(end, None));
        assert_eq!(Known::Unreadable.act(without_log, false), Act::Refused(Refusal::Unreadable));
    }
    let undecided = Known::Undecided(Owner::Ended);
    let commit = Wish::Overrule { end: Commit, without_log: true, close_owned: true };
    assert_eq!(undecided.act(commit, false), Act::Refused(Refusal::CommitAheadOfDecision));
}

#[test]
fn a_transaction_whose_coordinator_is_alive_is_aborted_only_on_request() {
    let owned = Known::Undecided(Owner::Alive);
    assert_eq!(owned.act(Wish::Finish { close_owned: true }, false), Act::Close);
    let roll_back = Wish::Overrule { end: Abort, without_log: false, close_owned: true };
    assert_eq!(owned.act(roll_back, false), Act::Close);
}

#[test]
fn a_branch_that_has_committed_before_is_never_closed_in_the_log() {
    let undecided = Known::Undecided(Owner::Ended);
    assert_eq!(undecided.act(FINISH, true), Act::Refused(Refusal::CommittedBefore));
    assert_eq!(undecided.act(overrule(Abort), true), by_hand(Abort, None));
}
