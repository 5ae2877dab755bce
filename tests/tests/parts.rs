//! Transactions whose work has several parts in one database, or in nested closures. What all ways can express is in
//! the suite of all ways.

use std::time::Duration;

use pactum::resource::BeginOptions;
use pactum::{BoxError, Context, Pactum, PostgresResource, Transaction, WithTransaction as _};
use pactum_test_kit::assert_fails;
use pactum_test_kit::wait::eventually;
use pactum_tests::bank::{Bank, Books, Entry, OPENING, apply};
use pactum_tests::cluster::Cluster;
use pactum_tests::history::fresh_key;
use sqlx::PgConnection;

async fn open() -> (Cluster, Bank, Pactum) {
    let cluster = Cluster::start().await;
    let (bank, pactum) = (cluster.bank_with_markers("bank-a").await, cluster.application().await);
    (cluster, bank, pactum)
}

pub(crate) async fn add(bank: &PostgresResource, tx: &Context, amount: i64) -> Result<(), BoxError> {
    let mut branch = bank.begin(tx).await?;
    apply(&mut branch, &Entry::new(&fresh_key(), "1", amount)).await?;
    Ok(branch.enlist().await?)
}

/// A call to a service. Its branches are named in the commit only if it is `answered`.
async fn call(bank: &Bank, tx: &Transaction, amount: i64, answered: bool) {
    let context = Context::new(tx.id(), tx.time_left());
    add(&bank.resource, &context, amount).await.unwrap();
    for branch in context.enlisted().into_iter().filter(|_| answered) {
        tx.context().record_enlisted(branch);
    }
}

pub(crate) async fn seen(connection: &mut PgConnection) -> i64 {
    let balance = sqlx::query_scalar::<_, i64>("SELECT balance FROM accounts WHERE id = '1'");
    balance.fetch_one(connection).await.unwrap() - OPENING
}

/// What was added, once no branch holds the row.
pub(crate) async fn added(books: &Books) -> i64 {
    let balance = "SELECT balance FROM accounts WHERE id = '1' FOR UPDATE NOWAIT";
    let free = async || sqlx::query_scalar::<_, i64>(balance).fetch_one(books.pool()).await.ok();
    eventually("the end of every branch", free).await - OPENING
}

/// Law 9.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_continues_earlier_work_and_loses_its_answer_aborts_the_transaction() {
    let (_cluster, bank, pactum) = open().await;
    for answers in [&[false, true][..], &[true, false], &[true, false, true], &[true, true]] {
        let tx = pactum.begin().await.unwrap();
        for answered in answers {
            call(&bank, &tx, 1, *answered).await;
        }
        let commits = !answers.contains(&false);
        assert_eq!(tx.commit().outcome().await.unwrap().is_committed(), commits, "{answers:?}");
        assert_eq!(added(&bank.books).await, if commits { 2 } else { 0 }, "{answers:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_part_sees_earlier_work_and_can_be_dropped() {
    let (_cluster, bank, pactum) = open().await;
    let (tx, read_only) = (pactum.begin().await.unwrap(), BeginOptions::new().read_only());
    let begin = async |options| bank.resource.begin_with(tx.context(), options).await.unwrap();
    assert_eq!(seen(&mut *begin(read_only).await).await, 0);
    add(&bank.resource, tx.context(), 5).await.unwrap();
    assert_eq!(seen(&mut *begin(read_only).await).await, 5);
    assert_eq!(seen(&mut *begin(read_only.separate()).await).await, 0);
    let mut reader = begin(read_only).await;
    assert_fails(apply(&mut reader, &Entry::new(&fresh_key(), "1", 100)).await, "read-only");
    reader.leave().await;
    add(&bank.resource, tx.context(), 2).await.unwrap();
    assert_eq!(seen(&mut *begin(read_only).await).await, 7);
    tx.commit().await.unwrap();
    assert_eq!(added(&bank.books).await, 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn half_of_a_closure_that_has_joined_is_not_committed() {
    let (_cluster, bank, pactum) = open().await;
    let (tx, half_done) = (pactum.begin().await.unwrap(), tokio::sync::Notify::new());
    let context = tx.context().clone();
    let joined = pactum.participate(async |tx| -> Result<_, BoxError> {
        add(&bank.resource, &tx, 5).await?;
        half_done.notify_one();
        std::future::pending::<Result<(), BoxError>>().await
    });
    tokio::select! {
        _ = Box::pin(joined.with(&context)) => unreachable!(),
        outcome = async { half_done.notified().await; tx.commit().outcome().await } => assert!(!outcome.unwrap().is_committed()),
    }
    assert_eq!(added(&bank.books).await, 0);
}

/// The service has a transport of its own, and reports `Context::enlisted`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn half_of_a_closure_that_still_runs_when_its_service_answers_is_not_committed() {
    let (_cluster, bank, pactum) = open().await;
    let (tx, half_done) = (pactum.begin().await.unwrap(), tokio::sync::Notify::new());
    call(&bank, &tx, 1, true).await;
    let context = Context::new(tx.id(), tx.time_left());
    let joined = pactum.participate(async |tx| -> Result<_, BoxError> {
        add(&bank.resource, &tx, 5).await?;
        half_done.notify_one();
        std::future::pending::<Result<(), BoxError>>().await
    });
    let answer_and_commit = async {
        half_done.notified().await;
        context.enlisted().into_iter().for_each(|branch| tx.context().record_enlisted(branch));
        tx.commit().outcome().await.unwrap()
    };
    tokio::select! {
        _ = Box::pin(joined.with(&context)) => unreachable!(),
        outcome = answer_and_commit => assert!(!outcome.is_committed()),
    }
    assert_eq!(added(&bank.books).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forgotten_part_aborts_the_earlier_work_too() {
    let (_cluster, bank, pactum) = open().await;
    let tx = pactum.begin().await.unwrap();
    add(&bank.resource, tx.context(), 5).await.unwrap();
    drop(bank.resource.begin(tx.context()).await.unwrap());
    assert!(!tx.commit().outcome().await.unwrap().is_committed());
    assert_eq!(added(&bank.books).await, 0);
}

/// On one thread, so that nothing is sent between a poll and the drop.
#[tokio::test]
async fn a_commit_that_is_dropped_leaves_no_lock_until_the_deadline() {
    let (_cluster, bank, pactum) = open().await;
    for polls in 0..4 {
        let tx = pactum.begin().timeout(Duration::from_mins(10)).await.unwrap();
        call(&bank, &tx, 1, true).await;
        let mut commit = tx.commit().outcome();
        for poll in 0..polls {
            if poll > 0 {
                tokio::task::yield_now().await;
            }
            if futures::poll!(&mut commit).is_ready() {
                break;
            }
        }
        drop(commit);
        assert!(added(&bank.books).await <= (polls - 1).max(0));
    }
}

/// With a transport of its own, the service reports `Context::enlisted`, and its caller goes on after the error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_that_joins_in_a_service_and_fails_aborts_whatever_the_transport() {
    let (_cluster, bank, pactum) = open().await;
    let tx = pactum.begin().await.unwrap();
    call(&bank, &tx, 1, true).await;
    let context = Context::new(tx.id(), tx.time_left());
    let half = pactum.participate(async |tx| -> Result<_, BoxError> {
        add(&bank.resource, &tx, 10).await?;
        Err::<(), _>("the rest fails".into())
    });
    Box::pin(half).with(&context).await.unwrap_err();
    for branch in context.enlisted() {
        tx.context().record_enlisted(branch);
    }
    assert!(!tx.commit().outcome().await.unwrap().is_committed());
    assert_eq!(added(&bank.books).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_that_is_no_application_can_participate() {
    let (_cluster, bank, pactum) = open().await;
    let builder = Pactum::builder_strict(pactum.coordinators()).connect_timeout(Duration::from_secs(2));
    let service = builder.connect_as_participant().unwrap();
    let resource = service.postgres("bank-a", bank.books.pool().clone()).await.unwrap();
    let done = pactum.atomic(async |tx| -> Result<(), BoxError> {
        let call = Context::parse(&tx.header_value())?;
        service.participate(async |tx| add(&resource, &tx, 5).await).with(&call).await?;
        tx.record_response(&call.response_headers());
        Ok(())
    });
    done.await.unwrap();
    assert_eq!(added(&bank.books).await, 5);
    assert!(service.begin().await.unwrap_err().to_string().contains("only as a participant"));
}
