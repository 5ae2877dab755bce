//! A question gets a definite answer only with proof, and changes nothing that is finished (B20, D21).

use pactum_core::outcome::HeuristicOutcome;
use pactum_core::proof::{History, Proof};

use super::*;

fn asked(history: History, is_finished: bool) -> Core {
    let mut core = Core::new();
    core.commit(foreign(10), set([branch(1), branch(2)]), 1);
    assert!(core.0.needs_proof(RequestId(0)));
    core.0.prove(RequestId(0), Proof { history, is_finished });
    core
}

#[test]
fn nothing_proves_an_abort_unless_the_history_is_whole() {
    for (history, outcome) in [
        (History::Doubted, TransactionOutcome::Unknown),
        (History::Released, TransactionOutcome::Forgotten),
        (History::Absent, TransactionOutcome::Forgotten),
    ] {
        let abort = DecisionRecord::abort(foreign(10), reason(AbortKind::OwnerEnded));
        for found in [LookUpResult::NoRecord, LookUpResult::Stands(Box::new(abort))] {
            let answer = Answer::Outcome(outcome.clone());
            assert_eq!(asked(history, true).found(foreign(10), found), [reply(1, answer)]);
        }
    }
}

#[test]
fn a_proof_is_not_kept_for_a_second_attempt() {
    for result in [ProposalResult::Doubted, ProposalResult::Unknown] {
        let (id, mut core) = (foreign(10), asked(History::Whole, true));
        core.found(id, LookUpResult::NoRecord);
        assert_eq!(
            core.proposal(id, Decision::Abort, result),
            [reply(1, Answer::Outcome(TransactionOutcome::Unknown))]
        );
        assert!(core.0.is_empty());
    }
}

#[test]
fn only_an_unfinished_commit_is_sent_again() {
    let id = foreign(10);
    let stands = || Box::new(record(id, &[branch(1), branch(2)]));
    assert_eq!(
        asked(History::Released, true).found(id, LookUpResult::Stands(stands())),
        [reply(1, committed(vec![]))]
    );
    let mut core = asked(History::Whole, false);
    core.found(id, LookUpResult::Stands(stands()));
    assert!(
        core.proposal(id, Decision::Abort, ProposalResult::Lost(stands()))
            .contains(&send_commit(id, &branch(1)))
    );
}

#[test]
fn the_owner_tells_of_a_branch_that_was_lost_after_its_commit() {
    let (id, mut core) = (own(10), Core::decided(own(10)));
    core.finished(id, &branch(1));
    core.finished(id, &branch(2));
    let heuristic = HeuristicOutcome::Hazard;
    core.feed(Event::BranchFinished { id, branch: branch(2), outcome: BranchOutcome::Heuristic(heuristic) });
    let outcome =
        TransactionOutcome::Committed { read_only: false, unfinished: vec![], heuristic: Some(heuristic) };
    assert_eq!(core.commit(id, set([branch(1), branch(2)]), 2), [reply(2, Answer::Outcome(outcome))]);
}

#[test]
fn an_abort_after_a_release_is_no_proof() {
    let (id, mut core) = (foreign(10), asked(History::Whole, true));
    let [Command::Propose { record }] = &core.found(id, LookUpResult::NoRecord)[..] else { panic!() };
    let stands = LookUpResult::Stands(Box::new(DecisionRecord::clone(record)));
    let forgotten = [reply(1, Answer::Outcome(TransactionOutcome::Forgotten))];
    assert_eq!(asked(History::Released, true).found(id, stands.clone()), forgotten);

    core.proposal(id, Decision::Abort, ProposalResult::Won);
    core.commit(id, set([branch(1), branch(2)]), 1);
    core.0.prove(RequestId(0), Proof { history: History::Released, is_finished: true });
    assert_eq!(core.found(id, stands), forgotten);
}
