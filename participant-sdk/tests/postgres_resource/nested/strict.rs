//! What strict mode refuses.

use std::time::Duration;

use pactum::resource::BeginOptions;
use pactum::{Statement, WithTransaction as _};
use pactum_timers::sdk::TASKS_PATIENCE;

use super::*;

#[tokio::test]
async fn a_commit_by_hand_has_no_effect() {
    let shop = Shop::strict().await;
    let script = "BEGIN; INSERT INTO ledger VALUES (1, 0); COMMIT";
    shop.assert_refused(shop.pactum.atomic(async |_| shop.joined(script).await).await, "do not commit here")
        .await;
}

#[tokio::test]
async fn work_that_would_miss_own_writes_aborts_even_if_the_error_is_ignored() {
    end_waits_for_turns();
    let shop = Shop::strict().await;
    let orders = &shop.resources[OUTER];
    for options in [BeginOptions::new(), BeginOptions::new().read_only()] {
        let done = shop.pactum.atomic(async |tx| {
            shop.send(INNER, &tx, INSERT).await?;
            let _open = orders.begin_with(&tx, options).await?;
            shop.send(OUTER, &tx, INSERT).await.unwrap_err();
            Ok(())
        });
        shop.assert_refused(done.await, HELD).await;
    }
    let twice = shop.pactum.submit().operation("orders", "insert", "").operation("orders", "add", "");
    shop.assert_refused(twice.or_fail().await.map_err(Into::into), "two for one resource").await;
}

#[tokio::test]
async fn without_strict_mode_the_oldest_work_is_continued() {
    let shop = Shop::lenient().await;
    for _ in 0..12 {
        let done = shop.pactum.atomic(async |_| {
            shop.joined(INSERT).await?;
            tokio::try_join!(shop.joined("TABLE ledger"), shop.joined("TABLE ledger"))?;
            shop.joined(ADD).await
        });
        shop.assert_committed(done.await, &[1]).await;
        shop.banks[OUTER].run("DELETE FROM ledger").await;
    }
}

#[tokio::test]
async fn a_helper_is_joined_or_refused() {
    let shop = Shop::strict().await;
    let tx = shop.pactum.begin().await.unwrap();
    shop.assert_refused(shop.joined(INSERT).await, "no transaction to join").await;
    shop.joined(INSERT).with(&tx).await.unwrap();
    tx.commit().or_fail().await.unwrap();
    assert_eq!(shop.amounts(OUTER).await, [0]);
}

#[tokio::test]
async fn a_transaction_inside_another_must_be_called_independent() {
    let shop = Shop::strict().await;
    let write = async |_| shop.joined(INSERT).await;
    shop.assert_refused(
        shop.pactum.atomic(async |_| shop.pactum.atomic(write).await).await,
        "is open already",
    )
    .await;
    let outer = shop.pactum.atomic(async |_| -> Done {
        shop.pactum.begin().independent().atomic(write).await?;
        Err("it aborts".into())
    });
    outer.await.unwrap_err();
    assert_eq!(shop.amounts(OUTER).await, [0]);
}

#[tokio::test]
async fn a_task_that_nobody_waits_for_keeps_the_rest_from_committing() {
    TASKS_PATIENCE.set(Duration::from_millis(50));
    let shop = Shop::strict().await;
    let done = shop.pactum.atomic(async |tx| {
        tokio::spawn(std::future::pending::<()>().with(&tx));
        shop.joined(INSERT).await
    });
    shop.assert_refused(done.await, "still running").await;
}

#[tokio::test]
async fn a_table_lock_that_comes_after_the_snapshot_is_refused() {
    let shop = Shop::strict().await;
    let run = |sql: &'static str| {
        let orders = &shop.resources[OUTER];
        shop.pactum.atomic(async move |tx| -> Done {
            orders.begin_with(&tx, BeginOptions::new().repeatable_read()).await?.execute(sql).await?;
            Ok(())
        })
    };
    shop.assert_refused(run("LOCK ledger; INSERT INTO ledger VALUES (1, 0)").await, "under REPEATABLE READ")
        .await;
    run(INSERT).await.unwrap();
}

#[tokio::test]
async fn a_snapshot_that_is_older_than_the_outer_lock_is_refused() {
    let shop = Shop::strict().await;
    let run = |is_early: bool| {
        let [orders, stock] = &shop.resources;
        shop.pactum.atomic(async move |tx| -> Done {
            let mut order = orders.begin(&tx).await?;
            order.execute(INSERT).await?;
            let mut shelf = stock.begin_with(&tx, BeginOptions::new().repeatable_read()).await?;
            if is_early {
                order.execute(ADD).await?;
            }
            shelf.execute(INSERT).await?;
            order.execute(ADD).await?;
            Ok(())
        })
    };
    shop.assert_refused(run(true).await, "under REPEATABLE READ").await;
    run(false).await.unwrap();
}

#[tokio::test]
async fn at_commit_cannot_stand_inside_a_savepoint() {
    end_waits_for_turns();
    let shop = Shop::strict().await;
    let orders = &shop.resources[OUTER];
    let in_savepoint = shop.pactum.atomic(async |tx| {
        let mut order = orders.begin(&tx).await?;
        let savepoint = sqlx::Connection::begin(&mut *order).await?;
        orders.at_commit(&tx, Statement::new(INSERT)).await?;
        Ok(savepoint.rollback().await?)
    });
    shop.assert_refused(in_savepoint.await, HELD).await;
}
