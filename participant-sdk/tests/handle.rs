//! Tests handles, with PostgreSQL and with MariaDB. `waiting.rs` tests that their statements catch up.

mod concurrent;
mod connection;
mod failures;

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use pactum::resource::BeginOptions;
use pactum::{BoxError, Context, Pactum, PostgresResource, Statement, WithTransaction as _};
use pactum_timers::sdk::{TASKS_PATIENCE, UNPOLLED_AFTER};
use sqlx::{AssertSqlSafe, Executor as _};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::postgres_resource::bank::Bank;

type Done = Result<(), BoxError>;

const TABLE: &str = "CREATE TABLE numbers (n INT PRIMARY KEY)";
const ALL: &str = "SELECT n FROM numbers ORDER BY n";

fn insert(number: i32) -> AssertSqlSafe<String> {
    AssertSqlSafe(format!("INSERT INTO numbers VALUES ({number})"))
}

async fn numbers(pool: &sqlx::PgPool) -> Vec<i32> {
    sqlx::query_scalar(ALL).fetch_all(pool).await.unwrap()
}

#[track_caller]
fn assert_refused(done: Done, words: &str) {
    let error = done.unwrap_err().to_string();
    assert!(error.contains(words), "{error}");
}

/// Starts a service with one PostgreSQL database. It has one connection, so no test can split its work.
async fn service() -> (Pactum, PostgresResource) {
    let pactum = pactum::testing::start_strict().await.unwrap().0;
    let other = add_postgres(&pactum, "other").await.0;
    (pactum, other)
}

async fn add_postgres(pactum: &Pactum, name: &str) -> (PostgresResource, sqlx::PgPool) {
    let bank = Bank::open().await;
    bank.run(TABLE).await;
    let options = pactum::SessionOptions::new().max_connections(1);
    (pactum.connect_postgres_with(name, &bank.url, options).await.unwrap(), bank.outside)
}

async fn add_mariadb(pactum: &Pactum, name: &str) -> (pactum::MysqlResource, sqlx::MySqlPool) {
    use crate::mysql_resource::bank::{Bank, pool};
    let bank = Bank::open(pactum_postgres_server::MysqlKind::MariaDb).await;
    bank.run(TABLE).await;
    (pactum.mysql(name, pool(&bank.url, 1)).await.unwrap(), bank.outside)
}

macro_rules! suite {
    ($module:ident, $add:ident, $pool:ty, $sleep:literal, $large:literal) => {
        mod $module {
            use super::*;

            async fn rows(pool: &$pool) -> Vec<i32> {
                sqlx::query_scalar(ALL).fetch_all(pool).await.unwrap()
            }

            #[tokio::test]
            async fn helpers_in_opposite_orders_share_one_local_transaction_with_begin() {
                let (pactum, other) = service().await;
                let (database, pool) = $add(&pactum, "main").await;
                let work = async move |tx: Context| -> Done {
                    let (a, b) = (&database.on(&tx), &other.on(&tx));
                    let forth = async { a.execute(insert(1)).await.and(b.execute(insert(1)).await) };
                    let back = async { b.execute(insert(2)).await.and(a.execute(insert(2)).await) };
                    tokio::try_join!(forth, back)?;

                    let mut left = database.begin(&tx).await?;
                    assert_eq!(left.execute("DELETE FROM numbers").await?.rows_affected(), 2);
                    left.leave().await;
                    a.savepoint(a.execute(insert(3))).await?;
                    Ok(())
                };
                // Spawning shows that these futures are `Send`.
                tokio::spawn(async move { pactum.atomic(work).await }).await.unwrap().unwrap();
                assert_eq!(rows(&pool).await, [1, 2, 3]);
            }

            #[tokio::test]
            async fn a_savepoint_undoes_only_its_own_statements() {
                let (pactum, other) = service().await;
                let (database, pool) = $add(&pactum, "main").await;
                let done = pactum.atomic(async |tx| -> Done {
                    let (a, b) = (&database.on(&tx), &other.on(&tx));
                    database.begin(&tx).await?.execute(insert(1)).await?;
                    let failing = a.savepoint::<_, BoxError>(async {
                        a.savepoint(a.execute(insert(10))).await?;
                        b.execute(insert(1)).await?;
                        Ok(database.begin(&tx).await?.execute(insert(1)).await?)
                    });
                    let opposite = b.savepoint(a.execute(insert(3)));
                    let (failed, beside, opposite) = tokio::join!(failing, a.execute(insert(2)), opposite);
                    assert!(failed.is_err() && beside.is_ok() && opposite.is_ok());

                    let nested = a.savepoint(async {
                        a.savepoint(a.execute(insert(1))).await.unwrap_err();
                        Ok(database.begin(&tx).await?.execute(insert(4)).await.map(drop)?)
                    });
                    nested.await
                });
                done.await.unwrap();
                assert_eq!(rows(&pool).await, [1, 2, 3, 4]);
            }

            #[tokio::test]
            async fn a_stream_may_feed_another_database_and_may_be_left_early() {
                let (pactum, other) = service().await;
                let (database, pool) = $add(&pactum, "main").await;
                let tx = pactum.begin().await.unwrap();
                let (a, b) = (&database.on(tx.context()), &other.on(tx.context()));
                a.execute("INSERT INTO numbers VALUES (1), (2), (3)").await.unwrap();
                let mut numbers = sqlx::query_scalar(ALL).fetch(a).take(2);
                while let Some(number) = numbers.try_next().await.unwrap() {
                    b.execute(insert(number)).await.unwrap();
                }
                drop(numbers);
                a.execute(insert(4)).await.unwrap();
                assert_eq!(b.fetch_all(ALL).await.unwrap().len(), 2);
                tx.commit().await.unwrap();
                assert_eq!(rows(&pool).await, [1, 2, 3, 4]);
            }

            #[tokio::test]
            async fn only_the_unread_rows_of_a_stream_have_a_limit() {
                TASKS_PATIENCE.set(Duration::from_millis(200));
                let (pactum, _) = service().await;
                let (database, pool) = $add(&pactum, "main").await;
                let run = async |mebibytes: i32, writes_in_loop: bool| {
                    let done = pactum.atomic(async |tx| -> Done {
                        let a = &database.on(&tx);
                        let mut rows = a.fetch(AssertSqlSafe(format!($large, mebibytes)));
                        rows.try_next().await?;
                        if writes_in_loop {
                            a.execute(insert(mebibytes)).await.ok();
                        }
                        assert_eq!(rows.try_fold(1, async |count, _| Ok(count + 1)).await?, mebibytes);
                        Ok(())
                    });
                    done.await
                };
                run(260, false).await.unwrap();
                run(70, true).await.unwrap();
                let two_streams = pactum.atomic(async |tx| -> Done {
                    let a = &database.on(&tx);
                    let mut streams = [(); 2].map(|()| a.fetch(AssertSqlSafe(format!($large, 140))));
                    for rows in &mut streams {
                        rows.try_next().await?;
                    }
                    Ok(a.execute(insert(1)).await.map(drop)?)
                });
                assert_refused(two_streams.await, "256 MiB of unread rows");
                assert_eq!(rows(&pool).await, [70]);
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn a_savepoint_may_compute_while_a_task_waits_for_its_database() {
                let (pactum, _) = service().await;
                let (database, pool) = $add(&pactum, "main").await;
                let done = pactum.atomic(async |tx| -> Done {
                    let (a, beside) = (&database.on(&tx), database.clone());
                    let (begun, has_begun) = oneshot::channel();
                    let task = tx.spawn(async move |tx| -> Done {
                        has_begun.await?;
                        Ok(beside.on(&tx).execute(insert(2)).await.map(drop)?)
                    });
                    let failing = a.savepoint(async {
                        a.execute(insert(1)).await?;
                        begun.send(()).unwrap();
                        a.execute(insert(3)).await?;
                        std::thread::sleep(8 * UNPOLLED_AFTER.get());
                        a.execute(insert(1)).await
                    });
                    failing.await.unwrap_err();
                    task.await?
                });
                done.await.unwrap();
                assert_eq!(rows(&pool).await, [2]);
            }

            #[tokio::test]
            async fn a_cancelled_statement_or_savepoint_aborts() {
                let (pactum, _) = service().await;
                let (database, pool) = $add(&pactum, "main").await;
                for way in 0..3 {
                    let done = pactum.atomic(async |tx| -> Done {
                        let a = &database.on(&tx);
                        a.execute(insert(1)).await?;
                        let slow = async {
                            match way {
                                0 => a.execute($sleep).await.map(drop),
                                1 => a.fetch_one($sleep).await.map(drop),
                                _ => a.savepoint(std::future::pending()).await,
                            }
                        };
                        timeout(Duration::from_millis(20), slow).await.unwrap_err();
                        Ok(())
                    });
                    assert_refused(done.await, "was cancelled");
                }
                assert_eq!(rows(&pool).await, [0; 0]);
            }

            #[tokio::test]
            async fn a_use_that_cannot_work_names_its_cure_and_aborts() {
                let (pactum, _) = service().await;
                let (database, pool) = $add(&pactum, "main").await;
                let beside_begin =
                    pactum.begin().timeout(Duration::from_secs(3)).atomic(async |tx| -> Done {
                        let _held = database.begin(&tx).await?;
                        Ok(database.on(&tx).execute(insert(1)).await.map(drop)?)
                    });
                assert_refused(beside_begin.await, "drop that branch");

                let level = BeginOptions::new().repeatable_read();
                let after_report = async |tx: Context, writer| -> Done {
                    database.on_with(&tx, level.read_only()).execute(ALL).await?;
                    Ok(database.on_with(&tx, writer).execute(insert(7)).await.map(drop)?)
                };
                assert_refused(
                    pactum.atomic(|tx| after_report(tx, BeginOptions::new())).await,
                    "name the same isolation",
                );
                pactum.atomic(|tx| after_report(tx, level)).await.unwrap();

                let as_reader = pactum.atomic(async |tx| -> Done {
                    database.on(&tx).execute(insert(1)).await?;
                    Ok(database
                        .on_with(&tx, BeginOptions::new().read_only())
                        .execute(insert(2))
                        .await
                        .map(drop)?)
                });
                assert_refused(as_reader.await, "read-only");
                assert_eq!(rows(&pool).await, [7]);
            }
        }
    };
}

suite!(
    postgres,
    add_postgres,
    sqlx::PgPool,
    "SELECT pg_sleep(2)",
    "SELECT repeat('x', 1 << 20) FROM generate_series(1, {})"
);
suite!(
    mariadb,
    add_mariadb,
    sqlx::MySqlPool,
    "SELECT SLEEP(2)",
    "SELECT repeat('x', 1 << 20) FROM seq_1_to_{}"
);

#[tokio::test]
async fn statements_set_no_savepoints_and_a_savepoint_covers_declared_ones() {
    let (pactum, database) = service().await;
    let done = pactum.atomic(async |tx| -> Done {
        let a = &database.on(&tx);
        for number in 0..3 {
            database.on(&tx).execute(insert(number)).await?;
        }
        let undone = a.savepoint(async {
            database.at_commit(&tx, Statement::new(insert(3))).await?;
            Done::Err("no".into())
        });
        assert_refused(undone.await, "no");

        // A row that was written inside a savepoint would have an xid of its own.
        let counts =
            sqlx::query_as::<_, (i64, i64)>("SELECT count(*), count(DISTINCT xmin::text) FROM numbers");
        assert_eq!(counts.fetch_one(a).await?, (3, 1));
        Ok(())
    });
    done.await.unwrap();
}

#[tokio::test]
async fn a_handle_is_refused_where_nobody_sees_the_end_of_its_work() {
    let (pactum, database) = service().await;
    let late = pactum.atomic(async |tx| Ok::<_, BoxError>(database.on(&tx))).await.unwrap();
    let tx = pactum.begin().await.unwrap();
    let of_handler = database.on(&Context::parse(&tx.context().header_value()).unwrap());
    for handle in [late, of_handler] {
        assert_refused(handle.execute(insert(1)).await.map(drop).map_err(Into::into), "participate");
    }
}

#[tokio::test]
async fn no_half_of_a_task_commits() {
    let (pactum, database) = service().await;
    let outliving = pactum.atomic(async |tx| -> Done {
        let (a, (half_done, is_half_done)) = (database.on(&tx), oneshot::channel());
        let (_running, has_returned) = oneshot::channel::<()>();
        let task = async move {
            half_done.send((&a).execute(insert(1)).await).ok();
            has_returned.await.ok();
            a.execute(insert(2)).await
        };
        tokio::spawn(task.with(&tx));
        Ok(is_half_done.await?.map(drop)?)
    });
    assert_refused(outliving.await, "wait for them");

    let tx = pactum.begin().await.unwrap();
    let a = &database.on(tx.context());
    assert!(tx.context().spawn(|_| a.fetch_all(ALL)).await.unwrap().unwrap().is_empty());
    tokio::spawn(a.execute(insert(1))).await.unwrap().unwrap_err();
    assert_refused(tx.commit().await.map_err(Into::into), "tx.spawn");
}

#[tokio::test]
async fn a_savepoint_never_undoes_half_of_a_task() {
    let (pactum, database) = service().await;
    let done = pactum.atomic(async |tx| -> Done {
        let (a, mut task) = (&database.on(&tx), None);
        let ((half_done, is_half_done), (go_on, may_go_on)) = (oneshot::channel(), oneshot::channel());
        let undone = a.savepoint(async {
            let a = a.clone();
            task = Some(tx.spawn(async move |_| {
                half_done.send((&a).execute(insert(1)).await).ok();
                may_go_on.await.ok();
                a.execute(insert(2)).await
            }));
            is_half_done.await??;
            Done::Err("no".into())
        });
        undone.await.unwrap_err();
        go_on.send(()).ok();
        task.unwrap().await?.ok();
        Ok(())
    });
    assert_refused(done.await, "a savepoint cannot roll back");
}

#[tokio::test]
async fn a_loop_over_buffered_statements_can_run_its_own() {
    let (pactum, database) = service().await;
    let done = pactum.atomic(async |tx| -> Done {
        let a = &database.on(&tx);
        let echo =
            |number: i32| sqlx::query_scalar("SELECT $1 FROM pg_sleep(0.01)").bind(number).fetch_one(a);
        let mut numbers = futures::stream::iter(0..9).map(echo).buffered(4);
        while let Some(number) = numbers.try_next().await? {
            a.execute(insert(number)).await?;
        }
        assert_eq!(a.fetch_all(ALL).await?.len(), 9);
        Ok(())
    });
    done.await.unwrap();
}
