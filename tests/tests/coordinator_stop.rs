//! Tests that a coordinator that shuts down lets its open transactions commit. Also tests that requests fail quickly
//! when no coordinator comes back: they wait only for the *patience*, a short time that is counted from the start of
//! the outage.

use std::time::Duration;

use futures::FutureExt as _;
use pactum_coordinator::Config;
use pactum_test_kit::wait::{SOON, until};
use pactum_tests::bank::{Entry, Teller as _};
use pactum_tests::cluster::{Cluster, config, new_log};
use pactum_tests::history::fresh_key;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_coordinator_stays_for_a_transaction_that_has_not_enlisted_yet() {
    let config = Config { drain: Duration::from_mins(30), stop_within: Duration::from_hours(1), ..config() };
    let cluster = Cluster::start_on(&new_log(), config).await;
    let banks = [cluster.bank("bank-a").await, cluster.bank("bank-b").await];
    let pactum = cluster.application().await;
    let tx = pactum.begin().timeout(SOON).await.unwrap();

    let stopping = tokio::spawn(cluster.coordinator.stop());
    until("the end of the patience", async || pactum.begin().await.err()).await;
    assert!(
        matches!(pactum.begin().into_future().now_or_never(), Some(Err(_))),
        "the next begin has waited again"
    );

    let entry = Entry::new(&fresh_key(), "1", 5);
    for bank in &banks {
        bank.apply(tx.context(), &entry).await.unwrap();
    }
    tx.commit().await.unwrap();
    tokio::time::timeout(SOON, stopping).await.unwrap().unwrap().unwrap();
    for bank in &banks {
        assert_eq!(bank.books.ledger().await.unwrap(), std::slice::from_ref(&entry));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_branch_nor_a_commit_waits_for_its_deadline_if_the_coordinator_stays_away() {
    let cluster = Cluster::start().await;
    let (bank, pactum) = (cluster.bank("bank-a").await, cluster.application().await);
    let begin = async || pactum.begin().timeout(Duration::from_hours(1)).await.unwrap();
    let (worked, idle) = (begin().await, [begin().await, begin().await]);
    bank.apply(worked.context(), &Entry::new(&fresh_key(), "1", 5)).await.unwrap();
    cluster.coordinator.kill();

    let failing = async {
        // The first request waits until the patience is over, and fails. The second starts after that, and must fail
        // too instead of waiting for its deadline.
        for tx in &idle {
            bank.apply(tx.context(), &Entry::new(&fresh_key(), "2", 5)).await.unwrap_err();
        }
        worked.commit().outcome().await.unwrap_err()
    };
    let error = tokio::time::timeout(SOON, Box::pin(failing)).await.unwrap();
    assert_eq!(error.certainty(), pactum::Certainty::DidNotHappen);
}
