//! A branch that writes the commit record in its own commit.

use super::*;

/// A core that has the votes of two branches. Returns the orders after the second.
fn voted(id: TransactionId, as_last: [bool; 2]) -> (Core, Vec<Command>) {
    let (mut core, mut orders) = (Core::new(), Vec::new());
    core.commit(id, set([branch(1), branch(2)]), 1);
    for (number, is_last) in (1..).zip(as_last) {
        let evidence = if is_last { Evidence::of_last_branch("7", "1/00000001") } else { evidence(number) };
        orders = core.feed(Event::VoteReceived { id, branch: branch(number), vote: Vote::Commit(evidence) });
    }
    (core, orders)
}

fn proposed(orders: &[Command]) -> &DecisionRecord {
    let [Command::Propose { record }] = orders else { panic!("not one proposal: {orders:?}") };
    record
}

#[test]
fn an_unknown_commit_of_the_last_branch_is_closed_and_the_log_is_obeyed() {
    for has_committed in [true, false] {
        let id = own(10);
        let (mut core, orders) = voted(id, [true, false]);
        let record = proposed(&orders).clone();
        assert_eq!(record.last_branch().map(|last| &last.branch), Some(&branch(1)));
        let orders = core.proposal(id, Decision::Commit, ProposalResult::Unknown);
        assert_eq!(proposed(&orders).decision, Decision::Abort);
        let result = if has_committed { ProposalResult::Lost(Box::new(record)) } else { ProposalResult::Won };
        let expected = if has_committed { send_commit(id, &branch(2)) } else { send_abort(id, &branch(2)) };
        assert_eq!(core.proposal(id, Decision::Abort, result).last(), Some(&expected));
    }
}

#[test]
fn two_last_branches_abort() {
    let (_, orders) = voted(own(10), [true, true]);
    assert_eq!(orders, [send_abort(own(10), &branch(1)), send_abort(own(10), &branch(2))]);
}
