//! Tests common patterns of application code inside a transaction: a function that expects an sqlx transaction, a
//! spawned task, and one pool that is registered as two resources.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use pactum::{Certainty, PactumError};

use super::*;

#[derive(Debug, thiserror::Error)]
enum AppError {
    #[error(transparent)]
    Database(#[from] sqlx::Error),
    #[error(transparent)]
    Pactum(PactumError),
}
pactum::errors_into!(AppError::Pactum);

async fn save(transaction: &mut sqlx::PgTransaction<'_>, sql: &'static str) -> sqlx::Result<()> {
    transaction.execute(sql).await.map(drop)
}

#[tokio::test]
async fn a_function_for_a_transaction_of_sqlx_works_in_the_branch() {
    let shop = Shop::start().await;
    let mut saved = Vec::new();
    for (first, last, commits) in [(INSERT, ADD, true), (ADD, "SELECT 1 / 0", false)] {
        let done = shop.pactum.atomic_once(async |tx| -> Result<(), AppError> {
            let mut order = shop.resources[OUTER].begin(&tx).await?;
            save(&mut *order.as_transaction().await?, first).await?;
            saved.push(first);
            save(&mut *order.as_transaction().await?, last).await.ok();
            Ok(())
        });
        match done.await {
            Err(AppError::Pactum(error)) if !commits => {
                assert_eq!(error.certainty(), Certainty::DidNotHappen);
            }
            other => assert!(commits && other.is_ok(), "{other:?}"),
        }
    }
    assert_eq!((shop.amounts(OUTER).await, saved.len()), (vec![1], 2));
}

#[tokio::test]
async fn a_spawned_task_commits_only_if_it_returns_ok() {
    let shop = Arc::new(Shop::start().await);
    let run = async |result: Option<Result<(), &'static str>>| {
        let work = async |tx: Context| -> Done {
            let (shop, (half, is_half_done)) = (Arc::clone(&shop), tokio::sync::oneshot::channel());
            let task = tx.spawn(async move |tx| -> Done {
                shop.helper(OUTER, &tx, INSERT).await?;
                half.send(()).ok();
                let Some(result) = result else { return std::future::pending().await };
                Ok(result?)
            });
            is_half_done.await?;
            task.abort();
            drop(task.await);
            Ok(())
        };
        shop.pactum.atomic(work).await
    };
    shop.assert_refused(run(Some(Err("no"))).await, "a task of the transaction has failed").await;
    shop.assert_refused(run(None).await, "aborted").await;
    run(Some(Ok(()))).await.unwrap();
    assert_eq!(shop.amounts(OUTER).await, [0]);
}

#[tokio::test]
async fn one_pool_under_two_names_does_not_hang() {
    for connections in [1, 5] {
        let bank = Bank::open().await;
        let (pactum, pool) =
            (Pactum::embedded_strict(&bank.url).await.unwrap(), pool(&bank.url, connections));
        let orders = pactum.postgres("orders", pool.clone()).await.unwrap();
        let stock = pactum.postgres("stock", pool).await.unwrap();
        let sale = async |tx| -> Done {
            let _order = orders.begin(&tx).await?;
            Ok(stock.begin(&tx).await.map(drop)?)
        };

        let sell = |_| pactum.begin().timeout(Duration::from_hours(1)).atomic(sale);
        let sold = try_join_all((0..connections * 2).map(sell)).await;
        if connections == 1 {
            let error = sold.unwrap_err().to_string();
            assert!(error.contains("deadlock") && error.contains("pool"), "{error}");
        } else {
            sold.unwrap();
        }
    }
}
