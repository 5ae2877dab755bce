//! The decision log fails during a commit (law 5).

use std::time::Duration;

use pactum::{Certainty, Pactum};
use pactum_proto::v1;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use pactum_test_kit::{Cut, Proxy, postgres};
use pactum_tests::bank::Entry;
use pactum_tests::history::{TIMEOUT, Told, Transfer, definite_outcome};
use pactum_tests::process::{At, coordinator};
use tonic_types::StatusExt;

use crate::support::{Banks, commit_request};

/// A transfer whose decision meets the fault when it is written to the log.
async fn decision_meets(cut: Cut) {
    let server = postgres::shared();
    let url = postgres::database(server, "log");
    let proxy = Proxy::start(server.port()).await;
    let banks @ Banks { a, pactum, .. } = &Banks::on_log(&proxy.url(&url)).await;
    let (tx, transfer) = banks.begin(TIMEOUT, "1", 5).await;
    let id = tx.id();
    // The statement holds the gid as sixteen bytes.
    proxy.arm(cut, id.gid.as_uuid().as_bytes());
    let outcome = tx.commit().outcome().await;
    proxy.fired(1).await;
    let told = outcome.as_ref().map_or(Told::Unknown, pactum_tests::history::told);
    let definite = definite_outcome(pactum, id, &transfer.branches).await;
    assert!(told == definite || told == Told::Unknown, "told {outcome:?}, but it is {definite:?}");
    // The coordinator writes the same record again.
    assert_eq!(definite, Told::Committed);
    assert_eq!(a.books.ledger().await.unwrap(), [Entry::new(&transfer.key, "1", -5)]);
    banks.check([Transfer { told, ..transfer }]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_decision_that_never_reached_the_log_is_written_again() {
    decision_meets(Cut::Before).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_decision_interrupted_on_its_way_to_the_log_is_written_again() {
    // A4, B2.
    decision_meets(Cut::During).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_lost_answer_of_the_log_the_decision_is_written_again() {
    // A4, B2.
    decision_meets(Cut::Answer).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_of_the_log_before_the_decision_only_delays_the_commit() {
    // B1, B2.
    let server = postgres::own(&[]);
    let c =
        coordinator(&postgres::database(&server, "log"), Some(At::Pause("decision-handed-over", 1))).await;
    let banks @ Banks { coordinator: c, .. } = &Banks::around(c, None).await;
    let outage = async {
        c.paused().await;
        server.kill().unwrap();
        c.resume();
        for books in banks.books() {
            assert_eq!(books.prepared().await.unwrap().len(), 1);
        }
        server.restart().unwrap();
    };
    let done = banks.transfer_while(outage).await;
    assert_eq!(banks.check([done]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_the_log_is_down_new_commits_are_refused_or_unknown() {
    // B1, B3. This is about the time of the patience, and `outages.rs` about the time after it.
    pactum_timers::coordinator::PATIENCE_MIN.set(pactum_timers::NEVER);
    let server = postgres::own(&[]);
    let banks @ Banks { coordinator: cluster, pactum, .. } =
        &Banks::on_log(&postgres::database(&server, "log")).await;
    let mut transfers = vec![banks.transfer("1", 5).await];
    assert_eq!(transfers[0].told, Told::Committed);
    let (tx, held) = banks.begin(Duration::from_secs(20), "2", 5).await;
    std::mem::forget(tx);
    server.stop().unwrap();
    let mut client = TransactionsServiceClient::connect(cluster.coordinator.public_url()).await.unwrap();
    match client.commit(commit_request(&held)).await {
        Err(status) => {
            assert_eq!(status.code(), tonic::Code::Unavailable, "{status:?}");
            assert!(status.get_details_retry_info().is_some(), "{status:?}");
            assert!(status.get_details_error_info().is_some(), "{status:?}");
        }
        Ok(answer) => {
            let outcome = answer.into_inner().outcome.unwrap();
            assert_eq!(outcome.state(), v1::OutcomeState::Unknown, "{outcome:?}");
        }
    }
    transfers.push(banks.transfer_within(Duration::from_secs(3), "3", 5).await);
    assert_ne!(transfers[1].told, Told::Committed, "nothing can be committed without the log");
    server.restart().unwrap();
    let told = definite_outcome(pactum, held.id.unwrap(), &held.branches).await;
    transfers.push(Transfer { told, ..held });
    banks.check(transfers).await;
    banks.until_commit("4", 5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_keep_every_invariant_while_the_log_is_killed_repeatedly() {
    // B2, with commits in flight at each kill.
    let server = postgres::own(&[]);
    let banks = &Banks::on_log(&postgres::database(&server, "log")).await;
    let killing = async {
        for _ in 0..3 {
            banks.until_more_commits(10).await;
            tokio::task::block_in_place(|| {
                server.kill().unwrap();
                server.restart().unwrap();
            });
        }
    };
    let transfers = banks.under_load(TIMEOUT, killing).await;
    let (committed, _) = banks.check(transfers).await;
    assert!(committed >= 30, "{committed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_outcome_is_an_error_that_names_the_transaction_and_its_branches() {
    // Law 5: the log dies before the decision is written, and stays down for longer than the application waits.
    let server = postgres::own(&[]);
    let c =
        coordinator(&postgres::database(&server, "log"), Some(At::Pause("decision-handed-over", 1))).await;
    let pactum = Pactum::builder_strict([c.url()]).grace(Duration::from_secs(1)).connect().await.unwrap();
    let banks @ Banks { coordinator: c, pactum, .. } = &Banks { pactum, ..Banks::around(c, None).await };
    let (tx, transfer) = banks.begin(Duration::from_secs(5), "1", 5).await;
    let committing = async { tx.commit().outcome().await };
    let outage = async {
        c.paused().await;
        server.kill().unwrap();
        c.resume();
    };
    let (answer, ()) = futures::join!(committing, outage);
    let error = answer.unwrap_err();
    assert_eq!(error.certainty(), Certainty::MayHaveHappened, "{error}");
    let pactum::CommitError::Unknown { id, branches, .. } = error else { panic!("{error}") };
    assert_eq!(branches.len(), 2);
    server.restart().unwrap();
    let told = definite_outcome(pactum, id, &branches).await;
    banks.check([Transfer { id: Some(id), told, ..transfer }]).await;
}
