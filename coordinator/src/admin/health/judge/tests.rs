//! Tests which facts become which problems, and how severe these are.

use pactum_core::id::ResourceName;

use super::super::list;
use super::*;
use crate::status::note::Attached;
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

/// The problems of a cluster in which both banks have a participant.
fn problems(mut facts: Facts) -> Vec<v1::Problem> {
    let attached = |resource: &str| Attached { resource: resource.to_owned(), ..Attached::default() };
    facts.cluster.own.attached = vec![attached("bank-a"), attached("bank-b")];
    list::list(&judge(&facts).0, &facts.cluster).problems
}

fn ids(problems: &[v1::Problem]) -> Vec<(&str, Concern)> {
    problems.iter().map(|problem| (problem.id.as_str(), problem.concern())).collect()
}

#[test]
fn young_work_is_counted_and_is_no_problem() {
    let listed = vec![(transaction(1), Duration::from_secs(59))];
    let facts = Facts { in_doubt: InDoubt { listed, ordinary: 2, ..InDoubt::default() }, ..Facts::default() };
    assert_eq!(judge(&facts).1.transactions_in_doubt, 3);
    assert_eq!(problems(facts), []);
}

#[test]
fn a_branch_that_is_prepared_for_a_minute_is_critical_whatever_the_state_of_its_transaction() {
    let details = Some(v1::Details { name: "pay\u{1b}roll".to_owned(), ..v1::Details::default() });
    let listed = vec![(v1::Transaction { details, ..transaction(1) }, Duration::from_secs(2))];
    let in_doubt = InDoubt { listed, ..InDoubt::default() };
    let facts = Facts { in_doubt, prepared: vec![prepared(1, 60, BranchVerdict::Owned)], ..Facts::default() };
    assert_eq!(length(judge(&facts).1.in_doubt_oldest), Some(Duration::from_mins(1)));
    let told = problems(facts);
    assert_eq!(ids(&told), [("transactions_stuck:bank-a", Concern::Critical)]);
    assert!(
        told[0]
            .cause
            .ends_with("prepared at bank-a, 1 session waits for its locks; waits for votes of bank-b")
    );
    assert_eq!(told[0].transactions[0].name, "payroll");
}

#[test]
fn what_no_coordinator_has_open_counts_too_and_a_quarantined_branch_at_once() {
    let prepared = vec![
        prepared(1, 70, BranchVerdict::Orphan),
        prepared(2, 0, BranchVerdict::Orphan),
        prepared(3, 0, BranchVerdict::Quarantined),
    ];
    let told = problems(Facts { prepared, ..Facts::default() });
    assert_eq!(
        ids(&told),
        [("transactions_stuck:bank-a", Concern::Critical), ("quarantined:bank-a", Concern::Critical)]
    );
    assert!(told.iter().all(|one| one.transactions.len() == 1 && one.transactions[0].branches_only));
    assert_eq!(told[0].next, "`pactum tx resolve 01010101-0101-0101-0101-010101010101 --reason TEXT`");
}

#[test]
fn old_branches_of_another_cluster_are_critical_and_a_silent_participant_is_a_warning() {
    let bank = |name| ResourceName::new(name).unwrap();
    let found = |resource, seconds| {
        let oldest = Some(prost_types::Duration { seconds, nanos: 0 });
        let others = vec![v1::OtherCluster { cluster: "former".to_owned(), count: 2, oldest }];
        (
            bank(resource),
            Ok(Examined { resource: bank(resource), findings: vec![], problem: None, more: false, others }),
        )
    };
    let answers = vec![
        found("bank-a", 60),
        found("bank-d", 59),
        (bank("bank-b"), Err(Silent::NoAnswer)),
        (bank("bank-c"), Err(Silent::NotAttached)),
    ];
    let told = problems(Facts { answers, ..Facts::default() });
    assert_eq!(
        ids(&told),
        [("other_cluster:bank-a", Concern::Critical), ("unanswered:bank-b", Concern::Warning)]
    );
}

#[test]
fn a_server_of_the_log_is_critical_if_too_few_are_left() {
    let server = |address: &str, down: bool, without_vote| v1::LogServer {
        address: address.to_owned(),
        down_for: down.then_some(prost_types::Duration { seconds: 200, nanos: 0 }),
        problem: if down { "connection refused".to_owned() } else { String::new() },
        without_vote,
    };
    let judged = |down: [bool; 3]| {
        let servers = ["a", "b", "c"].into_iter().zip(down);
        let servers = servers.map(|(address, down)| (server(address, down, 0), Duration::ZERO)).collect();
        problems(Facts { servers, ..Facts::default() })
    };
    assert_eq!(judged([false; 3]), []);
    let one = judged([false, true, false]);
    assert_eq!(ids(&one), [("log_server:b", Concern::Warning)]);
    assert_eq!(one[0].cause, "server b of the log is down (2 of 3 answer): connection refused");
    assert!(one[0].next.starts_with("start it"));
    assert_eq!(
        ids(&judged([true, true, false])),
        [("log_server:a", Concern::Critical), ("log_server:b", Concern::Critical)]
    );

    let votes = |seconds| {
        problems(Facts {
            servers: vec![(server("a", false, 2), Duration::from_secs(seconds))],
            ..Facts::default()
        })
    };
    assert_eq!(votes(5), [], "a coordinator has just started");
    assert_eq!(ids(&votes(900)), [("log_server:a", Concern::Warning)]);
}

#[test]
fn a_transaction_of_another_coordinator_waits_once_and_for_as_long_as_it_is_in_doubt() {
    let transaction = v1::Transaction { age: Duration::from_hours(1).try_into().ok(), ..transaction(1) };
    let (mut findings, driven) = (Findings::default(), Driven { transaction, in_doubt_seconds: 2 });
    add_unrecorded(&mut findings, &driven);
    add_unrecorded(&mut findings, &driven);

    let concerns: Vec<Concern> = findings.waiting.iter().map(|(one, _)| one.concern()).collect();
    assert_eq!(concerns, [Concern::None]);
}
