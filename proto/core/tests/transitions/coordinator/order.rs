//! Which branch is asked to vote when (D15).

use super::*;

fn at_vote(id: u64, bank: u64) -> Branch {
    Branch { id: BranchId::working_at_vote(id), ..branch(bank) }
}

/// The branches that get a Prepare.
fn asked(orders: Vec<Command>) -> Vec<Branch> {
    let asked = |order| if let Command::SendPrepare { branch, .. } = order { Some(branch) } else { None };
    orders.into_iter().filter_map(asked).collect()
}

#[test]
fn resources_that_work_at_the_vote_are_asked_by_name_and_the_others_at_once() {
    let (id, mut core) = (own(10), Core::new());
    let [first, second, begun, other] =
        [at_vote(9, 1), at_vote(8, 2), Branch { id: BranchId::new(7), ..branch(2) }, branch(3)];
    let all = set([first.clone(), second.clone(), begun.clone(), other.clone()]);
    assert_eq!(asked(core.commit(id, all, 1)), [other.clone(), first.clone()]);
    assert_eq!(core.yes(id, &other), []);
    assert_eq!(asked(core.timeout(after(5))), std::slice::from_ref(&first));
    assert_eq!(core.yes(id, &first), [send_prepare(id, &begun, false), send_prepare(id, &second, false)]);
    assert_eq!(core.yes(id, &first), []);
    assert_eq!(core.vote(id, &second, Vote::ReadOnly), []);
    assert!(matches!(core.yes(id, &begun)[..], [Command::Propose { .. }]));
}

#[test]
fn after_a_no_the_next_resource_gets_only_the_abort() {
    let (id, mut core) = (own(10), Core::new());
    core.commit(id, set([at_vote(1, 1), at_vote(2, 2)]), 1);
    let no = Vote::Abort(reason(AbortKind::VotedNo));
    assert_eq!(core.vote(id, &at_vote(1, 1), no), [send_abort(id, &at_vote(2, 2))]);
}

#[test]
fn the_deadline_blames_only_the_resource_that_was_asked() {
    let (id, mut core) = (own(10), Core::new());
    core.commit(id, set([at_vote(1, 1), at_vote(2, 2)]), 1);
    core.timeout(after(31));
    let orders = format!("{:?}", core.timeout(after(40)));
    assert!(orders.contains("no vote before the deadline from bank-1\""), "{orders}");
}

#[test]
fn operations_of_ordered_resources_run_one_after_the_other() {
    let (id, mut core) = (own(10), Core::new());
    let [last, first, second, other] =
        [(1, 2), (2, 1), (3, 1), (4, 3)].map(|(id, bank)| Branch { id: BranchId::new(id), ..branch(bank) });
    for (branch, is_ordered) in [(&last, true), (&first, true), (&other, true), (&other, false)] {
        core.0.order_operations(&branch.resource, is_ordered);
    }
    let submitted = |branch: &Branch| SubmittedBranch {
        branch: branch.clone(),
        operation: Operation { name: "debit".into(), payload: [].into() },
    };
    let orders = core.feed(Event::SubmitRequested {
        id,
        branches: [&last, &first, &second, &other].map(submitted).into(),
        details: Arc::default(),
        timeout: TIMEOUT,
        wait: Wait::Finished,
        request: RequestId(1),
    });
    assert_eq!(asked(orders), [first.clone(), other]);
    assert_eq!(asked(core.yes(id, &first)), std::slice::from_ref(&second));
    assert_eq!(asked(core.yes(id, &second)), [last]);
}
