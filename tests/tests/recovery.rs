//! What happens to applications and branches when a coordinator or a participant restarts.

use std::time::Duration;

use pactum::Pactum;
use pactum_proto::v1;
use pactum_proto::v1::transactions_service_client::TransactionsServiceClient;
use pactum_tests::bank::{Entry, Teller};
use pactum_tests::history::{TIMEOUT, Told, Transfer, check, definite_outcome, fresh_key, transfer};
use pactum_tests::postgres;
use pactum_tests::process::{At, BankProcess, Role, coordinator};
use pactum_tests::wait::eventually;

/// A coordinator and two banks, each a process.
struct Scene {
    c: Role,
    a: BankProcess,
    b: BankProcess,
    pactum: Pactum,
}

async fn scene(at: Option<At>) -> Scene {
    let c = coordinator(&postgres::database(postgres::shared(), "log"), at).await;
    let a = BankProcess::start("bank-a", &c, None).await;
    let b = BankProcess::start("bank-b", &c, None).await;
    let pactum = Pactum::connect(c.url()).await.unwrap();
    Scene { c, a, b, pactum }
}

async fn both_prepared(scene: &Scene) {
    eventually("both branches prepared", || async {
        let (a, b) = (scene.a.books.prepared().await.ok()?, scene.b.books.prepared().await.ok()?);
        (a.len() == 1 && b.len() == 1).then_some(())
    })
    .await;
}

/// Does the work of a transfer, and returns the request to commit it.
async fn raw_commit(scene: &Scene) -> (Transfer, v1::CommitRequest) {
    let key = fresh_key();
    let entries = vec![(0, Entry::new(&key, "1", -9)), (1, Entry::new(&key, "1", 9))];
    let tx = scene.pactum.begin().timeout(TIMEOUT).await.unwrap();
    let (id, context) = (tx.id(), tx.context().clone());
    scene.a.apply(&context, &entries[0].1).await.unwrap();
    scene.b.apply(&context, &entries[1].1).await.unwrap();
    let branches = context.enlisted();
    let request = v1::CommitRequest {
        id: Some(id.into()),
        branches: branches.iter().cloned().map(Into::into).collect(),
        ..v1::CommitRequest::default()
    };
    // Dropping it would ask for an abort.
    std::mem::forget(tx);
    let told = Told::Unknown;
    let transfer =
        Transfer { key, id: Some(id), branches, entries, told, outcome: None, problem: String::new() };
    (transfer, request)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_goes_on_after_its_application_has_disappeared() {
    // E14: the call is dropped while the coordinator is stopped before it writes the decision.
    let scene = scene(Some(At::Pause("decision-handed-over", 1))).await;
    let (transfer, request) = raw_commit(&scene).await;
    let mut client = TransactionsServiceClient::connect(scene.c.url()).await.unwrap();
    let call = tokio::spawn(async move { client.commit(request).await });
    scene.c.paused().await;
    call.abort();
    drop(call.await);
    scene.c.resume();
    assert_eq!(check(&scene.pactum, &[&scene.a.books, &scene.b.books], vec![transfer]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_whose_application_disappears_before_commit_is_aborted() {
    // E14.
    let scene = scene(None).await;
    let tx = scene.pactum.begin().timeout(Duration::from_secs(4)).await.unwrap();
    let context = tx.context().clone();
    let key = fresh_key();
    scene.a.apply(&context, &Entry::new(&key, "1", -9)).await.unwrap();
    std::mem::forget(tx);
    eventually("the release of the branch's row lock", || async {
        let query = "select 1 from accounts where id = '1' for update nowait";
        sqlx::query(query).execute(scene.a.books.pool()).await.ok()
    })
    .await;
    assert_eq!(scene.a.books.ledger().await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_commit_is_answered_from_the_log_after_a_restart() {
    // A5.
    let scene = scene(Some(At::Kill("decision-durable", 1))).await;
    let (transfer, request) = raw_commit(&scene).await;
    let mut client = TransactionsServiceClient::connect(scene.c.url()).await.unwrap();
    client.commit(request.clone()).await.unwrap_err();
    scene.c.died().await;
    scene.c.restart(None).await;
    for _ in 0..2 {
        let outcome = eventually("an answer", || async {
            let mut client = TransactionsServiceClient::connect(scene.c.url()).await.ok()?;
            client.commit(request.clone()).await.ok()?.into_inner().outcome
        })
        .await;
        assert_eq!(outcome.state(), v1::OutcomeState::Committed, "{outcome:?}");
    }
    assert_eq!(check(&scene.pactum, &[&scene.a.books, &scene.b.books], vec![transfer]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decisions_reach_participants_that_were_dead_when_the_coordinator_restarted() {
    // A5, A6, C3.
    let scene = scene(Some(At::Kill("decision-durable", 1))).await;
    let moving = transfer(&scene.pactum, &scene.a, &scene.b, "1", 5);
    let dying = async {
        scene.c.died().await;
        scene.a.role.kill().await;
        scene.b.role.kill().await;
        scene.c.restart(None).await;
        scene.a.role.restart(None).await;
        scene.b.role.restart(None).await;
    };
    let (done, ()) = futures::join!(moving, dying);
    assert_eq!(check(&scene.pactum, &[&scene.a.books, &scene.b.books], vec![done]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_process_of_the_resource_finishes_the_branch_of_a_dead_one() {
    // C5.
    let scene = scene(Some(At::Pause("decision-durable", 1))).await;
    let moving = transfer(&scene.pactum, &scene.a, &scene.b, "1", 5);
    let replacing = async {
        scene.c.paused().await;
        scene.b.role.kill().await;
        let url = &scene.b.database_url;
        let c = scene.c.url();
        let start = BankProcess::start_on("bank-b", url, url, &c, false, None);
        let (second, ()) = futures::join!(start, async { scene.c.resume() });
        second
    };
    let (done, _second) = futures::join!(moving, replacing);
    assert_eq!(check(&scene.pactum, &[&scene.a.books, &scene.b.books], vec![done]).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_coordinator_does_not_continue_open_transactions() {
    // A11.
    let scene = scene(None).await;
    let tx = scene.pactum.begin().timeout(TIMEOUT).await.unwrap();
    let key = fresh_key();
    let (id, context) = (tx.id(), tx.context().clone());
    scene.a.apply(&context, &Entry::new(&key, "1", -9)).await.unwrap();
    scene.b.apply(&context, &Entry::new(&key, "1", 9)).await.unwrap();
    let branches = context.enlisted();
    scene.c.restart(None).await;
    let told = tx.commit().await.map(|outcome| pactum_tests::history::told(&outcome));
    assert_ne!(told.unwrap_or(Told::Unknown), Told::Committed);
    assert_eq!(definite_outcome(&scene.pactum, id, &branches).await, Told::Aborted);
    let next = eventually("a transaction of the new incarnation", || async {
        let next = transfer(&scene.pactum, &scene.a, &scene.b, "2", 1).await;
        (next.told == Told::Committed).then_some(next)
    })
    .await;
    assert_ne!(next.id.unwrap().incarnation, id.incarnation);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_suspended_coordinator_that_was_ended_meanwhile_aborts_its_undecided_transaction() {
    // A10, H10.
    let log = postgres::database(postgres::shared(), "log");
    let suspended = coordinator(&log, Some(At::Pause("decision-handed-over", 1))).await;
    let other = coordinator(&log, None).await;
    let both = format!("{},{}", suspended.url(), other.url());
    let bank = |name: &'static str| {
        let both = both.clone();
        async move {
            let url = postgres::database(postgres::shared(), name);
            pactum_tests::bank::Books::create(&url).await;
            BankProcess::start_on(name, &url, &url, &both, false, None).await
        }
    };
    let (a, b) = (bank("bank-a").await, bank("bank-b").await);
    // Its transactions all belong to the coordinator that will be suspended.
    let pactum = Pactum::builder([suspended.url()]).discovery(false).connect().await.unwrap();
    let scene = Scene { c: suspended, a, b, pactum };
    let moving = transfer(&scene.pactum, &scene.a, &scene.b, "1", 5);
    let suspending = async {
        scene.c.paused().await;
        both_prepared(&scene).await;
        eventually("the abort by the other coordinator", || async {
            let (a, b) = (scene.a.books.prepared().await.ok()?, scene.b.books.prepared().await.ok()?);
            (a.is_empty() && b.is_empty()).then_some(())
        })
        .await;
        scene.c.resume();
    };
    let (done, ()) = futures::join!(moving, suspending);
    assert_eq!(done.told, Told::Aborted, "{done:?}");
    assert_eq!(check(&scene.pactum, &[&scene.a.books, &scene.b.books], vec![done]).await, (0, 1));
}
