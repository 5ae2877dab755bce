//! Tests spawned tasks that get a clone of the transaction's `Context`, instead of being wrapped by
//! `WithTransaction::with`. The transaction must commit either all of such a task's work or none of it.

use std::sync::Arc;

use futures::FutureExt as _;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::*;

/// Spawns a task that inserts a row into the first database, awaits `pause`, and then inserts a row into the second
/// database. Returns as soon as the first insert is done.
async fn start(
    shop: &Arc<Shop>,
    tx: &Context,
    pause: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<Done> {
    let (shop, tx, (half, is_half_done)) = (Arc::clone(shop), tx.clone(), oneshot::channel());
    let task = tokio::spawn(async move {
        shop.helper(OUTER, &tx.clone(), INSERT).await?;
        half.send(()).ok();
        pause.await;
        shop.helper(INNER, &tx, INSERT).await
    });
    is_half_done.await.unwrap();
    task
}

#[tokio::test]
async fn a_task_that_is_given_up_between_two_helpers_commits_nothing() {
    let shop = Arc::new(Shop::start().await);
    let work = async |tx| -> Done {
        drop(start(&shop, &tx, std::future::pending()).await);
        Ok(())
    };
    shop.assert_refused(shop.pactum.atomic(work).await, "still running").await;
    let called = shop.pactum.atomic(|_| shop.call(500, shop.pactum.participate(work)));
    shop.assert_refused(called.await, "still running").await;
}

#[tokio::test]
async fn a_task_that_is_aborted_during_a_statement_commits_nothing() {
    let shop = Arc::new(Shop::start().await);
    let done = shop.pactum.atomic(async |tx| -> Done {
        let (shop, (sent, is_sent)) = (Arc::clone(&shop), oneshot::channel());
        let task = tokio::spawn(async move {
            let mut branch = shop.resources[OUTER].begin(&tx).await.unwrap();
            branch.execute(INSERT).await.unwrap();
            let mut slow = branch.execute("SELECT pg_sleep(20)");
            assert!((&mut slow).now_or_never().is_none());
            sent.send(()).ok();
            slow.await
        });
        is_sent.await?;
        task.abort();
        task.await.unwrap_err();
        Ok(())
    });
    shop.assert_refused(done.await, "aborted during a statement").await;
}

#[tokio::test]
async fn a_task_that_is_awaited_commits_even_if_the_closure_returns_its_context() {
    let shop = Arc::new(Shop::start().await);
    let done = shop.pactum.atomic(async |tx| start(&shop, &tx, async {}).await.await?.map(|()| tx));
    done.await.unwrap();
    assert_eq!([shop.amounts(OUTER).await, shop.amounts(INNER).await], [[0], [0]]);
}
