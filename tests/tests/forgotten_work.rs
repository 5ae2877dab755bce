//! Work that a service has begun in a transaction and does not finish. The transaction aborts, unless the service has
//! left it on purpose.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use pactum::resource::BeginOptions;
use pactum::{BoxError, Context, ContextLayer, Outcome, Transaction, TransactionError, WithTransaction as _};
use pactum_test_kit::wait::until;
use pactum_test_kit::{assert_fails, postgres};
use pactum_tests::bank::{Entry, OPENING, Teller, apply};
use pactum_tests::cluster::Cluster;
use pactum_tests::history::fresh_key;
use tokio::sync::Notify;
use tower::{Layer as _, ServiceExt as _, service_fn};

use crate::support::Banks;

/// Starts banks with marker tables.
async fn start() -> Banks {
    let cluster = Cluster::start().await;
    Banks::of(cluster.bank_with_markers("bank-a").await, cluster.bank_with_markers("bank-b").await, cluster)
        .await
}

async fn balances(banks: &Banks) -> (i64, i64) {
    (banks.a.books.balance("1").await.unwrap(), banks.b.books.balance("1").await.unwrap())
}

/// Begins a transaction that takes 5 from the first bank.
async fn debit(banks: &Banks) -> Transaction {
    let tx = banks.pactum.begin().await.unwrap();
    banks.a.apply(tx.context(), &entry(-5)).await.unwrap();
    tx
}

/// The outcome is an abort whose reason contains these words, and no balance has changed.
async fn aborted_for(banks: &Banks, outcome: &Outcome, says: &[&str]) {
    let reason = outcome.abort_reason().unwrap_or_else(|| panic!("half a transaction: {outcome:?}"));
    for word in says {
        assert!(reason.message.contains(word), "{word}: {reason}");
    }
    assert_eq!(balances(banks).await, (OPENING, OPENING));
}

fn entry(amount: i64) -> Entry {
    Entry::new(&fresh_key(), "1", amount)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forgotten_enlist_aborts_and_names_the_resource() {
    let banks = start().await;
    let tx = debit(&banks).await;
    drop(banks.b.work(tx.context(), &entry(5)).await.unwrap());
    aborted_for(&banks, &tx.commit().outcome().await.unwrap(), &["bank-b", "enlist()"]).await;

    // The same if it is the only branch, whose own database would decide.
    let tx = banks.pactum.begin().await.unwrap();
    drop(banks.b.work(tx.context(), &entry(5)).await.unwrap());
    aborted_for(&banks, &tx.commit().outcome().await.unwrap(), &["bank-b", "enlist()"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_aborts_if_a_branch_is_not_finished_and_the_branch_cannot_enlist_later() {
    let banks = start().await;
    let tx = debit(&banks).await;
    let late = banks.b.work(tx.context(), &entry(5)).await.unwrap();
    aborted_for(&banks, &tx.commit().outcome().await.unwrap(), &["bank-b", "in progress"]).await;
    let error = late.enlist().await.unwrap_err();
    assert!(format!("{error:?}").contains("has ended"), "{error:?}");
    assert_eq!(balances(&banks).await, (OPENING, OPENING));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rest_commits_although_a_read_only_branch_was_dropped() {
    let banks = start().await;
    let tx = debit(&banks).await;
    let mut look = banks.b.resource.begin_with(tx.context(), BeginOptions::new().read_only()).await.unwrap();
    sqlx::query("select from accounts").execute(&mut *look).await.unwrap();
    drop(look);
    let outcome = tx.commit().outcome().await.unwrap();
    assert!(outcome.is_committed(), "{outcome:?}");
    assert_eq!(balances(&banks).await, (OPENING - 5, OPENING));
}

/// The service does not wait for a slow database.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rest_commits_although_a_begin_was_cancelled() {
    let banks = start().await;
    let tx = debit(&banks).await;
    let mut begin = Box::pin(banks.b.resource.begin(tx.context()));
    assert!(futures::poll!(&mut begin).is_pending());
    drop(begin);
    // The coordinator has been asked to take the branch, so commit has to name it.
    until("the enlisted branch", async || tx.enlisted().len() == 2).await;
    let outcome = tx.commit().outcome().await.unwrap();
    assert!(outcome.is_committed(), "{outcome:?}");
    assert_eq!(balances(&banks).await, (OPENING - 5, OPENING));
}

/// How a service ends a request in which it has begun work.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Ends {
    /// It answers with an error.
    Early,
    /// It panics, so that there is no answer.
    Panics,
    /// The caller does not wait for it.
    TooLate,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_called_service_that_forgets_its_work_aborts_the_transaction() {
    let banks = Arc::new(start().await);
    for ends in [Ends::Early, Ends::Panics, Ends::TooLate] {
        let shared = Arc::clone(&banks);
        let worked = Arc::new(Notify::new());
        let told = Arc::clone(&worked);
        let handler = service_fn(move |request: http::Request<()>| {
            let (banks, told) = (Arc::clone(&shared), Arc::clone(&told));
            async move {
                let context = request.extensions().get::<Context>().unwrap().clone();
                let _work = banks.b.work(&context, &entry(5)).await.unwrap();
                told.notify_one();
                match ends {
                    Ends::Early => {}
                    Ends::Panics => panic!("the service fell over"),
                    Ends::TooLate => pending().await,
                }
                Ok::<_, !>(http::Response::builder().status(409).body(()).unwrap())
            }
        });
        // As over a network: a service that panics closes the connection.
        let service = ContextLayer::server().layer(handler);
        let wire = service_fn(move |request| {
            let served = std::panic::AssertUnwindSafe(service.clone().oneshot(request)).catch_unwind();
            async move { served.await.map_err(|_panic| "connection closed")?.map_err(|_never| "never") }
        });
        let client = ContextLayer::client().layer(wire);

        let tx = debit(&banks).await;
        let call = client.oneshot(http::Request::new(())).with(&tx);
        if ends == Ends::TooLate {
            tokio::select! {
                answer = call => panic!("{answer:?}"),
                () = worked.notified() => {}
            }
        } else {
            assert_eq!(Box::pin(call).await.is_ok(), ends == Ends::Early);
        }
        // The application commits although the call failed.
        let reason = if ends == Ends::TooLate { "cancelled half-way" } else { "bank-b" };
        aborted_for(&banks, &tx.commit().outcome().await.unwrap(), &[reason]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_that_fails_changes_nothing() {
    let banks = start().await;
    let (a, b) = (&banks.a.resource, &banks.b.resource);
    let overdrawn = banks.pactum.atomic(async |tx| -> Result<_, BoxError> {
        apply(&mut *b.begin(&tx).await?, &entry(5)).await?;
        apply(&mut *a.begin(&tx).await?, &entry(-2 * OPENING)).await?;
        Ok(())
    });
    assert_fails(overdrawn.await, "balance");

    // The closure ignores the error of a statement.
    let hidden = banks.pactum.atomic(async |tx| -> Result<_, BoxError> {
        apply(&mut *b.begin(&tx).await?, &entry(5)).await?;
        apply(&mut *a.begin(&tx).await?, &entry(-2 * OPENING)).await.ok();
        Ok(())
    });
    let error = hidden.await.unwrap_err();
    assert!(matches!(error.downcast_ref(), Some(TransactionError::Aborted { .. })), "{error:?}");
    assert!(error.to_string().contains("bank-a"), "{error}");
    assert_eq!(balances(&banks).await, (OPENING, OPENING));
}

/// The closure stops waiting for a lock, and returns no error. No driver can tell that from a stream of rows that is left early.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_whose_future_is_dropped_commits_as_in_a_local_transaction() {
    let banks = start().await;
    let (a, b) = (&banks.a.resource, &banks.b.resource);
    let mut holder = banks.b.books.pool().begin().await.unwrap();
    sqlx::query("select from accounts where id = '1' for update").execute(&mut *holder).await.unwrap();
    let holder = std::sync::Mutex::new(Some(holder));
    let done = banks.pactum.atomic(async |tx| -> Result<_, BoxError> {
        apply(&mut *a.begin(&tx).await?, &entry(-5)).await?;
        let mut branch = b.begin(&tx).await?;
        let waits = postgres::until_sessions(banks.b.books.pool(), postgres::WAITS_FOR_LOCK, 1);
        let credit = sqlx::query("update accounts set balance = balance + 5 where id = '1'");
        tokio::select! {
            applied = credit.execute(&mut *branch) => panic!("it does not wait: {applied:?}"),
            _ = waits => drop(branch),
        }
        // Now the statement can end.
        let holder = holder.lock().unwrap().take().unwrap();
        holder.rollback().await?;
        Ok(())
    });
    done.await.unwrap();
    assert_eq!(balances(&banks).await, (OPENING - 5, OPENING + 5));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closure_runs_again_after_a_lock_timeout() {
    let banks = start().await;
    let (a, b) = (&banks.a.resource, &banks.b.resource);
    let mut holder = banks.a.books.pool().begin().await.unwrap();
    sqlx::query("select from accounts where id = '1' for update").execute(&mut *holder).await.unwrap();
    let (runs, holder) = (AtomicUsize::new(0), std::sync::Mutex::new(Some(holder)));
    let options = BeginOptions::new().lock_timeout(Duration::from_millis(50));
    let done = banks.pactum.atomic(async |tx| -> Result<_, BoxError> {
        if runs.fetch_add(1, Ordering::Relaxed) == 1 {
            let holder = holder.lock().unwrap().take().unwrap();
            holder.rollback().await?;
        }
        apply(&mut *b.begin(&tx).await?, &entry(5)).await?;
        apply(&mut *a.begin_with(&tx, options).await?, &entry(-5)).await?;
        Ok(())
    });
    done.await.unwrap();
    assert_eq!(runs.into_inner(), 2);
    assert_eq!(balances(&banks).await, (OPENING - 5, OPENING + 5));
}
