//! Tests which facts are listed, as what kind, and how urgent they are.

use pactum_core::id::ResourceName;

use super::super::InDoubt;
use super::*;
use crate::wire::Examined;

fn id(number: u8) -> v1::TransactionId {
    v1::TransactionId { incarnation: vec![1; 16], gid: vec![number; 16] }
}

/// A transaction with a prepared branch at bank-a, and a branch at bank-b that has not voted.
fn transaction(number: u8) -> v1::Transaction {
    let branch = |resource: &str, vote: &str, attached| v1::BranchStatus {
        branch: Some(v1::Branch { resource: resource.to_owned(), ..v1::Branch::default() }),
        vote: vote.to_owned(),
        attached,
        ..v1::BranchStatus::default()
    };
    v1::Transaction {
        id: Some(id(number)),
        waits_for: "votes of bank-b".to_owned(),
        branches: vec![branch("bank-a", "commit", true), branch("bank-b", "", false)],
        ..v1::Transaction::default()
    }
}

fn prepared(number: u8, seconds: i64, verdict: BranchVerdict) -> v1::PreparedBranch {
    v1::PreparedBranch {
        resource: "bank-a".to_owned(),
        finding: Some(v1::BranchFinding {
            id: Some(id(number)),
            prepared_for: Some(prost_types::Duration { seconds, nanos: 0 }),
            blocked: vec![v1::BlockedSession::default()],
            ..v1::BranchFinding::default()
        }),
        verdict: verdict.into(),
        explanation: "its explanation".to_owned(),
    }
}

fn kinds(told: &v1::GetWaitingResponse) -> Vec<(WaitingKind, Concern)> {
    told.waiting.iter().map(|one| (one.kind(), one.concern())).collect()
}

#[test]
fn nothing_waits_where_all_work_is_younger_than_a_second() {
    let told = judge(&Facts::default());
    assert_eq!(told.summary, "log history complete; nothing waits");
    assert_eq!((told.concern(), told.totals.len()), (Concern::None, LABELS.len()));
    let listed = vec![(transaction(1), Duration::from_millis(3))];
    let in_doubt = InDoubt { listed, ordinary: 2, ..InDoubt::default() };
    let told = judge(&Facts { in_doubt, ..Facts::default() });
    assert_eq!((told.summary.as_str(), told.waiting.len()), ("log history complete; nothing waits", 0));
    assert_eq!(told.transactions_in_doubt, 3, "they count all the same");
}

#[test]
fn a_prepared_branch_counts_by_its_age_whatever_the_state_of_its_transaction() {
    let listed = vec![(transaction(1), Duration::from_secs(2))];
    let in_doubt = InDoubt { listed, ..InDoubt::default() };
    let facts =
        Facts { in_doubt, prepared: vec![prepared(1, 540, BranchVerdict::Owned)], ..Facts::default() };
    let told = judge(&facts);
    let expected =
        [(WaitingKind::Transaction, Concern::Critical), (WaitingKind::Resource, Concern::Critical)];
    assert_eq!(kinds(&told), expected);
    assert_eq!(
        told.summary,
        "1 transaction waits (at bank-a and bank-b), oldest 9 min; 1 resource has no participant (bank-b), oldest 9 min; \
         log history complete"
    );
    let text = "prepared at bank-a, 1 session waits for its locks; waits for votes of bank-b";
    assert_eq!((told.waiting[0].text.as_str(), told.waiting[0].count), (text, 2));
    assert_eq!(told.waiting[0].resources, ["bank-a", "bank-b"]);
    assert_eq!(length(told.in_doubt_oldest), Some(Duration::from_mins(9)));
}

#[test]
fn what_no_coordinator_has_open_counts_too_and_a_quarantined_branch_at_once() {
    let prepared = vec![
        prepared(1, 70, BranchVerdict::Orphan),
        prepared(2, 0, BranchVerdict::Orphan),
        prepared(3, 0, BranchVerdict::Quarantined),
    ];
    let told = judge(&Facts { prepared, ..Facts::default() });
    let expected =
        [(WaitingKind::Quarantined, Concern::Critical), (WaitingKind::Transaction, Concern::Warning)];
    assert_eq!(kinds(&told), expected);
    assert_eq!(told.transactions_in_doubt, 3);
    // There is no transaction to show.
    assert!(told.waiting.iter().all(|one| one.branches_only));
    let next: Vec<&str> = told.waiting.iter().map(|one| one.next.as_str()).collect();
    let gid = "01010101-0101-0101-0101-010101010101";
    assert_eq!(next, ["`pactum quarantine list`", &format!("`pactum tx resolve {gid} --reason TEXT`")]);
}

#[test]
fn what_an_abort_left_prepared_at_a_resource_without_a_participant_counts_by_its_age() {
    let bank = |name| ResourceName::new(name).unwrap();
    let left_prepared =
        vec![(bank("bank-a"), 2, Duration::from_mins(6)), (bank("bank-c"), 1, Duration::from_millis(9))];
    let told = judge(&Facts { left_prepared, ..Facts::default() });
    assert_eq!(kinds(&told), [(WaitingKind::Resource, Concern::Critical)]);
    assert_eq!(told.waiting[0].text, "bank-a has 2 unfinished branches and no participant here");
}

#[test]
fn a_neighbour_s_young_branches_are_no_concern_and_a_silent_participant_is() {
    let bank = |name| ResourceName::new(name).unwrap();
    let other = |cluster: &str, seconds| v1::OtherCluster {
        cluster: cluster.to_owned(),
        count: 2,
        oldest: Some(prost_types::Duration { seconds, nanos: 0 }),
    };
    let others = vec![other("former", 7200), other("neighbour", 5)];
    let found = Examined { resource: bank("bank-a"), findings: vec![], problem: None, more: false, others };
    let answers = vec![
        (bank("bank-a"), Ok(found)),
        (bank("bank-b"), Err(Silent::NoAnswer)),
        (bank("bank-c"), Err(Silent::NotAttached)),
    ];
    let told = judge(&Facts { answers, ..Facts::default() });
    let expected =
        [(WaitingKind::OtherCluster, Concern::Warning), (WaitingKind::Unanswered, Concern::Warning)];
    assert_eq!(kinds(&told), expected);
    assert_eq!((told.waiting[0].cluster.as_str(), told.waiting[0].count), ("former", 2));
    assert_eq!(
        told.summary,
        "2 branches of other clusters are prepared (bank-a), oldest 2 h; 1 question got no answer (bank-b); \
         log history complete"
    );
}

#[test]
fn a_server_of_the_log_is_named_with_what_to_do_and_is_critical_if_too_few_are_left() {
    let server = |address: &str, down: bool, without_vote| v1::LogServer {
        address: address.to_owned(),
        down_for: down.then_some(prost_types::Duration { seconds: 200, nanos: 0 }),
        problem: if down { "connection refused".to_owned() } else { String::new() },
        without_vote,
    };
    let judged = |down: [bool; 3]| {
        let servers = ["a:1/log", "b:1/log", "c:1/log"].into_iter().zip(down);
        let servers = servers.map(|(address, down)| (server(address, down, 0), Duration::ZERO)).collect();
        judge(&Facts { servers, ..Facts::default() })
    };
    assert_eq!(kinds(&judged([false; 3])), []);
    let one = judged([false, true, false]);
    assert_eq!(kinds(&one), [(WaitingKind::LogServer, Concern::Warning)]);
    let text = "server b:1/log of the log is down (2 of 3 answer): connection refused";
    assert_eq!(
        (one.waiting[0].text.as_str(), length(one.waiting[0].age)),
        (text, Some(Duration::from_secs(200)))
    );
    assert!(one.waiting[0].next.starts_with("start it"));
    assert_eq!(one.summary, "1 log server has a problem; log history complete");
    assert_eq!(kinds(&judged([true, true, false])), [(WaitingKind::LogServer, Concern::Critical); 2]);

    let votes = |seconds| {
        let servers = vec![(server("a:1/log", false, 2), Duration::from_secs(seconds))];
        kinds(&judge(&Facts { servers, ..Facts::default() }))
    };
    assert_eq!(votes(0), [], "a coordinator has just started");
    assert_eq!(votes(5), [(WaitingKind::LogServer, Concern::None)]);
    assert_eq!(votes(900), [(WaitingKind::LogServer, Concern::Warning)]);
}

#[test]
fn damaged_data_comes_before_what_only_waits_and_transactions_have_their_names() {
    let details = Some(v1::Details { name: "pay\u{1b}roll".to_owned(), ..v1::Details::default() });
    let listed = vec![(v1::Transaction { details, ..transaction(1) }, Duration::from_mins(9))];
    let branch = v1::Branch { resource: "bank-d".to_owned(), instance: vec![1; 16], ..v1::Branch::default() };
    let record = crate::decision_log::HeuristicRecord {
        id: id(2).try_into().unwrap(),
        branch: branch.try_into().unwrap(),
        outcome: HeuristicOutcome::Aborted,
    };
    let names = [(record.id.gid, "refund".to_owned())].into();
    let recorded_at = std::time::SystemTime::now();
    let heuristics = vec![StoredHeuristic { record, recorded_at, decision: Some(Decision::Commit) }];
    let in_doubt = InDoubt { listed, ..InDoubt::default() };
    let told = judge(&Facts { in_doubt, heuristics, names, ..Facts::default() });
    assert!(told.summary.starts_with("1 branch ended without the decision (refund at bank-d)"), "{told:?}");
    assert!(told.summary.contains("; 1 transaction waits (payroll), oldest 9 min;"), "{told:?}");
    let beginnings: Vec<_> = told.waiting.iter().map(|one| one.text.split(' ').next().unwrap()).collect();
    assert_eq!((beginnings, told.concern()), (vec!["refund:", "payroll:", "bank-b"], Concern::Critical));
}
