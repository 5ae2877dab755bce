//! Ended branches are remembered in a compact form. It gives the same answers.

use std::collections::BTreeSet;

use super::*;

fn commit_of(id: TransactionId, execution: &str) -> Event {
    Event::CommitReceived { from: A, id, branch: branch(), evidence: Evidence::new(execution, "anchor") }
}

fn acknowledged(id: TransactionId) -> Command {
    Command::SendFinished { to: A, id, branch: branch(), outcome: BranchOutcome::Committed }
}

#[test]
fn only_the_commit_of_the_same_execution_is_acknowledged_again() {
    let executions = ["7", "07", "+7", "8", "0", "", "x7", "18446744073709551615", "18446744073709551616"];
    for committed in executions {
        let mut core = Core::new();
        core.feed(commit_of(id(), committed));
        core.feed(ended(BranchOutcome::Committed));
        for repeated in executions {
            let orders = core.feed(commit_of(id(), repeated));
            assert_eq!(orders == [acknowledged(id())], repeated == committed, "{committed}, {repeated}");
        }
    }
}

#[test]
fn each_branch_is_remembered_until_it_is_forgotten_whatever_the_order_of_the_gids() {
    // Three incarnations use the same gids, which jump back and forth.
    let numbered = |n: u128| TransactionId {
        incarnation: Incarnation::from_uuid(Uuid::from_u128(n % 3)),
        gid: Gid::from_uuid(Uuid::from_u128(n / 3 * 389 % 1009)),
    };
    let mut core = Core(Participant::new(Config { remembered_max: 1000, ..Config::default() }));
    let mut forgotten = BTreeSet::new();
    for n in 0..3010 {
        let key = BranchKey { id: numbered(n), ..key() };
        core.feed(commit_of(key.id, &n.to_string()));
        let orders = core.feed(Event::BranchEnded { key, outcome: BranchOutcome::Committed });
        if let Some(Command::Forget { id, .. }) = orders.last() {
            assert!(forgotten.insert(*id));
        }
    }
    assert_eq!(forgotten.len(), 2010);
    for n in 0..3010 {
        let id = numbered(n);
        let is_remembered = core.feed(commit_of(id, &n.to_string())) == [acknowledged(id)];
        assert_ne!(is_remembered, forgotten.contains(&id), "{n}");
        assert!(is_remembered || n < 2030, "{n} is forgotten more than 2 % early");
    }
}
