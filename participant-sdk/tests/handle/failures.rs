//! Tests what follows a conflict or a timeout on a handle, and that the program's own settings stay.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::TryStreamExt as _;
use pactum::resource::BeginOptions;
use pactum::{BranchError, Context, PostgresHandle};
use pactum_test_kit::wait::eventually;
use pactum_timers::sdk::ABANDONED_GRACE;
use sqlx::Executor as _;

use super::{Done, add_mariadb, add_postgres, assert_refused, insert, numbers, service};

/// Fails like a deadlock if it is the closure's first run.
async fn conflict(handle: &PostgresHandle, run: usize) -> sqlx::Result<()> {
    let raise = "DO $$ BEGIN RAISE deadlock_detected; END $$";
    handle.execute(if run == 0 { raise } else { "SELECT 1" }).await.map(drop)
}

#[tokio::test]
async fn a_doomed_run_is_repeated_and_a_refusal_is_not() {
    let (pactum, _) = service().await;
    let (database, pool) = add_postgres(&pactum, "main").await;
    for way in 0..5 {
        let runs = &AtomicUsize::new(0);
        let done = pactum.atomic(async |tx| -> Done {
            let (a, run) = (&database.on(&tx), runs.fetch_add(1, Ordering::Relaxed));
            a.execute(insert(way)).await?;
            match way {
                0 => conflict(a, run).await.map_err(|_hidden| "an error without sources".into()),
                1 => {
                    conflict(a, run).await.ok();
                    Ok(())
                }
                2 => {
                    let (first, second) = tokio::join!(biased; conflict(a, run), a.execute("SELECT 1"));
                    Ok(second.and(first)?)
                }
                3 => a.savepoint(conflict(a, run)).await.map_err(|_hidden| "refused after a rollback".into()),
                _ => {
                    a.execute(insert(way)).await.map(drop).map_err(|_hidden| "refused as a duplicate".into())
                }
            }
        });
        assert_eq!(
            (done.await.is_ok(), runs.load(Ordering::Relaxed)),
            if way < 3 { (true, 2) } else { (false, 1) }
        );
    }
    assert_eq!(numbers(&pool).await, [0, 1, 2]);
}

/// MariaDB rolls the whole branch back at a deadlock, so that the savepoint is gone too.
#[tokio::test]
async fn a_deadlock_in_a_savepoint_that_is_skipped_is_repeated() {
    let (pactum, _) = service().await;
    let (database, pool) = add_mariadb(&pactum, "main").await;
    let mut rival = pool.begin().await.unwrap();
    // The server ends the transaction that has changed fewer rows.
    rival.execute("INSERT INTO numbers SELECT seq FROM seq_2_to_99").await.unwrap();
    let (runs, has_row) = (&AtomicUsize::new(0), &tokio::sync::Notify::new());
    let done = pactum.atomic(async |tx| -> Done {
        let a = &database.on(&tx);
        runs.fetch_add(1, Ordering::Relaxed);
        a.execute(insert(1)).await?;
        has_row.notify_one();
        a.savepoint(a.execute(insert(2))).await.ok();
        Ok(())
    });
    let opposite = async {
        has_row.notified().await;
        rival.execute(insert(1)).await.unwrap();
        rival.rollback().await.unwrap();
    };
    tokio::join!(done, opposite).0.unwrap();
    assert_eq!(runs.load(Ordering::Relaxed), 2);
    assert_eq!(pool.fetch_all(super::ALL).await.unwrap().len(), 2);
}

#[tokio::test]
async fn the_timeout_ends_a_statement_that_has_no_limit_of_its_own() {
    let (pactum, _) = service().await;
    let (postgres, pool) = add_postgres(&pactum, "postgres").await;
    let (mariadb, other_pool) = add_mariadb(&pactum, "mariadb").await;
    let done = pactum.begin().timeout(Duration::from_secs(2)).atomic(async |tx| -> Done {
        let (a, b) = (&postgres.on(&tx), &mariadb.on(&tx));
        a.execute("INSERT INTO numbers VALUES (1); SET LOCAL statement_timeout = 0").await?;
        b.execute(insert(1)).await?;
        let endless = "SET STATEMENT max_statement_time = 0 FOR SELECT SLEEP(3600)";
        let (first, second) = tokio::join!(a.execute("SELECT pg_sleep(3600)"), b.execute(endless));
        Ok(first.map(drop).and(second.map(drop))?)
    });
    done.await.unwrap_err();
    // These wait for the locks of the branches.
    pool.execute(insert(1)).await.unwrap();
    eventually("a free row", async || other_pool.execute(insert(1)).await.ok()).await;
}

/// The closure goes on only after other sessions have got its locks.
#[tokio::test]
async fn the_timeout_ends_a_statement_that_waits_for_the_program() {
    // The servers' own limits for idle and silent clients must not come first.
    ABANDONED_GRACE.set(Duration::from_hours(1));
    let (pactum, _) = service().await;
    let (read, read_pool) = add_postgres(&pactum, "read").await;
    let (copied, copied_pool) = add_postgres(&pactum, "copied").await;
    let (mariadb, mariadb_pool) = add_mariadb(&pactum, "mariadb").await;
    let done = pactum.begin().timeout(Duration::from_secs(10)).atomic_once(async |tx| -> Done {
        let (a, b, c) = (&read.on(&tx), &copied.on(&tx), &mariadb.on(&tx));
        tokio::try_join!(a.execute(insert(1)), b.execute(insert(1)), c.execute(insert(1)))?;
        let mut rows = a.fetch("SELECT repeat('x', 1 << 20) FROM generate_series(1, 60)");
        let mut other_rows = c.fetch("SELECT repeat('x', 1 << 20) FROM seq_1_to_60");
        rows.try_next().await?;
        other_rows.try_next().await?;
        let mut connection = b.acquire().await?;
        let _copy = connection.copy_in_raw("COPY numbers FROM STDIN").await?;

        read_pool.execute(insert(1)).await.unwrap();
        copied_pool.execute(insert(1)).await.unwrap();
        mariadb_pool.execute(insert(1)).await.unwrap();
        Ok(())
    });
    done.await.unwrap_err();
    assert_eq!(numbers(&read_pool).await, [1]);
}

#[tokio::test]
async fn limits_and_savepoints_of_the_program_outlast_other_uses_of_the_branch() {
    let (pactum, _) = service().await;
    let (database, pool) = add_postgres(&pactum, "main").await;
    let done = pactum.atomic(async |tx| -> Done {
        let a = &database.on(&tx);
        a.execute("SET LOCAL statement_timeout = '11s'; SET LOCAL lock_timeout = '12s'").await?;
        database.begin(&tx).await?.execute(insert(1)).await?;
        a.execute("SAVEPOINT mine").await?;
        a.execute(insert(2)).await?;
        a.lock("numbers").await?;
        a.acquire().await?.execute(insert(3)).await?;
        database.begin(&tx).await?.execute(insert(4)).await?;
        a.execute("ROLLBACK TO mine").await?;

        let limits = "SELECT current_setting('statement_timeout') || current_setting('lock_timeout')";
        assert_eq!(sqlx::query_scalar::<_, String>(limits).fetch_one(a).await?, "11s12s");
        Ok(())
    });
    done.await.unwrap();
    assert_eq!(numbers(&pool).await, [1]);
}

#[tokio::test]
async fn a_late_statement_is_cancelled_at_the_deadline() {
    let (pactum, database) = service().await;
    let late = pactum.begin().timeout(Duration::from_secs(2)).atomic(async |tx| -> Done {
        database.on(&tx).execute(insert(1)).await?;
        Ok(database.on(&tx).execute("SELECT pg_sleep(3600)").await.map(drop)?)
    });
    late.await.unwrap_err();
    let again =
        pactum.atomic(async |tx| -> Done { Ok(database.on(&tx).execute(insert(1)).await.map(drop)?) });
    again.await.unwrap();
}

#[tokio::test]
async fn a_reader_sets_its_level_without_a_second_run() {
    let (pactum, database) = service().await;
    let done = pactum.atomic_once(async |tx| -> Done {
        let reader = &database.on_with(&tx, BeginOptions::new().read_only());
        reader.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
        let level: String = sqlx::query_scalar("SHOW transaction_isolation").fetch_one(reader).await?;
        assert_eq!(level, "repeatable read");
        Ok(())
    });
    done.await.unwrap();
}

#[tokio::test]
async fn an_error_names_the_mistake_and_no_network() {
    let (pactum, database) = service().await;
    let other_level = pactum.atomic(async |tx: Context| -> Done {
        database.on(&tx).execute(insert(1)).await?;
        let error =
            database.on_with(&tx, BeginOptions::new().serializable()).execute(insert(2)).await.unwrap_err();
        assert!(matches!(error, sqlx::Error::Configuration(_)), "{error}");
        let mut sources = std::iter::successors(Some(&error as &dyn std::error::Error), |it| (*it).source());
        assert!(sources.any(<dyn std::error::Error>::is::<BranchError>));
        Err(error.into())
    });
    assert_refused(other_level.await, "isolation");
}
