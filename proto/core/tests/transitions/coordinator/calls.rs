//! Branches that stand for calls.

use pactum_core::commit_order::CommitOrder;
use pactum_core::id::CALLS_MAX;

use super::nesting::nested;
use super::*;

fn call(number: usize) -> Branch {
    Branch { id: BranchId::for_call(number as u64), ..branch(1) }
}

/// Enlists the branches and asks to commit them. Two with work are allowed.
fn preparing(listed: &[Branch]) -> Core {
    let mut core = Core::with(Config { branches_max: 2, ..Config::default() });
    for branch in listed {
        assert_eq!(core.enlist(own(10), branch), [reply(900, Answer::Enlisted)]);
    }
    let orders = core.feed(Event::CommitRequested {
        id: own(10),
        branches: listed.iter().cloned().collect(),
        details: nested(CommitOrder::Unlimited, listed),
        timeout: TIMEOUT,
        wait: Wait::Decision,
        request: RequestId(1),
    });
    assert_eq!(orders.len(), listed.len());
    core
}

fn proposal_of(work: &[Branch]) -> Command {
    let details = nested(CommitOrder::Unlimited, work);
    Command::Propose { record: DecisionRecord { details, ..record(own(10), work) } }
}

#[test]
fn calls_vote_but_are_in_no_view_record_or_order() {
    let id = own(10);
    let listed: Vec<Branch> =
        [branch(1)].into_iter().chain((0..CALLS_MAX).map(call)).chain([branch(2)]).collect();
    let mut core = preparing(&listed);
    assert_eq!(core.0.transaction(id.gid, NOW).unwrap().branches.len(), 2);
    let is_record =
        |order: &Command| matches!(order, Command::RecordUndecided { branches, .. } if branches.len() == 2);
    assert!(core.timeout(after(1)).iter().any(is_record));
    core.yes(id, &branch(1));
    core.yes(id, &branch(2));
    assert_eq!(core.0.transaction(id.gid, NOW).unwrap().branches.len(), 3, "it shows what it waits for");
    for number in 1..CALLS_MAX {
        assert_eq!(core.vote(id, &call(number), Vote::ReadOnly), []);
    }
    assert_eq!(core.vote(id, &call(0), Vote::ReadOnly), [proposal_of(&[1, 2].map(branch))]);
}

#[test]
fn calls_have_a_limit_and_must_be_named() {
    let id = own(10);
    let mut core = Core::new();
    core.enlist(id, &branch(1));
    for number in 0..CALLS_MAX {
        core.enlist(id, &call(number));
    }
    let refused = [reply(900, Answer::Refused(Refusal::TooManyBranches))];
    assert_eq!(core.enlist(id, &call(CALLS_MAX)), refused);
    assert_eq!(core.commit(id, (0..=CALLS_MAX).map(call).chain([branch(1)]).collect(), 900), refused);
    core.commit(id, (1..CALLS_MAX).map(call).chain([branch(1)]).collect(), 1);
    let reason = core.0.transaction(id.gid, NOW).unwrap().reason.unwrap();
    assert_eq!(reason.kind, AbortKind::BranchSetDiffers);
}

#[test]
fn a_random_id_of_that_form_keeps_its_place_or_aborts() {
    let id = own(10);
    let listed = [branch(2), call(0)];
    let mut core = preparing(&listed);
    core.yes(id, &branch(2));
    assert_eq!(core.yes(id, &call(0)), [proposal_of(&listed)]);

    let mut core = preparing(&[branch(1), call(0)]);
    assert!(core.yes(id, &call(0)).contains(&send_abort(id, &call(0))));
}
