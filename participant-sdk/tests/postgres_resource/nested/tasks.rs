//! Tests tasks that get a clone of the transaction's `Context` from `tokio::spawn`. Pactum could not tell whether they have ended.

use std::sync::Arc;

use pactum::Statement;

use super::*;

#[tokio::test]
async fn a_task_that_the_transaction_does_not_know_is_refused() {
    let shop = Arc::new(Shop::start().await);
    for way in ["begin", "at_commit", "a branch that is moved there"] {
        let work = async |tx: Context| -> Done {
            shop.helper(INNER, &tx, INSERT).await?;
            let orders = shop.resources[OUTER].clone();
            let moved = if way.contains("moved") { Some(orders.begin(&tx).await?) } else { None };
            let task = tokio::spawn(async move {
                match moved {
                    Some(mut branch) => branch.execute(INSERT).await.is_ok(),
                    None if way == "begin" => orders.begin(&tx).await.is_ok(),
                    None => orders.at_commit(&tx, Statement::new(INSERT)).await.is_ok(),
                }
            });
            // The closure ignores the task's error.
            Ok(task.await.map(drop)?)
        };
        shop.assert_refused(shop.pactum.atomic(work).await, "tx.spawn").await;
        let called = shop.pactum.atomic(|_| shop.call(500, shop.pactum.participate(work)));
        shop.assert_refused(called.await, "").await;
    }
}
