//! The commit order.

use pactum_core::commit_order::{CommitOrder, Nesting};
use pactum_core::outcome::{Details, LookUpResult};

use super::*;

pub(super) fn nested(order: CommitOrder, listed: &[Branch]) -> Arc<Details> {
    let mut details = Details::default();
    Nesting::new(order, listed.iter().map(|branch| branch.id)).store(&mut details);
    Arc::new(details)
}

/// Returns the orders that follow the decision.
fn decide(core: &mut Core, order: CommitOrder, listed: &[Branch]) -> Vec<Command> {
    let (id, branches, details) = (own(10), listed.iter().cloned().collect(), nested(order, listed));
    core.feed(Event::CommitRequested {
        id,
        branches,
        details,
        timeout: TIMEOUT,
        wait: Wait::Finished,
        request: RequestId(1),
    });
    for branch in listed {
        if branch.resource.as_str() == "files" {
            core.0.commit_oldest_first(id.gid, branch.id);
        }
        core.yes(id, branch);
    }
    core.proposal(id, Decision::Commit, ProposalResult::Won)
}

/// A branch of a resource that needs the oldest first.
fn write(number: u64) -> Branch {
    Branch { resource: ResourceName::new("files").unwrap(), ..branch(number) }
}

fn tells(orders: &[Command], told: &Branch) -> bool {
    orders.iter().any(|order| matches!(order, Command::SendCommit { branch, .. } if branch == told))
}

#[test]
fn branches_commit_in_the_reverse_order_of_their_begin_d20() {
    let (id, mut core) = (own(10), Core::new());
    core.enlist(id, &branch(3));
    core.enlist(id, &branch(1));
    // The list has these two in the wrong order, and places the one that has not enlisted.
    assert_eq!(
        decide(&mut core, CommitOrder::Bounded, &[1, 2, 3].map(branch)),
        [send_commit(id, &branch(1))]
    );
    assert_eq!(core.finished(id, &branch(1)), [send_commit(id, &branch(2))]);
    assert_eq!(core.finished(id, &branch(1)), []);
    assert_eq!(core.finished(id, &branch(2)), [send_commit(id, &branch(3))]);
    assert!(core.finished(id, &branch(3)).contains(&reply(1, committed(vec![]))));
    assert_eq!(core.0.poll_overtaken(), None);
}

#[test]
fn nothing_waits_for_a_remote_call_or_without_an_order() {
    let remote = Branch { id: BranchId::remote(2), ..branch(2) };
    assert_eq!(decide(&mut Core::new(), CommitOrder::Bounded, &[branch(1), remote]).len(), 2);
    assert_eq!(decide(&mut Core::new(), CommitOrder::None, &[1, 2].map(branch)).len(), 2);
}

#[test]
fn a_silent_branch_is_overtaken_and_named_to_the_caller_d20() {
    let (id, mut core) = (own(10), Core::new());
    decide(&mut core, CommitOrder::Bounded, &[1, 2].map(branch));
    assert!(!tells(&core.timeout(after(3)), &branch(1)));
    assert!(tells(&core.timeout(after(4)), &branch(1)));
    assert_eq!(core.0.poll_overtaken(), Some((id, branch(2))));
    assert_eq!(core.finished(id, &branch(2)), []);
    assert!(core.finished(id, &branch(1)).contains(&reply(1, committed(vec![branch(2)]))));
}

#[test]
fn by_default_the_wait_is_never_given_up_d20() {
    let mut core = Core::new();
    decide(&mut core, CommitOrder::default(), &[1, 2].map(branch));
    let orders = core.timeout(after(100_000));
    assert!(tells(&orders, &branch(2)) && !tells(&orders, &branch(1)));
}

#[test]
fn an_operator_unblocks_a_branch_and_those_around_it_keep_their_order() {
    let (id, mut core) = (own(10), Core::new());
    decide(&mut core, CommitOrder::Unlimited, &[1, 2, 3].map(branch));
    core.0.unblock(id, branch(3).id, after(0));
    assert_eq!(core.0.poll_overtaken(), None, "the innermost waits for none");

    core.0.unblock(id, branch(2).id, after(0));
    assert_eq!(core.0.poll_command(), Some(send_commit(id, &branch(2))));
    assert_eq!(core.0.poll_command(), None);
    assert_eq!(core.0.poll_overtaken(), Some((id, branch(3))));
    assert_eq!(core.finished(id, &branch(2)), [send_commit(id, &branch(1))]);
}

#[test]
fn the_order_holds_again_if_the_outer_branch_was_away_too() {
    let mut core = Core::new();
    decide(&mut core, CommitOrder::Bounded, &[1, 2].map(branch));
    core.timeout(after(4));
    let Branch { resource, instance, .. } = branch(1);
    assert_eq!(core.feed_at(Event::InstanceAttached { resource, instance }, after(60)), []);
    assert!(!tells(&core.timeout(after(63)), &branch(1)));
    assert!(tells(&core.timeout(after(64)), &branch(1)));
}

#[test]
fn a_branch_that_is_cut_off_from_its_owner_waits_only_for_a_while() {
    let (id, mut core, both) = (foreign(10), Core::new(), [1, 2].map(branch));
    core.feed(Event::LiveIncarnationsRead { live: [id.incarnation].into() });
    let record = DecisionRecord { details: nested(CommitOrder::Bounded, &both), ..record(id, &both) };
    let mut inquire = |seconds| {
        core.feed(Event::InquiryReceived {
            id,
            branch: branch(1),
            evidence: evidence(1),
            request: RequestId(7),
        });
        let result = LookUpResult::Stands(Box::new(record.clone()));
        core.feed_at(
            Event::LookedUp { id, request: RequestId(0), result, heuristics: Vec::new() },
            after(seconds),
        )
    };
    let wait = [reply(7, Answer::Inquiry(InquiryAnswer::Wait { owner: id.incarnation }))];
    assert_eq!(inquire(0), wait);
    assert_eq!(inquire(7), wait);
    assert_eq!(inquire(8), [reply(7, Answer::Inquiry(InquiryAnswer::Commit(evidence(1))))]);
    assert_eq!(core.0.poll_overtaken(), Some((id, branch(2))));
}

#[test]
fn writes_share_the_place_of_the_first_while_branches_of_a_database_nest() {
    let separate = Branch { id: BranchId::new(4), ..branch(1) };
    let mut core = Core::new();
    let mut orders =
        decide(&mut core, CommitOrder::Unlimited, &[branch(1), write(3), separate.clone(), write(2)]);
    for next in [separate, write(3), write(2), branch(1)] {
        assert_eq!(orders, [send_commit(own(10), &next)]);
        orders = core.finished(own(10), &next);
    }
}

#[test]
fn a_bounded_wait_frees_the_database_and_keeps_the_order_of_writes() {
    let mut core = Core::new();
    decide(&mut core, CommitOrder::Bounded, &[branch(1), write(2), write(3)]);
    let orders = core.timeout(after(4));
    assert!(tells(&orders, &branch(1)) && !tells(&orders, &write(3)));
    core.finished(own(10), &branch(1));
    assert!(!tells(&core.timeout(after(60)), &write(3)));
    assert!(tells(&core.finished(own(10), &write(2)), &write(3)));
}

#[test]
fn remote_calls_of_one_resource_commit_at_once() {
    let calls = [1, 2].map(|number| Branch { id: BranchId::remote(number), ..write(number) });
    assert_eq!(decide(&mut Core::new(), CommitOrder::Unlimited, &calls).len(), 2);
}
