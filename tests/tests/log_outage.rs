//! The decision log fails during a commit (law 5).

use std::time::Duration;

use pactum::Pactum;
use pactum::error::Certainty;
use pactum_proto::v1;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use pactum_tests::bank::{Entry, Teller};
use pactum_tests::cluster::{Cluster, config};
use pactum_tests::faults::{Cut, Proxy};
use pactum_tests::history::{TIMEOUT, Told, check, definite_outcome, fresh_key, transfer, transfer_within};
use pactum_tests::postgres;
use pactum_tests::process::{At, BankProcess, coordinator};
use pactum_tests::wait::eventually;
use tonic_types::StatusExt;

/// A transfer whose decision meets the fault when it is written to the log.
async fn decision_meets(cut: Cut) {
    let server = postgres::shared();
    let url = postgres::database(server, "log");
    let proxy = Proxy::start(server.port()).await;
    let cluster = Cluster::start_on(&proxy.url(&url), config()).await;
    let (a, b) = (cluster.bank("bank-a").await, cluster.bank("bank-b").await);
    let pactum = cluster.application().await;
    let (tx, key) = (pactum.begin().timeout(TIMEOUT).await.unwrap(), fresh_key());
    let (id, context) = (tx.id(), tx.context().clone());
    a.apply(&context, &Entry::new(&key, "1", -5)).await.unwrap();
    b.apply(&context, &Entry::new(&key, "1", 5)).await.unwrap();
    // The statement holds the gid as sixteen bytes.
    proxy.arm(cut, id.gid.as_uuid().as_bytes());
    let outcome = tx.commit().await;
    proxy.fired(1).await;
    let told = outcome.as_ref().map_or(Told::Unknown, pactum_tests::history::told);
    let definite = definite_outcome(&pactum, id, &context.enlisted()).await;
    assert!(told == definite || told == Told::Unknown, "told {outcome:?}, but it is {definite:?}");
    // The coordinator writes the same record again.
    assert_eq!(definite, Told::Committed);
    assert_eq!(a.books.ledger().await.unwrap(), [Entry::new(&key, "1", -5)]);
    check(&pactum, &[&a.books, &b.books], Vec::new().into_iter().chain([done(&key, id, told)]).collect())
        .await;
}

fn done(key: &str, id: pactum::TransactionId, told: Told) -> pactum_tests::history::Transfer {
    pactum_tests::history::Transfer {
        key: key.to_owned(),
        id: Some(id),
        branches: Vec::new(),
        entries: vec![(0, Entry::new(key, "1", -5)), (1, Entry::new(key, "1", 5))],
        told,
        outcome: None,
        problem: String::new(),
    }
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
    let a = BankProcess::start("bank-a", &c, None).await;
    let b = BankProcess::start("bank-b", &c, None).await;
    let pactum = Pactum::connect(c.url()).await.unwrap();
    let moving = transfer(&pactum, &a, &b, "1", 5);
    let outage = async {
        c.paused().await;
        server.kill().unwrap();
        c.resume();
        for books in [&a.books, &b.books] {
            assert_eq!(books.prepared().await.unwrap().len(), 1);
        }
        server.restart().unwrap();
    };
    let (done, ()) = futures::join!(moving, outage);
    assert_eq!(check(&pactum, &[&a.books, &b.books], vec![done]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_the_log_is_down_new_commits_are_refused_or_unknown() {
    // B1, B3. This is about the time of the patience, and `outages.rs` about the time after it.
    pactum_timers::coordinator::PATIENCE_MIN.set(pactum_timers::NEVER);
    let server = postgres::own(&[]);
    let cluster = Cluster::start_on(&postgres::database(&server, "log"), config()).await;
    let (a, b) = (cluster.bank("bank-a").await, cluster.bank("bank-b").await);
    let pactum = cluster.application().await;
    let mut transfers = vec![transfer(&pactum, &a, &b, "1", 5).await];
    assert_eq!(transfers[0].told, Told::Committed);
    let (tx, key) = (pactum.begin().timeout(Duration::from_secs(20)).await.unwrap(), fresh_key());
    let (id, context) = (tx.id(), tx.context().clone());
    a.apply(&context, &Entry::new(&key, "2", -5)).await.unwrap();
    b.apply(&context, &Entry::new(&key, "2", 5)).await.unwrap();
    std::mem::forget(tx);
    server.stop().unwrap();
    let request = v1::CommitRequest {
        id: Some(id.into()),
        branches: context.enlisted().into_iter().map(Into::into).collect(),
        ..v1::CommitRequest::default()
    };
    let mut client = TransactionsServiceClient::connect(cluster.coordinator.public_url()).await.unwrap();
    match client.commit(request).await {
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
    transfers.push(transfer_within(Duration::from_secs(3), &pactum, &a, &b, "3", 5).await);
    assert_ne!(transfers[1].told, Told::Committed, "nothing can be committed without the log");
    server.restart().unwrap();
    let definite = definite_outcome(&pactum, id, &context.enlisted()).await;
    let mut held = done(&key, id, definite);
    for (_, entry) in &mut held.entries {
        "2".clone_into(&mut entry.account);
    }
    transfers.push(held);
    check(&pactum, &[&a.books, &b.books], transfers).await;
    eventually("a commit once the log is back", || async {
        (transfer(&pactum, &a, &b, "4", 5).await.told == Told::Committed).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_keep_every_invariant_while_the_log_is_killed_repeatedly() {
    // B2, with commits in flight at each kill.
    let server = postgres::own(&[]);
    let cluster = Cluster::start_on(&postgres::database(&server, "log"), config()).await;
    let (a, b) = (cluster.bank("bank-a").await, cluster.bank("bank-b").await);
    let pactum = cluster.application().await;
    let (pactum, a, b) = (&pactum, &a, &b);
    let stop = std::sync::atomic::AtomicBool::new(false);
    let tellers = futures::future::join_all((0..4).map(|teller: i64| {
        let stop = &stop;
        async move {
            let mut done = Vec::new();
            while !stop.load(std::sync::atomic::Ordering::SeqCst) {
                done.push(transfer(pactum, a, b, &teller.to_string(), 1).await);
            }
            done
        }
    }));
    let killing = async {
        for _ in 0..3 {
            let before = a.books.ledger().await.unwrap().len();
            eventually("some commits between two kills", || async {
                (a.books.ledger().await.ok()?.len() >= before + 10).then_some(())
            })
            .await;
            tokio::task::block_in_place(|| {
                server.kill().unwrap();
                server.restart().unwrap();
            });
        }
        stop.store(true, std::sync::atomic::Ordering::SeqCst);
    };
    let (done, ()) = futures::join!(tellers, killing);
    let transfers: Vec<_> = done.into_iter().flatten().collect();
    let (committed, _) = check(pactum, &[&a.books, &b.books], transfers).await;
    assert!(committed >= 30, "{committed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_outcome_is_an_error_that_names_the_transaction_and_its_branches() {
    // Law 5: the log dies before the decision is written, and stays down for longer than the application waits.
    let server = postgres::own(&[]);
    let c =
        coordinator(&postgres::database(&server, "log"), Some(At::Pause("decision-handed-over", 1))).await;
    let a = BankProcess::start("bank-a", &c, None).await;
    let b = BankProcess::start("bank-b", &c, None).await;
    let builder = Pactum::builder([c.url()]).grace(Duration::from_secs(1));
    let pactum = builder.connect().await.unwrap();
    let (tx, key) = (pactum.begin().timeout(Duration::from_secs(5)).await.unwrap(), fresh_key());
    let context = tx.context().clone();
    a.apply(&context, &Entry::new(&key, "1", -5)).await.unwrap();
    b.apply(&context, &Entry::new(&key, "1", 5)).await.unwrap();
    let committing = async { tx.commit().await };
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
    let definite = definite_outcome(&pactum, id, &branches).await;
    let transfer = done(&key, id, definite);
    check(&pactum, &[&a.books, &b.books], vec![transfer]).await;
}
