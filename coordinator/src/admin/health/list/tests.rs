use super::*;
use crate::status::note::{Attached, DecodedNote, NodeNote, Vanished};

fn node(number: u8, resources: &[&str], observed: Vec<v1::Problem>) -> NodeNote {
    let attached = |resource: &&str| Attached {
        instance: vec![number],
        resource: (*resource).to_owned(),
        database_host: "db:5432".to_owned(),
        ..Attached::default()
    };
    let attached = resources.iter().map(attached).collect();
    NodeNote { incarnation: vec![number], coordinators: 2, attached, observed, ..NodeNote::default() }
}

/// Commits that wait at `orders` and `stock`. The branch at `stock` has this error.
fn commits(count: u8, concern: Concern, error: &str) -> Findings {
    let mut findings = Findings::default();
    for number in 0..count {
        let id = Some(v1::TransactionId { gid: vec![number; 16], incarnation: vec![1; 16] });
        let branch = |resource: &str, last_error: &str| v1::BranchStatus {
            branch: Some(v1::Branch { resource: resource.to_owned(), ..v1::Branch::default() }),
            last_error: last_error.to_owned(),
            ..v1::BranchStatus::default()
        };
        let branches = vec![branch("orders", ""), branch("stock", error)];
        findings
            .transactions
            .insert(vec![number; 16], v1::Transaction { branches, ..v1::Transaction::default() });
        let waiting = v1::Waiting {
            kind: WaitingKind::Transaction.into(),
            concern: concern.into(),
            resources: vec!["orders".into(), "stock".into()],
            id,
            ..v1::Waiting::default()
        };
        findings.waiting.push((waiting, "sale".to_owned()));
    }
    findings
}

fn summary(findings: &Findings, cluster: &Cluster) -> Vec<(String, u64)> {
    let problems = list(findings, cluster).problems;
    problems.into_iter().map(|problem| (problem.id, problem.transactions_affected)).collect()
}

fn one(id: &str, transactions: u64) -> Vec<(String, u64)> {
    vec![(id.to_owned(), transactions)]
}

const BOTH: &[&str] = &["orders", "stock"];

#[test]
fn eight_transactions_that_wait_for_a_dead_database_are_one_problem_at_both_nodes() {
    let sees = node(1, BOTH, vec![kind::DATABASE_DOWN.at("stock", "refused")]);
    let other = node(2, BOTH, Vec::new());
    let mut findings = commits(8, Concern::None, "connection refused");
    findings.problems.push(kind::UNANSWERED.at("stock", "silent"));
    findings.blocked.insert(Gid::from_slice(&[0; 16]).unwrap());

    for (own, other) in [(sees.clone(), other.clone()), (other, sees)] {
        let cluster = Cluster { own, others: vec![other], ..Cluster::default() };
        assert_eq!(summary(&findings, &cluster), one("database_down:stock", 8));
        let list = list(&findings, &cluster);
        assert_eq!(list.problems[0].host, "db:5432");
        assert_eq!(list.problems[0].actions, ["retry", "unblock"]);
        assert_eq!(list.of_resources.keys().collect::<Vec<_>>(), ["stock"]);
    }
}

#[test]
fn a_transaction_without_a_cause_is_a_problem_only_when_it_is_old() {
    let cluster = Cluster { own: node(1, BOTH, Vec::new()), ..Cluster::default() };
    assert_eq!(summary(&commits(2, Concern::None, ""), &cluster), []);
    assert_eq!(summary(&commits(2, Concern::Warning, ""), &cluster), one("transactions_stuck:orders", 2));
    assert_eq!(summary(&commits(2, Concern::None, "disk full"), &cluster), one("branches_failing:stock", 2));
}

#[test]
fn an_absent_participant_has_the_safe_cure_for_its_transaction_before_the_risky_one() {
    let mut findings = commits(1, Concern::None, "");
    findings.blocked.insert(Gid::from_slice(&[0; 16]).unwrap());
    let cluster = Cluster { own: node(1, &["orders"], Vec::new()), ..Cluster::default() };
    let mut next_in = |state: v1::TransactionState| {
        let transaction = findings.transactions.values_mut().next().unwrap();
        transaction.id.clone_from(&findings.waiting[0].0.id);
        transaction.set_state(state);
        for branch in &mut transaction.branches {
            branch.evidence = Some(v1::Evidence { execution: "735".into(), anchor: "74/1/2F/A0".into() });
        }
        let next = list(&findings, &cluster).problems.remove(0).next;
        let (before, _) = next.split_once("problem unblock").unwrap();
        ["tx resolve", "branch finish"].map(|command| before.contains(command))
    };
    assert_eq!(next_in(v1::TransactionState::Preparing), [true, false]);
    assert_eq!(next_in(v1::TransactionState::Committing), [false, true]);
}

#[test]
fn a_participant_is_absent_only_if_no_coordinator_has_it() {
    let findings = commits(3, Concern::None, "");
    let mut cluster = Cluster { own: node(1, &["orders"], Vec::new()), ..Cluster::default() };
    assert_eq!(summary(&findings, &cluster), one("participant_absent:stock", 3));

    let content = Vanished {
        node: v1::Node { name: "web/7".into(), ..v1::Node::default() },
        participants: [("stock".to_owned(), 1)].into(),
        ..Vanished::default()
    };
    cluster.vanished.push(DecodedNote { name: String::new(), age: Duration::from_hours(1), content });
    assert_eq!(summary(&findings, &cluster), one("participant_absent:stock", 3));
    assert!(list(&findings, &cluster).problems[0].cause.contains("web/7"));
    assert_eq!(summary(&Findings::default(), &cluster), [], "nothing waits for the service");
    cluster.vanished[0].content.node.role = "gateway".into();
    assert_eq!(summary(&Findings::default(), &cluster), one("process_vanished:web/7", 0));
    assert_eq!(
        list(&Findings::default(), &cluster).problems[0].concern(),
        Concern::Critical,
        "it was the last"
    );

    cluster.others.push(node(2, &["stock"], Vec::new()));
    assert_eq!(summary(&findings, &cluster), []);
}

#[test]
fn many_databases_of_one_server_are_one_problem() {
    let tenants = ["a", "b", "c", "d"];
    let down = tenants.map(|tenant| kind::DATABASE_DOWN.at(tenant, "refused")).to_vec();
    let cluster = Cluster { own: node(1, &tenants, down), ..Cluster::default() };
    assert_eq!(summary(&Findings::default(), &cluster), one("database_down:db:5432", 0));
    assert_eq!(list(&Findings::default(), &cluster).of_resources["c"], ["database_down:db:5432"]);
}

#[test]
fn the_list_of_another_node_counts_only_for_resources_that_cannot_be_asked_here() {
    let early = Some(prost_types::Timestamp { seconds: 5, nanos: 0 });
    let listed = BOTH
        .iter()
        .map(|it| v1::Problem { since: early, ..kind::DATABASE_UNFIT.at(it, "read-only") })
        .collect();
    let other = NodeNote { listed, ..node(2, BOTH, Vec::new()) };
    let cluster =
        Cluster { own: node(1, &["orders"], Vec::new()), others: vec![other], ..Cluster::default() };
    assert_eq!(summary(&Findings::default(), &cluster), one("database_unfit:stock", 0));

    let findings =
        Findings { problems: vec![kind::DATABASE_UNFIT.at("orders", "read-only")], ..Findings::default() };
    assert!(list(&findings, &cluster).problems.iter().all(|problem| problem.since == early));
}

#[test]
fn a_resource_that_does_not_say_what_is_prepared_pages_after_a_minute() {
    let unanswered = kind::UNANSWERED.at("stock", "it has no free connection");
    let findings = Findings { problems: vec![unanswered.clone()], ..Findings::default() };
    let concern_after = |seconds| {
        let since = Some((SystemTime::now() - Duration::from_secs(seconds)).into());
        let own =
            NodeNote { listed: vec![v1::Problem { since, ..unanswered.clone() }], ..NodeNote::default() };
        list(&findings, &Cluster { own, ..Cluster::default() }).problems[0].concern()
    };
    assert_eq!([0, 60].map(concern_after), [Concern::Warning, Concern::Critical]);
}

#[test]
fn a_database_keeps_its_host_when_no_participant_can_attach_any_more() {
    let listed =
        vec![v1::Problem { host: "db:5432".to_owned(), ..kind::DATABASE_DOWN.at("stock", "refused") }];
    let cluster =
        Cluster { others: vec![NodeNote { listed, ..node(2, &[], Vec::new()) }], ..Cluster::default() };
    let findings =
        Findings { problems: vec![kind::DATABASE_UNFIT.at("stock", "refused")], ..Findings::default() };
    assert_eq!(list(&findings, &cluster).problems[0].host, "db:5432");
}

#[test]
fn a_resource_is_drained_only_if_all_its_participants_are() {
    let mut cluster = Cluster {
        own: node(1, BOTH, Vec::new()),
        others: vec![node(2, BOTH, Vec::new())],
        ..Cluster::default()
    };
    cluster.own.attached[1].is_drained = true;
    assert_eq!(summary(&Findings::default(), &cluster), []);
    cluster.others[0].attached[1].is_drained = true;
    assert_eq!(summary(&Findings::default(), &cluster), one("drained:stock", 0));
}
