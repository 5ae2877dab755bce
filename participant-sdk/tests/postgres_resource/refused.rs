//! A branch votes no after its PREPARE, and the database is away when it should be rolled back (C11).

use std::time::Duration;

use pactum::{Lease, Participant, PostgresResource, Resource as _, Statement};
use pactum_proto::v1;
use pactum_proto::v1::inquiry_answer::Answer;
use pactum_proto::v1::participant_message::Message;
use pactum_proto::v1::vote::Vote;
use pactum_test_kit::{Cut, Proxy};

use crate::participant::coordinator::{Coordinator, prepare_operation};
use crate::participant::{OWNER, context};
use crate::postgres_resource::bank::{Bank, PATIENCE, operation, until};

/// A resource that loses its database at the answer to a PREPARE.
async fn unlucky(bank: &Bank) -> (Proxy, PostgresResource) {
    let (proxy, resource) = bank.behind_proxy().await;
    proxy.arm(Cut::AnswerAndOutage, "PREPARE TRANSACTION");
    (proxy, resource)
}

fn missing_row() -> Statement {
    Statement::new("UPDATE ledger SET amount = 0 WHERE key = 99").rows(1)
}

/// The first vote is lost, so the coordinator asks again after a scan has found the branch.
async fn votes_no_twice(bank: &Bank, unmet: Statement) {
    let (proxy, resource) = unlucky(bank).await;
    let mut coordinator = Coordinator::start().await;
    let statements = vec![Statement::new("INSERT INTO ledger (key) VALUES (1)"), unmet];
    let resource = resource.statements("run", move |_| Ok(statements.clone()));
    let builder = Participant::builder_strict([&coordinator.address]).resource(resource);
    let participant = builder.scan_interval(Duration::from_millis(50)).start().await.unwrap();
    let mut stream = coordinator.welcome(OWNER).await;
    let instance = participant.instance().as_uuid().as_bytes().to_vec();
    let branch = v1::Branch { id: 1, resource: "bank".into(), instance, marker: false };
    let asking = prepare_operation(&context(OWNER).id().into(), &branch, "run");

    let first = stream.ask(asking.clone()).vote().await;
    assert!(matches!(first, Vote::Abort(_)), "{first:?}");
    assert_eq!(bank.prepared_count().await, 1);

    proxy.refuse(false);
    let inquiry = stream.inquiry().await;
    stream.send([asking]).await;
    let second = loop {
        if let Message::Vote(vote) = stream.recv().await {
            break vote.vote.unwrap();
        }
    };
    assert_eq!(second, first);

    stream.answer(inquiry, Answer::Abort(true)).await;
    until("the rollback", async || bank.prepared_count().await == 0).await;
    assert!(!bank.sees(1).await);
}

#[tokio::test]
async fn a_wrong_count_of_rows_never_becomes_a_yes() {
    votes_no_twice(&Bank::open().await, missing_row()).await;
}

#[tokio::test]
async fn a_lost_lease_never_becomes_a_yes() {
    let bank = Bank::open().await;
    Lease::install(&bank.outside).await.unwrap();
    let lost = Lease::acquire(&bank.outside, "job", PATIENCE).await.unwrap().unwrap();
    bank.run("UPDATE pactum_participant.lease SET until = '-infinity'").await;
    let _taken = Lease::acquire(&bank.outside, "job", PATIENCE).await.unwrap().unwrap();
    votes_no_twice(&bank, Statement::check(&lost)).await;
}

#[tokio::test]
async fn the_hook_takes_no_prepared_branch_for_a_yes() {
    let bank = Bank::open().await;
    let (_proxy, resource) = unlucky(&bank).await;
    let resource = resource.statements("run", |_| Ok(vec![missing_row()]));
    let (branch, run) = (bank.branch(), operation("run"));
    resource.prepare(&branch, Some(&run)).await.unwrap_err();
    assert_eq!(bank.prepared_count().await, 1);
    bank.resource.prepare(&branch, None).await.unwrap_err();
    bank.resource.abort(&branch, None).await.unwrap();
    assert_eq!(bank.prepared_count().await, 0);
}
