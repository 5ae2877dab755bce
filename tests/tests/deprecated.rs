//! The deprecated constructors and closures, which released programs use. All other system tests use strict mode.

#![expect(deprecated, reason = "released programs use these forms, which must keep working")]

mod closures;
mod parts;

use pactum::{Certainty, Pactum, Participant};
use pactum_test_kit::postgres;
use pactum_tests::bank::{Bank, Entry, apply, database};
use pactum_tests::cluster::Cluster;
use pactum_tests::process::{At, coordinator};

use crate::deadlocks::{Town, transfer_at_the_vote, wait_for_itself};
use crate::embedded::{Databases, attach};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_is_all_or_nothing_if_its_coordinator_is_killed() {
    let killed_at = async |step, commits: bool| {
        let databases = Databases::create().await;
        let dying = coordinator(databases.log(), Some(At::Kill(step, 1))).await;
        let pactum = Pactum::connect(dying.url()).await.unwrap();
        let banks = attach(&pactum, &databases).await;

        let transfer = pactum.transaction(async |tx| {
            for (bank, amount) in banks.iter().zip([-3, 3]) {
                apply(&mut *bank.begin(&tx).await?, &Entry::new("key", "1", amount)).await?;
            }
            Ok(())
        });
        let (told, ()) = futures::join!(transfer, dying.restart_after_death());

        let has_committed = databases.settled("key").await;
        assert!(has_committed || !commits, "{step}: a decision was lost");
        match told {
            Ok(()) => assert!(has_committed, "{step}"),
            Err(error) => assert!(!has_committed || error.certainty() != Certainty::DidNotHappen, "{step}"),
        }
        for books in &databases.books {
            assert_eq!(books.ledger().await.unwrap().len(), usize::from(has_committed), "{step}");
        }
    };
    futures::join!(killed_at("vote-received", false), killed_at("decision-durable", true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_without_guards_fails_after_its_own_commit_or_a_held_cursor() {
    let databases = Databases::create().await;
    let coordinator = coordinator(databases.log(), None).await;
    let pactum = Pactum::connect(coordinator.url()).await.unwrap();
    let banks = attach(&pactum, &databases).await;

    for statement in ["commit", "commit; begin"] {
        let tx = pactum.begin().await.unwrap();
        let mut branch = banks[0].begin(tx.context()).await.unwrap();
        sqlx::raw_sql(statement).execute(&mut *branch).await.unwrap();
        branch.enlist().await.unwrap_err();
    }

    let tx = pactum.begin().await.unwrap();
    for bank in &banks {
        let mut branch = bank.begin(tx.context()).await.unwrap();
        apply(&mut branch, &Entry::new("key", "1", 1)).await.unwrap();
        sqlx::raw_sql("declare held cursor with hold for select 1").execute(&mut *branch).await.unwrap();
        branch.enlist().await.unwrap();
    }
    let outcome = tx.commit().await.unwrap();
    assert!(outcome.abort_reason().unwrap().message.contains("PREPARE"), "{outcome:?}");
    assert!(!databases.settled("key").await);
}

async fn town() -> Town {
    let cluster = Cluster::start().await;
    let address = cluster.coordinator.public_url();
    let bank = async |name| {
        let url = database(postgres::shared(), name).await;
        Bank::start_with(Participant::builder([&address]), name, &url, false).await
    };
    let (a, b) = (bank("bank-a").await, bank("bank-b").await);
    Town { cluster, a, b, pactum: Pactum::connect(&address).await.unwrap() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn declared_statements_wait_for_the_vote_even_before_other_work() {
    transfer_at_the_vote(town().await, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_branch_that_waits_for_the_first_is_told_so() {
    wait_for_itself(town().await, "waits for itself in bank-a").await;
}
