//! Programs that would commit only a part of their work get an error.

use std::time::Duration;

use pactum::resource::BeginOptions;
use pactum::{Statement, WithTransaction as _};
use pactum_timers::sdk::TASKS_PATIENCE;

use super::*;

#[tokio::test]
async fn an_abort_is_an_error_of_commit_and_of_submit() {
    const TWICE: &str = "INSERT INTO later VALUES (1), (1)";
    let shop = Shop::start().await;
    shop.banks[INNER].run("CREATE TABLE later (id int UNIQUE DEFERRABLE INITIALLY DEFERRED)").await;
    let written = async || {
        let tx = shop.pactum.begin().await.unwrap();
        shop.send(OUTER, tx.context(), INSERT).await.unwrap();
        shop.send(INNER, tx.context(), TWICE).await.unwrap();
        tx
    };
    shop.assert_refused(written().await.commit().await.map_err(Into::into), "later_id_key").await;
    let outcome = written().await.commit().outcome().await.unwrap();
    assert!(outcome.abort_reason().unwrap().to_string().contains("later_id_key"), "{outcome:?}");

    let later = pactum::PostgresResource::new("later", pool(&shop.banks[INNER].url, 2)).unwrap();
    let later = later
        .operation("twice", |session, _| Box::pin(async { Ok(session.execute(TWICE).await.map(drop)?) }));
    shop.pactum.attach(later).await.unwrap();
    let submit = || shop.pactum.submit().operation("later", "twice", "");
    shop.assert_refused(submit().await.map_err(Into::into), "later_id_key").await;
    assert!(!submit().outcome().await.unwrap().is_committed());
}

#[tokio::test]
async fn a_commit_by_hand_has_no_effect() {
    let shop = Shop::start().await;
    let script = "BEGIN; INSERT INTO ledger VALUES (1, 0); COMMIT";
    shop.assert_refused(shop.pactum.atomic(async |_| shop.joined(script).await).await, "do not commit here")
        .await;
}

#[tokio::test]
async fn work_that_would_miss_own_writes_aborts_even_if_the_error_is_ignored() {
    end_waits_for_turns();
    let shop = Shop::start().await;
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
async fn a_helper_is_joined_or_refused() {
    let shop = Shop::start().await;
    let tx = shop.pactum.begin().await.unwrap();
    shop.assert_refused(shop.joined(INSERT).await, "no transaction to join").await;
    shop.joined(INSERT).with(&tx).await.unwrap();
    tx.commit().await.unwrap();
    assert_eq!(shop.amounts(OUTER).await, [0]);
}

#[tokio::test]
async fn a_transaction_inside_another_must_be_called_independent() {
    let shop = Shop::start().await;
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
    let shop = Shop::start().await;
    let done = shop.pactum.atomic(async |tx| {
        tokio::spawn(std::future::pending::<()>().with(&tx));
        shop.joined(INSERT).await
    });
    shop.assert_refused(done.await, "still running").await;
}

#[tokio::test]
async fn a_table_lock_that_comes_after_the_snapshot_is_refused() {
    let shop = Shop::start().await;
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
async fn a_raw_snapshot_that_is_older_than_the_outer_lock_is_refused() {
    let shop = Shop::start().await;
    let run = |is_raw: bool| {
        let [orders, stock] = &shop.resources;
        shop.pactum.atomic(async move |tx| -> Done {
            let mut order = orders.begin(&tx).await?;
            order.execute(INSERT).await?;
            let mut shelf = stock.begin_with(&tx, BeginOptions::new().repeatable_read()).await?;
            if is_raw {
                shelf.raw();
            }
            order.execute(ADD).await?;
            shelf.execute(INSERT).await?;
            Ok(())
        })
    };
    shop.assert_refused(run(true).await, "under REPEATABLE READ").await;
    run(false).await.unwrap();
}

#[tokio::test]
async fn at_commit_cannot_stand_inside_a_savepoint() {
    end_waits_for_turns();
    let shop = Shop::start().await;
    let orders = &shop.resources[OUTER];
    let in_savepoint = shop.pactum.atomic(async |tx| {
        let mut order = orders.begin(&tx).await?;
        let savepoint = sqlx::Acquire::begin(&mut *order).await?;
        orders.at_commit(&tx, Statement::new(INSERT)).await?;
        Ok(savepoint.rollback().await?)
    });
    shop.assert_refused(in_savepoint.await, HELD).await;
}
