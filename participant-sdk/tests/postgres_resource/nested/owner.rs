//! All work in a database has one local transaction, and runs in the order of the program.

use std::time::Duration;

use futures::TryStreamExt as _;
use futures::future::try_join_all;
use pactum::Statement;
use pactum::resource::BeginOptions;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn helpers_and_calls_at_once_take_turns() {
    let shop = Shop::start().await;
    shop.banks[OUTER].run(INSERT).await;
    let done = shop.pactum.atomic(async |tx| -> Done {
        tokio::try_join!(shop.called(OUTER, ADD), shop.called(OUTER, ADD))?;
        tokio::try_join!(shop.helper(OUTER, &tx, ADD), shop.helper(OUTER, &tx, ADD), shop.joined(ADD))?;
        // More than a transaction can have branches.
        try_join_all((0..70).map(|_| shop.called(OUTER, ADD))).await?;
        Ok(())
    });
    shop.assert_committed(Box::pin(done).await, &[75]).await;
}

#[tokio::test]
async fn a_helper_that_waits_for_its_caller_is_refused() {
    end_waits_for_turns();
    let shop = Shop::start().await;
    let work = async |tx: Context| {
        let _held = shop.resources[OUTER].begin(&tx).await?;
        shop.pactum.participate(async |tx| shop.helper(OUTER, &tx, INSERT).await).await
    };
    shop.assert_refused(shop.pactum.atomic(work).await, HELD).await;

    let in_handler = shop.pactum.atomic(async |_| {
        shop.call(500, shop.pactum.participate(work)).await.unwrap_err();
        Ok(())
    });
    shop.assert_refused(in_handler.await, "in a called service, other work of this transaction has held")
        .await;

    // Outside of a closure, the helper does not wait.
    let tx = shop.pactum.begin().await.unwrap();
    let _held = shop.resources[OUTER].begin(tx.context()).await.unwrap();
    shop.assert_refused(shop.helper(OUTER, tx.context(), INSERT).await, "still in use").await;
}

#[tokio::test]
async fn a_write_keeps_the_snapshot_of_a_reader_only_if_it_names_the_level() {
    let shop = Shop::start().await;
    let (orders, level) = (&shop.resources[OUTER], BeginOptions::new().serializable());
    shop.banks[OUTER].run(INSERT).await;
    for (way, words) in
        [("named", "serialize"), ("plain", "keeps the snapshot"), ("declared", "keeps the snapshot")]
    {
        let done = shop.pactum.atomic_once(async |tx| -> Done {
            orders.begin_with(&tx, level.read_only()).await?.execute("TABLE ledger").await?;
            shop.banks[OUTER].run(ADD).await;
            match way {
                "named" => Ok(orders.begin_with(&tx, level).await?.execute(ADD).await.map(drop)?),
                "plain" => shop.helper(OUTER, &tx, ADD).await,
                _ => Ok(orders.at_commit(&tx, Statement::new(ADD)).await?),
            }
        });
        let error = done.await.unwrap_err().to_string();
        assert!(error.contains(words), "{way}: {error}");
    }
}

#[tokio::test]
async fn a_reader_cannot_write_and_can_be_dropped_after_its_error() {
    let shop = Shop::start().await;
    for place in [OUTER, INNER] {
        let tx = shop.pactum.begin().await.unwrap();
        let reader = shop.resources[OUTER].begin_with(tx.context(), BeginOptions::new().read_only());
        reader.await.unwrap().execute("DELETE FROM ledger").await.unwrap_err();
        shop.send(place, tx.context(), INSERT).await.unwrap();
        tx.commit().await.unwrap();
        assert_eq!(shop.amounts(place).await, [0]);
    }
}

#[tokio::test]
async fn statements_run_before_later_work() {
    let shop = Shop::start().await;
    let insert = async |tx: &Context| -> Done {
        Ok(shop.resources[OUTER].at_commit(tx, Statement::new(INSERT)).await?)
    };
    for (first_is_called, second_is_called) in [(false, false), (false, true), (true, false), (true, true)] {
        let done = shop.pactum.atomic(async |tx| {
            if first_is_called {
                shop.call(500, shop.pactum.participate(async |tx| insert(&tx).await)).await?;
            } else {
                insert(&tx).await?;
            }
            if second_is_called { shop.called(OUTER, ADD).await } else { shop.helper(OUTER, &tx, ADD).await }
        });
        shop.assert_committed(done.await, &[1]).await;
        shop.banks[OUTER].run("DELETE FROM ledger").await;
    }
}

#[tokio::test]
async fn a_call_by_hand_after_statements_is_refused_if_it_has_worked_and_cannot_run_again() {
    let shop = Shop::start().await;
    let run = async |has_connection: bool, reuses_header: bool| {
        let done = shop.pactum.begin().atomic_once(async |tx| -> Done {
            shop.resources[OUTER].at_commit(&tx, Statement::new(INSERT)).await?;
            let call = Context::parse(&tx.header_value())?;
            if has_connection {
                if reuses_header {
                    tx.record_response(&http::HeaderMap::new());
                }
                shop.send(INNER, &call, INSERT).await?;
            }
            if reuses_header {
                // This runs the statements, but too late for the call.
                shop.send(OUTER, &tx, ADD).await?;
            }
            tx.record_response(&call.response_headers());
            Ok(())
        });
        done.await
    };
    for reuses_header in [false, true] {
        shop.assert_refused(run(true, reuses_header).await, "at_commit after all other work").await;
    }
    run(false, false).await.unwrap();
    assert_eq!(shop.amounts(OUTER).await, [0]);
}

#[tokio::test]
async fn a_call_by_hand_without_work_does_not_hinder_a_later_call() {
    let shop = Shop::start().await;
    let done = shop.pactum.atomic(async |tx| -> Done {
        shop.resources[OUTER].at_commit(&tx, Statement::new(INSERT)).await?;
        let call = Context::parse(&tx.header_value())?;
        tx.record_response(&call.response_headers());
        shop.called(INNER, INSERT).await
    });
    shop.assert_committed(done.await, &[0]).await;
    assert_eq!(shop.amounts(INNER).await, [0]);
}

#[tokio::test]
async fn a_stream_of_rows_can_be_left_early() {
    let shop = Shop::start().await;
    let done = shop.pactum.atomic(async |tx| -> Done {
        let mut order = shop.resources[OUTER].begin(&tx).await?;
        order.execute(INSERT).await?;
        let slow = "SELECT repeat('x', 20000), pg_sleep(0.02) FROM generate_series(1, 5)";
        order.fetch(slow).try_next().await?;
        Ok(())
    });
    shop.assert_committed(done.await, &[0]).await;
}

#[tokio::test]
async fn work_after_a_failed_statement_gets_its_error() {
    let shop = Shop::start().await;
    let done = shop.pactum.atomic(async |tx| -> Done {
        shop.resources[OUTER].at_commit(&tx, Statement::new("SELECT 1/0")).await?;
        shop.helper(OUTER, &tx, ADD).await?;
        Err("the row of the statement is missing".into())
    });
    assert_eq!(pactum::SqlError::find(&*done.await.unwrap_err()).unwrap().sqlstate(), Some("22012"));
}

#[tokio::test]
async fn a_write_at_another_level_is_refused_if_the_reads_would_have_protected_it() {
    let shop = Shop::start().await;
    let run = |reader: BeginOptions| {
        let orders = &shop.resources[OUTER];
        shop.pactum.atomic(async move |tx| -> Done {
            orders.begin_with(&tx, reader.read_only()).await?.execute("TABLE ledger").await?;
            orders.begin_with(&tx, BeginOptions::new().serializable()).await?.execute(INSERT).await?;
            Ok(())
        })
    };
    shop.assert_refused(run(BeginOptions::new().repeatable_read()).await, "another isolation level").await;
    run(BeginOptions::new()).await.unwrap();
}

#[tokio::test]
async fn a_wait_that_ends_at_the_deadline_names_its_cause() {
    let shop = Shop::start().await;
    let tx = shop.pactum.begin().await.unwrap();
    let _held = shop.resources[OUTER].begin(tx.context()).await.unwrap();
    let callback = Context::new(tx.id(), Duration::from_millis(200));
    shop.assert_refused(shop.helper(OUTER, &callback, INSERT).await, HELD).await;
}

#[tokio::test]
async fn a_reader_can_be_called_back_while_another_is_held() {
    pactum_timers::sdk::TASKS_PATIENCE.set(Duration::from_millis(50));
    let shop = Shop::start().await;
    let (orders, read_only) = (&shop.resources[OUTER], BeginOptions::new().read_only());
    let tx = shop.pactum.begin().await.unwrap();
    let _held = orders.begin_with(tx.context(), read_only).await.unwrap();
    let callback = Context::new(tx.id(), tx.time_left());
    orders.begin_with(&callback, read_only).await.unwrap().execute("TABLE ledger").await.unwrap();
}

#[tokio::test]
async fn a_reader_can_call_a_helper_that_reads_without_a_wait() {
    end_waits_for_turns();
    let shop = Shop::start().await;
    let (orders, read_only) = (&shop.resources[OUTER], BeginOptions::new().read_only());
    let done = shop.pactum.atomic(async |tx| -> Done {
        let outer = orders.begin_with(&tx, read_only).await?;
        orders.begin_with(&tx, read_only).await?.execute("TABLE ledger").await?;
        drop(outer);
        shop.helper(OUTER, &tx, INSERT).await
    });
    shop.assert_committed(done.await, &[0]).await;
}

#[tokio::test]
async fn a_reader_that_has_lost_its_lock_aborts() {
    let shop = Shop::start().await;
    let (orders, read_only) = (&shop.resources[OUTER], BeginOptions::new().read_only());
    for is_cancelled in [false, true] {
        let tx = shop.pactum.begin().await.unwrap();
        let mut first = orders.begin_with(tx.context(), read_only).await.unwrap();
        first.execute("SELECT pg_advisory_xact_lock(1)").await.unwrap();
        first.enlist().await.unwrap();
        if is_cancelled {
            // If the server answers within one poll, nothing was cancelled.
            while futures::FutureExt::now_or_never(orders.begin_with(tx.context(), read_only)).is_some() {}
        } else {
            orders
                .begin_with(tx.context(), read_only)
                .await
                .unwrap()
                .execute("SELECT 1/0")
                .await
                .unwrap_err();
        }
        shop.send(INNER, tx.context(), INSERT).await.unwrap();
        shop.assert_refused(tx.commit().await.map_err(Into::into), "orders").await;
    }
}

#[tokio::test]
async fn the_reader_of_the_same_level_is_continued() {
    let shop = Shop::start().await;
    let repeatable = BeginOptions::new().repeatable_read();
    let done = shop.pactum.atomic(async |tx| -> Done {
        for options in [BeginOptions::new().read_only(), repeatable.read_only()] {
            shop.resources[OUTER].begin_with(&tx, options).await?.execute("TABLE ledger").await?;
        }
        shop.resources[OUTER].begin_with(&tx, repeatable).await?.execute(INSERT).await?;
        Ok(())
    });
    shop.assert_committed(done.await, &[0]).await;
}

#[cfg(feature = "outbox")]
#[tokio::test]
async fn a_commit_by_hand_is_refused_after_a_wait_for_a_lock_was_dropped() {
    let shop = Shop::start().await;
    pactum::outbox::install(&shop.banks[OUTER].outside).await.unwrap();
    let begin = async |tx: &Context| {
        shop.resources[OUTER].begin_with(tx, BeginOptions::new().serializable()).await.unwrap()
    };
    let (holder, waiter) = (shop.pactum.begin().await.unwrap(), shop.pactum.begin().await.unwrap());
    let (mut holding, mut waiting) = (begin(holder.context()).await, begin(waiter.context()).await);
    holding.first_time("shop", 1).await.unwrap();
    tokio::time::timeout(Duration::from_millis(50), waiting.first_time("shop", 1)).await.unwrap_err();
    let script = waiting.execute("INSERT INTO ledger VALUES (1, 0); COMMIT");
    holding.leave().await;
    shop.assert_refused(script.await.map(drop).map_err(Into::into), "do not commit here").await;
}
